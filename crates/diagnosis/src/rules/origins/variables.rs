//! Variables that are defined several times, mangled, or left unset without an error.

use std::collections::BTreeMap;

use api::types::core::v1::{ConfigMap, Container, Secret};
use component_rules::typed::{at, items};

use super::case::{Case, Clue, NOT_FOUND};
use crate::object_ref::Kind as _;
use crate::reason::Reason;
use crate::rules::MAX_LINKS;
use crate::rules::addresses::{Address, addresses};
use crate::rules::configuration::{self, MAX_REFERENCES, Variable};
use crate::rules::known_errors::REJECTED_LOGIN;
use crate::rules::parse::{between, mentions};

const CREDENTIALS: &[&str] = &["pass", "pwd", "token", "secret", "key", "auth", "user", "cred"];
/// Errors about a value that the program may not print.
const MALFORMED: &[&str] = &["invalid header", "control character", "illegal character", "invalid url"];

pub(super) fn clues(case: &Case<'_>) -> Vec<Clue> {
    let reads_secrets = case.mentions(REJECTED_LOGIN) || case.mentions(MALFORMED);
    let definitions = definitions(case, reads_secrets);
    let mut clues = Vec::new();
    for all in definitions.values() {
        let Some(((place, last), earlier)) = all.split_last() else { continue };
        let is_meant = is_implicated(case, last);
        let hidden = earlier
            .iter()
            .rfind(|(_, own)| own.value != last.value || (own.value.is_none() && own.source != last.source));
        if let Some((hidden, _)) = hidden {
            let value = shown_address(last).map(|address| format!(" ({address})")).unwrap_or_default();
            let says = format!(
                "variable {} is defined twice in container {}: the later definition, in {place}{value}, \
                 overrides the one in {hidden}",
                last.name, case.spec.name
            );
            let remedy = format!("remove the definition of {} that is not meant", last.name);
            clues.push(Clue::note(says).cause_if(is_meant, Reason::VariableOverridden, remedy));
        }
        clues.extend(mangled(case, last, is_meant));
        if is_meant && logged_address(case, last).is_some() {
            clues.push(Clue::note(format!("the address is in {}", last.describe())));
        }
    }
    clues.extend(absent_options(case));
    clues
}

/// The definitions of each variable with their places, in the order in which the kubelet applies them.
fn definitions(case: &Case<'_>, reads_secrets: bool) -> BTreeMap<String, Vec<(String, Variable)>> {
    let spec = case.spec;
    let imports = items(at!(spec.env_from))
        .take(2 * MAX_LINKS)
        .map(|import| (None, Container { env_from: Some(vec![import.clone()]), ..Container::default() }));
    let own = items(at!(spec.env)).take(2 * MAX_REFERENCES).enumerate().map(|(index, variable)| {
        (Some(index), Container { env: Some(vec![variable.clone()]), ..Container::default() })
    });
    let mut definitions = BTreeMap::<String, Vec<(String, Variable)>>::new();
    for (index, part) in imports.chain(own) {
        for variable in configuration::variables(case.snapshot, case.pod.namespace(), &part, reads_secrets) {
            let list = index.map_or("envFrom".to_owned(), |index| format!("env[{index}]"));
            let source = variable.source.as_ref().map(|source| format!(" from {source}"));
            let place = format!("{list}{}", source.unwrap_or_default());
            definitions.entry(variable.name.clone()).or_default().push((place, variable));
        }
    }
    definitions
}

fn is_secret(variable: &Variable) -> bool {
    variable.source.as_ref().is_some_and(|source| source.is::<Secret>())
}

/// Whether the errors name the variable, quote its value, or reject credentials that it holds.
fn is_implicated(case: &Case<'_>, variable: &Variable) -> bool {
    let value = variable.value.as_deref().unwrap_or_default().trim();
    (variable.name.len() > 2 && case.quotes(&variable.name))
        || (value.len() > 2 && case.quotes(value))
        || logged_address(case, variable).is_some()
        || (case.mentions(REJECTED_LOGIN) && mentions(&variable.name, CREDENTIALS))
}

