//! The kubelet's Prometheus metrics, under upstream's names.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::types::core::v1::{ContainerStatus, Pod, PodStatus};
use container_runtime::pod::Role;
use container_runtime::runtime::metrics::OperationMetrics;
use daemon::metrics::Gauges;
use parking_lot::Mutex;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

type Labels<const N: usize> = [(&'static str, String); N];
type Counters<const N: usize> = Family<Labels<N>, Counter>;

/// Bounds of how long pods take to run, in seconds (upstream's).
const STARTS: [f64; 21] = [
    0.5, 1.0, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 20.0, 30.0, 45.0, 60.0, 120.0, 180.0, 240.0, 300.0, 360.0,
    480.0, 600.0, 900.0,
];
/// Bounds of how long a step of a pod's worker takes, in seconds.
const STEPS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// The counters; clones share them.
#[derive(Clone, Debug)]
pub struct Metrics {
    started_pods: Counter,
    failed_pods: Counter,
    started_user_namespaced: Counter,
    failed_user_namespaced: Counter,
    started: Counters<1>,
    failed: Counters<2>,
    terminated: Counters<3>,
    evictions: Counters<1>,
    starts: Histogram,
    steps: Family<[(&'static str, &'static str); 1], Histogram>,
    operations: OperationMetrics,
    registry: Arc<Mutex<Registry>>,
}

/// What a container is called in labels.
const fn kind(role: Role) -> &'static str {
    match role {
        Role::Init | Role::Sidecar => "init_container",
        Role::Main => "container",
        Role::Ephemeral => "ephemeral_container",
    }
}

fn has_user_namespace(pod: &Pod) -> bool {
    container_runtime::pod::spec(pod).host_users == Some(false)
}

impl Metrics {
    /// Nothing was done yet, but what the runtime tells of itself.
    #[must_use]
    pub fn new(operations: &OperationMetrics) -> Self {
        let steps: fn() -> Histogram = || Histogram::new(STEPS);
        let metrics = Self {
            started_pods: Counter::default(),
            failed_pods: Counter::default(),
            started_user_namespaced: Counter::default(),
            failed_user_namespaced: Counter::default(),
            started: Family::default(),
            failed: Family::default(),
            terminated: Family::default(),
            evictions: Family::default(),
            starts: Histogram::new(STARTS),
            steps: Family::new_with_constructor(steps),
            operations: operations.clone(),
            registry: Arc::default(),
        };
        metrics.register(&mut metrics.registry.lock());
        metrics
    }

    /// Shows them in another registry, too.
    pub fn register(&self, registry: &mut Registry) {
        self.operations.register(registry);
        let mut counter = |name: &str, help: &str, counter: &Counter| {
            registry.register(format!("kubelet_{name}"), help, counter.clone());
        };
        counter("started_pods", "Pods started", &self.started_pods);
        counter("started_pods_errors", "Failures to create a Pod sandbox", &self.failed_pods);
        let help = "Pods started with a user namespace";
        counter("started_user_namespaced_pods", help, &self.started_user_namespaced);
        let help = "Failures to start a sandbox or container with a user namespace";
        counter("started_user_namespaced_pods_errors", help, &self.failed_user_namespaced);
        registry.register("kubelet_started_containers", "Containers started", self.started.clone());
        let help = "Containers that could not be started";
        registry.register("kubelet_started_containers_errors", help, self.failed.clone());
        registry.register(
            "kubelet_terminated_containers",
            "Containers that terminated",
            self.terminated.clone(),
        );
        registry.register(
            "kubelet_evictions",
            "Pods evicted for node pressure or an ephemeral storage limit",
            self.evictions.clone(),
        );
        let help = "Seconds from first seeing a Pod until it is Running";
        registry.register("kubelet_pod_start_duration_seconds", help, self.starts.clone());
        let help = "Duration of a Pod sync in seconds";
        registry.register("kubelet_pod_worker_duration_seconds", help, self.steps.clone());
    }

    /// All of it, as monitoring reads it.
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = String::new();
        match encode(&mut text, &self.registry.lock()) {
            Ok(()) => text.trim_end_matches("# EOF\n").to_owned(),
            Err(error) => format!("# cannot encode: {error}\n"),
        }
    }

    /// A sandbox was made, or could not be.
    pub(crate) fn sandbox(&self, pod: &Pod, is_made: bool) {
        if has_user_namespace(pod) {
            if is_made { &self.started_user_namespaced } else { &self.failed_user_namespaced }.inc();
        }
        if is_made { &self.started_pods } else { &self.failed_pods }.inc();
    }

    /// A container was started.
    pub(crate) fn started(&self, role: Role) {
        self.started.get_or_create(&[("container_type", kind(role).to_owned())]).inc();
    }

    /// A container could not be started; `reason` is what its status says.
    pub(crate) fn not_started(&self, pod: &Pod, role: Role, reason: &str) {
        self.failed_user_namespaced.inc_by(has_user_namespace(pod).into());
        let labels = [("container_type", kind(role).to_owned()), ("code", reason.to_owned())];
        self.failed.get_or_create(&labels).inc();
    }

    /// A pod was ended because of a shortage.
    pub(crate) fn evicted(&self, signal: &str) {
        self.evictions.get_or_create(&[("eviction_signal", signal.to_owned())]).inc();
    }

    /// A worker has made a step, its pod's first or another.
    pub(crate) fn step(&self, is_first: bool, time: Duration) {
        let kind = if is_first { "create" } else { "sync" };
        self.steps.get_or_create(&[("operation_type", kind)]).observe(time.as_secs_f64());
    }

    /// A pod's status changed; `age` is for how long the pod has been here. What was so before this
    /// kubelet looked for the first time is no news.
    pub(crate) fn changed(&self, old: &PodStatus, new: &PodStatus, age: Duration) {
        let Some(phase) = &old.phase else { return };
        if phase == "Pending" && new.phase.as_deref() == Some("Running") {
            self.starts.observe(age.as_secs_f64());
        }
        for (role, old, new) in [
            (Role::Init, &old.init_container_statuses, &new.init_container_statuses),
            (Role::Main, &old.container_statuses, &new.container_statuses),
            (Role::Ephemeral, &old.ephemeral_container_statuses, &new.ephemeral_container_statuses),
        ] {
            for status in new.iter().flatten() {
                let before = old.iter().flatten().find(|before| before.name == status.name);
                if let Some(end) = news(before, status) {
                    self.terminated.get_or_create(&end(kind(role))).inc();
                }
            }
        }
    }
}

