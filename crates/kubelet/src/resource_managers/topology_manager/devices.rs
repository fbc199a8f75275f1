//! Selects a container's devices by NUMA affinity.

use std::collections::{BTreeMap, BTreeSet};

use container_runtime::pod::numa_mask::NumaMask;

/// A device of a plugin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Device {
    /// Whether it works.
    pub works: bool,
    /// The memory nodes that it is near; none, if the plugin does not say.
    pub nodes: NumaMask,
}

/// The devices of one resource, by id.
pub type Devices = BTreeMap<String, Device>;

/// The devices of all plugins, by resource.
pub type Inventory = BTreeMap<String, Devices>;

/// Devices that containers have, by resource.
pub type Given = BTreeMap<String, BTreeSet<String>>;

/// Chooses devices that work out of those that the container had before, then of those
/// that are free: the preferred first, then those near the nodes.
///
/// # Errors
/// When there are too few, in upstream's words.
pub fn choose(
    (resource, count): (&str, usize),
    devices: &Devices,
    free: &BTreeSet<String>,
    had: &BTreeSet<String>,
    preferred: &[String],
    near: Option<NumaMask>,
) -> Result<BTreeSet<String>, String> {
    if count > 0 && !devices.values().any(|device| device.works) {
        return Err(format!("no healthy devices present; cannot allocate unhealthy devices {resource}"));
    }
    let works = |id: &&String| devices.get(*id).is_some_and(|device| device.works);
    let distance = |id: &&String| {
        let nodes = devices.get(*id).map(|device| device.nodes).unwrap_or_default();
        near.map(|near| (!near.meets(nodes), nodes == NumaMask::default()))
    };
    let mut rest: Vec<&String> = free.iter().filter(works).collect();
    rest.sort_by_key(distance);
    let preferred = preferred.iter().filter(|id| free.contains(*id)).filter(works);
    let mut chosen = BTreeSet::new();
    for id in had.iter().filter(works).chain(preferred).chain(rest) {
        if chosen.len() < count {
            chosen.insert(id.clone());
        }
    }
    if chosen.len() < count {
        let available = chosen.len();
        return Err(format!(
            "requested number of devices unavailable for {resource}. Requested: {count}, Available: {available}"
        ));
    }
    Ok(chosen)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(ids: &str) -> BTreeSet<String> {
        ids.chars().map(String::from).collect()
    }

    #[test]
    fn a_container_keeps_its_devices() {
        // Small letters are near node 0, capitals near node 1, digits near none; x is broken.
        let device = |id: char| Device {
            works: id != 'x',
            nodes: if id.is_numeric() {
                NumaMask::default()
            } else {
                [id.is_uppercase().into()].into_iter().collect()
            },
        };
        let devices: Devices = "abxAB1".chars().map(|id| (id.to_string(), device(id))).collect();
        let node = |node: u32| Some([node].into_iter().collect::<NumaMask>());
        let cases = [
            (2, "abAB1", "", "", None, Ok("1A")),
            (2, "abAB1", "", "", node(0), Ok("ab")),
            (2, "abAB1", "", "", node(1), Ok("AB")),
            (3, "abA1", "", "", node(1), Ok("Aab")),
            (2, "aAB1", "b", "", node(1), Ok("Ab")),
            (2, "aAB1", "bx", "", None, Ok("1b")),
            (2, "abAB", "", "xBb", None, Ok("Bb")),
            (3, "xa1", "", "", None, Err("Requested: 3, Available: 2")),
        ];
        for (count, free, had, preferred, near, expected) in cases {
            let preferred: Vec<String> = preferred.chars().map(String::from).collect();
            let chosen = choose(("r", count), &devices, &set(free), &set(had), &preferred, near);
            let chosen = chosen.map(|set| set.into_iter().collect::<String>());
            match expected {
                Ok(ids) => assert_eq!(chosen.as_deref(), Ok(ids), "{count} of {free} after {had}"),
                Err(why) => assert!(chosen.is_err_and(|said| said.ends_with(why))),
            }
        }
        let away = choose(("r", 1), &Devices::new(), &set("a"), &set("a"), &[], None);
        assert_eq!(
            away.expect_err("nothing is there"),
            "no healthy devices present; cannot allocate unhealthy devices r"
        );
    }
}
