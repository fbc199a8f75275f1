//! Ranges, bounds and multiples of numbers.
//!
//! Upstream truncates a fractional bound or factor when the value is an integer, so that `2` is no
//! multiple of `0.5` there. It also refuses every value if a bound is outside the type's range. Here
//! bounds mean what they say.

use std::cmp::Ordering;

use api::FieldError;
use api::schema::structural::{JsonType, Structural};
use serde_json::{Number, Value};

use super::{Name, Validator, checked_format, show};

/// The largest float that upstream takes for an integer: 2⁵³ - 1.
const MAX_JSON_INTEGER: f64 = 9_007_199_254_740_991.0;

pub(super) fn is_integer(number: &Number) -> bool {
    number.is_i64() || number.as_f64().is_some_and(is_nearly_whole)
}

impl Validator<'_> {
    pub(super) fn number(&mut self, number: &Number, schema: &Structural, name: Name<'_>) {
        self.range(number, schema, name);
        let rules = &schema.rules;
        match rules.multiple_of {
            Some(factor) if factor <= 0.0 => {
                let detail =
                    format!("factor MultipleOf declared for {} must be positive: {factor}", show(name));
                self.report(name, |path| FieldError::invalid(path, factor, detail));
            }
            Some(factor) if !is_multiple(number, factor) => {
                self.invalid(
                    name,
                    number.clone(),
                    &format!("should be a multiple of {}", go_number(factor, number)),
                );
            }
            _ => {}
        }
        for (limit, beyond, word) in
            [(&rules.minimum, Ordering::Less, "greater"), (&rules.maximum, Ordering::Greater, "less")]
        {
            let Some(limit) = limit else { continue };
            let order = compare(number, &limit.value);
            if order == Some(beyond) || limit.is_exclusive && order == Some(Ordering::Equal) {
                let or_equal = if limit.is_exclusive { "" } else { "or equal to " };
                let bound = go_number(limit.value.as_f64().unwrap_or_default(), number);
                self.invalid(name, number.clone(), &format!("should be {word} than {or_equal}{bound}"));
            }
        }
    }

    /// Whether the Go type that the schema stands for can hold the number.
    fn range(&mut self, number: &Number, schema: &Structural, name: Name<'_>) {
        let Some(kind) = schema.kind.filter(|_| !schema.is_int_or_string) else { return };
        let (format, float) = (checked_format(schema), number.as_f64().unwrap_or_default());
        let fits = match (kind, format) {
            (JsonType::Integer, "int32") => {
                float.fract() == 0.0 && (i32::MIN.into()..=i32::MAX.into()).contains(&float)
            }
            (JsonType::Integer, _) => number.is_i64() || float.fract() == 0.0 && float.abs() < 2_f64.powi(63),
            (JsonType::Number, "float") => float.abs() <= f32::MAX.into(),
            _ => true,
        };
        if !fits {
            let format = if format.is_empty() {
                "(default format)".to_owned()
            } else {
                format!("with format {format}")
            };
            let detail = format!("Checked value must be of type {} {format} in {}", kind.name(), show(name));
            self.errors.push(FieldError::invalid(self.base, "", detail));
        }
    }
}

fn compare(number: &Number, bound: &Value) -> Option<Ordering> {
    match (number.as_i64(), bound.as_i64()) {
        (Some(number), Some(bound)) => Some(number.cmp(&bound)),
        _ => number.as_f64()?.partial_cmp(&bound.as_f64()?),
    }
}

fn is_multiple(number: &Number, factor: f64) -> bool {
    match number.as_i64() {
        Some(integer) if factor.fract() == 0.0 => integer % (factor as i64) == 0,
        _ => number.as_f64().is_some_and(|float| is_nearly_whole(float / factor)),
    }
}

fn is_nearly_whole(float: f64) -> bool {
    float.abs() <= MAX_JSON_INTEGER && (float - float.round()).abs() <= 1e-9 * float.round().abs()
}

/// A bound as Go prints it, which converts it to the type of the value first.
fn go_number(bound: f64, value: &Number) -> String {
    let scientific = format!("{bound:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or_default();
    let exponent: i32 = exponent.parse().unwrap_or_default();
    if (-4..6).contains(&exponent) || value.is_i64() && bound.fract() == 0.0 {
        bound.to_string()
    } else {
        format!("{digits}e{exponent:+03}")
    }
}
