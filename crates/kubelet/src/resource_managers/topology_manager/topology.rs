//! CPU and NUMA topology, read from sysfs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use container_runtime::pod::numa_mask::NumaMask;

/// Numbers of processors.
pub type Cpus = BTreeSet<u32>;

/// Reads a list such as `0-2,4`.
#[must_use]
pub fn parse(text: &str) -> Option<Cpus> {
    let mut cpus = Cpus::new();
    for part in text.trim().split(',').filter(|part| !part.is_empty()) {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let (first, last): (u32, u32) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
        if last < first || last > 1 << 16 {
            return None;
        }
        cpus.extend(first..=last);
    }
    Some(cpus)
}

/// Writes a list such as `0-2,4`.
#[must_use]
pub fn format(cpus: &Cpus) -> String {
    let mut ranges: Vec<(u32, u32)> = Vec::new();
    for cpu in cpus {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == *cpu => *last = *cpu,
            _ => ranges.push((*cpu, *cpu)),
        }
    }
    let text = |(first, last): &(u32, u32)| {
        if first == last { first.to_string() } else { format!("{first}-{last}") }
    };
    ranges.iter().map(text).collect::<Vec<_>>().join(",")
}

/// Where a processor is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CpuInfo {
    /// Memory node.
    pub node: u32,
    /// Socket.
    pub socket: u32,
    /// Core, which may be several processors.
    pub core: u32,
    /// The last cache before memory, which cores share.
    pub cache: u32,
}

/// Bytes by resource: `memory`, `hugepages-2Mi`.
pub type Sizes = BTreeMap<String, u64>;

/// How far memory nodes are from each other, as the firmware says; without any figure all are
/// as near.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Distances(pub BTreeMap<(u32, u32), u64>);

impl Distances {
    /// Reads `/sys/devices/system`.
    #[must_use]
    pub fn read(system: &Path) -> Self {
        let of = |(name, directory): (String, PathBuf)| {
            let from: u32 = name.strip_prefix("node")?.parse().ok()?;
            let text = std::fs::read_to_string(directory.join("distance")).ok()?;
            let row: Vec<u64> = text.split_whitespace().filter_map(|one| one.parse().ok()).collect();
            Some((0..).zip(row).map(move |(to, distance)| ((from, to), distance)).collect::<Vec<_>>())
        };
        Self(entries(&system.join("node")).filter_map(of).flatten().collect())
    }

    /// How far nodes are from each other, all in all: to compare sets of the same size.
    #[must_use]
    pub fn within(&self, nodes: NumaMask) -> u64 {
        let pairs = nodes.iter().flat_map(|from| nodes.iter().map(move |to| (from, to)));
        pairs.filter_map(|pair| self.0.get(&pair)).sum()
    }
}

/// All processors.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology(pub BTreeMap<u32, CpuInfo>);

impl Topology {
    /// Reads `/sys/devices/system`.
    #[must_use]
    pub fn read(system: &Path) -> Self {
        let number =
            |path: &Path| std::fs::read_to_string(path).ok().and_then(|text| text.trim().parse().ok());
        let online = std::fs::read_to_string(system.join("cpu/online")).unwrap_or_default();
        let mut nodes: BTreeMap<u32, u32> = BTreeMap::new();
        for (name, directory) in entries(&system.join("node")) {
            let Some(node) = name.strip_prefix("node").and_then(|node| node.parse().ok()) else { continue };
            let list = std::fs::read_to_string(directory.join("cpulist")).unwrap_or_default();
            nodes.extend(parse(&list).into_iter().flatten().map(|cpu| (cpu, node)));
        }
        let place = |cpu: u32| {
            let topology = system.join(format!("cpu/cpu{cpu}/topology"));
            CpuInfo {
                node: nodes.get(&cpu).copied().unwrap_or(0),
                socket: number(&topology.join("physical_package_id")).unwrap_or(0),
                core: number(&topology.join("core_id")).unwrap_or(cpu),
                cache: number(&system.join(format!("cpu/cpu{cpu}/cache/index3/id"))).unwrap_or(0),
            }
        };
        Self(parse(&online).unwrap_or_default().into_iter().map(|cpu| (cpu, place(cpu))).collect())
    }

    /// The processors of the cores that these are of.
    #[must_use]
    pub fn whole_cores(&self, cpus: &Cpus) -> Cpus {
        let core = |place: &CpuInfo| (place.socket, place.core);
        let cores: BTreeSet<_> = cpus.iter().filter_map(|cpu| self.0.get(cpu)).map(core).collect();
        self.0.iter().filter(|(_, place)| cores.contains(&core(place))).map(|(cpu, _)| *cpu).collect()
    }

