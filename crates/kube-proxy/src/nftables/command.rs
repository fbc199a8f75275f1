//! Reads and writes the table with the `nft` command.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::process::Output;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use tokio::process::Command;

use crate::nftables::base::{BASE, TABLE};
use crate::nftables::ruleset::{Rules, Slot, rebuild, version};
use crate::subprocess;

/// The number of recent nft processes whose notifications are recognised as our own.
const RECENT_PROCESSES: usize = 64;
const MAX_ERROR_LENGTH: usize = 400;

/// A failure of `nft`.
#[derive(Debug, thiserror::Error)]
pub enum KernelError {
    /// The command cannot be run.
    #[error("run {program}")]
    Run {
        /// The command.
        program: String,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// nft or the kernel rejected the request.
    #[error("nft failed: {0}")]
    Refused(String),
    /// The listing cannot be parsed.
    #[error("parse the output of nft")]
    Answer(#[source] serde_json::Error),
}

/// Runs `nft`, here or in a network namespace.
#[derive(Clone, Debug)]
pub struct Nft {
    command: Vec<String>,
    recent_pids: Arc<Mutex<VecDeque<u32>>>,
}

impl Default for Nft {
    fn default() -> Self {
        Self { command: vec!["nft".to_owned()], recent_pids: Arc::default() }
    }
}

/// A summary of the table in the kernel. Chain names are hashes of their rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableListing {
    /// Chains and how many rules each has.
    pub chains: BTreeMap<String, usize>,
    /// The sets of session affinity and of NetworkPolicies.
    pub sets: BTreeSet<String>,
    /// Values by map and key.
    pub elements: BTreeMap<Slot, String>,
}

impl Nft {
    /// `nft` in a named network namespace.
    #[must_use]
    pub fn in_namespace(name: &str) -> Self {
        Self { command: ["ip", "netns", "exec", name, "nft"].map(str::to_owned).to_vec(), ..Self::default() }
    }

    /// Sends a transaction: all of it happens, or nothing.
    ///
    /// # Errors
    /// `nft` cannot be run, or refuses.
    pub async fn send(&self, script: &str) -> Result<(), KernelError> {
        self.run(&["-f", "-"], script).await.map(drop)
    }

