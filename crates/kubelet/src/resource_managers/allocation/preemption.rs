//! Preemption for critical Pods: the fewest victims of the lowest QoS class.

use api::Quantity;
use api::types::core::v1::Pod;
use container_runtime::pod;
use container_runtime::pod::resources::{Amounts, qos_class, requests};

/// The pods to end so that `missing` becomes free for `pod`.
///
/// # Errors
/// What is still missing when all have ended that may be.
pub fn victims<'a>(pod: &Pod, others: &[&'a Pod], missing: &Amounts) -> Result<Vec<&'a Pod>, Amounts> {
    let mut classes: [Vec<&'a Pod>; 3] = Default::default();
    for other in others.iter().filter(|other| may_preempt(pod, other)) {
        classes[qos_class(other) as usize].push(other);
    }
    let all: Vec<&Pod> = classes.iter().flatten().copied().collect();
    let left = without(missing, &all);
    if !left.is_empty() {
        return Err(left);
    }
    let [best_effort, burstable, guaranteed] = classes;
    // The better a class, the later it is its turn: only for what the others cannot give.
    let lower: Vec<&Pod> = best_effort.iter().chain(&burstable).copied().collect();
    let guaranteed = nearest(guaranteed, without(missing, &lower));
    let lower: Vec<&Pod> = best_effort.iter().chain(&guaranteed).copied().collect();
    let burstable = nearest(burstable, without(missing, &lower));
    let upper: Vec<&Pod> = burstable.iter().chain(&guaranteed).copied().collect();
    let best_effort = nearest(best_effort, without(missing, &upper));
    Ok(best_effort.into_iter().chain(burstable).chain(guaranteed).collect())
}

fn may_preempt(pod: &Pod, other: &Pod) -> bool {
    match (pod::is_critical(pod), pod::is_critical(other)) {
        (true, false) => true,
        (false, _) => false,
        (true, true) => {
            pod::spec(pod).priority.is_some()
                && pod::spec(other).priority.is_some()
                && pod::priority(pod) > pod::priority(other)
        }
    }
}

fn gives(pod: &Pod, name: &str) -> Quantity {
    if name == "pods" {
        return Quantity::from_units(1);
    }
    requests(pod).get(name).copied().unwrap_or_default()
}

/// What is still missing once these pods are gone.
fn without(missing: &Amounts, gone: &[&Pod]) -> Amounts {
    let mut left = Amounts::new();
    for (name, amount) in missing {
        let mut amount = *amount;
        gone.iter().for_each(|pod| amount -= gives(pod, name));
        if amount > Quantity::ZERO {
            left.insert(name.clone(), amount);
        }
    }
    left
}

/// Chooses pods, each time the one after whose end the least is missing.
fn nearest(mut from: Vec<&Pod>, mut missing: Amounts) -> Vec<&Pod> {
    let mut chosen = Vec::new();
    while !missing.is_empty() && !from.is_empty() {
        let distance = |pod: &Pod| -> f64 {
            missing
                .iter()
                .map(|(name, amount)| {
                    ((*amount - gives(pod, name)).to_f64().max(0.0) / amount.to_f64()).powi(2)
                })
                .sum()
        };
        let size = |pod: &Pod| (gives(pod, "memory"), gives(pod, "cpu"));
        let by_distance =
            |a: &&Pod, b: &&Pod| distance(a).total_cmp(&distance(b)).then_with(|| size(a).cmp(&size(b)));
        let best = (0..from.len()).min_by(|a, b| by_distance(&from[*a], &from[*b])).unwrap_or_default();
        let pod = from.swap_remove(best);
        missing = without(&missing, &[pod]);
        chosen.push(pod);
    }
    chosen
}
