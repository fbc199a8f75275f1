//! Whether a range is ready, or may go.

use std::net::IpAddr;
use std::time::Duration;

use api::metav1::Condition;
use api::types::networking::v1::{IPAddress, ServiceCIDR};
use client::events::reference;
use ipnet::IpNet;
use jiff::Timestamp;
use reconcile::{Action, Plan, SyncContext};
use serde_json::json;

use super::Observed;
use crate::objects::{owners, status};

const FINALIZER: &str = "networking.k8s.io/service-cidr-finalizer";
const MANAGED_BY: &str = "ipaddress.kubernetes.io/managed-by";
const ALLOCATOR: &str = "ipallocator.k8s.io";
/// How long a range that is to go stays, so that every allocator has learnt of it.
const GRACE: Duration = Duration::from_secs(10);

pub(super) fn plan(observed: &Observed, sync_context: &SyncContext) -> Plan {
    let now = sync_context.now;
    let range = &*observed.range;
    let finalizers = range.metadata.finalizers.clone().unwrap_or_default();
    let is_kept = finalizers.iter().any(|one| one == FINALIZER);
    let mut plan = Plan::default();
    let Some(deleted) = &range.metadata.deletion_timestamp else {
        if !is_kept {
            let all: Vec<String> = finalizers.into_iter().chain([FINALIZER.to_owned()]).collect();
            plan.actions.push(Action::patch_unchanged(range, json!({"metadata": {"finalizers": all}})));
        }
        let ready = tell(range, ("True", "", "Kubernetes Service CIDR is ready"), now);
        if ready.is_some() && sync_context.failure.is_some() {
            let text = "The ServiceCIDR Status can not be set to Ready=True";
            plan.actions.push(Action::warning(reference(range), "KubernetesServiceCIDRError", text));
        }
        plan.actions.extend(ready);
        return plan;
    };
    if is_needed(observed) {
        let text = "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR";
        plan.actions.extend(tell(range, ("False", "Terminating", text), now));
        return plan;
    }
    let left = GRACE.as_secs_f64() - now.duration_since(deleted.0).as_secs_f64();
    if left > 0.0 {
        plan.wake(Duration::from_secs_f64(left));
    } else if is_kept {
        let rest: Vec<&String> = finalizers.iter().filter(|one| *one != FINALIZER).collect();
        plan.actions.push(Action::patch_unchanged(range, json!({"metadata": {"finalizers": rest}})));
    }
    plan
}

fn nets(range: &ServiceCIDR) -> impl Iterator<Item = IpNet> {
    range.spec.iter().flat_map(|spec| spec.cidrs.iter().flatten()).filter_map(|text| text.parse().ok())
}

/// Whether an address would be in no range without this one.
fn is_needed(observed: &Observed) -> bool {
    let range = &*observed.range;
    let others = || observed.all.iter().filter(|other| owners::name(&***other) != owners::name(range));
    if nets(range).all(|net| others().any(|other| nets(other).any(|wider| wider.contains(&net)))) {
        return false;
    }
    let allocated = |address: &IPAddress| {
        let by = address.metadata.labels.as_ref().and_then(|labels| labels.get(MANAGED_BY));
        let parsed =
            by.is_some_and(|by| by == ALLOCATOR).then(|| owners::name(address).parse::<IpAddr>().ok());
        parsed.flatten()
    };
    observed.addresses.iter().filter_map(|address| allocated(address)).any(|address| {
        let holds = |range: &ServiceCIDR| nets(range).any(|net| has(&net, &address));
        holds(range) && !others().any(|other| holds(other))
    })
}

/// Whether a range gives an address away: not that of the net itself, nor an IPv4 broadcast.
fn has(net: &IpNet, address: &IpAddr) -> bool {
    let is_special = net.network() == *address || (address.is_ipv4() && net.broadcast() == *address);
    net.contains(address) && !is_special
}

