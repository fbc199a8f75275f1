//! The node ports that one service takes.

use std::collections::{HashMap, HashSet};
use std::ops::RangeInclusive;

use api::{FieldError, Object, Path, Status};
use resources::kinds::service as rules;
use serde_json::Value;

use super::RANDOM_TRIES;

const ALLOCATED: &str = "provided port is already allocated";

/// What is free for a service that is made or changed.
pub(super) struct NodePorts {
    /// What the cluster gives out.
    pub(super) range: RangeInclusive<u16>,
    /// What services have, this one included.
    pub(super) used: HashSet<u16>,
    /// What this service has, and has been given.
    pub(super) own: HashSet<u16>,
}

impl NodePorts {
    /// Fills in what the service, of a type that has node ports, needs and does not name.
    pub(super) fn fill(&mut self, service: &mut Object, old: Option<&Object>) -> Result<(), Status> {
        let mut ports = service.at(&["spec", "ports"]).and_then(Value::as_array).cloned().unwrap_or_default();
        // First what is asked for: nobody else shall get it by chance.
        let mut order: Vec<usize> = (0..ports.len()).collect();
        order.sort_by_key(|index| number(&ports[*index], "nodePort").is_none());
        for index in order {
            // Ports of a new service that differ in their protocol alone share a number.
            let is_twin = |one: &&Value| old.is_none() && one["port"] == ports[index]["port"];
            let twin = || ports.iter().filter(is_twin).find_map(|one| number(one, "nodePort"));
            let asked = number(&ports[index], "nodePort");
            if asked.is_none() && !rules::needs_node_port(service) {
                continue;
            }
            let given = match asked.or_else(twin) {
                None => self.next()?,
                Some(named) => self.take(named).map_err(|why| invalid_port(service, index, named, &why))?,
            };
            ports[index]["nodePort"] = given.into();
        }
        if !ports.is_empty() {
            service.set_at(&["spec", "ports"], ports);
        }
        if !rules::needs_health_check(service) || old.is_some_and(rules::needs_health_check) {
            return Ok(());
        }
        let given = match service.get("spec").and_then(|spec| number(spec, "healthCheckNodePort")) {
            None => self.next()?,
            Some(asked) => self.take(asked).map_err(|why| health_check_failed(asked, &why))?,
        };
        service.set_at(&["spec", "healthCheckNodePort"], given);
        Ok(())
    }

    /// Takes a port that is asked for, or says why the service cannot have it.
    fn take(&mut self, port: u16) -> Result<u16, String> {
        if self.own.contains(&port) {
            return Ok(port);
        }
        if !self.range.contains(&port) {
            let (first, last) = (self.range.start(), self.range.end());
            return Err(format!(
                "provided port is not in the valid range. The range of valid ports is {first}-{last}"
            ));
        }
        if self.used.contains(&port) {
            return Err(ALLOCATED.to_owned());
        }
        self.own.insert(port);
        Ok(port)
    }

    /// Takes any port.
    fn next(&mut self) -> Result<u16, Status> {
        let is_free = |port: &u16| !self.used.contains(port) && !self.own.contains(port);
        let tries = (0..RANDOM_TRIES).map(|_| rand::random_range(self.range.clone()));
        let found = tries.chain(self.range.clone()).find(is_free);
        let port = found.ok_or_else(|| Status::internal("failed to allocate a nodePort: range is full"))?;
        self.own.insert(port);
        Ok(port)
    }
}

/// Refuses a new Service that requests one node port for two port numbers, or also for its health check
/// (upstream's `initNodePorts`). An update may share one between protocols, and so may an import.
pub(in crate::registry) fn refuse_shared_node_ports(service: &Object) -> Result<(), Status> {
    if !rules::has_node_ports(service) {
        return Ok(());
    }
    let ports = service.at(&["spec", "ports"]).and_then(Value::as_array);
    let mut users: HashMap<u16, &Value> = HashMap::new();
    for (index, port) in ports.into_iter().flatten().enumerate() {
        let Some(requested) = number(port, "nodePort") else { continue };
        if users.insert(requested, &port["port"]).is_some_and(|other| *other != port["port"]) {
            return Err(invalid_port(service, index, requested, ALLOCATED));
        }
    }
    match service.get("spec").and_then(|spec| number(spec, "healthCheckNodePort")) {
        Some(port) if rules::needs_health_check(service) && users.contains_key(&port) => {
            Err(health_check_failed(port, ALLOCATED))
        }
        _ => Ok(()),
    }
}

