//! Resource requests and limits of containers and Pods. The aggregation rules are those of
//! [`component_rules`].

use std::collections::BTreeMap;

use api::Quantity;
use api::openapi::apimachinery::pkg::api::resource::Quantity as Text;
use api::types::core::v1::{Container, Pod, ResourceRequirements};
use component_rules::pod_resources::{ContainerRole, PodResources, peak};
pub use component_rules::pod_resources::{ResourceList as Amounts, parse_list as amounts};
pub use component_rules::qos::QosClass;

use super::{Role, containers, spec};

fn amount(list: Option<&BTreeMap<String, Text>>, name: &str) -> Option<Quantity> {
    list?.get(name)?.0.parse().ok()
}

/// A container's request, with its limit standing in where none is given (as API
/// defaulting does).
#[must_use]
pub fn request(resources: Option<&ResourceRequirements>, name: &str) -> Option<Quantity> {
    let resources = resources?;
    amount(resources.requests.as_ref(), name).or_else(|| amount(resources.limits.as_ref(), name))
}

/// A container's limit.
#[must_use]
pub fn limit(resources: Option<&ResourceRequirements>, name: &str) -> Option<Quantity> {
    amount(resources?.limits.as_ref(), name)
}

/// All requests of a container.
#[must_use]
pub fn of_container(container: &Container) -> Amounts {
    let Some(resources) = &container.resources else { return Amounts::new() };
    let mut all = amounts(resources.limits.as_ref());
    all.extend(amounts(resources.requests.as_ref()));
    all
}

/// What a pod needs at once: the sum of what runs together, or the largest of
/// the init containers together with the sidecars before it.
#[must_use]
pub fn at_once(pod: &Pod, of: impl Fn(&Container) -> Amounts) -> Amounts {
    let role = |role| match role {
        Role::Init => ContainerRole::Init,
        Role::Sidecar => ContainerRole::Sidecar,
        Role::Main | Role::Ephemeral => ContainerRole::Regular,
    };
    let lists: Vec<_> = containers(pod).map(|(kind, container)| (role(kind), of(container))).collect();
    peak(lists.iter().map(|(role, list)| (*role, list)))
}

/// The Pod's resources, with limits standing in for missing requests as in API defaulting.
fn defaulted(pod: &Pod) -> PodResources {
    let mut resources = PodResources::from_spec(spec(pod));
    let containers = resources.containers.iter_mut().map(|(_, requirements)| requirements);
    for requirements in containers.chain([&mut resources.pod_level]) {
        for (name, limit) in &requirements.limits {
            requirements.requests.entry(name.clone()).or_insert(*limit);
        }
    }
    resources
}

/// The requests of a whole pod, with its overhead.
#[must_use]
pub fn requests(pod: &Pod) -> Amounts {
    defaulted(pod).requests()
}

/// The limit of a whole pod: its own, or the sum of its containers' if each has
/// one.
#[must_use]
pub fn whole_limit(pod: &Pod, name: &str) -> Option<Quantity> {
    let overhead = amount(spec(pod).overhead.as_ref(), name).unwrap_or_default();
    if let Some(own) = limit(spec(pod).resources.as_ref(), name) {
        return Some(own + overhead);
    }
    let has_limit = |container: &Container| {
        limit(container.resources.as_ref(), name).is_some_and(|limit| !limit.is_zero())
    };
    let mut all = containers(pod).peekable();
    all.peek()?;
    if !all.all(|(_, container)| has_limit(container)) {
        return None;
    }
    let of = |container: &Container| {
        let own = limit(container.resources.as_ref(), name);
        own.map(|own| (name.to_owned(), own)).into_iter().collect()
    };
    at_once(pod, of).get(name).map(|limit| *limit + overhead)
}

/// The pod's quality-of-service class.
#[must_use]
pub fn qos_class(pod: &Pod) -> QosClass {
    QosClass::of(&defaulted(pod))
}

