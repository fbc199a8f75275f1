//! `images`.

use regex::Regex;
use serde::Deserialize;
use serde_json::Value;

use super::{Transform, Work, settings};
use crate::Read;
use crate::config::Config;
use crate::entries::Image;
use crate::fields::{self, FieldSpec};
use crate::kustomization::Kustomization;
use crate::set::Set;
use api::yaml::Node;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Images {
    image_tag: Image,
    field_specs: Vec<FieldSpec>,
}

pub(super) fn wanted(of: &Kustomization, config: &Config, _: Read<'_>) -> Result<Vec<Work>, String> {
    let work = |image: &Image| -> Work {
        Box::new(Images { image_tag: image.clone(), field_specs: config.images.clone() })
    };
    Ok(of.images.iter().map(work).collect())
}

pub(super) fn configured(config: Value, _: Read<'_>) -> Result<Work, String> {
    Ok(Box::new(settings::<Images>(config)?))
}

impl Transform for Images {
    fn apply(&self, set: &mut Set) -> Result<(), String> {
        let pattern =
            format!("^{}(:[a-zA-Z0-9_.{{}}-]*)?(@sha256:[a-zA-Z0-9_.{{}}-]*)?$", self.image_tag.name);
        let pattern = Regex::new(&pattern).map_err(|error| error.to_string())?;
        let mut change = |node: &mut Node| match node {
            Node::Scalar { text, .. } => {
                if pattern.is_match(text) {
                    *text = self.image_tag.changed(text);
                }
                Ok(())
            }
            _ => Err("wrong node kind: expected ScalarNode".to_owned()),
        };
        for resource in set.0.iter_mut().filter(|resource| resource.kind() != "CustomResourceDefinition") {
            // Upstream looks for containers anywhere first, then at the known places,
            // so that a tag there gets its suffix twice.
            containers(&mut resource.body, &mut change)?;
            for place in &self.field_specs {
                fields::change(resource, place, None, &mut change)?;
            }
        }
        Ok(())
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
