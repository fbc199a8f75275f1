//! `disruption-budget`.

use std::collections::HashMap;

use api::Object;

use crate::fields::{is_serving, items, selector, selects};
use crate::state::{Change, Rule, State};

/// An eviction leaves as many Ready Pods as the PodDisruptionBudget wanted when it was granted,
/// less those that were lost for other reasons, which its status may not have shown yet.
#[derive(Default)]
pub(super) struct DisruptionBudgets {
    /// By the budget's UID.
    lost: HashMap<String, i64>,
    /// `desiredHealthy` when a Pod entered `disruptedPods`, by the budget's UID and the Pod's name.
    granted_at: HashMap<(String, String), i64>,
}

impl Rule for DisruptionBudgets {
    fn check(&mut self, change: &Change<'_>, state: &State) {
        match change.object.kind() {
            "PodDisruptionBudget" => self.follow_budget(change),
            "Pod" => self.check_pod(change, state),
            _ => {}
        }
    }
}

impl DisruptionBudgets {
    fn follow_budget(&mut self, change: &Change<'_>) {
        let budget = change.object;
        if change.is_added() {
            self.lost.insert(budget.uid().to_owned(), 0);
        }
        let disrupted = budget.at(&["status", "disruptedPods"]).and_then(serde_json::Value::as_object);
        for name in disrupted.into_iter().flat_map(serde_json::Map::keys) {
            let desired = self.granted_at.entry((budget.uid().to_owned(), name.clone())).or_insert(i64::MAX);
            *desired = desired_healthy(budget).min(*desired);
        }
    }

    fn check_pod(&mut self, change: &Change<'_>, state: &State) {
        let Some(old) = change.old.filter(|old| is_serving(old)) else { return };
        let pod = change.object;
        let is_evicted = change.begins_deletion()
            && items(pod, &["status", "conditions"])
                .iter()
                .any(|one| one["reason"] == "EvictionByEvictionAPI");
        for budget in state.of_kind("PodDisruptionBudget", pod.namespace()) {
            let still_counts = change.current().is_some_and(|pod| is_serving(pod) && selects(budget, pod));
            let Some(lost) =
                self.lost.get_mut(budget.uid()).filter(|_| !still_counts && selects(budget, old))
            else {
                continue;
            };
            if !is_evicted {
                *lost += 1;
                continue;
            }
            let granted = self.granted_at.get(&(budget.uid().to_owned(), pod.name().to_owned()));
            let floor = granted.copied().unwrap_or_else(|| desired_healthy(budget)) - *lost;
            let selector = selector(budget).unwrap_or_default();
            let pods = state.of_kind("Pod", pod.namespace()).into_iter();
            let healthy: i64 =
                pods.map(|pod| i64::from(is_serving(pod) && selector.matches(&pod.labels()))).sum();
            if healthy < floor {
                let message = format!("evicting {} left {healthy} Ready Pods, below {floor}", pod.name());
                state.report("disruption-budget", budget, message);
            }
        }
    }
}

fn desired_healthy(budget: &Object) -> i64 {
    budget.integer(&["status", "desiredHealthy"]).unwrap_or(0)
}
