//! The phrases by which programs report common faults, and their remedies.

use super::log_lines::{CONNECTION_ERRORS, DNS_ERRORS, Line};

pub(super) const PORT_IN_USE: &[&str] = &[
    "address already in use",
    "address in use",
    "eaddrinuse",
    "port is already in use",
    "was already in use",
];
pub(super) const TIMEOUTS: &[&str] = &[
    "timed out",
    "timedout",
    "i/o timeout",
    "timeout of ",
    "timeout exceeded",
    "timeouterror",
    "timeoutexception",
    "readtimeout",
    "request timeout",
    "timeout after",
    "timeout waiting",
    "deadline exceeded",
    "deadlineexceeded",
];
/// The client has no free connection of its own.
pub(super) const POOL_ERRORS: &[&str] = &[
    "pool exhausted",
    "connection pool",
    "connection is not available",
    "queuepool limit",
    "from the pool",
    "from pool",
    "pool timeout",
    "pooltimeout",
    "pool is full",
    "acquire a connection",
    "acquiring a connection",
];
/// The server says what is wrong with it.
pub(super) const SERVER_STATES: &[&str] = &[
    "maxmemory",
    "too many connections",
    "too many clients",
    "connection slots",
    "max number of clients",
    "read only replica",
    "read-only transaction",
    "--read-only option",
    "notwritableprimary",
    "misconf ",
];
pub(super) const SERVER_ERRORS: &[&str] = &[
    "bad gateway",
    "service unavailable",
    "gateway timeout",
    "internal server error",
    "status 50",
    "status: 50",
    "status=50",
    "status code 50",
    "statuscode: 50",
    "http 50",
    "http/1.1 50",
    "http/1.0 50",
    "returned 50",
    "code = internal",
];
pub(super) const BAD_CONFIGURATION: &[&str] = &[
    "yaml:",
    "yaml.",
    "unknown directive",
    "invalid config",
    "parse config",
    "parsing config",
    "load config",
    "bad directive",
    "config file",
    "configuration file",
    "jsondecodeerror",
    "cannot unmarshal",
];
pub(super) const REJECTED_LOGIN: &[&str] = &[
    "authentication fail",
    "auth fail",
    "access denied for",
    "invalid password",
    "wrong password",
    "wrongpass",
    "noauth",
    "unauthorized",
    "credentials",
    "api key",
    "invalid token",
    "token expired",
    "login failed",
];
/// The server does not know the user, so no password helps.
pub(super) const MISSING_USER: &[&str] = &["usernotfound", "could not find user"];
pub(super) const CREATE_USER: &str =
    "the database has no such user: create it again, or correct the user name";
/// The login works, and the server refuses the operation.
const MISSING_GRANT: &[&str] = &[
    "not authorized on",
    "not authorized to",
    "permission denied for",
    "command denied to user",
    "insufficient privilege",
    "noperm ",
    "authorizationexception",
];
const MISSING_SCHEMA: &[&str] =
    &["no such table", "unknown column", "unknown database", "relation \"", "column \"", "database \""];