    /// How many processors a core is.
    #[must_use]
    pub fn threads(&self) -> usize {
        let first = self.0.keys().next().copied().into_iter().collect();
        self.whole_cores(&first).len().max(1)
    }

    /// All processors.
    #[must_use]
    pub fn all(&self) -> Cpus {
        self.0.keys().copied().collect()
    }

    /// The memory nodes next to processors.
    #[must_use]
    pub fn nodes(&self, cpus: impl IntoIterator<Item = u32>) -> NumaMask {
        cpus.into_iter().filter_map(|cpu| self.0.get(&cpu)).map(|place| place.node).collect()
    }
}

fn entries(directory: &Path) -> impl Iterator<Item = (String, PathBuf)> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path()))
}

/// The memory of each node, in bytes: `memory`, which has the huge pages in it, and
/// `hugepages-SIZE`. `system` is `/sys/devices/system`.
#[must_use]
pub fn memory(system: &Path) -> BTreeMap<u32, Sizes> {
    let number = |text: &str| text.trim().parse::<u64>().ok();
    let total = |directory: &Path| {
        let text = std::fs::read_to_string(directory.join("meminfo")).ok()?;
        let line = text.lines().find_map(|line| line.split_once("MemTotal:"))?.1;
        Some(number(line.trim_end_matches("kB"))? * 1024)
    };
    let pages = |(name, directory): (String, PathBuf)| {
        let size = number(name.strip_prefix("hugepages-")?.strip_suffix("kB")?)? * 1024;
        let count = number(&std::fs::read_to_string(directory.join("nr_hugepages")).ok()?)?;
        let size_name = api::Quantity::from_bytes(i64::try_from(size).ok()?);
        Some((format!("hugepages-{size_name}"), size * count))
    };
    let node = |(name, directory): (String, PathBuf)| {
        let node = name.strip_prefix("node")?.parse().ok()?;
        let mut sizes: Sizes = entries(&directory.join("hugepages")).filter_map(pages).collect();
        sizes.insert("memory".to_owned(), total(&directory)?);
        Some((node, sizes))
    };
    entries(&system.join("node")).filter_map(node).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists() {
        for text in ["", "0", "0-2,4", "1,3,5-7"] {
            assert_eq!(format(&parse(text).expect(text)), text);
        }
        assert_eq!(parse("2,0-1\n").map(|cpus| format(&cpus)).as_deref(), Some("0-2"));
        assert!(parse("x").is_none() && parse("3-1").is_none() && parse("0-4000000000").is_none());
    }

    #[test]
    fn this_machine_is_read() {
        let topology = Topology::read(Path::new("/sys/devices/system"));
        assert!(!topology.0.is_empty());
        assert!(Topology::read(Path::new("/nowhere")).0.is_empty());
    }

    #[test]
    fn nodes_are_read() {
        let system = tempfile::tempdir().expect("a directory");
        let write = |path: &str, text: &str| {
            let path = system.path().join(path);
            std::fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
            std::fs::write(path, text).expect("a file");
        };
        write("cpu/online", "0-3\n");
        for (node, cpus) in [(0, "0,2\n"), (1, "1,3\n")] {
            write(&format!("node/node{node}/cpulist"), cpus);
            write(
                &format!("node/node{node}/meminfo"),
                &format!("Node {node} MemTotal:       1048576 kB\nNode {node} MemFree: 1 kB\n"),
            );
            write(&format!("node/node{node}/hugepages/hugepages-2048kB/nr_hugepages"), "4\n");
        }
        write("node/online", "0-1\n");
        write("node/node0/distance", "10 21\n");
        write("node/node1/distance", "21 10\n");
        let sizes: Sizes = [("hugepages-2Mi".to_owned(), 8 << 20), ("memory".to_owned(), 1 << 30)].into();
        assert_eq!(memory(system.path()), [(0, sizes.clone()), (1, sizes)].into());
        let topology = Topology::read(system.path());
        assert_eq!(topology.nodes([1, 3]).iter().collect::<Vec<_>>(), [1]);
        assert_eq!(topology.nodes([0, 1]).count(), 2);
        let distances = Distances::read(system.path());
        assert_eq!(
            (distances.within(topology.nodes([0])), distances.within(topology.nodes([0, 1]))),
            (10, 62)
        );
    }
}
