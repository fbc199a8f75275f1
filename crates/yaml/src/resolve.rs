//! Resolves plain scalars to types, as go-yaml does.

use serde_json::{Number, Value};

/// The type and value of a plain scalar.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Resolved {
    Null,
    Bool(bool),
    Integer(Number),
    Float(f64),
    /// A date or a time, in the form of RFC 3339.
    Time(String),
    Text,
}

/// Which of YAML's versions a reader follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Version {
    /// `yes`, `no`, `on`, `off`, `y` and `n` are booleans.
    V1_1,
    /// They are strings.
    V1_2,
}

pub(crate) fn resolve(word: &str, version: Version) -> Resolved {
    let Some(first) = word.chars().next() else { return Resolved::Null };
    match first {
        'y' | 'Y' | 'n' | 'N' | 't' | 'T' | 'f' | 'F' | 'o' | 'O' | '~' => named(word, version),
        '.' => match word {
            ".nan" | ".NaN" | ".NAN" => Resolved::Float(f64::NAN),
            ".inf" | ".Inf" | ".INF" => Resolved::Float(f64::INFINITY),
            _ => decimal(word).map_or(Resolved::Text, Resolved::Float),
        },
        '+' | '-' | '0'..='9' => number(word),
        _ => Resolved::Text,
    }
}

fn named(word: &str, version: Version) -> Resolved {
    match word {
        "true" | "True" | "TRUE" => Resolved::Bool(true),
        "false" | "False" | "FALSE" => Resolved::Bool(false),
        "~" | "null" | "Null" | "NULL" => Resolved::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" if version == Version::V1_1 => {
            Resolved::Bool(true)
        }
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" if version == Version::V1_1 => {
            Resolved::Bool(false)
        }
        _ => Resolved::Text,
    }
}

fn number(word: &str) -> Resolved {
    match word {
        "+.inf" | "+.Inf" | "+.INF" => return Resolved::Float(f64::INFINITY),
        "-.inf" | "-.Inf" | "-.INF" => return Resolved::Float(f64::NEG_INFINITY),
        _ => {}
    }
    if let Some(time) = time(word) {
        return Resolved::Time(time);
    }
    let plain = word.replace('_', "");
    if let Some(number) = integer(&plain) {
        return Resolved::Integer(number);
    }
    decimal(&plain).map_or(Resolved::Text, Resolved::Float)
}

/// A whole number: decimal, or with the prefix of another base.
fn integer(text: &str) -> Option<Number> {
    let (negative, digits) = match text.as_bytes().first()? {
        b'-' => (true, &text[1..]),
        b'+' => (false, &text[1..]),
        _ => (false, text),
    };
    let lower = digits.to_ascii_lowercase();
    let (digits, base) = match lower.get(..2) {
        Some("0x") => (&lower[2..], 16),
        Some("0o") => (&lower[2..], 8),
        Some("0b") => (&lower[2..], 2),
        Some(_) if lower.starts_with('0') => (&lower[1..], 8),
        _ => (lower.as_str(), 10),
    };
    // The standard library would take a second sign.
    if digits.starts_with(['+', '-']) {
        return None;
    }
    let size = u64::from_str_radix(digits, base).ok()?;
    if negative {
        return i64::try_from(-i128::from(size)).ok().map(Number::from);
    }
    Some(size.into())
}

/// A number with a point or an exponent.
fn decimal(text: &str) -> Option<f64> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (mantissa, exponent) = match unsigned.find(['e', 'E']) {
        Some(at) => (&unsigned[..at], Some(&unsigned[at + 1..])),
        None => (unsigned, None),
    };
    let all_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let shaped = all_digits(whole) && all_digits(fraction) && !(whole.is_empty() && fraction.is_empty());
    let raised = exponent.is_none_or(|text| {
        let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
        !digits.is_empty() && all_digits(digits)
    });
    if shaped && raised { text.parse().ok() } else { None }
}