fn invalid_port(service: &Object, index: usize, port: u16, why: &str) -> Status {
    let spec = Path::new("spec");
    let error = FieldError::invalid(&spec.child("ports").index(index).child("nodePort"), port, why);
    Status::invalid("", "Service", service.name(), &[error])
}

fn health_check_failed(port: u16, why: &str) -> Status {
    Status::internal(format!("failed to allocate requested HealthCheck NodePort {port}: {why}"))
}

/// The port in a field, if there is one.
pub(super) fn number(of: &Value, field: &str) -> Option<u16> {
    of[field].as_u64().and_then(|number| u16::try_from(number).ok()).filter(|number| *number != 0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The ports that a service gets where 30000 is another's, or what is said of it.
    fn filled(spec: Value, old: Option<Value>) -> Result<Value, String> {
        let object = |spec: Value| Object::from_value(json!({"spec": spec})).expect("an object");
        let (mut service, old) = (object(spec), old.map(object));
        let own = old.iter().flat_map(|old| super::super::holdings(old).1).collect();
        let mut ports = NodePorts { range: 30_000..=30_002, used: [30_000].into(), own };
        ports.fill(&mut service, old.as_ref()).map_err(|status| status.message)?;
        let given = service.at(&["spec", "ports"]).and_then(Value::as_array).expect("ports");
        Ok(given.iter().map(|port| port["nodePort"].clone()).collect())
    }

    #[test]
    fn a_service_gets_what_it_names_and_what_is_free() {
        let dns = |tcp: Value| json!({"type": "NodePort", "ports": [{"port": 53, "protocol": "UDP"}, {"port": 53, "nodePort": tcp}]});
        assert_eq!(filled(dns(json!(30_002)), None), Ok(json!([30_002, 30_002])));
        let shared = filled(dns(Value::Null), None).expect("ports");
        assert_eq!(shared[0], shared[1]);
        let changed = filled(dns(json!(30_002)), Some(json!({"type": "ClusterIP"})));
        assert_eq!(changed, Ok(json!([30_001, 30_002])));
        let balancer = json!({"type": "LoadBalancer", "allocateLoadBalancerNodePorts": false,
            "ports": [{"port": 1}, {"port": 2, "nodePort": 30_001}]});
        assert_eq!(filled(balancer, None), Ok(json!([null, 30_001])));
    }

    #[test]
    fn what_cannot_be_had_is_refused() {
        let asks =
            |port: u16| filled(json!({"type": "NodePort", "ports": [{"port": 1, "nodePort": port}]}), None);
        assert!(asks(7).is_err_and(|why| why.contains("The range of valid ports is 30000-30002")));
        assert!(asks(30_000).is_err_and(|why| why.contains("spec.ports[0].nodePort") && why.contains("already allocated")));
        let four = json!({"type": "NodePort", "ports": [{"port": 1}, {"port": 2}, {"port": 3}]});
        assert!(filled(four, None).is_err_and(|why| why.contains("range is full")));
    }

    #[test]
    fn only_an_update_may_give_one_node_port_to_two_port_numbers() {
        let spec = |udp: u16, health_check: u16| {
            let ports = json!([{"port": 53, "protocol": "TCP", "nodePort": 30_001},
                {"port": udp, "protocol": "UDP", "nodePort": 30_001}]);
            json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local", "ports": ports,
                "healthCheckNodePort": health_check})
        };
        let refusal = |spec: Value| {
            let service = Object::from_value(json!({"spec": spec})).expect("an object");
            refuse_shared_node_ports(&service).err().map(|status| status.message)
        };
        assert_eq!(refusal(spec(53, 30_002)), None);
        assert!(refusal(spec(54, 30_002)).is_some_and(|why| why.contains("spec.ports[1].nodePort")));
        assert!(refusal(spec(53, 30_001)).is_some_and(|why| why.contains("HealthCheck NodePort 30001")));
        assert_eq!(filled(spec(54, 30_002), Some(spec(54, 30_002))), Ok(json!([30_001, 30_001])));
    }
}
