//! Makes text from the cluster safe to print. Tenants choose names, messages and logs, and none of
//! them may pass for a line of the report.

/// Whether a terminal shows the text on one line, and in its order.
pub(crate) fn is_printable(text: &str) -> bool {
    !text.contains(is_special)
}

/// The text on one line, with visible control characters.
pub(crate) fn line(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\x1b' => escaped.push_str("^["),
            special if special != '\t' && is_special(special) => escaped.extend(special.escape_default()),
            _ => escaped.push(character),
        }
    }
    escaped
}

/// A name or a reason, in quotes unless it is one word.
pub(crate) fn word(text: &str) -> String {
    if is_printable(text) && !text.contains(char::is_whitespace) && !text.ends_with(':') {
        text.to_owned()
    } else {
        format!("\"{}\"", line(&text.replace('"', "\\\"")))
    }
}

/// Control characters, Unicode's line separators, and its overrides of the writing direction.
fn is_special(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}
