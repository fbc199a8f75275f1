//! The flags that every command accepts.

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use client::kubeconfig::Impersonation;

use crate::connection::config_flags::ConfigFlags;
use crate::error::Error;
use crate::kube::{Kube, RequestFlags};

/// Upstream's flags for a discovery cache, klog and Go's profiler, none of which exists here.
const IGNORED: [&str; 4] = ["cache-dir", "log-flush-frequency", "profile-output", "vmodule"];

pub(super) fn all() -> impl Iterator<Item = Arg> {
    let switch = |name: &'static str, help: &'static str| {
        Arg::new(name).long(name).help(help).global(true).action(ArgAction::SetTrue)
    };
    let flag = |name, value: &'static str, help| switch(name, help).action(ArgAction::Set).value_name(value);
    [
        flag("as", "USER", "User to impersonate; a ServiceAccount is system:serviceaccount:NAMESPACE:NAME"),
        flag("as-group", "GROUP", "Group to impersonate").action(ArgAction::Append),
        flag("as-uid", "UID", "UID to impersonate"),
        flag("as-user-extra", "KEY=VALUE", "Extra user attribute to impersonate").action(ArgAction::Append),
        flag("certificate-authority", "FILE", "CA bundle that verifies the API server's certificate"),
        flag("client-certificate", "FILE", "TLS client certificate"),
        flag("client-key", "FILE", "Private key of the TLS client certificate"),
        flag("cluster", "NAME", "Kubeconfig cluster to use"),
        flag("context", "NAME", "Kubeconfig context to use"),
        switch("disable-compression", "Do not request gzip-compressed responses"),
        flag("field-manager", "NAME", "Field manager recorded in managedFields for writes"),
        switch("insecure-skip-tls-verify", "Do not verify the API server's certificate"),
        flag("kubeconfig", "FILE", "Kubeconfig file to use instead of $KUBECONFIG or ~/.kube/config"),
        flag("kuberc", "FILE", "Preferences file to use instead of ~/.kube/kuberc"),
        switch("match-server-version", "Fail unless the client and server versions are equal"),
        flag("namespace", "NAMESPACE", "Namespace to use instead of the context's").short('n'),
        flag("password", "PASSWORD", "Password for HTTP basic authentication"),
        flag("request-timeout", "DURATION", "Time limit for each request, such as 30s; 0 for none"),
        flag("server", "URL", "Address of the API server").short('s'),
        flag("tls-server-name", "NAME", "Host name to verify in the API server's certificate"),
        flag("token", "TOKEN", "Bearer token for authentication"),
        flag("user", "NAME", "Kubeconfig user to use"),
        flag("username", "NAME", "User name for HTTP basic authentication"),
        flag("v", "LEVEL", "Log verbosity; 6 logs requests, 8 adds HTTP headers")
            .short('v')
            .value_parser(clap::value_parser!(u8)),
        switch("warnings-as-errors", "Exit with status 1 if the server sends a warning"),
    ]
    .into_iter()
    .chain(IGNORED.map(|name| flag(name, "VALUE", "Ignored").hide(true)))
}

/// The context for a parsed command line.
pub(super) fn kube(root: Command, matches: &ArgMatches) -> Result<Kube, Error> {
    let (mut command, mut leaf, mut path) = (&root, matches, vec!["kubectl"]);
    while let Some((name, below)) = leaf.subcommand()
        && let Some(subcommand) = command.find_subcommand(name)
    {
        (command, leaf) = (subcommand, below);
        path.push(name);
    }
    // A command's own flag shadows a global one, as `--user` does in `create rolebinding`.
    let is_global =
        |name: &str| command.get_arguments().all(|arg| arg.get_id() != name || arg.is_global_set());
    let text =
        |name| matches.get_one::<String>(name).filter(|value| is_global(name) && !value.is_empty()).cloned();
    let is_set = |name| matches!(leaf.try_get_one(name), Ok(Some(true)));
    let config = ConfigFlags {
        kubeconfig: text("kubeconfig"),
        kuberc: text("kuberc"),
        context: text("context"),
        cluster: text("cluster"),
        user: text("user"),
        namespace: matches.get_one("namespace").cloned(),
        server: text("server"),
        certificate_authority: text("certificate-authority"),
        tls_server_name: text("tls-server-name"),
        insecure_skip_tls_verify: is_set("insecure-skip-tls-verify") && is_global("insecure-skip-tls-verify"),
        token: text("token"),
        client_certificate: text("client-certificate"),
        client_key: text("client-key"),
        username: text("username"),
        password: text("password"),
        impersonation: impersonation(matches),
    };
    let timeout = crate::clock::parse_duration(&text("request-timeout").unwrap_or_default());
    let requests = RequestFlags {
        timeout: timeout
            .map_err(|_| Error::message("Invalid timeout value: use seconds or a duration such as 1m30s"))?,
        field_manager: text("field-manager").unwrap_or_else(|| {
            field_manager(matches.subcommand_name().unwrap_or_default(), is_set("server_side"))
        }),
        chunk_size: leaf.try_get_one("chunk_size").ok().flatten().copied().unwrap_or(500),
        disable_compression: is_set("disable-compression"),
        match_server_version: is_set("match-server-version"),
        change_cause: is_set("record").then(|| change_cause(&path, command, leaf)),
    };
    if requests.change_cause.is_some() {
        eprintln!("Flag --record has been deprecated, --record will be removed in the future");
    }
    Ok(Kube::new(config, requests, matches.get_one("v").copied().unwrap_or_default(), root))
}

fn impersonation(matches: &ArgMatches) -> Impersonation {
    let all = |name| matches.get_many::<String>(name).into_iter().flatten().cloned();
    let mut identity = Impersonation {
        user: all("as").collect(),
        uid: all("as-uid").collect(),
        groups: all("as-group").collect(),
        ..Default::default()
    };
    for entry in all("as-user-extra") {
        let (key, value) = entry.split_once('=').unwrap_or((&entry, ""));
        identity.extra.entry(key.to_owned()).or_default().push(value.to_owned());
    }
    identity
}

fn field_manager(command: &str, is_server_side: bool) -> String {
    match command {
        "apply" | "diff" if !is_server_side => "kubectl-client-side-apply".to_owned(),
        "annotate" | "autoscale" | "console" | "create" | "edit" | "expose" | "label" | "patch"
        | "replace" | "rollout" | "run" | "set" | "taint" | "undo" => format!("kubectl-{command}"),
        _ => "kubectl".to_owned(),
    }
}

/// The command line for `--record`: arguments, then flags, without credentials.
fn change_cause(path: &[&str], command: &Command, matches: &ArgMatches) -> String {
    let mut args: Vec<_> = command
        .get_arguments()
        .filter(|arg| matches.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine))
        .collect();
    args.sort_by_key(|arg| (!arg.is_positional(), matches.index_of(arg.get_id().as_str())));
    let mut parts = vec![path.join(" ")];
    for arg in args {
        parts.extend(matches.get_raw(arg.get_id().as_str()).into_iter().flatten().map(|value| {
            match arg.get_long() {
                None => value.display().to_string(),
                Some(name @ ("token" | "password" | "docker-password" | "from-literal")) => {
                    format!("--{name}=CLASSIFIED")
                }
                Some(name) => format!("--{name}={}", value.display()),
            }
        }));
    }
    parts.join(" ")
}
