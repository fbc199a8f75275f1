//! Rules for what only pods on Windows can have, and what they cannot.

use api::{ErrorList, Path};
use serde_json::Value;

use super::context::CONTAINER_LISTS;
use crate::report::Report;
use api::json::Fields;
use api::names;

/// The largest specification of credentials, in KiB.
const MAX_CREDENTIALS: usize = 64;
const MAX_USER: usize = 104;
const MAX_DOMAIN: usize = 256;
const REFUSED: &str = "cannot be set for a windows pod";

/// What the security context of a pod on Windows cannot have ...
const NOT_OF_PODS: [&str; 11] = [
    "appArmorProfile",
    "seLinuxOptions",
    "seccompProfile",
    "fsGroup",
    "fsGroupChangePolicy",
    "sysctls",
    "runAsUser",
    "runAsGroup",
    "supplementalGroups",
    "supplementalGroupsPolicy",
    "seLinuxChangePolicy",
];
/// ... and what that of its containers cannot.
const NOT_OF_CONTAINERS: [&str; 10] = [
    "appArmorProfile",
    "seLinuxOptions",
    "seccompProfile",
    "capabilities",
    "readOnlyRootFilesystem",
    "privileged",
    "allowPrivilegeEscalation",
    "procMount",
    "runAsUser",
    "runAsGroup",
];

/// Rules for a pod, whatever system it is for.
pub(super) fn validate(spec: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    let is_windows = spec.field("os").text("name") == "windows";
    let (security, at) = (spec.field("securityContext"), path.child("securityContext"));
    options(security.field("windowsOptions"), &at.child("windowsOptions"), errors);
    if is_windows {
        for field in ["hostUsers", "shareProcessNamespace", "hostPID", "hostIPC"] {
            let is_set =
                if matches!(field, "hostPID" | "hostIPC") { spec.flag(field) } else { spec.has(field) };
            if is_set {
                errors.forbidden(&path.child(field), REFUSED);
            }
        }
        refused(security, &NOT_OF_PODS, &at, errors);
    }
    let of_pod = security.below(&["windowsOptions", "hostProcess"]).as_bool();
    let (mut on_host, mut all) = (0, 0);
    for list in CONTAINER_LISTS {
        for (index, container) in spec.list(list).iter().enumerate() {
            let containers = path.child(list);
            let container_path = containers.index(index);
            let (security, at) =
                (container.field("securityContext"), container_path.child("securityContext"));
            let (of, windows) = (security.field("windowsOptions"), at.child("windowsOptions"));
            options(of, &windows, errors);
            if is_windows {
                refused(security, &NOT_OF_CONTAINERS, &at, errors);
            }
            let own = of.field("hostProcess").as_bool();
            if let (Some(of_pod), Some(own)) = (of_pod, own)
                && of_pod != own
            {
                let detail =
                    format!("pod hostProcess value must be identical if both are specified, was {of_pod}");
                errors.invalid(&windows.child("hostProcess"), own, detail);
            }
            all += 1;
            on_host += i32::from(own.or(of_pod).unwrap_or_default());
        }
    }
    if on_host > 0 && on_host != all {
        let detail =
            "If pod contains any hostProcess containers then all containers must be HostProcess containers";
        errors.invalid(path, "", detail);
    }
    if on_host > 0 && !spec.flag("hostNetwork") {
        let detail = "hostNetwork must be true if pod contains any hostProcess containers";
        errors.invalid(&path.child("hostNetwork"), false, detail);
    }
}

fn refused(security: &Value, fields: &[&str], path: &Path<'_>, errors: &mut ErrorList) {
    for field in fields.iter().filter(|field| security.has(field)) {
        errors.forbidden(&path.child(field), REFUSED);
    }
}

