use serde_json::json;

use super::*;

fn object(value: Value) -> Object {
    Object::from_value(value).expect("an object")
}

fn now() -> Timestamp {
    "2026-11-25T00:00:00Z".parse().expect("a time")
}

fn used(resource: &str, value: Value) -> String {
    to_text(&usage("", resource, &object(value), now()))
}

#[test]
fn a_pod_uses_what_its_containers_need_at_most() {
    let resources = |cpu: &str| json!({"requests": {"cpu": cpu}, "limits": {"cpu": cpu}});
    let pod = json!({"spec": {
        "containers": [{"resources": resources("1")}, {"resources": resources("500m")}],
        "initContainers": [
            {"resources": resources("200m"), "restartPolicy": "Always"},
            {"resources": resources("3")},
        ],
    }});
    assert_eq!(
        used("pods", pod.clone()),
        "count/pods=1,cpu=3200m,limits.cpu=3200m,pods=1,requests.cpu=3200m"
    );
    let mut whole = pod.clone();
    whole["spec"]["resources"] = resources("2");
    assert_eq!(used("pods", whole), "count/pods=1,cpu=2,limits.cpu=2,pods=1,requests.cpu=2");
    let mut ended = pod;
    ended["status"] = json!({"phase": "Succeeded"});
    assert_eq!(used("pods", ended), "count/pods=1");
    let costly = json!({"spec": {
        "containers": [{"resources": {"limits": {"cpu": "1"}, "requests": {"cpu": "1"}}}],
        "overhead": {"cpu": "100m", "memory": "1Mi"},
    }});
    assert_eq!(
        used("pods", costly),
        "count/pods=1,cpu=1100m,limits.cpu=1100m,memory=1Mi,pods=1,requests.cpu=1100m,requests.memory=1Mi"
    );
    let gpu = json!({"spec": {"containers": [{"resources": {"requests": {"x.io/gpu": "2"}}}]}});
    assert_eq!(used("pods", gpu), "count/pods=1,pods=1,requests.x.io/gpu=2");
}

#[test]
fn a_pod_that_is_resized_uses_the_larger_of_spec_and_status() {
    let resources = |cpu: &str| json!({"requests": {"cpu": cpu}, "limits": {"cpu": cpu}});
    for (spec, allocated, reason, request, limit) in [
        ("1", "1", "", 2, 2),
        ("1", "3", "", 3, 2),
        ("4", "2", "Deferred", 4, 4),
        ("4", "2", "Infeasible", 2, 2),
    ] {
        let actual =
            json!({"name": "c", "resources": resources("2"), "allocatedResources": {"cpu": allocated}});
        let pod = json!({
            "spec": {"containers": [{"name": "c", "resources": resources(spec)}]},
            "status": {"containerStatuses": [actual], "conditions": [{"type": "PodResizePending", "reason": reason}]},
        });
        let expected = format!("count/pods=1,cpu={request},limits.cpu={limit},pods=1,requests.cpu={request}");
        assert_eq!(used("pods", pod), expected, "{spec} {allocated} {reason}");
    }
}

#[test]
fn services_use_ports_and_claims_storage() {
    let service =
        |kind: &str| json!({"spec": {"type": kind, "ports": [{"port": 1}, {"port": 2, "nodePort": 30000}]}});
    assert_eq!(
        used("services", service("ClusterIP")),
        "count/services=1,services=1,services.loadbalancers=0,services.nodeports=0"
    );
    let mut balanced = service("LoadBalancer");
    balanced["spec"]["allocateLoadBalancerNodePorts"] = false.into();
    assert_eq!(
        used("services", balanced),
        "count/services=1,services=1,services.loadbalancers=1,services.nodeports=1"
    );
    let claim = json!({"spec": {"storageClassName": "gold", "resources": {"requests": {"storage": "1Gi"}}}});
    assert_eq!(
        used("persistentvolumeclaims", claim),
        "count/persistentvolumeclaims=1,gold.storageclass.storage.k8s.io/persistentvolumeclaims=1,\
         gold.storageclass.storage.k8s.io/requests.storage=1Gi,persistentvolumeclaims=1,requests.storage=1Gi"
    );
    assert_eq!(used("secrets", json!({})), "count/secrets=1,secrets=1");
    assert_eq!(to_text(&usage("apps", "deployments", &object(json!({})), now())), "count/deployments.apps=1");
}

#[test]
fn scopes_say_which_pods() {
    let plain = json!({"spec": {"containers": [{}]}});
    let asking = json!({"spec": {
        "containers": [{"resources": {"requests": {"cpu": "1"}}}],
        "priorityClassName": "high", "activeDeadlineSeconds": 5,
    }});
    let selector = |operator: &str, values: Value| {
        let rule = json!({"scopeName": "PriorityClass", "operator": operator, "values": values});
        json!({"scopeSelector": {"matchExpressions": [rule]}})
    };
    let cases = [
        (json!({}), true, true),
        (json!({"scopes": ["BestEffort"]}), true, false),
        (json!({"scopes": ["NotBestEffort"]}), false, true),
        (json!({"scopes": ["Terminating"]}), false, true),
        (json!({"scopes": ["NotTerminating", "BestEffort"]}), true, false),
        (json!({"scopes": ["CrossNamespacePodAffinity"]}), false, false),
        (selector("In", json!(["high"])), false, true),
        (selector("In", json!(["low"])), false, false),
        (selector("NotIn", json!(["high"])), true, false),
        (selector("Exists", json!([])), false, true),
        (selector("DoesNotExist", json!([])), true, false),
    ];
    for (spec, is_plain, is_asking) in cases {
        let hard = json!({"pods": "1"});
        assert_eq!(covers(&spec, &hard, "", "pods", &object(plain.clone())), is_plain, "{spec}");
        assert_eq!(covers(&spec, &hard, "", "pods", &object(asking.clone())), is_asking, "{spec}");
        assert!(!covers(&spec, &hard, "", "secrets", &object(json!({}))), "{spec}");
    }
}