/// What of a container can be changed while it runs: its share of CPU and memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ContainerResources {
    /// CPU time that it gets when others want it too.
    pub cpu_request: Option<Quantity>,
    /// CPU time that it gets at most.
    pub cpu_limit: Option<Quantity>,
    /// Memory that it is expected to use.
    pub memory_request: Option<Quantity>,
    /// Memory that it gets at most.
    pub memory_limit: Option<Quantity>,
}

impl ContainerResources {
    /// The share that a container is to have. A limit of the whole pod bounds each of its
    /// containers that has none.
    #[must_use]
    pub fn of(pod: &Pod, container: &Container) -> Self {
        let resources = container.resources.as_ref();
        let requests = resources.and_then(|resources| resources.requests.as_ref());
        let whole = spec(pod).resources.as_ref();
        let limit_of = |name: &str| limit(resources, name).or_else(|| limit(whole, name));
        Self {
            cpu_request: amount(requests, "cpu"),
            cpu_limit: limit_of("cpu"),
            memory_request: amount(requests, "memory"),
            memory_limit: limit_of("memory"),
        }
    }

    /// The share without the limits that are the pod's and not the container's own.
    #[must_use]
    pub fn without_inherited(self, container: &Container) -> Self {
        let has_own = |name: &str| limit(container.resources.as_ref(), name).is_some();
        Self {
            cpu_limit: self.cpu_limit.filter(|_| has_own("cpu")),
            memory_limit: self.memory_limit.filter(|_| has_own("memory")),
            ..self
        }
    }

    const fn parts(&self) -> [Option<Quantity>; 4] {
        [self.cpu_request, self.cpu_limit, self.memory_request, self.memory_limit]
    }

    /// Puts this share in place of a container's own.
    #[must_use]
    pub fn over(&self, resources: Option<&ResourceRequirements>) -> ResourceRequirements {
        let mut result = resources.cloned().unwrap_or_default();
        let put =
            |list: &mut Option<BTreeMap<String, Text>>, name: &str, amount: Option<Quantity>| match amount {
                Some(amount) => {
                    let now =
                        list.as_ref().and_then(|list| list.get(name)).and_then(|text| text.0.parse().ok());
                    // The same amount stays as it was written.
                    if now != Some(amount) {
                        list.get_or_insert_default().insert(name.to_owned(), amount.into());
                    }
                }
                None => {
                    if let Some(list) = list {
                        list.remove(name);
                    }
                }
            };
        put(&mut result.requests, "cpu", self.cpu_request);
        put(&mut result.limits, "cpu", self.cpu_limit);
        put(&mut result.requests, "memory", self.memory_request);
        put(&mut result.limits, "memory", self.memory_limit);
        result
    }
}

impl std::fmt::Display for ContainerResources {
    /// CPU request, CPU limit, memory request, memory limit, with `-` for none.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let text = |part: Option<Quantity>| part.map_or_else(|| "-".to_owned(), |amount| amount.to_string());
        f.write_str(&self.parts().map(text).join(","))
    }
}

