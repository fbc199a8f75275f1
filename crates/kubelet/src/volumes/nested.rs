//! Volumes that containers mount below others. Where the upper one can only be read, a container
//! cannot make the directory for the lower one: it is there before (upstream's
//! `MakeNestedMountpoints`).

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use api::types::core::v1::{Container, Pod};
use container_runtime::pod;

/// The parts of a path; nothing, if it leads upwards.
fn parts(path: &str) -> Option<Vec<&str>> {
    let parts: Vec<&str> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    (!parts.contains(&"..")).then_some(parts)
}

/// Directories of a volume, relative to it, at which a container mounts others. What is below
/// one of these is the other volume's.
fn places(container: &Container, volume: &str) -> BTreeSet<String> {
    let all = || container.volume_mounts.iter().flatten();
    let mounted: BTreeSet<Vec<&str>> = all().filter_map(|mount| parts(&mount.mount_path)).collect();
    let mut places = BTreeSet::new();
    for own in all().filter(|mount| mount.name == volume).filter_map(|mount| parts(&mount.mount_path)) {
        let mut last: Option<&Vec<&str>> = None;
        // In this order all that is below a path follows it.
        for other in mounted.iter().filter(|other| other.len() > own.len() && other.starts_with(&own)) {
            if !last.is_some_and(|last| other.starts_with(last)) {
                places.insert(other[own.len()..].join("/"));
                last = Some(other);
            }
        }
    }
    places
}

/// Makes the directories that a pod's containers need in a volume that they only read.
///
/// # Errors
/// When one cannot be made.
pub(super) fn make(pod: &Pod, volume: &str, directory: &Path) -> io::Result<()> {
    let added: Vec<Container> = pod::ephemeral_containers(pod).collect();
    let own = pod::containers(pod).map(|(_, container)| container);
    for place in own.chain(&added).flat_map(|container| places(container, volume)) {
        let place = directory.join(place);
        if !place.exists() {
            std::fs::create_dir_all(place)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn upstreams_cases() {
        let cases: [(&[(&str, &str)], &[&str]); 6] = [
            (&[("/dir", "v")], &[]),
            (&[("/dir", "v"), ("/dir/nested", "a")], &["nested"]),
            (
                &[
                    ("/dir/nested/double", "a"),
                    ("/ignore", "b"),
                    ("/dir/nested", "c"),
                    ("/dir", "v"),
                    ("/dir/nested-vol", "d"),
                    ("/dir/nested.vol", "e"),
                    ("/dir/nested2/double", "f"),
                    ("/dir/nested2", "a"),
                ],
                &["nested", "nested-vol", "nested.vol", "nested2"],
            ),
            (
                &[("/dir/", "v"), ("/dir/nested", "a"), ("/other", "v"), ("/other//nested2", "b")],
                &["nested", "nested2"],
            ),
            (
                &[
                    ("/mnt", "v"),
                    ("/mnt/a/b/c", "a"),
                    ("/mnt/a/b/d", "b"),
                    ("/mnt/a/b/d/skip", "c"),
                    ("/mnt7", "d"),
                ],
                &["a/b/c", "a/b/d"],
            ),
            (&[("foo/../../dir", "v"), ("foo/../../dir/skip", "a")], &[]),
        ];
        for (mounts, expected) in cases {
            let all: Vec<_> =
                mounts.iter().map(|(path, name)| json!({"mountPath": path, "name": name})).collect();
            let container =
                serde_json::from_value(json!({"name": "c", "volumeMounts": all})).expect("a container");
            assert_eq!(places(&container, "v").into_iter().collect::<Vec<_>>(), expected, "{mounts:?}");
        }
    }
}
