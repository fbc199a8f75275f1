//! Documents laid out as kubectl's are: keys in their natural order, lists not
//! indented under their key, long lines folded, texts quoted only where a reader
//! of YAML 1.1 needs it. The rules are those of libyaml's emitter.

use std::cmp::Ordering;

use serde_json::{Number, Value};

use crate::node::Node;
use crate::node::{Part, Tree};
use crate::resolve::{Resolved, Version, is_sexagesimal, resolve};

/// Behind this column a line is folded at its next space.
const WIDTH: usize = 80;
/// What each level is moved in by.
const STEP: usize = 2;
/// The longest key that may share a line with its value.
const LONGEST_KEY: usize = 128;

/// One document, with a line break at its end.
pub fn to_string(value: &Value) -> String {
    emit(value, WIDTH)
}

/// A document whose keys keep their order, and whose lines are not folded.
pub fn node_to_string(node: &Node) -> String {
    emit(node, usize::MAX)
}

fn emit(tree: &impl Tree, width: usize) -> String {
    let mut emitter = Emitter { text: String::new(), width, column: 0, blank: true, indenting: true };
    emitter.node(tree, None, false);
    emitter.indent(0);
    emitter.text
}

impl Tree for Value {
    fn part(&self) -> Part<'_, Self> {
        match self {
            Self::Object(map) => {
                Part::Map(sorted(map.iter().map(|(key, value)| (key.as_str(), value)).collect()))
            }
            Self::Array(list) => Part::List(list),
            Self::String(text) => Part::Text(text),
            Self::Number(number) => Part::Word(number_text(number).into()),
            Self::Null => Part::Word("null".into()),
            Self::Bool(flag) => Part::Word(if *flag { "true" } else { "false" }.into()),
        }
    }
}

struct Emitter {
    text: String,
    width: usize,
    column: usize,
    /// Whether what comes next needs no space before it.
    blank: bool,
    /// Whether the line has nothing but indentation and dashes.
    indenting: bool,
}

/// How a text may be written.
struct ScalarStyles {
    multiline: bool,
    plain: bool,
    single: bool,
    block: bool,
}

impl Emitter {
    fn put(&mut self, character: char) {
        self.text.push(character);
        self.column = if is_break(character) { 0 } else { self.column + 1 };
    }

    /// Moves on to where a line of this level starts.
    fn indent(&mut self, level: usize) {
        if !self.indenting || self.column > level || (self.column == level && !self.blank) {
            self.put('\n');
        }
        while self.column < level {
            self.put(' ');
        }
        self.blank = true;
        self.indenting = true;
    }

    fn mark(&mut self, mark: &str, spaced: bool, indenting: bool) {
        if spaced && !self.blank {
            self.put(' ');
        }
        mark.chars().for_each(|character| self.put(character));
        self.blank = false;
        self.indenting &= indenting;
    }

    fn node(&mut self, tree: &impl Tree, level: Option<usize>, in_map: bool) {
        let deeper = level.map_or(0, |level| level + STEP);
        match tree.part() {
            Part::Map(entries) if entries.is_empty() => self.mark("{}", true, false),
            Part::List([]) => self.mark("[]", true, false),
            Part::Map(entries) => self.map(&entries, deeper),
            Part::List(items) => {
                let level = match level {
                    Some(level) if in_map && !self.indenting => level,
                    _ => deeper,
                };
                for item in items {
                    self.indent(level);
                    self.mark("-", true, true);
                    self.node(item, Some(level), false);
                }
            }
            Part::Word(word) => self.mark(&word, true, false),
            Part::Text(text) => self.string(text, level.map_or(STEP, |level| level + STEP), false),
        }
    }

    fn map(&mut self, entries: &[(&str, &impl Tree)], level: usize) {
        for (key, value) in entries {
            self.indent(level);
            if key.len() <= LONGEST_KEY && !key.contains(is_break) {
                self.string(key, level, true);
                self.mark(":", false, false);
            } else {
                self.mark("?", true, true);
                self.string(key, level + STEP, false);
                self.indent(level);
                self.mark(":", true, true);
            }
            self.node(*value, Some(level), true);
        }
    }

    fn string(&mut self, text: &str, level: usize, is_key: bool) {
        let shape = shape(text);
        let bare = resolve(text, Version::V1_1) == Resolved::Text
            && !is_sexagesimal(text)
            && !(is_key && text == "<<");
        if text.contains('\n') && shape.block && !is_key {
            self.literal(text, level);
        } else if text.contains('\n') || !bare || (is_key && shape.multiline) {
            self.double_quoted(text, level, !is_key);
        } else if shape.plain {
            self.plain(text, level, !is_key);
        } else if shape.single {
            self.single_quoted(text, level, !is_key);
        } else {
            self.double_quoted(text, level, !is_key);
        }
    }

