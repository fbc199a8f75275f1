//! `--sort-by`: numbers and quantities by value, other strings bytewise.

use api::Quantity;
use api::jsonpath::{Template, plain};
use serde_json::Value;

use crate::error::Error;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Missing,
    Quantity(Quantity),
    Text(String),
}

/// Sorts by a JSONPath into the object that `object` finds in each item.
pub(crate) fn sort_by(items: &mut [Value], path: &str, object: fn(&Value) -> &Value) -> Result<(), Error> {
    if path.is_empty() || items.is_empty() {
        return Ok(());
    }
    let template = Template::parse_relaxed(path)?;
    if items.iter().all(|item| template.values(object(item)).is_empty()) {
        return Err(Error::message(format!(
            "couldn't find any field with path {path:?} in the list of objects"
        )));
    }
    items.sort_by_cached_key(|item| {
        template
            .values(object(item))
            .first()
            .filter(|value| !value.is_null())
            .map_or(Key::Missing, |value| key(&plain(value)))
    });
    Ok(())
}

fn key(text: &str) -> Key {
    if text.contains(|character: char| character.is_ascii_digit())
        && !text.starts_with(char::is_alphabetic)
        && let Ok(quantity) = text.parse()
    {
        return Key::Quantity(quantity);
    }
    Key::Text(text.to_owned())
}

#[cfg(test)]
mod tests {
    #[test]
    fn quantities_sort_by_value_and_names_bytewise() {
        assert!(["-1", "100m", "500Mi", "2Gi", "10Gi", "web-10", "web-2"].map(super::key).is_sorted());
    }
}
