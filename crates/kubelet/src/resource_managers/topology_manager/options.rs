//! Policy options of the CPU manager and the topology manager.

use std::str::FromStr;

/// How processors are given to one container alone (`--cpu-manager-policy-options`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CpuOptions {
    /// Whole cores only, so that nobody else runs on one (`full-pcpus-only`).
    pub only_whole_cores: bool,
    /// Reserved processors are for no pod at all (`strict-cpu-reservation`).
    pub reserves_strictly: bool,
    /// Cores that share a cache are given together, if there are enough
    /// (`prefer-align-cpus-by-uncorecache`).
    pub prefers_one_cache: bool,
}

/// How memory nodes are looked at (`--topology-manager-policy-options`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopologyOptions {
    /// Of as many nodes, those that are nearest to each other (`prefer-closest-numa-nodes`).
    pub prefers_closest: bool,
    /// On a machine with more the kubelet does not start (`max-allowable-numa-nodes`).
    pub most_nodes: u32,
}

/// On more memory nodes it takes long to find the best.
const MOST_NODES: u32 = 8;

impl Default for TopologyOptions {
    fn default() -> Self {
        Self { prefers_closest: false, most_nodes: MOST_NODES }
    }
}

fn pairs(text: &str) -> impl Iterator<Item = Result<(&str, &str), String>> {
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    parts.map(|part| part.split_once('=').ok_or_else(|| format!("{part:?} is not NAME=VALUE")))
}

fn flag(name: &str, value: &str) -> Result<bool, String> {
    match value {
        "true" | "True" | "TRUE" | "t" | "T" | "1" => Ok(true),
        "false" | "False" | "FALSE" | "f" | "F" | "0" => Ok(false),
        _ => Err(format!("bad value for option {name:?}: {value:?} is neither true nor false")),
    }
}

impl FromStr for CpuOptions {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut options = Self::default();
        for pair in pairs(text) {
            let (name, value) = pair?;
            let option = match name {
                "full-pcpus-only" => &mut options.only_whole_cores,
                "strict-cpu-reservation" => &mut options.reserves_strictly,
                "prefer-align-cpus-by-uncorecache" => &mut options.prefers_one_cache,
                _ => return Err(format!("unknown CPU Manager Policy option: {name:?}")),
            };
            *option = flag(name, value)?;
        }
        Ok(options)
    }
}

impl FromStr for TopologyOptions {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut options = Self::default();
        for pair in pairs(text) {
            match pair? {
                (name @ "prefer-closest-numa-nodes", value) => options.prefers_closest = flag(name, value)?,
                (name @ "max-allowable-numa-nodes", value) => {
                    let number: u32 =
                        value.parse().map_err(|error| format!("{name:?}: {value:?}: {error}"))?;
                    if !(MOST_NODES..u64::BITS).contains(&number) {
                        return Err(format!(
                            "{name:?} must be at least {MOST_NODES}, and below {}",
                            u64::BITS
                        ));
                    }
                    options.most_nodes = number;
                }
                (name, _) => return Err(format!("unknown Topology Manager Policy option: {name:?}")),
            }
        }
        Ok(options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read() {
        let cpu = |text: &str| text.parse::<CpuOptions>();
        assert_eq!(cpu(""), Ok(CpuOptions::default()));
        let both = cpu("full-pcpus-only=true, strict-cpu-reservation=1").expect("reads");
        assert!(both.only_whole_cores && both.reserves_strictly && !both.prefers_one_cache);
        for bad in ["full-pcpus-only", "full-pcpus-only=maybe", "align-by-socket=true"] {
            assert!(cpu(bad).is_err(), "{bad}");
        }
        let topology = |text: &str| text.parse::<TopologyOptions>();
        let wide = topology("max-allowable-numa-nodes=12,prefer-closest-numa-nodes=true").expect("reads");
        assert_eq!(wide, TopologyOptions { prefers_closest: true, most_nodes: 12 });
        assert!(topology("max-allowable-numa-nodes=4").is_err() && topology("x=1").is_err());
    }
}
