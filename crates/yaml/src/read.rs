//! Builds [`Node`] trees from parser events, expanding aliases and merge keys within bounds.

use std::borrow::Cow;
use std::collections::HashMap;

use base64::Engine as _;
use granit_parser::{ErrorKind, Event, Options, Parser, ScalarStyle, ScanError, Span, Tag};

use crate::node::Node;
use crate::resolve::{Resolved, Version, resolve, value};

/// The nesting that `serde_json` reads.
const MAX_DEPTH: usize = 127;
/// Approximate memory of a node, in bytes.
const NODE_BYTES: usize = 64;
/// Bytes that may be parsed again after repairs; see [`read`].
const MAX_REPARSED_BYTES: usize = 4 << 20;
const MAX_DUPLICATES: usize = 100;
const MERGE_KEY: &str = "<<";

/// Invalid YAML, with its position.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("yaml: line {line}: {message}")]
pub struct SyntaxError {
    /// Line number, from 1.
    pub line: usize,
    /// The reason.
    pub message: String,
}

/// Parses every document, including empty ones, as YAML 1.2.
///
/// # Errors
/// Invalid syntax, duplicate keys, or excessive nesting or aliasing.
pub fn nodes(text: &str) -> Result<Vec<Node>, SyntaxError> {
    let stream = read(text, Version::V1_2, &mut alias_budget(text.len()))?;
    match stream.duplicates.into_iter().next() {
        Some((line, key)) => {
            Err(SyntaxError { line, message: format!("mapping key {key:?} already defined") })
        }
        None => Ok(stream.documents.into_iter().map(|(_, node)| node).collect()),
    }
}

/// Like [`nodes`], as YAML 1.1. The last of duplicate keys wins.
///
/// # Errors
/// Invalid syntax, or excessive nesting or aliasing.
pub fn nodes_v1_1(text: &str) -> Result<Vec<Node>, SyntaxError> {
    let stream = read(text, Version::V1_1, &mut alias_budget(text.len()))?;
    Ok(stream.documents.into_iter().map(|(_, node)| node).collect())
}

/// Upstream's message for the first duplicate key, if there is one.
#[must_use]
pub fn repeated(text: &str) -> Option<String> {
    duplicate_keys(text).into_iter().next()
}

/// Upstream's messages for the duplicate keys of a document, up to 100.
#[must_use]
pub fn duplicate_keys(text: &str) -> Vec<String> {
    let duplicates = read(text, Version::V1_1, &mut alias_budget(0)).map(|stream| stream.duplicates);
    let message = |(line, key): (usize, String)| format!("line {line}: key {key:?} already set in map");
    duplicates.unwrap_or_default().into_iter().map(message).collect()
}

/// Bytes that anchors and aliases may copy. The budget grows with the length of a stream. Single
/// documents, which the API server reads, pass 0.
pub(crate) const fn alias_budget(stream_bytes: usize) -> usize {
    stream_bytes.saturating_mul(64).saturating_add(16 << 20)
}

#[derive(Default)]
pub(crate) struct Stream {
    /// Each with its first line.
    pub(crate) documents: Vec<(usize, Node)>,
    /// The first duplicate keys, each with its line.
    duplicates: Vec<(usize, String)>,
}

/// Go's parser accepts a comment directly after a quote or bracket. The specification wants a space
/// there, so one is inserted and the text is parsed again.
pub(crate) fn read(text: &str, version: Version, budget: &mut usize) -> Result<Stream, SyntaxError> {
    let mut text = Cow::Borrowed(text.trim_start_matches('\u{feff}'));
    let mut reparsed = 0;
    loop {
        let mut builder =
            Builder { version, budget, open: Vec::new(), anchors: HashMap::new(), stream: Stream::default() };
        let Some(error) = builder.build(&text)? else { return Ok(builder.stream) };
        reparsed += text.len();
        let is_repairable = *error.kind() == ErrorKind::CommentNotSeparated && reparsed < MAX_REPARSED_BYTES;
        match text.char_indices().nth(error.marker().index()) {
            Some((at, '#')) if is_repairable => text.to_mut().insert(at, ' '),
            _ => return Err(SyntaxError { line: error.marker().line(), message: error.kind().to_string() }),
        }
    }
}

struct Builder<'a> {
    version: Version,
    budget: &'a mut usize,
    /// Unfinished collections, each with its anchor and first line.
    open: Vec<(Collection, usize, usize)>,
    anchors: HashMap<usize, Node>,
    stream: Stream,
}

enum Collection {
    Sequence(Vec<Node>),
    Mapping(Mapping),
}

