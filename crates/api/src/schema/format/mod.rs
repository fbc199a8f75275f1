//! The formats of strings in custom resources, as `k8s.io/kube-openapi/pkg/validation/strfmt` checks them.

mod email;
mod url;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::LazyLock;

use jiff::SignedDuration;
use regex::Regex;

use crate::names;
pub use url::Url;

/// Whether a string matches a constant pattern, which is compiled on first use.
macro_rules! matches_pattern {
    ($pattern:literal) => {
        |text: &str| {
            static REGEX: LazyLock<Regex> = LazyLock::new(|| Regex::new($pattern).expect("a valid constant"));
            REGEX.is_match(text)
        }
    };
}

/// Whether a format is one that upstream knows; dashes do not count.
pub fn is_known(format: &str) -> bool {
    format.is_empty() || validator(format).is_some()
}

/// Whether a text has a format; one that is not known takes any text.
pub fn fits(format: &str, text: &str) -> bool {
    validator(format).is_none_or(|is_valid| is_valid(text))
}

/// Parses the format `duration`: Go's syntax, or any text with amounts such as `1d` or `3 weeks` in it.
#[must_use]
pub fn parse_duration(text: &str) -> Option<SignedDuration> {
    const SECOND: i64 = 1_000_000_000;
    // Abbreviations, the beginning of the full word, and nanoseconds.
    const UNITS: [(&[&str], &str, i64); 8] = [
        (&["ns"], "nano", 1),
        (&["us", "µs"], "micro", 1_000),
        (&["ms"], "milli", 1_000_000),
        (&["s"], "sec", SECOND),
        (&["m"], "min", 60 * SECOND),
        (&["h", "hr"], "hour", 3_600 * SECOND),
        (&["d"], "day", 86_400 * SECOND),
        (&["w", "wk"], "week", 604_800 * SECOND),
    ];
    if let Some(duration) = crate::duration::parse_signed(text) {
        return Some(duration);
    }
    let (mut total, mut rest) = (None::<i64>, text);
    while let Some(start) = rest.find(|c: char| c.is_ascii_digit()) {
        let (amount, after) = split_while(&rest[start..], |c| c.is_ascii_digit());
        let (unit, after) = split_while(after.trim_ascii_start(), |c| c.is_ascii_alphabetic() || c == 'µ');
        rest = after;
        if unit.is_empty() {
            continue;
        }
        let (amount, unit) = (amount.parse::<i64>().ok()?, unit.to_ascii_lowercase());
        let known =
            UNITS.iter().find(|(short, word, _)| short.contains(&unit.as_str()) || unit.starts_with(word));
        if let Some((.., nanos)) = known {
            total = Some(total.unwrap_or_default().wrapping_add(amount.wrapping_mul(*nanos)));
        }
    }
    total.map(SignedDuration::from_nanos)
}

fn validator(format: &str) -> Option<fn(&str) -> bool> {
    Some(match format.replace('-', "").as_str() {
        "bsonobjectid" => |text| text.len() == 24 && is_hex(text),
        "uri" => |text| Url::parse_request_uri(text).is_ok(),
        "email" => email::is_address,
        "hostname" => is_hostname,
        "ipv4" => |text| text.contains('.') && parse_ip_with_zeros(text).is_some(),
        "ipv6" => |text| text.parse::<IpAddr>().is_ok_and(|ip| ip.is_ipv6()),
        "cidr" => is_cidr,
        "mac" => is_mac,
        "uuid" => |text| uuid_digits(text).is_some(),
        "uuid3" => |text| uuid_digits(text).is_some_and(|digits| digits[12] == b'3'),
        "uuid4" => |text| is_rfc_uuid(text, b'4'),
        "uuid5" => |text| is_rfc_uuid(text, b'5'),
        "isbn" => |text| is_isbn10(text) || is_isbn13(text),
        "isbn10" => is_isbn10,
        "isbn13" => is_isbn13,
        "creditcard" => is_credit_card,
        "ssn" => matches_pattern!("^[0-9]{3}[- ][0-9]{2}[- ][0-9]{4}$"),
        "hexcolor" => matches_pattern!("^#?(?:[[:xdigit:]]{3}){1,2}$"),
        "rgbcolor" => is_rgb_color,
        "byte" => is_base64,
        "password" => |_| true,
        "date" => is_date,
        "duration" => |text| parse_duration(text).is_some(),
        "datetime" => is_date_time,
        "k8sshortname" => |text| names::dns_label(text, false).is_empty(),
        "k8slongname" => |text| names::dns_subdomain(text, false).is_empty(),
        _ => return None,
    })
}

fn split_while(text: &str, takes: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !takes(c)).unwrap_or(text.len()))
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// A decimal number without a sign.
fn decimal<T: std::str::FromStr>(text: &str) -> Option<T> {
    text.parse().ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_digit()))
}

/// A single label may have a dash only as its second character; a last label has only letters.
fn is_hostname(text: &str) -> bool {
    let is_name = matches_pattern!(
        r"^[0-9\pS\pL]-?[0-9\pS\pL]*$|^(?:[0-9\pS\pL](?:[-0-9\pS\pL]*[0-9\pS\pL])?\.)+\pL\pL+$"
    );
    text.len() <= 255 && text.split('.').all(|label| label.len() <= 63) && is_name(text)
}