    fn plain(&mut self, text: &str, level: usize, folds: bool) {
        self.mark("", true, false);
        self.folded(text, level, folds, 0..usize::MAX, |emitter, character| emitter.put(character));
    }

    fn single_quoted(&mut self, text: &str, level: usize, folds: bool) {
        self.mark("'", true, false);
        self.folded(text, level, folds, 1..text.len().saturating_sub(1), |emitter, character| {
            if character == '\'' {
                emitter.put('\'');
            }
            emitter.put(character);
        });
        self.mark("'", false, false);
    }

    /// Writes a text of one line, with breaks in place of single spaces behind the width.
    fn folded(
        &mut self,
        text: &str,
        level: usize,
        folds: bool,
        places: std::ops::Range<usize>,
        put: impl Fn(&mut Self, char),
    ) {
        let mut after_space = false;
        for (at, character) in text.char_indices() {
            if character != ' ' {
                put(self, character);
                self.indenting = false;
                after_space = false;
                continue;
            }
            let single = !after_space && !text[at + 1..].starts_with(' ');
            if folds && single && self.column > self.width && places.contains(&at) {
                self.indent(level);
            } else {
                self.put(' ');
            }
            after_space = true;
        }
        self.blank = false;
        self.indenting = false;
    }

    fn double_quoted(&mut self, text: &str, level: usize, folds: bool) {
        self.mark("\"", true, false);
        // A text that starts with a byte order mark is escaped whole.
        let whole = text.starts_with('\u{feff}');
        let mut after_space = false;
        for (at, character) in text.char_indices() {
            let special = !is_printable(character) || is_break(character) || matches!(character, '"' | '\\');
            if whole || special {
                escape(character).chars().for_each(|character| self.put(character));
                after_space = false;
            } else if character == ' ' {
                let inside = at > 0 && at < text.len() - 1;
                if folds && !after_space && self.column > self.width && inside {
                    self.indent(level);
                    if text[at + 1..].starts_with(' ') {
                        self.put('\\');
                    }
                } else {
                    self.put(' ');
                }
                after_space = true;
            } else {
                self.put(character);
                after_space = false;
            }
        }
        self.mark("\"", false, false);
    }

    fn literal(&mut self, text: &str, level: usize) {
        self.mark("|", true, false);
        if text.starts_with([' ', '\n']) {
            self.mark("2", false, false);
        }
        match text.strip_suffix('\n') {
            None => self.mark("-", false, false),
            Some(rest) if rest.is_empty() || rest.ends_with('\n') => self.mark("+", false, false),
            Some(_) => {}
        }
        self.put('\n');
        self.indenting = true;
        self.blank = true;
        let mut starts = true;
        for character in text.chars() {
            if is_break(character) {
                self.put(character);
                self.indenting = true;
                starts = true;
            } else {
                if starts {
                    self.indent(level);
                }
                self.put(character);
                self.indenting = false;
                starts = false;
            }
        }
    }
}

fn escape(character: char) -> String {
    let short = match character {
        '\0' => '0',
        '\u{7}' => 'a',
        '\u{8}' => 'b',
        '\t' => 't',
        '\n' => 'n',
        '\u{b}' => 'v',
        '\u{c}' => 'f',
        '\r' => 'r',
        '\u{1b}' => 'e',
        '"' => '"',
        '\\' => '\\',
        '\u{85}' => 'N',
        '\u{a0}' => '_',
        '\u{2028}' => 'L',
        '\u{2029}' => 'P',
        other => {
            return match u32::from(other) {
                code @ ..=0xff => format!("\\x{code:02X}"),
                code @ ..=0xffff => format!("\\u{code:04X}"),
                code => format!("\\U{code:08X}"),
            };
        }
    };
    format!("\\{short}")
}

const fn is_break(character: char) -> bool {
    matches!(character, '\n' | '\r' | '\u{85}' | '\u{2028}' | '\u{2029}')
}

const fn is_printable(character: char) -> bool {
    matches!(character, '\n' | ' '..='~' | '\u{a0}'..='\u{d7ff}' | '\u{e000}'..='\u{fefe}' | '\u{ff00}'..='\u{fffd}')
}

