//! `--sort-by`: numbers and quantities by value, other strings in natural order.

use api::Quantity;
use api::jsonpath::{Template, plain};
use serde_json::Value;

use crate::error::Error;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Missing,
    Quantity(Quantity),
    Text(Vec<Token>),
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Token {
    /// Significant digits, after their count.
    Number(usize, Vec<u8>),
    Byte(u8),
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
    let token = |run: &[u8]| {
        let digits: Vec<u8> = run.iter().copied().skip_while(|digit| *digit == b'0').collect();
        if run[0].is_ascii_digit() { Token::Number(digits.len(), digits) } else { Token::Byte(run[0]) }
    };
    Key::Text(text.as_bytes().chunk_by(|a, b| a.is_ascii_digit() && b.is_ascii_digit()).map(token).collect())
}

#[cfg(test)]
mod tests {
    #[test]
    fn quantities_and_numbered_names_sort_by_value() {
        assert!(["-1", "100m", "500Mi", "2Gi", "10Gi", "web-2", "web-10"].map(super::key).is_sorted());
    }
}