#[derive(Default)]
struct Mapping {
    entries: Vec<(String, Node)>,
    positions: HashMap<String, usize>,
    /// The key whose value comes next.
    key: Option<Node>,
    merged: Vec<Node>,
}

impl Builder<'_> {
    /// Consumes events up to the end, or up to the parser's error, which is returned.
    fn build(&mut self, text: &str) -> Result<Option<ScanError>, SyntaxError> {
        let mut options = Options::default();
        options.emit_comments = false;
        options.block_scalar_eof_without_line_feed = true;
        options.bom_inside_document_as_content = true;
        for event in Parser::new_from_str_with_options(text, options) {
            match event {
                Ok((event, span)) => self.event(event, &span).map_err(|message| SyntaxError {
                    line: span.start.line(),
                    message: message.to_owned(),
                })?,
                Err(error) => return Ok(Some(error)),
            }
        }
        Ok(None)
    }

    fn event(&mut self, event: Event<'_>, span: &Span) -> Result<(), &'static str> {
        let line = span.start.line();
        match event {
            Event::Scalar(text, style, anchor, tag) => {
                // The parser reports a missing value as `~`.
                let is_missing = style == ScalarStyle::Plain && span.is_empty();
                let text = if is_missing { String::new() } else { text.into_owned() };
                self.add(self.scalar(text, style, tag.as_deref())?, anchor, line)?;
            }
            Event::SequenceStart(_, anchor, _) => {
                self.open.push((Collection::Sequence(Vec::new()), anchor, line))
            }
            Event::MappingStart(_, anchor, _) => {
                self.open.push((Collection::Mapping(Mapping::default()), anchor, line))
            }
            Event::SequenceEnd | Event::MappingEnd => match self.open.pop() {
                Some((Collection::Sequence(items), anchor, line)) => {
                    self.add(Node::List(items), anchor, line)?
                }
                Some((Collection::Mapping(mapping), anchor, line)) => {
                    self.add(mapping.finish()?, anchor, line)?
                }
                None => {}
            },
            Event::Alias(anchor) => {
                let node = self.anchors.get(&anchor).ok_or("unknown or recursive anchor")?;
                charge(node, self.open.len(), self.budget)?;
                self.add(node.clone(), 0, line)?;
            }
            _ => {}
        }
        check_depth(self.open.len())
    }

    fn scalar(&self, text: String, style: ScalarStyle, tag: Option<&Tag>) -> Result<Node, &'static str> {
        let is_v1_1 = self.version == Version::V1_1;
        if is_v1_1
            && tag.and_then(|tag| tag.suffix_in_namespace("tag:yaml.org,2002:")).as_deref() == Some("binary")
        {
            let bytes =
                base64::engine::general_purpose::STANDARD.decode(text.replace(char::is_whitespace, ""));
            let bytes = bytes.map_err(|_| "!!binary value contains invalid base64 data")?;
            return Ok(Node::text(String::from_utf8_lossy(&bytes)));
        }
        let is_resolved = match tag.and_then(Tag::core_suffix) {
            Some(kind) => kind != "str",
            None => style == ScalarStyle::Plain && tag.is_none_or(|tag| tag.suffix() == "merge"),
        };
        if !is_resolved {
            return Ok(Node::text(text));
        }
        Ok(match resolve(&text, self.version) {
            Resolved::Text if text != MERGE_KEY => Node::text(text),
            Resolved::Time(_) if is_v1_1 => Node::text(text),
            Resolved::Bool(flag) if is_v1_1 => Node::bare(flag.to_string()),
            _ => Node::bare(text),
        })
    }

    fn add(&mut self, node: Node, anchor: usize, line: usize) -> Result<(), &'static str> {
        if anchor > 0 {
            charge(&node, 0, self.budget)?;
            self.anchors.insert(anchor, node.clone());
        }
        match self.open.last_mut() {
            None => self.stream.documents.push((line, node)),
            Some((Collection::Sequence(items), ..)) => items.push(node),
            Some((Collection::Mapping(mapping), ..)) => {
                if let Some(key) = mapping.add(node, self.version)?
                    && self.stream.duplicates.len() < MAX_DUPLICATES
                {
                    self.stream.duplicates.push((line, key));
                }
            }
        }
        Ok(())
    }
}

