//! `replacements`: values that are copied from one field into others.

mod place;

use serde::Deserialize;
use serde_json::Value;

use super::{Transform, Work, read_text, settings};
use crate::Read;
use crate::config::Config;
use crate::entries::{Replacement, Source, Target};
use crate::fields;
use crate::id::{Gvk, Id};
use crate::kustomization::Kustomization;
use crate::paths;
use crate::resource::Resource;
use crate::set::Set;
use api::yaml::Node;

struct Replacements(Vec<Replacement>);

#[derive(Default, Deserialize)]
#[serde(default)]
struct Settings {
    replacements: Vec<Replacement>,
}

pub(super) fn wanted(of: &Kustomization, _: &Config, read: Read<'_>) -> Result<Vec<Work>, String> {
    if of.replacements.is_empty() {
        return Ok(Vec::new());
    }
    Ok(vec![ready(&of.replacements, read)?])
}

pub(super) fn configured(config: Value, read: Read<'_>) -> Result<Work, String> {
    ready(&settings::<Settings>(config)?.replacements, read)
}

fn ready(replacements: &[Replacement], read: Read<'_>) -> Result<Work, String> {
    let mut all = Vec::new();
    for replacement in replacements {
        if replacement.path.is_empty() {
            all.push(replacement.clone());
            continue;
        }
        if replacement.source.is_some() || !replacement.targets.is_empty() {
            return Err("cannot specify both path and inline replacement".to_owned());
        }
        let text = read_text(read, &replacement.path)?;
        match api::yaml::parse(&text).map_err(|error| api::text::chain(&error))? {
            list @ Value::Array(_) => all.extend(settings::<Vec<Replacement>>(list)?),
            map @ Value::Object(_) => all.push(settings(map)?),
            _ => return Err("unsupported replacement type encountered within replacement path".to_owned()),
        }
    }
    Ok(Box::new(Replacements(all)))
}

impl Transform for Replacements {
    fn apply(&self, set: &mut Set) -> Result<(), String> {
        for replacement in &self.0 {
            let value = match (&replacement.source, &replacement.source_value) {
                (Some(_), Some(_)) => {
                    return Err("value and resource selectors are mutually exclusive".to_owned());
                }
                (None, Some(text)) => Node::bare(text),
                (Some(source), None) => source.value(set)?,
                (None, None) => return Err("nothing selected by ".to_owned()),
            };
            for target in &replacement.targets {
                target.fill(set, &value)?;
            }
        }
        Ok(())
    }
}

impl Source {
    fn value(&self, set: &Set) -> Result<Node, String> {
        let id = Id {
            gvk: Gvk { group: self.group.clone(), version: self.version.clone(), kind: self.kind.clone() },
            name: self.name.clone(),
            namespace: self.namespace.clone(),
        };
        let field = if self.field_path.is_empty() { "metadata.name" } else { &self.field_path };
        let shown = if self.field_path.is_empty() { id.to_string() } else { format!("{id}:{field}") };
        let found = match set.places(&id.name, |other| id.selects(other)).as_slice() {
            [] => return Err(format!("nothing selected by {shown}")),
            [at] => fields::lookup(&set.get(*at).body, &paths::split_dotted(field)),
            _ => return Err(format!("multiple matches for selector {shown}")),
        };
        let value = found
            .filter(|node| !node.is_empty())
            .ok_or_else(|| format!("fieldPath `{field}` is missing for replacement source {id}"))?;
        if self.options.delimiter.is_empty() {
            return Ok(value.clone());
        }
        let text = value.as_scalar().ok_or("delimiter option can only be used with scalar nodes")?;
        let part = usize::try_from(self.options.index)
            .ok()
            .and_then(|at| text.split(&self.options.delimiter).nth(at));
        let part = part.ok_or_else(|| {
            format!("options.index {} is out of bounds for value {text}", self.options.index)
        })?;
        Ok(match value {
            Node::Scalar { bare: true, .. } => Node::bare(part),
            _ => Node::text(part),
        })
    }
}

impl Target {
    fn fill(&self, set: &mut Set, value: &Node) -> Result<(), String> {
        let select = self.select.as_ref().ok_or("target must specify resources to select")?;
        let matcher = select.matcher()?;
        let rejects = self.reject.iter().map(|reject| Ok((reject, reject.matcher()?)));
        let rejects: Vec<_> = rejects.collect::<Result<_, String>>()?;
        for at in set.candidates(select.literal_name()) {
            let resource = set.get(at);
            let ids = resource.all_ids();
            let rejected = rejects.iter().any(|(reject, matcher)| {
                let by_labels = !reject.label_selector.is_empty() || !reject.annotation_selector.is_empty();
                (by_labels && matcher.takes_labels(resource))
                    || (!reject.names_nothing() && ids.iter().any(|id| matcher.takes_id(id)))
            });
            if !rejected && matcher.takes_labels(resource) && ids.iter().any(|id| matcher.takes_id(id)) {
                set.change(at, |resource| self.copy(resource, value))?;
            }
        }
        Ok(())
    }

    fn copy(&self, resource: &mut Resource, value: &Node) -> Result<(), String> {
        let own_name = ["metadata.name".to_owned()];
        let field_paths =
            if self.field_paths.is_empty() { own_name.as_slice() } else { self.field_paths.as_slice() };
        let make = self.options.create.then_some(value);
        for field in field_paths {
            let path = paths::split_dotted(field);
            if place::set_in_text(&mut resource.body, &path, value, make).is_ok() {
                continue;
            }
            let missing = || {
                let how = if make.is_some() { "find or create" } else { "find" };
                format!("unable to {how} field {field:?} in replacement target")
            };
            let places = place::find(&mut resource.body, &path, make)
                .map_err(|why| format!("{}: {why}", missing()))?;
            if places.is_empty() {
                return Err(missing());
            }
            for place in places {
                let node = place::at(&mut resource.body, &place).ok_or_else(missing)?;
                self.set(node, value)?;
            }
        }
        Ok(())
    }

    fn set(&self, node: &mut Node, value: &Node) -> Result<(), String> {
        let delimiter = &self.options.delimiter;
        if delimiter.is_empty() {
            place::overwrite(node, value);
            return Ok(());
        }
        let Node::Scalar { text, .. } = node else {
            return Err("delimiter option can only be used with scalar nodes".to_owned());
        };
        let new = value.as_scalar().unwrap_or_default();
        let mut parts: Vec<&str> = text.split(delimiter).collect();
        match usize::try_from(self.options.index) {
            Err(_) => parts.insert(0, new),
            Ok(at) if at >= parts.len() => parts.push(new),
            Ok(at) => parts[at] = new,
        }
        *text = parts.join(delimiter.as_str());
        Ok(())
    }
}
