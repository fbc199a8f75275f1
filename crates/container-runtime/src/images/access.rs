//! Credential verification for cached images (upstream's `KubeletEnsureSecretPulledImages`): a Pod may
//! use a pulled image only with credentials that the registry has accepted. Imported images are open to
//! all.
//!
//! It is written with the image's name in containerd, so that it goes where the name goes:
//! the digest that it is about, then whose passwords brought it.

use std::collections::BTreeSet;

/// Anybody: the registry asked for no password.
pub const EVERYBODY: &str = "*";
/// Every pod of this node: the registry took the node's own password.
pub(super) const NODE: &str = "node";
/// The most who are remembered; who is not has to ask the registry again.
const MOST: usize = 100;

/// The holders of passwords that brought an image; nothing, if it was not pulled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access(Option<BTreeSet<String>>);

impl Access {
    /// Reads what is written with a name that stands for a digest now.
    pub(super) fn parse(text: &str, digest: &str) -> Self {
        let mut words = text.split(' ');
        // Another digest: somebody else has given the name a new meaning.
        Self((words.next() == Some(digest)).then(|| words.map(str::to_owned).collect()))
    }

    /// The text after one more has brought the image, whatever his names are; who brought it
    /// before may go on.
    pub(super) fn with(self, holder: &str, digest: &str) -> String {
        let before = self.0.unwrap_or_default().into_iter();
        let before = before.filter(|other| holder.split(' ').all(|name| name != other));
        let all = [digest, holder].map(str::to_owned).into_iter().chain(before.take(MOST - 1));
        all.collect::<Vec<_>>().join(" ")
    }

    /// Whether one of these may use it.
    pub fn allows(&self, holders: &BTreeSet<String>) -> bool {
        self.is_open() || self.0.as_ref().is_some_and(|own| own.contains(NODE) || !own.is_disjoint(holders))
    }

    /// Whether it may be had without any password, on other nodes too.
    pub(super) fn is_open(&self) -> bool {
        self.0.as_ref().is_none_or(|own| own.contains(EVERYBODY))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_brought_it_may_use_it() {
        let set = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
        for (text, holders, expected) in [
            ("", &[][..], true),
            ("sha256:1 a", &["a"], true),
            ("sha256:1 a b", &["c", "b"], true),
            ("sha256:1 a", &["b"], false),
            ("sha256:1 a", &[], false),
            ("sha256:1 a *", &[], true),
            ("sha256:1 node", &[], true),
            ("sha256:2 a", &[], true),
        ] {
            assert_eq!(
                Access::parse(text, "sha256:1").allows(&set(holders)),
                expected,
                "{text:?} {holders:?}"
            );
        }
        for (text, expected) in [("", true), ("sha256:1 a *", true), ("sha256:1 a node", false)] {
            assert_eq!(Access::parse(text, "sha256:1").is_open(), expected, "{text:?}");
        }
        let before = Access::parse("sha256:1 a b", "sha256:1");
        assert_eq!(before.clone().with("b", "sha256:1"), "sha256:1 b a");
        assert_eq!(before.with("c b", "sha256:1"), "sha256:1 c b a");
        assert_eq!(Access::default().with("*", "sha256:2"), "sha256:2 *");
    }
}
