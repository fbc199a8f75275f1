//! `images`.

use std::collections::{BTreeSet, HashMap};

use regex::Regex;
use serde::Deserialize;
use serde_json::Value;

use super::{Transform, Work, settings};
use crate::Read;
use crate::config::Config;
use crate::entries::Image;
use crate::fields::{self, FieldSpec};
use crate::kustomization::Kustomization;
use crate::resource::Resource;
use crate::set::Set;
use api::yaml::Node;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Settings {
    image_tag: Image,
    field_specs: Vec<FieldSpec>,
}

/// Entries that apply in order, in one pass over the objects.
#[derive(Default)]
struct Images {
    entries: Vec<Image>,
    field_specs: Vec<FieldSpec>,
}

pub(super) fn wanted(of: &Kustomization, config: &Config, _: Read<'_>) -> Result<Vec<Work>, String> {
    // The first step does all the work. `transformerAnnotations` lists one step for each entry.
    let mut all = Images { entries: of.images.clone(), field_specs: config.images.clone() };
    Ok(of.images.iter().map(|_| -> Work { Box::new(std::mem::take(&mut all)) }).collect())
}

pub(super) fn configured(config: Value, _: Read<'_>) -> Result<Work, String> {
    let Settings { image_tag, field_specs } = settings(config)?;
    Ok(Box::new(Images { entries: vec![image_tag], field_specs }))
}

impl Transform for Images {
    fn apply(&self, set: &mut Set) -> Result<(), String> {
        if self.entries.is_empty() {
            return Ok(());
        }
        let pattern = |entry: &Image| {
            let pattern = format!("^{}(:[a-zA-Z0-9_.{{}}-]*)?(@sha256:[a-zA-Z0-9_.{{}}-]*)?$", entry.name);
            Regex::new(&pattern).map_err(|error| error.to_string())
        };
        let patterns = self.entries.iter().map(pattern).collect::<Result<Vec<Regex>, String>>()?;
        let index = NameIndex::new(&self.entries);
        for resource in set.all().iter_mut().filter(|resource| resource.kind() != "CustomResourceDefinition")
        {
            let mut pending = index.patterns.clone();
            self.visit(resource, |image| pending.extend(index.candidates(image)))?;
            while let Some(at) = pending.pop_first() {
                self.visit(resource, |image| {
                    if patterns[at].is_match(image) {
                        *image = self.entries[at].changed(image);
                        pending.extend(index.candidates(image).into_iter().filter(|later| *later > at));
                    }
                })?;
            }
        }
        Ok(())
    }
}

impl Images {
    fn visit(&self, resource: &mut Resource, mut visit: impl FnMut(&mut String)) -> Result<(), String> {
        let mut change = |node: &mut Node| match node {
            Node::Scalar { text, .. } => {
                visit(text);
                Ok(())
            }
            _ => Err("wrong node kind: expected ScalarNode".to_owned()),
        };
        // Upstream looks for containers anywhere first, then at the known places,
        // so that a tag there gets its suffix twice.
        containers(&mut resource.body, &mut change)?;
        for place in &self.field_specs {
            fields::change(resource, place, None, &mut change)?;
        }
        Ok(())
    }
}

/// Finds the entries that may match an image. As upstream, a name is a regular expression, so that its
/// dots match any character.
#[derive(Default)]
struct NameIndex {
    by_name: HashMap<Vec<char>, Vec<usize>>,
    /// The positions of the dots in the names of each length.
    dots: HashMap<usize, BTreeSet<Vec<usize>>>,
    /// The entries with other operators, which may match any image.
    patterns: BTreeSet<usize>,
}