impl std::str::FromStr for ContainerResources {
    type Err = api::quantity::QuantityError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let read = |part: &str| if part == "-" { Ok(None) } else { part.parse().map(Some) };
        let parts = text.split(',').map(read).collect::<Result<Vec<_>, _>>()?;
        let [cpu_request, cpu_limit, memory_request, memory_limit] = parts.as_slice() else {
            return Err(api::quantity::QuantityError::Format);
        };
        Ok(Self {
            cpu_request: *cpu_request,
            cpu_limit: *cpu_limit,
            memory_request: *memory_request,
            memory_limit: *memory_limit,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(spec: Value) -> Pod {
        serde_json::from_value(json!({"metadata": {"name": "p"}, "spec": spec})).expect("a pod")
    }

    #[test]
    fn qos() {
        let cases = [
            (json!({}), QosClass::BestEffort),
            (json!({"requests": {"cpu": "1"}}), QosClass::Burstable),
            (json!({"limits": {"cpu": "1", "memory": "1Gi"}}), QosClass::Guaranteed),
            (
                json!({"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "1000m", "memory": "1024Mi"}}),
                QosClass::Guaranteed,
            ),
            (
                json!({"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "500m"}}),
                QosClass::Burstable,
            ),
            (json!({"limits": {"memory": "1Gi"}}), QosClass::Burstable),
            (json!({"requests": {"cpu": "0"}}), QosClass::BestEffort),
        ];
        for (resources, expected) in cases {
            let one = pod(json!({"containers": [{"name": "c", "resources": resources}]}));
            assert_eq!(qos_class(&one), expected, "of a container: {resources}");
            let whole = pod(json!({"containers": [{"name": "c"}, {"name": "d"}], "resources": resources}));
            assert_eq!(qos_class(&whole), expected, "of the pod: {resources}");
        }
    }

    #[test]
    fn whole_pods() {
        let of = |memory: &str| json!({"requests": {"memory": memory}, "limits": {"memory": memory}});
        let spec = json!({
            "overhead": {"memory": "1"},
            "initContainers": [
                {"name": "big", "resources": of("300")},
                {"name": "side", "restartPolicy": "Always", "resources": of("50")},
                {"name": "late", "resources": of("280")},
            ],
            "containers": [{"name": "a", "resources": of("100")}, {"name": "b", "resources": of("100")}],
        });
        let all = pod(spec.clone());
        assert_eq!(
            requests(&all)["memory"],
            Quantity::from_units(331),
            "the last init container and the sidecar"
        );
        assert_eq!(whole_limit(&all, "memory"), Some(Quantity::from_units(331)));
        assert_eq!(whole_limit(&all, "cpu"), None);
        let mut open = spec.clone();
        open["containers"][0]["resources"] = json!({});
        assert_eq!(whole_limit(&pod(open), "memory"), None, "one container may take all");
        let mut own = spec;
        own["resources"] = json!({"limits": {"memory": "1000", "cpu": "2"}});
        let own = pod(own);
        assert_eq!(whole_limit(&own, "memory"), Some(Quantity::from_units(1001)));
        assert_eq!(requests(&own)["cpu"], Quantity::from_units(2));
    }

    #[test]
    fn shares_are_written_and_read() {
        let one = pod(json!({"containers": [{"name": "c", "resources":
            {"requests": {"cpu": "100m", "memory": "1Gi"}, "limits": {"memory": "2Gi", "example.com/gpu": "1"}}}]}));
        let container = &spec(&one).containers[0];
        let share = ContainerResources::of(&one, container);
        assert_eq!(share.to_string(), "100m,-,1Gi,2Gi");
        assert_eq!(share.to_string().parse(), Ok(share));
        assert!(
            "1,2".parse::<ContainerResources>().is_err() && "a,b,c,d".parse::<ContainerResources>().is_err()
        );
        assert_eq!(share.over(container.resources.as_ref()), container.resources.clone().expect("resources"));
        let smaller =
            ContainerResources { memory_limit: None, cpu_limit: Some(Quantity::from_units(1)), ..share };
        let changed = smaller.over(container.resources.as_ref());
        assert_eq!(
            serde_json::to_value(changed).expect("json")["limits"],
            json!({"cpu": "1", "example.com/gpu": "1"})
        );
        let whole = pod(json!({"containers": [{"name": "c", "resources": {"limits": {"cpu": "1"}}}],
            "resources": {"limits": {"cpu": "4", "memory": "4Gi"}}}));
        let container = &spec(&whole).containers[0];
        let share = ContainerResources::of(&whole, container);
        assert_eq!(share.to_string(), "-,1,-,4Gi", "the pod's limit is the container's, if it has none");
        assert_eq!(share.without_inherited(container).to_string(), "-,1,-,-");
    }
}