/// A date, or a date and a time, in the form of RFC 3339.
fn time(text: &str) -> Option<String> {
    let bytes = text.as_bytes();
    if bytes.len() < 5 || !bytes[..4].iter().all(u8::is_ascii_digit) || bytes[4] != b'-' {
        return None;
    }
    let (date, rest) = match text.find(['T', 't', ' ']) {
        Some(at) => (&text[..at], Some((text.as_bytes()[at], &text[at + 1..]))),
        None => (text, None),
    };
    let mut parts = date.split('-');
    let (year, month, day) = (parts.next()?, short(parts.next()?)?, short(parts.next()?)?);
    if parts.next().is_some() {
        return None;
    }
    let year: i16 = year.parse().ok()?;
    jiff::civil::Date::new(year, month, day).ok()?;
    let date = format!("{year:04}-{month:02}-{day:02}");
    let Some((separator, clock)) = rest else { return Some(format!("{date}T00:00:00Z")) };
    let (clock, zone) = match (separator, clock.find(['Z', '+', '-'])) {
        (b' ', None) => (clock, "Z"),
        (b'T' | b't', Some(at)) => (&clock[..at], &clock[at..]),
        _ => return None,
    };
    if zone != "Z" {
        let (hours, minutes) = zone[1..].split_once(':')?;
        let two = |text: &str, most| text.len() == 2 && text.parse::<u8>().is_ok_and(|it| it <= most);
        if !two(hours, 24) || !two(minutes, 60) {
            return None;
        }
    }
    let (clock, fraction) = clock.split_once('.').map_or((clock, ""), |(clock, rest)| (clock, rest));
    if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let mut parts = clock.split(':');
    let (hour, minute, second) = (short(parts.next()?)?, short(parts.next()?)?, short(parts.next()?)?);
    if parts.next().is_some() || hour > 23 || minute > 59 || second > 59 {
        return None;
    }
    let fraction = fraction.trim_end_matches('0');
    let point = if fraction.is_empty() { "" } else { "." };
    Some(format!("{date}T{hour:02}:{minute:02}:{second:02}{point}{fraction}{zone}"))
}

/// One or two digits.
fn short(text: &str) -> Option<i8> {
    if (1..=2).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit()) {
        text.parse().ok()
    } else {
        None
    }
}

/// Whether a text would be a number to base 60 for old readers: `10:30`.
pub(crate) fn is_sexagesimal(text: &str) -> bool {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let mut parts = unsigned.split(':');
    let whole = parts.next().unwrap_or_default();
    let mut rest: Vec<&str> = parts.collect();
    let Some(last) = rest.pop() else { return false };
    let (last, fraction) = last.split_once('.').unwrap_or((last, ""));
    rest.push(last);
    let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'_');
    whole.starts_with(|c: char| c.is_ascii_digit())
        && digits(whole)
        && digits(fraction)
        && rest.iter().all(|part| short(part).is_some_and(|value| value < 60))
}

/// The value of a bare word, as JSON has it.
pub(crate) fn value(word: &str, version: Version) -> Value {
    match resolve(word, version) {
        Resolved::Null => Value::Null,
        Resolved::Bool(flag) => flag.into(),
        Resolved::Integer(number) => number.into(),
        Resolved::Float(number) => Number::from_f64(number).map_or_else(|| word.into(), whole),
        // With a space in it, it was never more than a text to upstream.
        Resolved::Time(time) if !word.contains(' ') => time.into(),
        Resolved::Time(_) | Resolved::Text => word.into(),
    }
}

/// A number without a fraction is a whole one in JSON.
fn whole(number: Number) -> Value {
    const EXACT: f64 = 9_007_199_254_740_992.0;
    match number.as_f64() {
        #[expect(clippy::cast_possible_truncation, reason = "it is whole and small")]
        Some(float) if float.fract() == 0.0 && float.abs() < EXACT => Value::from(float as i64),
        _ => number.into(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn bare_words_have_meanings() {
        for (word, expected) in [
            ("yes", json!("yes")),
            ("true", json!(true)),
            ("", json!(null)),
            ("~", json!(null)),
            ("0644", json!(420)),
            ("0o644", json!(420)),
            ("0x1F", json!(31)),
            ("-0b11", json!(-3)),
            ("08", json!(8)),
            ("1_000", json!(1000)),
            ("1e3", json!(1000)),
            ("1.10", json!(1.1)),
            (".5", json!(0.5)),
            ("1.2.3", json!("1.2.3")),
            ("-", json!("-")),
            ("--1", json!("--1")),
            ("18446744073709551615", json!(18_446_744_073_709_551_615_u64)),
            ("10:30", json!("10:30")),
            ("2020-01-01", json!("2020-01-01T00:00:00Z")),
            ("2020-1-1 1:2:3.50", json!("2020-1-1 1:2:3.50")),
            ("2020-01-01T10:00:00+02:00", json!("2020-01-01T10:00:00+02:00")),
            ("2020-13-01", json!("2020-13-01")),
            ("2020-01", json!("2020-01")),
        ] {
            assert_eq!(value(word, Version::V1_2), expected, "{word}");
        }
        assert_eq!(resolve("off", Version::V1_1), Resolved::Bool(false));
        assert!(is_sexagesimal("10:30") && is_sexagesimal("-1:2:59.5"));
        assert!(!is_sexagesimal("10:60") && !is_sexagesimal("a:10") && !is_sexagesimal("10"));
    }
}