impl Mapping {
    /// Takes the next key or value. Returns the key if it is a duplicate.
    fn add(&mut self, node: Node, version: Version) -> Result<Option<String>, &'static str> {
        match (self.key.take(), node) {
            (None, key) => self.key = Some(key),
            (Some(Node::Scalar { text, bare: true }), node) if text == MERGE_KEY => match node {
                Node::List(maps) => self.merged.extend(maps),
                map => self.merged.push(map),
            },
            (Some(Node::Scalar { text, bare }), node) => {
                let resolved = (bare && version == Version::V1_1).then(|| value(&text, version));
                let key =
                    resolved.filter(serde_json::Value::is_number).map_or(text, |number| number.to_string());
                if let Some(position) = self.positions.get(&key) {
                    self.entries[*position].1 = node;
                    return Ok(Some(key));
                }
                self.push(key, node);
            }
            (Some(_), _) => return Err("invalid map key: must be a scalar"),
        }
        Ok(None)
    }

    fn push(&mut self, key: String, node: Node) {
        self.positions.insert(key.clone(), self.entries.len());
        self.entries.push((key, node));
    }

    fn finish(mut self) -> Result<Node, &'static str> {
        for merged in std::mem::take(&mut self.merged) {
            let Node::Map(entries) = merged else {
                return Err("map merge requires map or sequence of maps as the value");
            };
            for (key, node) in entries {
                if !self.positions.contains_key(&key) {
                    self.push(key, node);
                }
            }
        }
        Ok(Node::Map(self.entries))
    }
}

/// Charges the budget for a copy of `node` at `depth`.
fn charge(node: &Node, depth: usize, budget: &mut usize) -> Result<(), &'static str> {
    check_depth(depth)?;
    let keys: usize = node.entries().iter().map(|(key, _)| NODE_BYTES + key.len()).sum();
    let bytes = NODE_BYTES + keys + node.as_scalar().map_or(0, str::len);
    *budget = budget.checked_sub(bytes).ok_or("document contains excessive aliasing")?;
    let mut children = node.items().iter().chain(node.entries().iter().map(|(_, child)| child));
    children.try_for_each(|child| charge(child, depth + 1, budget))
}

const fn check_depth(depth: usize) -> Result<(), &'static str> {
    if depth > MAX_DEPTH { Err("exceeded max depth of 127") } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn anchors_and_merges_are_followed() {
        let text = "a: &a {x: 1, y: 2}\nb: {<<: *a, y: 3}\nc: [*a]\n---\n---\n'1.10'\n";
        let read: Vec<Value> = nodes(text).expect("read").iter().map(Node::value).collect();
        let both = json!({"x": 1, "y": 2});
        assert_eq!(
            read,
            [json!({"a": both, "b": {"x": 1, "y": 3}, "c": [both]}), json!(null), json!("1.10")]
        );
    }

    #[test]
    fn wording_is_kept() {
        let read = nodes("m: {a: 1.10, b: , c: yes, d: '~'}").expect("read");
        let map = read[0].get("m").expect("a map");
        let wording: Vec<_> =
            map.entries().iter().map(|(_, node)| node.as_scalar().unwrap_or("none")).collect();
        assert_eq!(wording, ["1.10", "", "yes", "~"]);
        assert_eq!(map.value(), json!({"a": 1.1, "b": null, "c": "yes", "d": "~"}));
    }

    #[test]
    fn a_text_ends_where_its_document_does() {
        let last = |text: &str| nodes(text).expect("read")[0].scalar_at(&["a"]).to_owned();
        assert_eq!(last("a: |\n  b\n  c"), "b\nc");
        assert_eq!(last("a: |\n  b\n"), "b\n");
        assert_eq!(last("a: |\n  b\nc: d"), "b\n");
        let old = nodes_v1_1("a: 1\na: yes").expect("read");
        assert_eq!(old[0].value(), json!({"a": true}));
    }

    #[test]
    fn errors_have_a_line_number() {
        assert_eq!(
            nodes("a: 1\na: 2\n").expect_err("twice").to_string(),
            "yaml: line 2: mapping key \"a\" already defined"
        );
        assert!(nodes("a: 1\n  b: 2\n").expect_err("indented").to_string().starts_with("yaml: line 2: "));
        let bomb = "a: &a [1,1,1,1,1,1,1,1]\nb: &b [*a,*a,*a,*a,*a,*a,*a,*a]\nc: &c [*b,*b,*b,*b,*b,*b,*b,*b]\n\
                    d: &d [*c,*c,*c,*c,*c,*c,*c,*c]\ne: &e [*d,*d,*d,*d,*d,*d,*d,*d]\nf: &f [*e,*e,*e,*e,*e,*e,*e,*e]\n\
                    g: [*f,*f,*f,*f,*f,*f,*f,*f]\n";
        assert!(nodes(bomb).expect_err("a bomb").message.contains("excessive aliasing"));
    }
}
