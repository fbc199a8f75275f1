//! Errors of server-side apply.

use std::collections::BTreeMap;

use super::atom::Nameless;

/// A field that somebody else owns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The field's path.
    pub field: String,
    /// Its owner, as messages name it.
    pub owner: String,
}

/// Why a configuration is not applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// Others own fields that it would change.
    #[error("{}", conflict_message(.0))]
    Conflicts(Vec<Conflict>),
    /// It cannot be merged: it does not fit the schema, a list has elements that cannot be told apart,
    /// or a conversion between versions has failed.
    #[error("{0}")]
    Ambiguous(String),
    /// The live object's owners cannot be read.
    #[error("cannot read {0} of the live object")]
    Unreadable(String),
}

impl From<Nameless> for ApplyError {
    fn from(why: Nameless) -> Self {
        Self::Ambiguous(why.0)
    }
}

/// The message that upstream gives.
fn conflict_message(conflicts: &[Conflict]) -> String {
    if let [only] = conflicts {
        return format!("Apply failed with 1 conflict: conflict with {}: {}", only.owner, only.field);
    }
    let mut by_owner: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for one in conflicts {
        by_owner.entry(one.owner.as_str()).or_default().push(one.field.as_str());
    }
    let mut lines = Vec::new();
    for (owner, fields) in by_owner {
        lines.push(format!("conflicts with {owner}:"));
        lines.extend(fields.iter().map(|field| format!("- {field}")));
    }
    format!("Apply failed with {} conflicts: {}", conflicts.len(), lines.join("\n"))
}