fn options(of: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    let (name, credentials) = (of.text("gmsaCredentialSpecName"), of.text("gmsaCredentialSpec"));
    if of.has("gmsaCredentialSpecName") {
        errors.invalid_all(&path.child("gmsaCredentialSpecName"), name, names::subdomain(name));
    }
    let at = path.child("gmsaCredentialSpec");
    if of.has("gmsaCredentialSpec") && credentials.is_empty() {
        errors.invalid(&at, credentials, "gmsaCredentialSpec cannot be an empty string");
    } else if credentials.len() > MAX_CREDENTIALS << 10 {
        let detail = format!("gmsaCredentialSpec size must be under {MAX_CREDENTIALS} KiB");
        errors.invalid(&at, credentials, detail);
    }
    if of.has("runAsUserName") {
        user(of.text("runAsUserName"), &path.child("runAsUserName"), errors);
    }
}

/// Whether a Windows domain is a NetBIOS name or a DNS name.
fn is_domain(domain: &str) -> bool {
    let is_netbios = (1..=15).contains(&domain.chars().count())
        && !domain.starts_with('.')
        && !domain.contains(['\\', '/', ':', '*', '?', '"', '<', '>', '|']);
    is_netbios || domain.split('.').all(|label| names::label(&label.to_ascii_lowercase()).is_empty())
}

/// `DOMAIN\\USER`, or the user alone.
fn user(name: &str, path: &Path<'_>, errors: &mut ErrorList) {
    let mut add = |detail: String| errors.invalid(path, name, format!("runAsUserName{detail}"));
    if name.is_empty() {
        return add(" cannot be an empty string".to_owned());
    }
    if name.contains(char::is_control) {
        return add(" cannot contain control characters".to_owned());
    }
    let (domain, user) = name.split_once('\\').map_or((None, name), |(domain, user)| (Some(domain), user));
    if user.contains('\\') {
        return add(" cannot contain more than one backslash".to_owned());
    }
    if domain.is_some_and(|domain| domain.len() >= MAX_DOMAIN) {
        add(format!("'s Domain length must be under {MAX_DOMAIN} characters"));
    }
    if domain.is_some_and(|domain| !is_domain(domain)) {
        add("'s Domain doesn't match the NetBios nor the DNS format".to_owned());
    }
    if user.is_empty() {
        add("'s User cannot be empty".to_owned());
    } else if user.len() > MAX_USER {
        add(format!("'s User length must not be longer than {MAX_USER} characters"));
    }
    if user.chars().all(|c| matches!(c, '.' | ' ')) {
        add("'s User cannot contain only periods or spaces".to_owned());
    }
    if user.contains(['"', '/', ':', ';', '|', '=', ',', '+', '*', '?', '<', '>', '@', '[', ']']) {
        add(r#"'s User cannot contain the following characters: "/\:;|=,+*?<>@[]"#.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_domain_is_a_netbios_or_a_dns_name() {
        for domain in ["NT AUTHORITY", "a_b", "Corp.Example.Company.com"] {
            assert!(is_domain(domain), "{domain}");
        }
        for domain in ["", ".a", "a:b", "too long for NetBIOS", "corp..example.company"] {
            assert!(!is_domain(domain), "{domain}");
        }
    }

    #[test]
    fn windows() {
        let told = |spec: Value| {
            let mut errors = ErrorList::new();
            validate(&spec, &Path::new("spec"), &mut errors);
            errors.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        let containers = |options: Value| json!([{"securityContext": {"windowsOptions": options}}]);
        assert_eq!(told(json!({"containers": containers(json!({"runAsUserName": "a\\b"}))})), [""; 0]);
        assert_eq!(
            told(json!({"containers": containers(json!({"runAsUserName": "a\\b\\c"}))})),
            [
                "spec.containers[0].securityContext.windowsOptions.runAsUserName: Invalid value: \"a\\\\b\\\\c\": runAsUserName cannot contain more than one backslash"
            ]
        );
        assert_eq!(
            told(json!({"containers": containers(json!({"hostProcess": true}))})),
            [
                "spec.hostNetwork: Invalid value: false: hostNetwork must be true if pod contains any hostProcess containers"
            ]
        );
        assert_eq!(
            told(json!({"os": {"name": "windows"}, "hostPID": true, "securityContext": {"fsGroup": 1}})),
            [
                "spec.hostPID: Forbidden: cannot be set for a windows pod",
                "spec.securityContext.fsGroup: Forbidden: cannot be set for a windows pod",
            ]
        );
    }
}
