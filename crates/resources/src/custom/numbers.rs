//! Whole numbers in custom resources.

use serde_json::{Map, Value};

/// Up to this magnitude, a float that is whole stands for exactly one integer.
const MAX_EXACT: f64 = 9_007_199_254_740_992.0;

/// Turns `1.0` and `1e3` into `1` and `1000`, as upstream's encoder does. A schema's `integer` accepts both
/// spellings, but a Go client cannot decode the first into an integer field.
pub fn normalize_numbers(object: &mut Map<String, Value>) {
    object.values_mut().for_each(normalize);
}

fn normalize(value: &mut Value) {
    match value {
        Value::Object(members) => normalize_numbers(members),
        Value::Array(items) => items.iter_mut().for_each(normalize),
        Value::Number(number) if number.is_f64() => {
            if let Some(whole) =
                number.as_f64().filter(|float| float.fract() == 0.0 && float.abs() <= MAX_EXACT)
            {
                *value = (whole as i64).into();
            }
        }
        _ => {}
    }
}
