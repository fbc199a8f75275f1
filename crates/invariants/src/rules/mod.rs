//! The invariants. A controller cannot know what others have done a moment ago, so each rule
//! discounts that: it reports only what stock Kubernetes rules out with informers of any lag.

mod batch;
mod disruption;
mod lifecycle;
mod rollout;
mod unique;
mod volumes;

use crate::state::Rule;

pub(crate) fn all() -> Vec<Box<dyn Rule>> {
    vec![
        Box::<rollout::DeploymentBounds>::default(),
        Box::<rollout::ReplicaSetCeiling>::default(),
        Box::<batch::JobPods>::default(),
        Box::<batch::OneJobPerSchedule>::default(),
        Box::<disruption::DisruptionBudgets>::default(),
        Box::new(lifecycle::LiveOwner),
        Box::<lifecycle::EmptyNamespace>::default(),
        Box::new(unique::UniqueValues),
        Box::new(volumes::SingleAttachment),
        Box::<volumes::NoDetachWhileMounted>::default(),
    ]
}