/// An IP address whose numbers may have leading zeros, as `ParseIPSloppy` takes it.
fn parse_ip_with_zeros(text: &str) -> Option<IpAddr> {
    let (groups, last) = text.split_at(text.rfind(':').map_or(0, |colon| colon + 1));
    if !last.contains('.') {
        return text.parse().ok();
    }
    let octets: Vec<u8> = last.split('.').map(decimal).collect::<Option<_>>()?;
    format!("{groups}{}", Ipv4Addr::from(<[u8; 4]>::try_from(octets).ok()?)).parse().ok()
}

fn is_cidr(text: &str) -> bool {
    let parts = text.split_once('/').and_then(|(ip, bits)| parse_ip_with_zeros(ip).zip(decimal::<u8>(bits)));
    parts.is_some_and(|(ip, bits)| bits <= if ip.is_ipv4() { 32 } else { 128 })
}

fn is_mac(text: &str) -> bool {
    [(':', 2), ('-', 2), ('.', 4), (':', text.len())].into_iter().any(|(separator, width)| {
        text.split(separator).all(|group| group.len() == width && is_hex(group))
            && matches!(text.split(separator).count() * width, 12 | 16 | 40)
    })
}

/// The 32 digits of a UUID, each of whose dashes is optional.
fn uuid_digits(text: &str) -> Option<Vec<u8>> {
    let is_uuid = matches_pattern!("^[[:xdigit:]]{8}(?:-?[[:xdigit:]]{4}){3}-?[[:xdigit:]]{12}$");
    is_uuid(text).then(|| text.bytes().filter(|byte| *byte != b'-').collect())
}

fn is_rfc_uuid(text: &str, version: u8) -> bool {
    uuid_digits(text).is_some_and(|digits| digits[12] == version && b"89abAB".contains(&digits[16]))
}

/// The digits of an ISBN of this length. The last of ten may be `X`, for 10.
fn isbn_digits(text: &str, length: usize) -> Option<Vec<u32>> {
    let characters = text.chars().filter(|c| *c != '-' && !c.is_ascii_whitespace()).enumerate();
    let digits = characters
        .map(|(index, c)| if (c, index, length) == ('X', 9, 10) { Some(10) } else { c.to_digit(10) });
    digits.collect::<Option<Vec<u32>>>().filter(|digits| digits.len() == length)
}

fn is_isbn10(text: &str) -> bool {
    isbn_digits(text, 10).is_some_and(|digits| {
        digits.iter().zip(1..).map(|(digit, weight)| digit * weight).sum::<u32>().is_multiple_of(11)
    })
}

fn is_isbn13(text: &str) -> bool {
    isbn_digits(text, 13).is_some_and(|digits| {
        digits
            .iter()
            .zip([1, 3].iter().cycle())
            .map(|(digit, weight)| digit * weight)
            .sum::<u32>()
            .is_multiple_of(10)
    })
}

/// A known issuer's prefix and length, and the Luhn checksum. Other characters than digits are ignored.
fn is_credit_card(text: &str) -> bool {
    let digits: Vec<u8> = text.bytes().filter(u8::is_ascii_digit).map(|digit| digit - b'0').collect();
    let is_issued = matches!(
        (digits.as_slice(), digits.len()),
        ([4, ..], 13 | 16)
            | ([3, 0, 0..=5, ..] | [3, 6 | 8, ..], 14)
            | ([3, 4 | 7, ..] | [2, 1, 3, 1, ..] | [1, 8, 0, 0, ..], 15)
            | ([5, 1..=5, ..] | [6, 0, 1, 1, ..] | [6 | 3, 5, ..], 16)
    );
    let weighted = digits.iter().rev().zip([1, 2].iter().cycle()).map(|(digit, weight)| digit * weight);
    is_issued
        && weighted.map(|product| u32::from(product / 10 + product % 10)).sum::<u32>().is_multiple_of(10)
}

fn is_rgb_color(text: &str) -> bool {
    let is_channel =
        |channel: &str| decimal::<u8>(channel).is_some_and(|number| number.to_string() == channel);
    let channels = text.strip_prefix("rgb(").and_then(|rest| rest.strip_suffix(')'));
    channels
        .is_some_and(|all| all.split(',').count() == 3 && all.split(',').map(str::trim_ascii).all(is_channel))
}

/// Padded base64 that is not empty. Spare bits may be set.
fn is_base64(text: &str) -> bool {
    let data = text.strip_suffix("==").or_else(|| text.strip_suffix('=')).unwrap_or(text);
    !text.is_empty()
        && text.len().is_multiple_of(4)
        && data.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(&byte))
}

fn is_date(text: &str) -> bool {
    matches!(text.as_bytes(), [_, _, _, _, b'-', _, _, b'-', _, _])
        && text.parse::<jiff::civil::Date>().is_ok()
}

fn is_date_time(text: &str) -> bool {
    let is_time = matches_pattern!(
        "^(?:[01][0-9]|2[0-3])(?::[0-5][0-9]){2}(?:.[0-9]+)?(?:[zZ]|[-+][0-9]{2}:[0-9]{2})$"
    );
    let mut parts = text.split(['t', 'T']);
    parts.next().is_some_and(is_date) && parts.next().is_some_and(is_time)
}

#[cfg(test)]
mod tests;
