//! Expressions as trees, with macros already told apart from calls.

use std::sync::atomic::{AtomicBool, Ordering};

use super::value::Value;

/// An expression and where it stands in its source.
#[derive(Debug)]
pub(super) struct Node {
    /// The byte in the source that errors point at.
    pub(super) at: usize,
    pub(super) expr: Expr,
    /// How many nodes the longest way down has.
    pub(super) depth: u32,
    /// Set by the type checker where a selection names an object's field by a reserved word, such as
    /// `namespace`, which values have as `__namespace__`.
    pub(super) selects_keyword: AtomicBool,
}

#[derive(Debug)]
pub(super) enum Expr {
    Literal(Value),
    Ident(String),
    /// `of.field`, or `of.?field`.
    Select {
        of: Box<Node>,
        field: String,
        is_optional: bool,
    },
    /// `has(of.field)`.
    Has {
        of: Box<Node>,
        field: String,
    },
    /// `of[index]`, or `of[?index]`.
    Index {
        of: Box<Node>,
        index: Box<Node>,
        is_optional: bool,
    },
    /// A chain of `&&`, or of `||`.
    Junction {
        is_and: bool,
        all: Vec<Node>,
    },
    /// `if ? then : otherwise`, in this order.
    Conditional(Box<[Node; 3]>),
    /// An operator or a function; a method's receiver comes first.
    Call {
        name: String,
        is_method: bool,
        args: Vec<Node>,
    },
    /// Elements, and whether each is an optional.
    List(Vec<(bool, Node)>),
    /// Entries, and whether each value is an optional.
    Map(Vec<(bool, Node, Node)>),
    /// `Name{field: value}`: the map of its fields, as an object of a type.
    Made {
        name: String,
        of: Box<Node>,
    },
    Comprehension(Box<Comprehension>),
    /// `cel.bind(name, value, body)`.
    Bind {
        name: String,
        value: Box<Node>,
        body: Box<Node>,
    },
    /// `of.optMap(name, body)`, or `optFlatMap`.
    OptMap {
        of: Box<Node>,
        name: String,
        body: Box<Node>,
        is_flat: bool,
    },
}

/// What a macro over a list or a map gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gives {
    All,
    Exists,
    ExistsOne,
    /// `map`, `transformList`.
    List,
    /// `filter`.
    Filtered,
    /// `transformMap`.
    Map,
    /// `transformMapEntry`.
    MapEntry,
}

/// A macro over a list or a map.
#[derive(Debug)]
pub(super) struct Comprehension {
    pub(super) gives: Gives,
    pub(super) range: Node,
    /// One name for the element (or key), or two for index and element (or key
    /// and value).
    pub(super) names: Vec<String>,
    pub(super) condition: Option<Node>,
    /// What is asked of, or made of, each element.
    pub(super) body: Node,
}

impl Node {
    /// The name under which an object has the selected `field`, if that is not `field` itself.
    pub(super) fn escaped_field(&self, field: &str) -> Option<String> {
        self.selects_keyword.load(Ordering::Relaxed).then(|| format!("__{field}__"))
    }

    /// The direct subexpressions.
    pub(super) fn children(&self) -> Vec<&Self> {
        match &self.expr {
            Expr::Literal(_) | Expr::Ident(_) => Vec::new(),
            Expr::Select { of, .. } | Expr::Has { of, .. } | Expr::Made { of, .. } => vec![of],
            Expr::Index { of, index, .. } => vec![of, index],
            Expr::Junction { all, .. } | Expr::Call { args: all, .. } => all.iter().collect(),
            Expr::Conditional(all) => all.iter().collect(),
            Expr::List(items) => items.iter().map(|(_, item)| item).collect(),
            Expr::Map(entries) => entries.iter().flat_map(|(_, key, value)| [key, value]).collect(),
            Expr::Comprehension(of) => [&of.range, &of.body].into_iter().chain(&of.condition).collect(),
            Expr::Bind { value: of, body, .. } | Expr::OptMap { of, body, .. } => vec![of, body],
        }
    }
}
