//! One mail address of RFC 5322, as Go's `mail.ParseAddress` takes it.

use std::net::IpAddr;

use super::split_while;

/// Whether a text is `a@b`, `Name <a@b>`, or a group of one of these.
pub(super) fn is_address(text: &str) -> bool {
    let group = || {
        let members = phrase(skip_spaces(text))?.strip_prefix(':')?;
        skip_comments(mailbox(members)?)?.strip_prefix(';')
    };
    mailbox(text).or_else(group).and_then(skip_comments) == Some("")
}

// Each parser returns the text that follows what it has read.

fn mailbox(text: &str) -> Option<&str> {
    let text = skip_spaces(text);
    addr_spec(text).or_else(|| {
        let angle_addr = if text.starts_with('<') { text } else { phrase(text)? };
        addr_spec(angle_addr.strip_prefix('<')?)?.strip_prefix('>')
    })
}

fn addr_spec(text: &str) -> Option<&str> {
    let text = skip_spaces(text);
    let after_local = dot_atom(text).or_else(|| quoted(text).filter(|_| !text.starts_with("\"\"")))?;
    let domain = skip_spaces(after_local.strip_prefix('@')?);
    dot_atom(domain).or_else(|| {
        let (literal, rest) = domain.strip_prefix('[')?.split_once(']')?;
        literal.parse::<IpAddr>().ok().map(|_| rest)
    })
}

fn phrase(text: &str) -> Option<&str> {
    let mut rest = skip_comments(word(text)?)?;
    while let Some(after) = word(rest) {
        rest = skip_comments(after)?;
    }
    Some(rest)
}

fn word(text: &str) -> Option<&str> {
    let (atom, rest) = split_while(text, is_atom_character);
    if atom.is_empty() { quoted(text) } else { Some(rest) }
}

fn dot_atom(text: &str) -> Option<&str> {
    let (atom, rest) = split_while(text, is_atom_character);
    atom.split('.').all(|part| !part.is_empty()).then_some(rest)
}

fn quoted(text: &str) -> Option<&str> {
    let mut characters = text.strip_prefix('"')?.chars();
    loop {
        let character = match characters.next()? {
            '"' => return Some(characters.as_str()),
            '\\' => characters.next()?,
            other => other,
        };
        if character.is_ascii_control() && character != '\t' {
            return None;
        }
    }
}

fn skip_comments(text: &str) -> Option<&str> {
    let (mut characters, mut depth) = (text.chars(), 0_usize);
    loop {
        let rest = characters.as_str();
        match characters.next() {
            Some('(') => depth += 1,
            Some(' ' | '\t') => {}
            _ if depth == 0 => return Some(rest),
            Some(')') => depth -= 1,
            Some('\\') => drop(characters.next()),
            Some(_) => {}
            None => return None,
        }
    }
}

fn skip_spaces(text: &str) -> &str {
    text.trim_start_matches([' ', '\t'])
}

fn is_atom_character(character: char) -> bool {
    !character.is_ascii() || character.is_ascii_graphic() && !"()<>[]:;@\\,\"".contains(character)
}
