//! Keeps control characters in API objects from reaching the terminal.

/// Makes control characters visible, except newline and tab. ESC and CR are spelt as upstream's
/// kubectl spells them.
pub(crate) fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\x1b' => escaped.push_str("^["),
            '\n' | '\t' => escaped.push(character),
            control if control.is_control() => escaped.extend(control.escape_default()),
            _ => escaped.push(character),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    #[test]
    fn control_characters_become_visible() {
        assert_eq!(super::escape("\x1b[2J\r\x07\u{9b}é\t\n"), "^[[2J\\r\\u{7}\\u{9b}é\t\n");
    }
}
