//! Which address families a service has: what it says, what it had, and what the cluster has
//! settle that together.

use api::{ErrorList, Object, Path};
use serde_json::Value;

use super::{is_headless, needs_cluster_ip, validate};
use crate::fields::same;
use crate::metadata::MAX_REPEATS;
use crate::report::Report;
use api::json::Fields;

const SINGLE: &str = "SingleStack";
const PREFER: &str = "PreferDualStack";
const REQUIRE: &str = "RequireDualStack";

/// Fills in `ipFamilyPolicy` and `ipFamilies`. `available` are the cluster's families, the preferred
/// one first.
///
/// # Errors
/// What the service says of its addresses and families that cannot be had.
pub fn settle_families(
    service: &mut Object,
    old: Option<&Object>,
    available: &[&str],
) -> Result<(), ErrorList> {
    if !needs_cluster_ip(service) || old.is_some_and(|old| still_prefers_two(service, old)) {
        return Ok(());
    }
    let alone = is_headless(service) && !has_selector(service);
    let policy = policy(service, old, alone);
    service.set_at(&["spec", "ipFamilyPolicy"], policy.as_str());
    let errors = validate::addresses(service);
    if !errors.is_empty() {
        return Err(errors);
    }
    if let Some(old) = old.filter(|_| policy == SINGLE) {
        // Who asks for one family and leaves two as they were means the first.
        for field in ["clusterIPs", "ipFamilies"] {
            let list = service.field("spec").list(field);
            if list.len() > 1 && list == old.field("spec").list(field) {
                let first = vec![list[0].clone()];
                service.set_at(&["spec", field], first);
            }
        }
    }
    let mut errors = contradictions(service, old, &policy);
    let mut families: Vec<Value> = service.field("spec").list("ipFamilies").to_vec();
    infer(service, &mut families, available, &mut errors);
    if errors.is_empty() && !alone {
        errors = unavailable(&families, &policy, available);
    }
    if !errors.is_empty() {
        return Err(errors);
    }
    if families.is_empty() {
        families.extend(available.first().map(|first| Value::from(*first)));
    }
    // Endpoints that somebody writes by hand may have families that the cluster does not give out.
    if families.len() == 1 && policy != SINGLE && (alone || available.len() == 2) {
        families.push(if families[0] == "IPv4" { "IPv6" } else { "IPv4" }.into());
    }
    service.set_at(&["spec", "ipFamilies"], families);
    Ok(())
}

fn has_selector(service: &Object) -> bool {
    service.field("spec").field("selector").as_object().is_some_and(|selector| !selector.is_empty())
}

/// Whether a service preferred two families and still does: it keeps what it has, also in a cluster
/// that has got or lost a family since.
fn still_prefers_two(service: &Object, old: &Object) -> bool {
    let (after, before) = (service.field("spec"), old.field("spec"));
    after.text("type") == before.text("type")
        && after.text("ipFamilyPolicy") == PREFER
        && (!before.has("ipFamilyPolicy") || before.text("ipFamilyPolicy") == PREFER)
        && ["clusterIPs", "ipFamilies"].iter().all(|field| same(after.field(field), before.field(field)))
}

fn policy(service: &Object, old: Option<&Object>, alone: bool) -> String {
    let said = |service: &Object| service.field("spec").field("ipFamilyPolicy").as_str().map(str::to_owned);
    let default = if alone { REQUIRE } else { SINGLE };
    said(service).or_else(|| said(old?)).unwrap_or_else(|| default.to_owned())
}

/// Where policy, addresses and families do not go together.
fn contradictions(service: &Object, old: Option<&Object>, policy: &str) -> ErrorList {
    let (mut errors, path) = (ErrorList::new(), Path::new("spec"));
    let at = path.child("ipFamilyPolicy");
    let spec = service.field("spec");
    for (field, one, many) in
        [("clusterIPs", "cluster IP", "cluster IPs"), ("ipFamilies", "IP family", "IP families")]
    {
        let count = spec.list(field).len();
        let before = old.map_or(0, |old| old.field("spec").list(field).len());
        if policy == SINGLE && count == 2 {
            let detail =
                format!("must be 'RequireDualStack' or 'PreferDualStack' when multiple {many} are specified");
            errors.invalid(&at, policy, detail);
        } else if policy != SINGLE && (1..before).contains(&count) {
            errors.invalid(&at, policy, format!("must be 'SingleStack' to release the secondary {one}"));
        }
    }
    errors
}

/// An address says which family is meant.
fn infer(service: &Object, families: &mut Vec<Value>, available: &[&str], errors: &mut ErrorList) {
    if is_headless(service) {
        return;
    }
    let ips = service.field("spec").field("clusterIPs");
    for (index, ip) in service.field("spec").list("clusterIPs").iter().enumerate().skip(families.len()) {
        let family = if ip.as_str().is_some_and(|ip| ip.contains(':')) { "IPv6" } else { "IPv4" };
        if available.contains(&family) {
            families.push(family.into());
        } else if errors.len() < MAX_REPEATS {
            let (path, detail) = (Path::new("spec"), format!("{family} is not configured on this cluster"));
            errors.invalid(&path.child("clusterIPs").index(index), ips.clone(), detail);
        }
    }
}

