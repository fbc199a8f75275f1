//! The rejection reasons that `explain` tells apart: upstream's `ErrReason` constants.

use super::rejection::{Reason, Rejection};
use crate::cache::gangs;

macro_rules! reason_codes {
    ($($code:ident => $text:expr,)+) => {
        /// A reason whose message is fixed, but for at most two names.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum ReasonCode {
            $($code,)+
        }

        impl ReasonCode {
            const ALL: &[Self] = &[$(Self::$code,)+];

            /// Upstream's message, with `{}` for each name.
            pub(crate) const fn text(self) -> &'static str {
                match self {
                    $(Self::$code => $text,)+
                }
            }
        }
    };
}

reason_codes! {
    AffinityEnforced => "node(s) didn't match scheduler-enforced node affinity",
    TopologyLabelMissing => "node(s) didn't match pod topology spread constraints (missing required label)",
    AntiAffinity => "node(s) didn't match pod anti-affinity rules",
    ExistingAntiAffinity => "node(s) didn't satisfy existing pods anti-affinity rules",
    ReadWriteOncePodConflict => "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode \
        already in-use by another pod",
    VolumeNodeConflict => "node(s) didn't match PersistentVolume's node affinity",
    NotEnoughStorage => "node(s) did not have enough free storage",
    VolumeNotFound => "node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s)",
    ClaimNotOnNode => "resourceclaim not available on the node",
    LeftoverClaim => "cannot schedule extended resource claim",
    PvcNotFound => "persistentvolumeclaim {} not found",
    EphemeralPvcNotCreated => "waiting for ephemeral volume controller to create the persistentvolumeclaim {}",
    ResourceClaimNotFound => "resourceclaim.resource.k8s.io {} not found",
    ResourceClaimNotCreated => "ResourceClaim for {} not created yet",
    ResourceClaimInUse => "resourceclaim in use",
    DeviceClassNotFound => "request {}: device class {} does not exist",
    PodGroupNotFound => gangs::POD_GROUP_NOT_FOUND,
    GangIncomplete => gangs::GANG_INCOMPLETE,
}

impl ReasonCode {
    /// The code of a rejection's first reason. `Reason` is released and can gain no field, so the code is
    /// found through the table that also gives the message.
    pub(crate) fn of(rejection: &Rejection) -> Option<Self> {
        let reason = rejection.reasons.first()?;
        Self::ALL.iter().copied().find(|code| code.has_message(&reason.text))
    }

    /// The message with these names.
    pub(crate) fn message(self, names: &[&str]) -> String {
        let mut names = names.iter().copied();
        self.text().split("{}").flat_map(|part| [part, names.next().unwrap_or_default()]).collect()
    }

    /// The message with one name, in quotes.
    pub(crate) fn quoted_message(self, name: &str) -> String {
        self.message(&[format!("{name:?}").as_str()])
    }

    fn has_message(self, message: &str) -> bool {
        let Some((prefix, tail)) = self.text().split_once("{}") else { return message == self.text() };
        let (middle, suffix) = tail.split_once("{}").unwrap_or(("", tail));
        let names = message.strip_prefix(prefix).and_then(|rest| rest.strip_suffix(suffix));
        names.is_some_and(|names| names.contains(middle))
    }
}

impl From<ReasonCode> for Reason {
    fn from(code: ReasonCode) -> Self {
        code.text().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code_of(message: String) -> Option<ReasonCode> {
        ReasonCode::of(&Rejection::lasting(Reason { text: message.into(), shortage: None }))
    }

    #[test]
    fn each_message_leads_back_to_its_code() {
        for &code in ReasonCode::ALL {
            let names = &["a", "b"][..code.text().matches("{}").count()];
            assert_eq!(code_of(code.message(names)), Some(code));
        }
    }

    #[test]
    fn a_similar_message_has_no_code() {
        for message in [r#"persistentvolume "a" not found"#, "request a does not exist", "in use"] {
            assert_eq!(code_of(message.to_owned()), None, "{message}");
        }
    }
}