impl NameIndex {
    fn new(entries: &[Image]) -> Self {
        let mut index = Self::default();
        for (at, entry) in entries.iter().enumerate() {
            if !entry.name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"./:_-".contains(&byte)) {
                index.patterns.insert(at);
                continue;
            }
            let dots = entry.name.match_indices('.').map(|(position, _)| position).collect();
            index.dots.entry(entry.name.len()).or_default().insert(dots);
            index.by_name.entry(entry.name.chars().collect()).or_default().push(at);
        }
        index
    }

    fn candidates(&self, image: &str) -> Vec<usize> {
        let image: Vec<char> = image.chars().collect();
        let mut found = Vec::new();
        for length in (0..=image.len()).filter(|at| matches!(image.get(*at), None | Some(':' | '@'))) {
            for dots in self.dots.get(&length).into_iter().flatten() {
                let mut name = image[..length].to_vec();
                for position in dots {
                    name[*position] = '.';
                }
                found.extend(self.by_name.get(&name).into_iter().flatten().copied());
            }
        }
        found
    }
}

fn containers(
    node: &mut Node,
    change: &mut impl FnMut(&mut Node) -> Result<(), String>,
) -> Result<(), String> {
    match node {
        Node::Scalar { .. } => Ok(()),
        Node::List(items) => items.iter_mut().try_for_each(|item| containers(item, change)),
        Node::Map(entries) => entries.iter_mut().try_for_each(|(key, below)| {
            containers(below, change)?;
            match below {
                Node::List(items) if ["containers", "initContainers"].contains(&key.as_str()) => {
                    items.iter_mut().filter_map(|item| item.get_mut("image")).try_for_each(&mut *change)
                }
                _ => Ok(()),
            }
        }),
    }
}

impl Image {
    fn changed(&self, image: &str) -> String {
        let (mut name, mut tag, mut digest) = parts(image);
        if !self.new_name.is_empty() {
            name = &self.new_name;
        }
        let suffixed = format!("{tag}{}", self.tag_suffix);
        match (self.new_tag.as_str(), self.digest.as_str()) {
            ("", "") if self.tag_suffix.is_empty() => {}
            ("", "") => (tag, digest) = (&suffixed, ""),
            both => (tag, digest) = both,
        }
        let tag = if tag.is_empty() { String::new() } else { format!(":{tag}") };
        let digest = if digest.is_empty() { String::new() } else { format!("@{digest}") };
        format!("{name}{tag}{digest}")
    }
}

/// The name, the tag and the digest of an image; a colon in the host's name is none of a tag.
fn parts(image: &str) -> (&str, &str, &str) {
    let path = image.find('/').filter(|at| *at > 0).unwrap_or(0);
    let (rest, digest) = match image[path..].find('@') {
        Some(at) => (&image[..path + at], &image[path + at + 1..]),
        None => (image, ""),
    };
    match rest[path..].find(':') {
        Some(at) => (&rest[..path + at], &rest[path + at + 1..], digest),
        None => (rest, "", digest),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_apply_in_order_and_names_are_patterns() {
        let entry = |name: &str, new_name: &str| Image {
            name: name.into(),
            new_name: new_name.into(),
            ..Image::default()
        };
        let entries = vec![entry("c", "early"), entry("h:80/a.b", "c"), entry("c", "dd"), entry("d+", "e")];
        let pod = serde_json::json!({"kind": "Pod", "containers": [{"image": "h:80/axb:1"}]});
        let mut set = Set::default();
        set.add(Resource::new(Node::from(&pod))).expect("added");
        Images { entries, field_specs: Vec::new() }.apply(&mut set).expect("applies");
        assert_eq!(set.get(0).body.value()["containers"][0]["image"], "e:1");
    }

    #[test]
    fn images_change_in_parts() {
        let image = |new_name: &str, new_tag: &str, digest: &str, tag_suffix: &str| Image {
            name: String::new(),
            new_name: new_name.into(),
            new_tag: new_tag.into(),
            digest: digest.into(),
            tag_suffix: tag_suffix.into(),
        };
        for (change, before, after) in [
            (image("r/b", "", "", ""), "host:80/a:1", "r/b:1"),
            (image("", "2", "", ""), "host:80/a@sha256:x", "host:80/a:2"),
            (image("", "", "sha256:y", ""), "a:1", "a@sha256:y"),
            (image("", "2", "sha256:y", ""), "a", "a:2@sha256:y"),
            (image("", "", "", "-x"), "a:1@sha256:z", "a:1-x"),
        ] {
            assert_eq!(change.changed(before), after);
        }
    }
}
