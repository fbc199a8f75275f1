//! Settings that few Pods have, and that change what a program may do.

use component_rules::typed::{at, is_true, items, text};

use super::case::{Case, Clue};
use crate::reason::Reason;
use crate::report::abridged;
use crate::rules::MAX_LINKS;

/// Parts of the names of sysctls, with the errors that a bad value produces.
const SYSCTLS: &[(&str, &[&str])] = &[
    ("ip_local_", &["assign requested address", "eaddrnotavail", "address not available"]),
    ("somaxconn", &["backlog", "listen queue"]),
    ("kernel.shm", &["shmget", "shared memory"]),
    ("kernel.sem", &["semget", "semaphore"]),
];

pub(super) fn clues(case: &Case<'_>) -> Vec<Clue> {
    let pod = case.pod;
    let mut clues = Vec::new();
    for sysctl in items(at!(pod.spec.security_context.sysctls)).take(MAX_LINKS) {
        let is_cause =
            SYSCTLS.iter().any(|(part, errors)| sysctl.name.contains(*part) && case.mentions(errors));
        let clue = Clue::note(format!("the Pod sets the sysctl {}={}", sysctl.name, sysctl.value));
        let remedy = "the program runs into this limit: widen it, or remove it from securityContext.sysctls";
        clues.push(clue.cause_if(is_cause, Reason::SysctlTooTight, remedy));
    }
    let settings = settings(case);
    if case.symptom.evidence.is_unexplained && !settings.is_empty() {
        clues.push(Clue::note(format!("settings that are not the default: {}", settings.join("; "))));
    }
    clues
}

fn settings(case: &Case<'_>) -> Vec<String> {
    let (pod, spec) = (case.pod, case.spec);
    let flags = [
        ("hostNetwork", is_true(at!(pod.spec.host_network))),
        ("hostAliases", at!(pod.spec.host_aliases).is_some()),
        ("dnsConfig", at!(pod.spec.dns_config).is_some()),
        ("shareProcessNamespace", is_true(at!(pod.spec.share_process_namespace))),
        ("automountServiceAccountToken false", at!(pod.spec.automount_service_account_token) == Some(&false)),
        ("readOnlyRootFilesystem", is_true(at!(spec.security_context.read_only_root_filesystem))),
    ];
    let user = at!(spec.security_context.run_as_user).or(at!(pod.spec.security_context.run_as_user));
    let values = [
        user.map(|user| format!("runAsUser {user}")),
        at!(spec.security_context.capabilities.drop).map(|names| format!("drops {}", abridged(names))),
        at!(pod.spec.runtime_class_name).map(|name| format!("runtimeClassName {name}")),
        Some(text(at!(pod.spec.dns_policy)))
            .filter(|policy| matches!(*policy, "Default" | "None"))
            .map(|policy| format!("dnsPolicy {policy}")),
    ];
    let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| name.to_owned());
    flags.chain(values.into_iter().flatten()).collect()
}