/// The write that says whether a range is ready; `None` where it is said.
fn tell(range: &ServiceCIDR, (value, reason, text): (&str, &str, &str), now: Timestamp) -> Option<Action> {
    let mut conditions =
        range.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    let said = |one: &Condition| {
        one.type_ == "Ready"
            && (one.status.as_str(), one.reason.as_str(), one.message.as_str()) == (value, reason, text)
    };
    if conditions.iter().any(said) {
        return None;
    }
    conditions.retain(|one| one.type_ != "Ready");
    conditions.push(Condition {
        type_: "Ready".to_owned(),
        status: value.to_owned(),
        reason: reason.to_owned(),
        message: text.to_owned(),
        observed_generation: None,
        last_transition_time: status::time(now),
    });
    Some(Action::patch_status(range, json!({"status": {"conditions": conditions}})))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use reconcile::Failure;
    use serde_json::Value;

    use super::*;
    use crate::fault_simulation::{Trial, delete, end_of, put};
    use crate::testing::{now, object};

    fn range(name: &str, nets: &[&str], changes: Value) -> Arc<ServiceCIDR> {
        let mut range = json!({"metadata": {"name": name, "uid": name, "finalizers": [FINALIZER]}, "spec": {"cidrs": nets}});
        api::patch::merge_patch(&mut range, changes);
        Arc::new(object(range))
    }

    fn going(at: &str) -> Value {
        json!({"metadata": {"deletionTimestamp": at}})
    }

    fn plan_of(range: Arc<ServiceCIDR>, others: Vec<Arc<ServiceCIDR>>, addresses: &[&str]) -> Plan {
        let address = |name: &&str| {
            Arc::new(object(json!({"metadata": {"name": name, "labels": {MANAGED_BY: ALLOCATOR}}})))
        };
        let all = others.into_iter().chain([Arc::clone(&range)]).collect();
        let addresses = addresses.iter().map(address).collect();
        plan(&Observed { range, all, addresses }, &SyncContext::at(now()))
    }

    fn shape(plan: &Plan) -> Vec<String> {
        let part = |action: &Action| action.target().map(|target| target.subresource.clone());
        plan.actions.iter().filter_map(part).collect()
    }

    #[test]
    fn a_range_is_held_and_ready() {
        let fresh = range("a", &["10.0.0.0/24"], json!({"metadata": {"finalizers": null}}));
        assert_eq!(shape(&plan_of(fresh, vec![], &[])), ["", "status"]);
        let ready = json!({"status": {"conditions": [{"type": "Ready", "status": "True", "reason": "",
            "message": "Kubernetes Service CIDR is ready", "lastTransitionTime": "2026-11-23T11:00:00Z"}]}});
        assert_eq!(plan_of(range("a", &["10.0.0.0/24"], ready), vec![], &[]), Plan::default());
    }

    #[test]
    fn a_status_that_cannot_be_written_is_told_of() {
        let failure = Failure { verb: "patch", message: "no".to_owned(), is_final: false };
        let range = range("a", &["10.0.0.0/24"], json!({}));
        let observed = Observed { range: Arc::clone(&range), all: vec![range], addresses: vec![] };
        let plan = plan(&observed, &SyncContext { failure: Some(failure), ..SyncContext::at(now()) });
        assert_eq!(plan.actions.iter().map(Action::verb).collect::<Vec<_>>(), ["event", "patch"]);
    }

    #[test]
    fn a_range_goes_when_no_address_needs_it() {
        let long_ago = "2026-11-23T11:00:00Z";
        let net = || range("a", &["10.0.0.0/24"], going(long_ago));
        let both = || range("a", &["10.0.0.0/24", "fd00::/112"], going(long_ago));
        let other = |nets: &[&str]| vec![range("b", nets, json!({}))];
        let mut edge = other(&["10.0.0.7/32"]);
        edge.push(range("c", &["10.0.0.0/29"], json!({})));
        let (stays, goes) = ("status", "");
        let table = [
            ("an address is in no other", net(), vec![], "10.0.0.7", stays),
            ("another has other addresses", net(), other(&["10.1.0.0/16"]), "10.0.0.7", stays),
            ("another has all of it", net(), other(&["10.0.0.0/16"]), "10.0.0.7", goes),
            ("another has the same", net(), other(&["10.0.0.0/24"]), "10.0.0.7", goes),
            ("another has the part in use", net(), other(&["10.0.0.0/28"]), "10.0.0.7", goes),
            ("others have it, but do not give it away", net(), edge, "10.0.0.7", stays),
            ("the address is not of it", net(), vec![], "10.1.0.7", goes),
            ("one of its two nets is needed", both(), other(&["10.0.0.0/16"]), "fd00::7", stays),
        ];
        for (case, range, others, address, expected) in table {
            assert_eq!(shape(&plan_of(range, others, &[address])), [expected], "{case}");
        }
        let by_hand = vec![Arc::new(object(json!({"metadata": {"name": "10.0.0.7"}})))];
        let unmanaged = Observed { range: net(), all: vec![net()], addresses: by_hand };
        assert_eq!(shape(&plan(&unmanaged, &SyncContext::at(now()))), [goes], "no service has that address");
        let just_now = range("a", &["10.0.0.0/24"], going("2026-11-23T11:59:55Z"));
        let just_now = plan_of(just_now, vec![], &[]);
        assert_eq!((just_now.actions.len(), just_now.wake_after), (0, Some(Duration::from_secs(5))));
    }

    #[test]
    fn in_any_order_and_with_faults_a_range_outlives_its_addresses() {
        let end = Trial {
            loops: vec![crate::network::service_cidr::start],
            given: |world| {
                for (name, net) in [("kubernetes", "10.0.0.0/24"), ("extra", "10.1.0.0/24")] {
                    put::<ServiceCIDR>(
                        world,
                        json!({"metadata": {"name": name, "finalizers": [FINALIZER]}, "spec": {"cidrs": [net]}}),
                    );
                }
                for name in ["10.0.0.7", "10.1.0.7"] {
                    put::<IPAddress>(world, json!({"metadata": {"name": name, "labels": {MANAGED_BY: ALLOCATOR}}}));
                }
            },
            deeds: vec![
                |world| delete::<ServiceCIDR>(world, "", "extra"),
                |world| delete::<IPAddress>(world, "", "10.1.0.7"),
            ],
            check: |world| assert!(end_of(world, "servicecidrs", "extra") > end_of(world, "ipaddresses", "10.1.0.7")),
            ..Trial::default()
        }
        .endure();
        assert_eq!(end.names("servicecidrs"), ["kubernetes"]);
        assert_eq!(end.objects["servicecidrs//kubernetes"]["status"]["conditions"][0]["status"], "True");
    }
}