fn logged_address(case: &Case<'_>, variable: &Variable) -> Option<Address> {
    let value = variable.value.as_deref().filter(|value| value.len() < 500)?;
    addresses(value).into_iter().filter(|address| address.is_certain).find(|address| match address.port {
        Some(port) if address.is_loopback() => {
            case.says_of(&port.to_string(), &["127.0.0.1", "localhost", "::1"])
        }
        _ => case.quotes(&address.host),
    })
}

/// The host and port in a value that is no credential.
fn shown_address(variable: &Variable) -> Option<String> {
    let is_public = !is_secret(variable) && !mentions(&variable.name, CREDENTIALS);
    let value =
        variable.value.as_deref().filter(|value| is_public && value.len() < 500 && !value.contains('@'))?;
    let address = addresses(value).into_iter().find(|address| address.is_explicit)?;
    Some(format!("{}:{}", address.host, address.port?))
}

fn mangled(case: &Case<'_>, variable: &Variable, is_meant: bool) -> Option<Clue> {
    let value = variable.value.as_deref()?;
    let subject = format!("the value of {}", variable.describe());
    if (is_meant || is_secret(variable)) && is_encoded_text(value) {
        let says = format!("{subject} is still base64 when the program gets it, as if it was encoded twice");
        let remedy = "store the plain value: only a Secret's data is encoded, once, and stringData is not";
        return Some(Clue::note(says).cause_if(is_meant, Reason::ValueEncodedTwice, remedy));
    }
    if value.trim() != value && !value.trim().contains('\n') && !case.mentions(REJECTED_LOGIN) {
        let flaw = if value.ends_with(['\n', '\r']) { "ends with a newline" } else { "has spaces around it" };
        let remedy = "store the value without the extra characters, as with echo -n, and restart the Pods";
        let is_cause = case.mentions(MALFORMED);
        return Some(Clue::note(format!("{subject} {flaw}")).cause_if(
            is_cause,
            Reason::ValueMalformed,
            remedy,
        ));
    }
    let name = between(value, "$(", ")").filter(|_| !is_secret(variable))?;
    let is_literal = case.errors.contains(&format!("$({name})"));
    let reason = match variable.source {
        Some(_) => "only values in the Pod spec are expanded",
        None => "no earlier variable has that name",
    };
    is_literal.then(|| {
        Clue::note(format!("{subject} keeps $({name}) as it is: {reason}")).cause(
            Reason::VariableNotExpanded,
            format!("define {name} in env, and refer to it further down in env"),
        )
    })
}

/// Whether a value is base64 for printable text. Few passwords are by chance.
fn is_encoded_text(value: &str) -> bool {
    const DIGITS: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let value = value.trim();
    let (mut bits, mut count, mut bytes) = (0_usize, 0, Vec::new());
    for digit in value.trim_end_matches('=').chars() {
        let Some(digit) = DIGITS.find(digit) else { return false };
        (bits, count) = (((bits << 6) | digit) & 0xffff, count + 6);
        if count >= 8 {
            count -= 8;
            bytes.push(((bits >> count) & 0xff) as u8);
        }
    }
    let plain = bytes.trim_ascii_end();
    value.len() >= 8
        && value.len().is_multiple_of(4)
        && plain.len() >= 4
        && plain.iter().all(u8::is_ascii_graphic)
}

/// Optional references to objects that do not exist.
fn absent_options(case: &Case<'_>) -> Vec<Clue> {
    let (pod, snapshot) = (case.pod, case.snapshot);
    let used = pod.spec.iter().flat_map(|spec| configuration::references(pod.namespace(), spec, case.spec));
    let is_needed = case.mentions(NOT_FOUND) || case.mentions(&["not set", "required", "missing", "empty"]);
    let absent = used.filter(|used| used.is_optional && is_needed).take(MAX_LINKS).filter(|used| {
        let names = match used.object.is::<Secret>() {
            true => snapshot.names::<Secret>(pod.namespace()),
            false => snapshot.names::<ConfigMap>(pod.namespace()),
        };
        names.is_ok_and(|names| !names.contains(&used.object.name.as_str()))
    });
    let note =
        |object| format!("{object} does not exist; it is optional, so the container started without it");
    absent.map(|used| Clue::note(note(used.object))).collect()
}
