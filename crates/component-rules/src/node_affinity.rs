//! Node selectors and required node affinity, parsed once and matched against many Nodes.

use std::collections::{BTreeMap, BTreeSet};

use api::LabelSelector;
use api::selector::{Requirement, Test};
use api::types::core::v1::{Affinity, Node, NodeSelector, NodeSelectorTerm, PodSpec};

/// The fields of a Node that affinity reads. Daemons implement it for their cached form of a Node.
pub trait NodeIdentity {
    /// `metadata.name`.
    fn name(&self) -> &str;
    /// `metadata.labels`.
    fn labels(&self) -> Option<&BTreeMap<String, String>>;
}

impl NodeIdentity for Node {
    fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    fn labels(&self) -> Option<&BTreeMap<String, String>> {
        self.metadata.labels.as_ref()
    }
}

/// The fields of a Pod that restrict its Nodes.
pub trait NodeConstraints {
    /// `spec.nodeSelector`.
    fn node_selector(&self) -> Option<&BTreeMap<String, String>>;
    /// `spec.affinity`.
    fn affinity(&self) -> Option<&Affinity>;
}

impl NodeConstraints for PodSpec {
    fn node_selector(&self) -> Option<&BTreeMap<String, String>> {
        self.node_selector.as_ref()
    }

    fn affinity(&self) -> Option<&Affinity> {
        self.affinity.as_ref()
    }
}

impl<P: NodeConstraints> NodeConstraints for std::sync::Arc<P> {
    fn node_selector(&self) -> Option<&BTreeMap<String, String>> {
        P::node_selector(self)
    }

    fn affinity(&self) -> Option<&Affinity> {
        P::affinity(self)
    }
}

/// A NodeSelectorTerm: all of its requirements must hold. An empty or invalid term matches no Node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeTerm {
    labels: LabelSelector,
    /// Tests of the node's name.
    names: Vec<Test>,
}

/// Terms of which one must match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeTerms(Vec<NodeTerm>);

/// A Pod's node selector together with its required node affinity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequiredNodeAffinity {
    selector: LabelSelector,
    /// `None`: no affinity.
    terms: Option<NodeTerms>,
}

impl NodeTerm {
    /// Reads a term.
    #[must_use]
    pub fn new(term: &NodeSelectorTerm) -> Self {
        parse_term(term).unwrap_or(Self { labels: LabelSelector::nothing(), names: Vec::new() })
    }

    /// Whether a node meets it.
    #[must_use]
    pub fn matches(&self, node: &impl NodeIdentity) -> bool {
        let name = |test: &Test| match test {
            Test::In(names) => names.iter().any(|name| name == node.name()),
            Test::NotIn(names) => names.iter().all(|name| name != node.name()),
            _ => false,
        };
        self.labels.matches(&node.labels()) && self.names.iter().all(name)
    }

    /// The names that a node must have one of; `None`: any name.
    fn names(&self) -> Option<BTreeSet<String>> {
        let lists = self.names.iter().filter_map(|test| match test {
            Test::In(names) => Some(names.iter().cloned().collect::<BTreeSet<_>>()),
            _ => None,
        });
        lists.reduce(|all, more| all.intersection(&more).cloned().collect())
    }
}

impl NodeTerms {
    /// Reads a selector.
    #[must_use]
    pub fn new(selector: &NodeSelector) -> Self {
        Self(selector.node_selector_terms.iter().map(NodeTerm::new).collect())
    }

    /// Whether a node meets one of the terms.
    #[must_use]
    pub fn matches(&self, node: &impl NodeIdentity) -> bool {
        self.0.iter().any(|term| term.matches(node))
    }

    /// The names that a node must have one of; `None`: any name.
    #[must_use]
    pub fn names(&self) -> Option<BTreeSet<String>> {
        if self.0.is_empty() {
            return None;
        }
        self.0.iter().map(NodeTerm::names).try_fold(BTreeSet::new(), |mut all, names| {
            all.extend(names?);
            Some(all)
        })
    }
}

impl RequiredNodeAffinity {
    /// Parses a Pod's constraints; `None` if it has none.
    #[must_use]
    pub fn of(pod: &impl NodeConstraints) -> Option<Self> {
        let selector = LabelSelector::from_map(pod.node_selector().into_iter().flatten());
        let affinity = pod.affinity().and_then(|affinity| affinity.node_affinity.as_ref());
        let terms = affinity
            .and_then(|affinity| affinity.required_during_scheduling_ignored_during_execution.as_ref())
            .map(NodeTerms::new);
        (!selector.is_everything() || terms.is_some()).then_some(Self { selector, terms })
    }

    /// Whether a node meets it.
    #[must_use]
    pub fn matches(&self, node: &impl NodeIdentity) -> bool {
        self.selector.matches(&node.labels()) && self.terms.as_ref().is_none_or(|terms| terms.matches(node))
    }

    /// The names that a node must have one of; `None`: any name.
    #[must_use]
    pub fn names(&self) -> Option<BTreeSet<String>> {
        self.terms.as_ref()?.names()
    }
}

fn parse_term(term: &NodeSelectorTerm) -> Option<NodeTerm> {
    let labels = term.match_expressions.iter().flatten();
    let labels: Vec<Requirement> = labels
        .map(|entry| Some(Requirement { key: entry.key.clone(), test: Test::of_node(entry)? }))
        .collect::<Option<_>>()?;
    let fields = term.match_fields.iter().flatten();
    let names: Vec<Test> = fields
        .map(|entry| Test::of_node(entry).filter(|_| entry.key == "metadata.name"))
        .collect::<Option<_>>()?;
    if labels.is_empty() && names.is_empty() {
        return None;
    }
    Some(NodeTerm { labels: LabelSelector::from_requirements(labels), names })
}
