//! Replaces scalars in YAML text, preserving comments, order and quoting.

use std::ops::Range;

use granit_parser::{Event, Parser, ScalarStyle};

use crate::node::Node;
use crate::resolve::{Resolved, Version, resolve};
use crate::write::node_to_string;

/// A step down in a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// A mapping key.
    Key(String),
    /// A sequence index.
    Item(usize),
}

/// A map or list that is gone through.
enum Open {
    /// With the key whose value is next.
    Map(Option<String>),
    /// With the place of the next item.
    List(usize),
}

struct Found {
    place: Vec<Step>,
    words: Range<usize>,
    style: ScalarStyle,
}

/// Replaces the scalars at these paths of the first document; `None` if a path is not a scalar.
pub fn splice(text: &str, places: &[Vec<Step>], replacement: &str) -> Option<String> {
    let mut found = scalars(text)?;
    found.retain(|scalar| places.contains(&scalar.place));
    if found.len() != places.len() {
        return None;
    }
    let mut spliced = text.to_owned();
    for Found { words, style, .. } in found.into_iter().rev() {
        let before = text.get(words.clone())?;
        let new = match style {
            ScalarStyle::Plain if resolve(before, Version::V1_2) != Resolved::Text => replacement.to_owned(),
            ScalarStyle::Plain => node_to_string(&Node::text(replacement)).trim_end().to_owned(),
            ScalarStyle::SingleQuoted => format!("'{}'", replacement.replace('\'', "''")),
            ScalarStyle::DoubleQuoted => serde_json::to_string(replacement).ok()?,
            _ => return None,
        };
        spliced.replace_range(words, &new);
    }
    Some(spliced)
}

/// The scalars of the first document that are values, in their order.
fn scalars(text: &str) -> Option<Vec<Found>> {
    let mut open: Vec<Open> = Vec::new();
    let mut found = Vec::new();
    for event in Parser::new_from_str(text) {
        let (event, span) = event.ok()?;
        match event {
            Event::Scalar(word, style, ..) => {
                if let Some(Open::Map(key @ None)) = open.last_mut() {
                    *key = Some(word.into_owned());
                    continue;
                }
                found.push(Found { place: place(&open), words: span.byte_range()?, style });
                pass(&mut open);
            }
            Event::Alias(_) => pass(&mut open),
            Event::SequenceStart(..) => open.push(Open::List(0)),
            Event::MappingStart(..) => open.push(Open::Map(None)),
            Event::SequenceEnd | Event::MappingEnd => {
                open.pop();
                pass(&mut open);
            }
            Event::DocumentEnd => break,
            _ => {}
        }
    }
    Some(found)
}

fn place(open: &[Open]) -> Vec<Step> {
    let step = |open: &Open| match open {
        Open::Map(key) => Step::Key(key.clone().unwrap_or_default()),
        Open::List(at) => Step::Item(*at),
    };
    open.iter().map(step).collect()
}

/// Goes on behind a value.
fn pass(open: &mut [Open]) {
    match open.last_mut() {
        Some(Open::Map(key)) => *key = None,
        Some(Open::List(at)) => *at += 1,
        None => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_words_change() {
        let text = "# note\na:\n  b: old # here\n  c: [1, 'x', \"y\"]\n";
        let key = |name: &str| Step::Key(name.into());
        let spliced = |place: Vec<Step>, replacement| splice(text, &[place], replacement);
        assert_eq!(spliced(vec![key("a"), key("b")], "8").expect("spliced"), text.replace("old", "\"8\""));
        assert_eq!(
            spliced(vec![key("a"), key("c"), Step::Item(0)], "8").expect("spliced"),
            text.replace("1,", "8,")
        );
        assert_eq!(
            spliced(vec![key("a"), key("c"), Step::Item(1)], "it's").expect("spliced"),
            text.replace("'x'", "'it''s'")
        );
        assert_eq!(spliced(vec![key("a")], "8"), None);
    }
}
