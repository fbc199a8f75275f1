//! Fits endpoints into slices, with as few of them written as can be. Pure.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use api::types::discovery::v1::{Endpoint, EndpointPort, EndpointSlice};

use crate::objects::owners;

/// Endpoints in one slice.
const FULL: usize = 100;

/// Ports as a key, in whatever order they are named.
type PortsKey = String;

pub(super) type Labels = BTreeMap<String, String>;

/// Endpoints that have the same ports, by the uids of their pods: a pod whose named ports have
/// other numbers needs a slice of its own.
#[derive(Default)]
pub(super) struct Groups(BTreeMap<PortsKey, Group>);

struct Group {
    ports: Vec<EndpointPort>,
    endpoints: BTreeMap<String, Endpoint>,
}

impl Groups {
    pub(super) fn insert(&mut self, ports: Vec<EndpointPort>, endpoint: Endpoint) {
        let group = self.0.entry(key_of(&ports));
        let group = group.or_insert_with(|| Group { ports, endpoints: BTreeMap::new() });
        group.endpoints.insert(uid_of(&endpoint).to_owned(), endpoint);
    }

    pub(super) fn endpoints(&mut self) -> Vec<&mut Endpoint> {
        self.0.values_mut().flat_map(|group| group.endpoints.values_mut()).collect()
    }
}

/// What a slice is to hold.
pub(super) struct Slice<'a> {
    /// The slice as it is; `None`: there is none yet.
    pub(super) now: Option<&'a EndpointSlice>,
    pub(super) ports: Vec<EndpointPort>,
    pub(super) endpoints: Vec<Endpoint>,
}

impl Slice<'_> {
    const fn new(ports: Vec<EndpointPort>) -> Self {
        Self { now: None, ports, endpoints: Vec::new() }
    }

    /// Whether it is not so yet.
    pub(super) fn is_news(&self, labels: &Labels) -> bool {
        self.now.is_none_or(|now| {
            now.endpoints.as_deref().unwrap_or_default() != self.endpoints
                || now.metadata.labels.as_ref() != Some(labels)
                || key_of(now.ports.as_deref().unwrap_or_default()) != key_of(&self.ports)
        })
    }

    /// Takes as many as there is room for.
    fn take(&mut self, waiting: &mut Vec<Endpoint>) {
        let room = FULL.saturating_sub(self.endpoints.len()).min(waiting.len());
        self.endpoints.extend(waiting.drain(..room));
    }
}

fn key_of(ports: &[EndpointPort]) -> PortsKey {
    let mut lines: Vec<String> = ports.iter().map(|port| format!("{port:?}")).collect();
    lines.sort();
    lines.join("\n")
}

/// Fits the endpoints of one family into its slices; the second part are slices for which there is
/// no use any more.
pub(super) fn pack<'a>(
    groups: Groups,
    mut existing: Vec<&'a EndpointSlice>,
    labels: &Labels,
) -> (Vec<Slice<'a>>, Vec<&'a EndpointSlice>) {
    existing.sort_by(|one, two| owners::name(*one).cmp(owners::name(*two)));
    let mut by_ports: BTreeMap<PortsKey, Vec<&EndpointSlice>> = BTreeMap::new();
    for slice in existing {
        by_ports.entry(key_of(slice.ports.as_deref().unwrap_or_default())).or_default().push(slice);
    }
    let mut all = Vec::new();
    for (key, group) in groups.0 {
        all.extend(fill(group, by_ports.remove(&key).unwrap_or_default(), labels));
    }
    let (mut filled, emptied): (Vec<Slice<'a>>, Vec<Slice<'a>>) =
        all.into_iter().partition(|slice| !slice.endpoints.is_empty());
    if filled.is_empty() {
        // One slice always says that the service is known.
        filled.push(Slice::new(Vec::new()));
    }
    // What holds nothing any more is used anew before others are made.
    let emptied = emptied.iter().filter_map(|slice| slice.now);
    let mut spare = emptied.chain(by_ports.into_values().flatten());
    for slice in filled.iter_mut().filter(|slice| slice.now.is_none()) {
        slice.now = spare.next();
    }
    let spare = spare.collect();
    (filled, spare)
}

/// Fits a group into the slices that have its ports.
fn fill<'a>(group: Group, slices: Vec<&'a EndpointSlice>, labels: &Labels) -> Vec<Slice<'a>> {
    let Group { ports, endpoints: mut wanted } = group;
    // What is in a slice already stays there, as it is now.
    let stay = |now: &'a EndpointSlice| {
        let endpoints = now.endpoints.iter().flatten().filter_map(|one| wanted.remove(uid_of(one)));
        Slice { now: Some(now), ports: ports.clone(), endpoints: endpoints.collect() }
    };
    let (mut written, mut untouched): (Vec<Slice<'a>>, Vec<Slice<'a>>) =
        slices.into_iter().map(stay).partition(|slice| slice.is_news(labels));
    written.sort_by_key(|slice| Reverse(slice.endpoints.len()));
    untouched.sort_by_key(|slice| Reverse(slice.endpoints.len()));
    let mut waiting: Vec<Endpoint> = wanted.into_values().collect();
    for slice in written.iter_mut().filter(|slice| !slice.endpoints.is_empty()) {
        slice.take(&mut waiting);
    }
    while !waiting.is_empty() {
        // The fullest that has room for all of them; or else a new one.
        let roomy = untouched.iter().position(|slice| slice.endpoints.len() + waiting.len() <= FULL);
        let mut slice = match roomy {
            Some(place) => untouched.remove(place),
            None => Slice::new(ports.clone()),
        };
        slice.take(&mut waiting);
        written.push(slice);
    }
    written.extend(untouched);
    written
}

/// The pod of an endpoint.
pub(super) fn uid_of(endpoint: &Endpoint) -> &str {
    endpoint.target_ref.as_ref().and_then(|target| target.uid.as_deref()).unwrap_or_default()
}