const RATE_LIMITS: &[&str] = &["too many requests", "rate limit exceeded"];
/// Phrases of errors that the spec says nothing about, with the remedy. The first match wins.
const KNOWN_ERRORS: &[(&[&str], &str)] = &[
    (
        PORT_IN_USE,
        "use another port: the containers of a Pod share their ports, with hostNetwork also the Node's",
    ),
    (&["certificate has expired", "certificate expired", "cert_has_expired"], "renew the certificate"),
    (
        &["x509", "certificate verify", "unknown authority", "pkix path", "self-signed", "self signed"],
        "give the client the server's CA, and connect to a name that is in the certificate",
    ),
    (
        &["wrong version number", "response to https"],
        "the client uses TLS and the server does not; correct the scheme",
    ),
    (
        MISSING_GRANT,
        "the user lacks a permission in the database or server that it calls: grant the role there again",
    ),
    (MISSING_USER, CREATE_USER),
    (&["maxmemory"], "the Redis or Valkey server has reached maxmemory: raise it, or set an eviction policy"),
    (&["misconf "], "the Redis or Valkey server cannot save its data: check its volume"),
    (
        &["read only replica", "read-only transaction", "--read-only option", "notwritableprimary"],
        "the server is read-only: send writes to the primary",
    ),
    (
        &["outofmemory", "out of memory", "allocate memory", "memoryerror"],
        "the program runs out of memory: compare its heap size with the container's memory limit",
    ),
    (
        &["dirty database", "failed migration", "migration checksum", "changelog lock", "change log lock"],
        "an earlier migration left the database's migration state broken: repair the schema and that state",
    ),
    (
        &["recorddeserialization", "seek past", "poison pill", "poison message"],
        "one record cannot be read and blocks the consumer: skip its offset, or move it to a dead-letter queue",
    ),
    (
        &["assign requested address", "eaddrnotavail"],
        "the Pod has run out of local ports, or the program binds an address that the Pod does not have",
    ),
    (
        &["database files are incompatible", "incompatible data"],
        "another version of the program wrote the data: go back to that version, then migrate the data",
    ),
    (&["too many open files"], "the program has used up its file descriptors; look for a leak"),
    (&["can't fork", "cannot fork", "native thread"], "the Pod has reached its limit of processes"),
    (
        &["too many connections", "too many clients", "max number of clients", "connection slots"],
        "the connections are used up: compare the pool size times the replicas with the server's limit",
    ),
    (POOL_ERRORS, "the program's connection pool is used up: enlarge it, or find what holds the connections"),
    (RATE_LIMITS, "the server limits this client's rate: send less, or raise the limit"),
    (MISSING_SCHEMA, "the database lacks what the program expects: check its name, and run the migrations"),
    (
        &["no module named", "cannot find module", "classnotfound", "noclassdeffound", "shared librar"],
        "the image lacks a library, or a volume hides it",
    ),
    (
        &["unknown flag", "unrecognized option", "invalid option", "unknown option", "but not defined"],
        "correct the container's command and args for this version of the program",
    ),
    (
        &["deadlock", "acquire lock", "lock file", "is locked"],
        "find out which process or replica holds the lock",
    ),
    (DNS_ERRORS, "correct the host name, or check the DNS server that should know it"),
    (SERVER_ERRORS, "a server answers with an error: check that server's log"),
    (
        &["read timed out", "readtimeout", "timeout of ", "timeout exceeded", "deadline exceeded"],
        "a server does not answer in time: compare its latency with the client's timeout",
    ),
    (CONNECTION_ERRORS, "check that the server is up, and that the address is right"),
    (BAD_CONFIGURATION, "correct the program's configuration"),
    (&["returned error"], "a server answers with an error: check the URL, and that server's log"),
];

pub(super) fn remedy(line: &Line) -> Option<&'static str> {
    classify(line).map(|(_, remedy)| remedy)
}

/// Whether a database lacks a table or column that the program expects.
pub(super) fn is_missing_schema(line: &Line) -> bool {
    classify(line).is_some_and(|(phrases, _)| phrases == MISSING_SCHEMA)
}

/// Whether an error is about the answer of another program.
pub(super) fn is_remote(line: &Line) -> bool {
    let protocols: &[&str] = &["x509", "tls", "ssl", "handshake", "returned error"];
    [MISSING_GRANT, RATE_LIMITS, REJECTED_LOGIN, SERVER_ERRORS, SERVER_STATES, CONNECTION_ERRORS, protocols]
        .into_iter()
        .any(|phrases| line.mentions(phrases))
}

fn classify(line: &Line) -> Option<(&'static [&'static str], &'static str)> {
    KNOWN_ERRORS.iter().copied().find(|(phrases, _)| line.mentions(phrases))
}
