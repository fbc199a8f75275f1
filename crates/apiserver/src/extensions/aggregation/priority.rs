//! The order of groups and versions in discovery, which decides what a short name means to kubectl.

use std::cmp::Reverse;
use std::sync::{Arc, LazyLock};

use resources::Catalogue;
use resources::custom::version_rank;

use super::Remote;

/// The priority of the first built-in group; each later one has a little less.
const FIRST: i64 = 18_000;
const STEP: i64 = 100;
const BUILT_IN_VERSION: i64 = 15;
/// The priorities of custom resources.
const CUSTOM: (i64, i64) = (1_000, 100);

/// The built-in groups in order, each with its versions.
static BUILT_IN: LazyLock<Vec<(String, Vec<String>)>> = LazyLock::new(|| {
    let mut groups: Vec<(String, Vec<String>)> = Vec::new();
    for kind in Catalogue::built_in().iter() {
        match groups.iter_mut().find(|(group, _)| *group == kind.group) {
            Some((_, versions)) => versions.push(kind.version.clone()),
            None => groups.push((kind.group.clone(), vec![kind.version.clone()])),
        }
    }
    groups
});

/// `groupPriorityMinimum` and `versionPriority` of a group version that this server serves itself.
pub(super) fn local(group: &str, version: &str) -> (i64, i64) {
    let mut ranked = (0..).zip(BUILT_IN.iter());
    let found =
        ranked.find(|(_, (name, versions))| name == group && versions.iter().any(|one| one == version));
    found.map_or(CUSTOM, |(rank, _)| (FIRST - rank * STEP, BUILT_IN_VERSION))
}

/// Sorts groups by their highest priority and then by name, and versions by priority and then by maturity.
pub(crate) fn sort(groups: &mut [(String, Vec<String>)], remotes: &[Arc<Remote>]) {
    let priorities = |group: &str, version: &str| {
        let remote = remotes.iter().find(|remote| remote.group == group && remote.version == version);
        remote.map_or_else(|| local(group, version), |remote| remote.priorities)
    };
    for (group, versions) in groups.iter_mut() {
        versions.sort_by_cached_key(|version| Reverse((priorities(group, version).1, version_rank(version))));
    }
    groups.sort_by_cached_key(|(group, versions)| {
        let highest = versions.iter().map(|version| priorities(group, version).0).max();
        // As upstream, only the core group precedes the aggregator's own.
        (!group.is_empty(), group != super::GROUP, Reverse(highest), group.clone())
    });
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn priorities_come_before_names_and_maturity() {
        let remotes = [
            ("high.io", "v1", 20_000, 1),
            ("low.io", "v1alpha1", 100, 1),
            ("low.io", "v1beta1", 100, 2),
            ("low.io", "v2", 100, 1),
        ]
        .map(|(group, version, of_group, of_version)| {
            let spec = json!({"group": group, "version": version, "service": {},
                "groupPriorityMinimum": of_group, "versionPriority": of_version});
            let service = api::Object::from_value(json!({"spec": spec})).expect("an object");
            Arc::new(Remote::read(&service).expect("remote"))
        });
        let groups = |texts: [&str; 6]| {
            texts.map(|text| {
                let (group, versions) = text.split_once(' ').expect("versions");
                (group.to_owned(), versions.split(' ').map(str::to_owned).collect::<Vec<_>>())
            })
        };
        let mut sorted = groups([
            "low.io v1alpha1 v1beta1 v2",
            "b.io v1",
            "a.io v1",
            "autoscaling v1 v2",
            "apps v1",
            "high.io v1",
        ]);
        sort(&mut sorted, &remotes);
        let expected = [
            "high.io v1",
            "apps v1",
            "autoscaling v2 v1",
            "a.io v1",
            "b.io v1",
            "low.io v1beta1 v2 v1alpha1",
        ];
        assert_eq!(sorted, groups(expected));
    }
}
