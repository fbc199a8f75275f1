//! A value that is put into fields, or into the paths that they hold.

use serde::Deserialize;
use serde_json::Value;

use super::namespace::Namespace;
use super::{Transform, Work, read_text, settings};
use crate::Read;
use crate::fields::{self, FieldSpec};
use crate::selector::Selector;
use crate::set::Set;
use api::yaml::Node;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ValueAdd {
    value: String,
    targets: Vec<Target>,
    target_file_path: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Target {
    selector: Option<Selector>,
    field_path: String,
    /// Where in the path that the field holds, counted from one.
    file_path_position: usize,
}

pub(super) fn configured(config: Value, read: Read<'_>) -> Result<Work, String> {
    let mut add: ValueAdd = settings(config)?;
    add.value = add.value.trim().to_owned();
    if add.value.is_empty() {
        return Err("must specify a value".to_owned());
    }
    if !add.target_file_path.is_empty() {
        let text = read_text(read, &add.target_file_path)?;
        let more = api::yaml::parse(&text).map_err(|error| api::text::chain(&error))?;
        add.targets.extend(settings::<ValueAdd>(more)?.targets);
    }
    if add.targets.is_empty() {
        return Err("must specify at least one target".to_owned());
    }
    if add.targets.iter().any(|target| target.field_path.is_empty()) {
        return Err("fieldPath cannot be empty".to_owned());
    }
    Ok(Box::new(add))
}

impl Transform for ValueAdd {
    fn apply(&self, set: &mut Set) -> Result<(), String> {
        for target in &self.targets {
            let places = match &target.selector {
                Some(selector) => set.select(selector)?,
                None => set.candidates(None),
            };
            for at in places {
                if target.field_path == "metadata/namespace" {
                    set.change(at, |resource| Namespace::named(&self.value).set(resource))?;
                    continue;
                }
                let place = FieldSpec::everywhere(&target.field_path);
                set.change(at, |resource| {
                    fields::change(resource, &place, Some(fields::no_text), &mut |node| {
                        let Node::Scalar { text, .. } = node else {
                            return Err("wrong node kind: expected ScalarNode".to_owned());
                        };
                        *node = Node::text(match target.file_path_position {
                            0 => self.value.clone(),
                            position => inserted(text, position - 1, &self.value),
                        });
                        Ok(())
                    })
                })?;
            }
        }
        Ok(())
    }
}

/// A path with one more part.
fn inserted(path: &str, position: usize, part: &str) -> String {
    let (root, rest) = path.strip_prefix('/').map_or(("", path), |rest| ("/", rest));
    let mut parts: Vec<&str> = rest.split('/').filter(|part| !part.is_empty()).collect();
    parts.insert(position.min(parts.len()), part);
    format!("{root}{}", parts.join("/"))
}

#[cfg(test)]
mod tests {
    use super::inserted;

    #[test]
    fn parts_go_into_paths() {
        for (path, position, expected) in
            [("", 3, "x"), ("/", 0, "/x"), ("a/b", 0, "x/a/b"), ("/a/b", 1, "/a/x/b"), ("/a", 9, "/a/x")]
        {
            assert_eq!(inserted(path, position, "x"), expected);
        }
    }
}