    /// Whether the kernel would accept a table with these rules. Changes nothing.
    ///
    /// # Errors
    /// `nft` cannot be run.
    pub async fn accepts(&self, rules: &Rules) -> Result<bool, KernelError> {
        match self.run(&["--check", "-f", "-"], &rebuild(rules)).await {
            Ok(_) => Ok(true),
            Err(KernelError::Refused(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Reads our table; `None`: there is none, or one with another static part.
    ///
    /// # Errors
    /// `nft` cannot be run or understood.
    pub async fn read(&self) -> Result<Option<TableListing>, KernelError> {
        Ok(self.list().await?.filter(|listing| listing.chains.contains_key(&version())))
    }

    /// Whether a netlink port id, which defaults to the PID, is that of an nft process started here.
    pub(super) fn is_own_process(&self, port: u32) -> bool {
        self.recent_pids.lock().contains(&port)
    }

    /// Reads the table, whichever release wrote it.
    pub(super) async fn list(&self) -> Result<Option<TableListing>, KernelError> {
        let mut arguments = vec!["-j", "list", "table"];
        arguments.extend(TABLE.split(' '));
        let text = match self.run(&arguments, "").await {
            Ok(text) => text,
            Err(KernelError::Refused(why)) if why.contains("No such file") => return Ok(None),
            Err(error) => return Err(error),
        };
        parse(&text).map(Some).map_err(KernelError::Answer)
    }

    async fn run(&self, arguments: &[&str], input: &str) -> Result<Vec<u8>, KernelError> {
        let failed = |source| KernelError::Run { program: self.command.join(" "), source };
        let child =
            subprocess::spawn(Command::new(&self.command[0]).args(&self.command[1..]).args(arguments))
                .map_err(failed)?;
        {
            let mut recent = self.recent_pids.lock();
            recent.truncate(RECENT_PROCESSES);
            recent.push_front(child.id().unwrap_or_default());
        }
        let output = subprocess::communicate(child, input).await.map_err(failed)?;
        if !output.status.success() {
            return Err(KernelError::Refused(summary(&output)));
        }
        Ok(output.stdout)
    }
}

/// nft's first error with the line that it concerns, short enough for a Node condition.
fn summary(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stderr);
    let lines = text.lines().map(str::trim).filter(|line| line.contains(char::is_alphanumeric));
    let summary: String = Vec::from_iter(lines.take(2)).join("; ").chars().take(MAX_ERROR_LENGTH).collect();
    if summary.is_empty() { output.status.to_string() } else { summary }
}

impl TableListing {
    /// Whether the kernel holds exactly these rules.
    #[must_use]
    pub fn is(&self, rules: &Rules) -> bool {
        let chains = rules.chains.iter().map(|(name, lines)| (name.clone(), lines.len()));
        let mut expected: BTreeMap<String, usize> = chains.collect();
        expected.extend(base_chains());
        self.chains == expected && self.elements == rules.elements && self.sets.iter().eq(rules.sets.keys())
    }
}

/// The static part's chains and how many rules each has.
fn base_chains() -> BTreeMap<String, usize> {
    let mut chains = BTreeMap::from([(version(), 0)]);
    let mut current = None;
    for line in BASE.lines().map(str::trim) {
        if let Some(name) = line.strip_prefix("chain ") {
            current = Some(name.trim_end_matches(" {").to_owned());
            chains.insert(current.clone().unwrap_or_default(), 0);
        } else if line == "}" {
            current = None;
        } else if let Some(count) = current.as_ref().and_then(|name| chains.get_mut(name)) {
            *count += usize::from(!line.starts_with("type "));
        }
    }
    chains
}

#[derive(Deserialize)]
struct Document<'a> {
    #[serde(borrow)]
    nftables: Vec<BTreeMap<&'a str, Object<'a>>>,
}

/// The fields of chains, rules, sets and maps that are compared. Elements are parsed one at a
/// time: as JSON values they would take more memory than the rest of kube-proxy.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Object<'a> {
    name: String,
    chain: String,
    #[serde(borrow)]
    elem: Vec<&'a RawValue>,
}

fn parse(json: &[u8]) -> serde_json::Result<TableListing> {
    let mut listing = TableListing::default();
    for (kind, object) in serde_json::from_slice::<Document<'_>>(json)?.nftables.into_iter().flatten() {
        match kind {
            "chain" => _ = listing.chains.entry(object.name).or_default(),
            "rule" => *listing.chains.entry(object.chain).or_default() += 1,
            "set" if !BASE.contains(&format!("set {} ", object.name)) => _ = listing.sets.insert(object.name),
            _ => {
                for element in object.elem {
                    let (mut key, value) = match serde_json::from_str(element.get())? {
                        Value::Array(pair) if pair.len() == 2 => (text(&pair[0]), text(&pair[1])),
                        member => (text(&member), String::new()),
                    };
                    if let Some((protocol, rest)) =
                        key.split_once(' ').filter(|_| !object.name.contains("endpoints"))
                    {
                        key = format!("{} {rest}", protocol_name(protocol));
                    }
                    listing.elements.insert((object.name.clone(), key), value);
                }
            }
        }
    }
    Ok(listing)
}

/// A key, value or verdict in the syntax of scripts.
fn text(value: &Value) -> String {
    match (value, value.as_object().and_then(|object| object.iter().next())) {
        (_, Some((_concat, Value::Array(parts)))) => parts.iter().map(text).collect::<Vec<_>>().join(" . "),
        (_, Some((verdict, Value::Null))) => verdict.clone(),
        (_, Some((verdict, argument))) => format!("{verdict} {}", text(&argument["target"])),
        (Value::String(text), _) => text.clone(),
        (number, _) => number.to_string(),
    }
}

/// Without /etc/protocols nft prints numbers.
fn protocol_name(text: &str) -> &str {
    match text {
        "6" => "tcp",
        "17" => "udp",
        "132" => "sctp",
        other => other,
    }
}