/// The labels of an end that was not there before: a container's last one, however short it ran.
fn news<'a>(
    before: Option<&'a ContainerStatus>,
    now: &'a ContainerStatus,
) -> Option<impl Fn(&str) -> Labels<3> + use<'a>> {
    let end = |status: &'a ContainerStatus| {
        let ended =
            |state: &'a Option<api::types::core::v1::ContainerState>| state.as_ref()?.terminated.as_ref();
        ended(&status.state).or_else(|| ended(&status.last_state))
    };
    let last = end(now)?;
    let is_known = before.and_then(end).is_some_and(|known| known.container_id == last.container_id);
    (!is_known).then_some(move |kind: &str| {
        [
            ("container_type", kind.to_owned()),
            ("exit_code", last.exit_code.to_string()),
            ("reason", last.reason.clone().unwrap_or_default()),
        ]
    })
}

/// Reads the remaining validity of the serving certificate and of the kubeconfig's client certificate.
pub(crate) fn update_certificate_ttls(serving: Option<&Path>, kubeconfig: Option<&Path>) {
    static SERVER: Gauges<0> = Gauges::new(
        "kubelet_certificate_manager_server_ttl_seconds",
        "Time until the serving certificate expires",
        [],
    );
    static CLIENT: Gauges<0> = Gauges::new(
        "kubelet_certificate_manager_client_ttl_seconds",
        "Time until the client certificate expires",
        [],
    );
    let client = kubeconfig
        .and_then(|path| client::kubeconfig::Session::from_file(path).ok()?.files().identity?.0.read().ok());
    let expiry = |pem: Vec<u8>| {
        let mut blocks = x509_parser::pem::Pem::iter_from_buffer(&pem).map_while(Result::ok);
        blocks.find_map(|block| Some(block.parse_x509().ok()?.validity().not_after.timestamp()))
    };
    for (gauge, pem) in [(&SERVER, serving.and_then(|path| std::fs::read(path).ok())), (&CLIENT, client)] {
        if let Some(expiry) = pem.and_then(expiry) {
            gauge.with([]).set(expiry - container_runtime::time::now().as_second());
        }
    }
}
#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn status(phase: &str, container: Value) -> PodStatus {
        let mut container = container;
        container["name"] = "main".into();
        serde_json::from_value(json!({"phase": phase, "containerStatuses": [container]})).expect("a status")
    }

    #[test]
    fn each_end_counts_once() {
        let metrics = Metrics::new(&OperationMetrics::default());
        let end = |id: &str| json!({"terminated": {"exitCode": 3, "reason": "Error", "containerID": id}});
        let story = [
            PodStatus::default(),
            status("Pending", json!({"state": {"waiting": {}}})),
            status("Running", json!({"state": {"running": {}}})),
            status("Running", json!({"state": end("a")})),
            status("Running", json!({"state": {"waiting": {}}, "lastState": end("a")})),
            // Nobody saw it run in between.
            status("Running", json!({"state": {"running": {}}, "lastState": end("b")})),
        ];
        for pair in story.windows(2) {
            metrics.changed(&pair[0], &pair[1], Duration::from_secs(2));
        }
        let text = metrics.text();
        let has = |line: &str| assert!(text.lines().any(|one| one == line), "{line} is not in\n{text}");
        let labels = r#"container_type="container",exit_code="3",reason="Error""#;
        has(&format!("kubelet_terminated_containers_total{{{labels}}} 2"));
        has("kubelet_pod_start_duration_seconds_count 1");
        assert!(!text.contains("EOF"), "more follows");
    }

    #[test]
    fn what_was_before_a_restart_is_no_news() {
        let metrics = Metrics::new(&OperationMetrics::default());
        let ended = status("Failed", json!({"state": {"terminated": {"exitCode": 1, "containerID": "a"}}}));
        metrics.changed(&PodStatus::default(), &ended, Duration::ZERO);
        assert!(!metrics.text().contains("kubelet_terminated_containers_total{"));
    }
}