#[test]
fn a_grace_without_end_is_charged() {
    let pod = object(json!({"metadata": {
        "deletionTimestamp": "2026-01-01T00:00:00Z", "deletionGracePeriodSeconds": i64::MAX,
    }}));
    assert!(usage("", "pods", &pod, Timestamp::MAX).contains_key("pods"));
}

#[test]
fn containers_say_what_is_limited() {
    let pod = object(json!({"spec": {"containers": [
        {"name": "b"}, {"name": "a", "resources": {"requests": {"cpu": "1"}}},
    ]}}));
    assert_eq!(require_explicit(&pod, &["pods", "requests.storage"]), Ok(()));
    assert_eq!(
        require_explicit(&pod, &["requests.cpu", "limits.memory"]),
        Err("must specify limits.memory for: a,b; requests.cpu for: b".to_owned())
    );
}

#[test]
fn claims_use_devices_of_classes() {
    let claim = json!({"spec": {"devices": {"requests": [
        {"exactly": {"deviceClassName": "gpu", "allocationMode": "ExactCount", "count": 2}},
        {"firstAvailable": [
            {"deviceClassName": "gpu", "allocationMode": "ExactCount", "count": 1},
            {"deviceClassName": "gpu", "allocationMode": "ExactCount", "count": 3},
            {"deviceClassName": "nic", "allocationMode": "All"},
        ]},
    ]}}});
    let used = usage("resource.k8s.io", "resourceclaims", &object(claim.clone()), now());
    assert_eq!(
        to_text(&used),
        "count/resourceclaims.resource.k8s.io=1,gpu.deviceclass.resource.k8s.io/devices=5,\
         nic.deviceclass.resource.k8s.io/devices=32"
    );
    let covered = |name: &str| {
        let hard = json!({name: "1"});
        covers(&json!({"hard": hard}), &hard, "resource.k8s.io", "resourceclaims", &object(claim.clone()))
    };
    assert!(covered("nic.deviceclass.resource.k8s.io/devices") && covered("requests.x.io/gpu"));
    assert!(!covered("requests.cpu") && !covered("pods"));
}

#[test]
fn devices_are_charged_as_the_extended_resources_for_which_they_stand() {
    let request = |class: &str, count: i64| json!({"exactly": {"deviceClassName": class, "allocationMode": "ExactCount", "count": count}});
    let claim = |name: &str, more: Value| {
        let mut claim = json!({
            "metadata": {"name": name, "creationTimestamp": "2026-01-01T00:00:00Z"},
            "spec": {"devices": {"requests": [request("gpu", 2), request("nic", 1)]}},
        });
        crate::patch::merge_patch(&mut claim, more);
        object(claim)
    };
    let resource_of = |class: &str| (class == "gpu").then(|| "x.io/gpu".to_owned());
    let charged = |claim: &Object, paid: &Amounts| to_text(&as_resources(claim, resource_of, paid));
    let (gpu, nic) = (
        "requests.deviceclass.resource.kubernetes.io/gpu",
        "requests.deviceclass.resource.kubernetes.io/nic",
    );
    let all = format!("{gpu}=2,{nic}=1,requests.x.io/gpu=2");
    assert_eq!(charged(&claim("c", json!({})), &Amounts::new()), all);
    // A pod pays for the one claim that is made for what it asks for.
    let asked = json!({"requests": {"x.io/gpu": "2", "deviceclass.resource.kubernetes.io/nic": "1"}});
    let pod = json!({"metadata": {"name": "p", "uid": "u"}, "spec": {"containers": [{"resources": asked}]}});
    let owner = json!([{"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "u", "controller": true}]);
    let annotations = json!({"resource.kubernetes.io/extended-resource-claim": "true"});
    let of_pod = json!({"metadata": {"annotations": annotations, "ownerReferences": owner}});
    let (first, second) = (claim("a", of_pod.clone()), claim("b", of_pod));
    assert_eq!((pod_of(&first), pod_of(&claim("c", json!({})))), (Some(("p", "u")), None));
    let paid = |claim: &Object, pod: &Value| {
        paid_by_pod(claim, &object(pod.clone()), [&first, &second].into_iter(), now())
    };
    assert_eq!(charged(&first, &paid(&first, &pod)), format!("{gpu}=2"));
    assert_eq!(charged(&second, &paid(&second, &pod)), all);
    let mut told = pod.clone();
    told["status"] = json!({"extendedResourceClaimStatus": {"resourceClaimName": "b"}});
    assert_eq!(
        (charged(&first, &paid(&first, &told)), charged(&second, &paid(&second, &told))),
        (all, format!("{gpu}=2"))
    );
    let used = usage("", "pods", &object(pod), now());
    assert!(used.contains_key(nic) && is_used_by("", "pods", nic), "{used:?}");
}
