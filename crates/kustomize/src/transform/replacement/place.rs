//! Resolves the field paths of replacements, including paths into embedded YAML and JSON.

use regex::Regex;

use crate::fields;
use api::json::escape_html;
use api::yaml::{self, Node, Step};

type Place = Vec<Step>;

/// What is made on the way to a field that is missing: as the next part of the path needs it,
/// and at its end, as the value is.
fn made(rest: &[String], value: &Node) -> Node {
    match (rest.first(), value) {
        (Some(next), _) if next.parse::<usize>().is_ok() || next.starts_with('[') => Node::List(Vec::new()),
        (Some(_), _) | (None, Node::Map(_)) => Node::map(),
        (None, Node::List(_)) => Node::List(Vec::new()),
        (None, Node::Scalar { .. }) => Node::bare(""),
    }
}

/// The places that a path leads to. With a value to `make` fields for, missing ones are made.
pub(super) fn find(node: &mut Node, path: &[String], make: Option<&Node>) -> Result<Vec<Place>, String> {
    let Some((first, rest)) = path.split_first() else { return Ok(vec![Vec::new()]) };
    let in_brackets = first.strip_prefix('[').and_then(|inner| inner.strip_suffix(']'));
    let place = first.parse::<usize>().ok();
    if place.is_none() && in_brackets.is_none() && first != "*" {
        return find_field(node, first, rest, make);
    }
    if node.is_null() && make.is_some() {
        *node = Node::List(Vec::new());
    }
    let Node::List(items) = node else {
        return Err("wrong node kind: expected SequenceNode".to_owned());
    };
    if let Some(place) = place {
        if place == items.len()
            && let Some(value) = make
        {
            items.push(made(rest, value));
        }
        let found = items.len();
        let item = items
            .get_mut(place)
            .ok_or_else(|| format!("index {place} specified but only {found} elements found"))?;
        return Ok(below(&Step::Item(place), find(item, rest, make)?));
    }
    let Some(wanted) = in_brackets else { return find_items(items, rest, make, |_| true) };
    let (key, pattern) = wanted
        .split_once('=')
        .ok_or("list path element must contain fieldName=fieldValue for element to match")?;
    let regex = Regex::new(pattern).map_err(|error| error.to_string())?;
    let is_meant = |item: &Node| {
        let text = if key.is_empty() { Some(item) } else { item.get(key) };
        text.and_then(Node::as_scalar).is_some_and(|text| regex.is_match(text))
    };
    let found = find_items(items, rest, make, is_meant)?;
    if !found.is_empty() || make.is_none() {
        return Ok(found);
    }
    items.push(if key.is_empty() {
        Node::bare(pattern)
    } else {
        Node::Map(vec![(key.to_owned(), Node::bare(pattern))])
    });
    find_items(items, rest, make, is_meant)
}

fn below(step: &Step, places: Vec<Place>) -> Vec<Place> {
    places.into_iter().map(|place| [std::slice::from_ref(step), &place].concat()).collect()
}

fn find_items(
    items: &mut [Node],
    rest: &[String],
    make: Option<&Node>,
    is_meant: impl Fn(&Node) -> bool,
) -> Result<Vec<Place>, String> {
    let mut found = Vec::new();
    for (at, item) in items.iter_mut().enumerate().filter(|(_, item)| is_meant(item)) {
        found.extend(below(&Step::Item(at), find(item, rest, make)?));
    }
    Ok(found)
}

fn find_field(
    node: &mut Node,
    name: &str,
    rest: &[String],
    make: Option<&Node>,
) -> Result<Vec<Place>, String> {
    if !node.is_null() && !matches!(node, Node::Map(_)) {
        return Err("wrong node kind: expected MappingNode".to_owned());
    }
    let field = match make {
        Some(value) => node.entry(name, || made(rest, value)),
        None => match node.get_mut(name) {
            Some(field) => field,
            None => return Ok(Vec::new()),
        },
    };
    // A text with more below it was looked into before.
    if matches!(field, Node::Scalar { .. }) && !field.is_null() && !rest.is_empty() {
        return Ok(Vec::new());
    }
    Ok(below(&Step::Key(name.to_owned()), find(field, rest, make)?))
}

/// What is at a place.
pub(super) fn at<'a>(node: &'a mut Node, place: &[Step]) -> Option<&'a mut Node> {
    place.iter().try_fold(node, |node, step| match (step, node) {
        (Step::Item(at), Node::List(items)) => items.get_mut(*at),
        (Step::Key(key), node) => node.get_mut(key),
        _ => None,
    })
}

/// Writes a value over another: a text stays a text, a number a number.
pub(super) fn overwrite(node: &mut Node, value: &Node) {
    match node {
        Node::Scalar { text, .. } => value.as_scalar().unwrap_or_default().clone_into(text),
        other => other.clone_from(value),
    }
}

/// Sets a field in the YAML or JSON that a text on the way holds.
///
/// # Errors
/// No such text, or no such field in it.
pub(super) fn set_in_text(
    body: &mut Node,
    path: &[String],
    value: &Node,
    make: Option<&Node>,
) -> Result<(), String> {
    let is_text =
        |length: &usize| matches!(fields::lookup(body, &path[..*length]), Some(Node::Scalar { .. }));
    let length = (1..path.len()).find(is_text).ok_or("no structured data found in path")?;
    let text = fields::lookup(body, &path[..length]).and_then(Node::as_scalar).unwrap_or_default().to_owned();
    let mut inner =
        yaml::nodes(&text).map_err(|error| error.to_string())?.into_iter().next().ok_or("an empty text")?;
    let places = find(&mut inner, &path[length..], make)?;
    if places.is_empty() {
        return Err("unable to find field in structured data".to_owned());
    }
    for place in &places {
        if let Some(node) = at(&mut inner, place) {
            overwrite(node, value);
        }
    }
    let written = if text.trim_start().starts_with(['{', '[']) {
        let pretty = text.contains('\n') && text.contains("  ");
        let json = inner.value();
        let written = if pretty { serde_json::to_string_pretty(&json) } else { serde_json::to_string(&json) };
        escape_html(written.map_err(|error| error.to_string())?)
    } else {
        let spliced = value.as_scalar().and_then(|wording| yaml::splice(&text, &places, wording));
        spliced.unwrap_or_else(|| yaml::node_to_string(&inner)).trim().to_owned()
    };
    let outer = find(body, &path[..length], None)?;
    if let Some(node) = outer.first().and_then(|place| at(body, place)) {
        overwrite(node, &Node::text(written));
    }
    Ok(())
}