fn unavailable(families: &[Value], policy: &str, available: &[&str]) -> ErrorList {
    let (mut errors, path) = (ErrorList::new(), Path::new("spec"));
    if policy == REQUIRE && available.len() < 2 {
        let detail = "this cluster is not configured for dual-stack services";
        errors.invalid(&path.child("ipFamilyPolicy"), policy, detail);
    }
    for (index, family) in families.iter().enumerate() {
        if !available.iter().any(|one| family == one) {
            let at = path.child("ipFamilies");
            errors.invalid(&at.index(index), family.clone(), "not configured on this cluster");
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const BOTH: &[&str] = &["IPv4", "IPv6"];

    fn service(mut spec: Value) -> Object {
        spec["type"] = "ClusterIP".into();
        Object::from_value(json!({"spec": spec})).expect("an object")
    }

    /// The families and the policy that a service gets, or what is said of it.
    fn settled(spec: Value, old: Option<Value>, available: &[&str]) -> Result<Value, String> {
        let mut service = service(spec);
        let old = old.map(self::service);
        settle_families(&mut service, old.as_ref(), available)
            .map_err(|errors| errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))?;
        let spec = service.field("spec");
        Ok(json!([spec.field("ipFamilyPolicy"), spec.field("ipFamilies")]))
    }

    #[test]
    fn new_services() {
        let web = || json!({"selector": {"app": "web"}});
        let with = |fields: Value| {
            let mut spec = web();
            spec.as_object_mut().expect("a map").extend(fields.as_object().expect("a map").clone());
            spec
        };
        let headless = json!({"clusterIP": "None", "clusterIPs": ["None"]});
        let cases = [
            (web(), BOTH, Ok(json!(["SingleStack", ["IPv4"]]))),
            (with(json!({"ipFamilyPolicy": PREFER})), BOTH, Ok(json!([PREFER, BOTH]))),
            (with(json!({"ipFamilyPolicy": PREFER})), &BOTH[..1], Ok(json!([PREFER, ["IPv4"]]))),
            (
                with(json!({"clusterIP": "fd00::7", "clusterIPs": ["fd00::7"]})),
                BOTH,
                Ok(json!([SINGLE, ["IPv6"]])),
            ),
            (with(headless.clone()), BOTH, Ok(json!([SINGLE, ["IPv4"]]))),
            (headless, &BOTH[..1], Ok(json!([REQUIRE, BOTH]))),
            (
                with(json!({"ipFamilyPolicy": REQUIRE})),
                &BOTH[..1],
                Err(
                    "spec.ipFamilyPolicy: Invalid value: \"RequireDualStack\": this cluster is not configured for dual-stack services",
                ),
            ),
            (
                with(json!({"ipFamilies": ["IPv6"]})),
                &BOTH[..1],
                Err("spec.ipFamilies[0]: Invalid value: \"IPv6\": not configured on this cluster"),
            ),
            (
                with(json!({"ipFamilies": BOTH})),
                BOTH,
                Err(
                    "spec.ipFamilyPolicy: Invalid value: \"SingleStack\": must be 'RequireDualStack' or 'PreferDualStack' when multiple IP families are specified",
                ),
            ),
        ];
        for (spec, available, expected) in cases {
            let shown = spec.to_string();
            assert_eq!(settled(spec, None, available), expected.map_err(str::to_owned), "{shown}");
        }
    }

    #[test]
    fn changes() {
        let ips = json!(["10.0.0.1", "fd00::1"]);
        let two =
            json!({"clusterIP": "10.0.0.1", "clusterIPs": ips, "ipFamilies": BOTH, "ipFamilyPolicy": PREFER});
        let with = |field: &str, value: Value| {
            let mut spec = two.clone();
            spec[field] = value;
            spec
        };
        // One family is asked for, and the rest left as it was.
        let one = settled(with("ipFamilyPolicy", json!(SINGLE)), Some(two.clone()), BOTH);
        assert_eq!(one, Ok(json!([SINGLE, ["IPv4"]])));
        // What a cluster lost stays with who preferred it.
        assert_eq!(settled(two.clone(), Some(two.clone()), &BOTH[..1]), Ok(json!([PREFER, BOTH])));
        let fewer = settled(with("clusterIPs", json!(["10.0.0.1"])), Some(two.clone()), BOTH);
        let said = "spec.ipFamilyPolicy: Invalid value: \"PreferDualStack\": must be 'SingleStack' to release the secondary cluster IP";
        assert_eq!(fewer, Err(said.to_owned()));
    }
}