/// What a text allows, read off its characters.
fn shape(text: &str) -> ScalarStyles {
    let mut indicators = text.starts_with("---") || text.starts_with("...");
    let (mut special, mut breaks, mut space_break, mut break_space) = (false, false, false, false);
    let mut before: Option<char> = None;
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        let ends_word = characters.peek().is_none_or(|next| matches!(next, ' ' | '\t'));
        indicators |= match (before, character) {
            (None, '#' | ',' | '[' | ']' | '{' | '}' | '&' | '*' | '!' | '|' | '>' | '\'' | '"' | '%') => {
                true
            }
            (None, '@' | '`') => true,
            (None, '?' | '-') | (_, ':') => ends_word,
            (Some(before), '#') => matches!(before, ' ' | '\t') || is_break(before),
            _ => false,
        };
        special |= !is_printable(character) || matches!(character, '\u{2028}' | '\u{2029}');
        breaks |= is_break(character);
        space_break |= is_break(character) && before == Some(' ');
        break_space |= character == ' ' && before.is_some_and(is_break);
        before = Some(character);
    }
    let outer = |character: char| character == ' ' || is_break(character);
    let edges = text.starts_with(outer) || text.ends_with(outer);
    let fits = !space_break && !special;
    ScalarStyles {
        multiline: breaks,
        plain: fits && !edges && !breaks && !indicators,
        single: fits && !break_space,
        block: fits && !text.ends_with(' '),
    }
}

/// A number as Go writes it: the shortest digits, with an exponent when it is large or small.
fn number_text(number: &Number) -> String {
    let float = match number.as_f64() {
        Some(float) if number.is_f64() => float,
        _ => return number.to_string(),
    };
    // 2 to the power of 64: below it a number without a fraction is a whole one.
    if float.fract() == 0.0 && float.abs() < 18_446_744_073_709_551_616.0 {
        return format!("{float:.0}");
    }
    let scientific = format!("{float:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or_default();
    if (-4..6).contains(&exponent) {
        return float.to_string();
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{digits}e{sign}{:02}", exponent.unsigned_abs())
}

/// Merge sort by key. go-yaml's order is not transitive, on which the standard sort may panic.
fn sorted<T>(mut entries: Vec<(&str, T)>) -> Vec<(&str, T)> {
    if entries.is_sorted_by(|a, b| natural_order(a.0, b.0).is_le()) {
        return entries;
    }
    let mut merged = Vec::with_capacity(entries.len());
    let mut right = sorted(entries.split_off(entries.len() / 2)).into_iter().peekable();
    for left in sorted(entries) {
        merged.extend(std::iter::from_fn(|| right.next_if(|next| natural_order(next.0, left.0).is_lt())));
        merged.push(left);
    }
    merged.extend(right);
    merged
}

/// The order of keys: letters by their code, runs of digits by their value, other signs first.
pub fn natural_order(a: &str, b: &str) -> Ordering {
    if let Some(order) = plain_order(a, b) {
        return order;
    }
    let (a, b): (Vec<char>, Vec<char>) = (a.chars().collect(), b.chars().collect());
    let Some(at) = (0..a.len().min(b.len())).find(|at| a[*at] != b[*at]) else {
        return a.len().cmp(&b.len());
    };
    match (a[at].is_alphabetic(), b[at].is_alphabetic()) {
        (true, true) => return a[at].cmp(&b[at]),
        (true, false) => return Ordering::Greater,
        (false, true) => return Ordering::Less,
        (false, false) => {}
    }
    // Zeros behind another digit are part of a longer number.
    let continues = (a[at] == '0' || b[at] == '0')
        && a[..at].iter().rev().take_while(|c| c.is_ascii_digit()).any(|c| *c != '0');
    let run = |text: &[char]| {
        let digits = text[at..].iter().map_while(|c| c.to_digit(10));
        digits.fold((i64::from(continues), 0), |(value, length), digit| {
            (value.wrapping_mul(10).wrapping_add(i64::from(digit)), length + 1)
        })
    };
    run(&a).cmp(&run(&b)).then_with(|| a[at].cmp(&b[at]))
}

/// The order where the first difference is between two ASCII letters, as it mostly is.
fn plain_order(a: &str, b: &str) -> Option<Ordering> {
    let (x, y) = a.bytes().zip(b.bytes()).find(|(x, y)| x != y)?;
    (x.is_ascii_alphabetic() && y.is_ascii_alphabetic()).then(|| x.cmp(&y))
}

#[cfg(test)]
#[path = "write_tests.rs"]
mod tests;
