//! Regular expressions in Go's syntax (RE2), for CRD patterns and CEL.
//!
//! The `regex` crate's syntax differs: its `\w`, `\d`, `\s` and `\b` are Unicode-aware, `[`, `&&` and
//! `~~` are operators inside a class, a stray `{` is an error, and it lacks `\Q` and octal escapes.
//! So a pattern is translated, with every literal spelled as a code point.

use regex::{Regex, RegexBuilder};

/// Default bound on the memory of one compiled pattern, in bytes.
pub const SIZE_LIMIT: usize = 10 << 20;
const MAX_REPEAT: u32 = 1000;

/// Why a pattern does not compile.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegexpError {
    /// It is not valid in Go.
    #[error("error parsing regexp: {0}")]
    Syntax(String),
    /// It exceeds the size limit.
    #[error("error parsing regexp: expression too large")]
    TooLarge,
}

type Result<T> = std::result::Result<T, RegexpError>;

/// Compiles a pattern.
///
/// # Errors
/// Invalid syntax, or a compiled form above `size_limit` bytes.
pub fn compile(pattern: &str, size_limit: usize) -> Result<Regex> {
    build(&Translator { rest: pattern }.translate()?, size_limit)
}

/// [`compile`] for stored objects: release 0.1.0 admitted the `regex` crate's syntax, which applies
/// where Go's does not.
///
/// # Errors
/// As [`compile`].
pub fn compile_stored(pattern: &str, size_limit: usize) -> Result<Regex> {
    compile(pattern, size_limit).or_else(|error| match error {
        RegexpError::Syntax(_) => build(pattern, size_limit).map_err(|_| error),
        RegexpError::TooLarge => Err(error),
    })
}

fn build(pattern: &str, size_limit: usize) -> Result<Regex> {
    let built = RegexBuilder::new(pattern).size_limit(size_limit).dfa_size_limit(256 << 10).build();
    built.map_err(|error| match error {
        regex::Error::Syntax(text) => RegexpError::Syntax(
            text.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned(),
        ),
        _ => RegexpError::TooLarge,
    })
}

fn literal(code: u32) -> String {
    format!(r"\x{{{code:x}}}")
}

/// A range inside a class. Surrogates, which Go allows, are not characters in Rust.
fn range(low: u32, high: u32) -> String {
    let parts =
        [(low, high.min(0xd7ff)), (low.max(0xe000), high)].into_iter().filter(|(low, high)| low <= high);
    parts.map(|(low, high)| [literal(low), literal(high)].join("-")).collect()
}

struct Translator<'a> {
    rest: &'a str,
}

impl<'a> Translator<'a> {
    fn translate(mut self) -> Result<String> {
        let (pattern, mut output) = (self.rest, String::new());
        let (mut depth, mut last_repeat) = (0_usize, None);
        while !self.rest.is_empty() {
            let start = self.rest;
            if self.repetition()? {
                if let Some(first) = last_repeat.replace(start) {
                    return self.fail("invalid nested repetition operator", first);
                }
                if output.is_empty() || output.ends_with([':', '|']) {
                    return self.fail("missing argument to repetition operator", start);
                }
                output += self.since(start);
                continue;
            }
            last_repeat = None;
            let atom = self.atom()?;
            depth += usize::from(atom.ends_with(':'));
            if atom == ")" {
                depth = depth
                    .checked_sub(1)
                    .ok_or_else(|| RegexpError::Syntax(format!("unexpected ): `{pattern}`")))?;
            }
            output += &atom;
        }
        if depth > 0 { self.fail("missing closing )", pattern) } else { Ok(output) }
    }

    /// Consumes `*`, `+`, `?` or `{n,m}` and a following `?`. Any other brace is a literal.
    fn repetition(&mut self) -> Result<bool> {
        let start = self.rest;
        if !(self.eat("*") || self.eat("+") || self.eat("?")) {
            let Some((min, max)) = self.counts() else {
                self.rest = start;
                return Ok(false);
            };
            if min > max || max > MAX_REPEAT {
                return self.fail("invalid repeat count", start);
            }
        }
        self.eat("?");
        Ok(true)
    }

    fn counts(&mut self) -> Option<(u32, u32)> {
        let min = self.eat("{").then(|| self.count())??;
        let max = if self.eat(",") && !self.rest.starts_with('}') { self.count()? } else { min };
        self.eat("}").then_some((min, max))
    }

    fn count(&mut self) -> Option<u32> {
        let digits = self.take_while(usize::MAX, |byte| byte.is_ascii_digit());
        (digits == "0" || digits.starts_with(|first| first != '0'))
            .then(|| digits.parse().unwrap_or(u32::MAX))
    }

    fn atom(&mut self) -> Result<String> {
        let start = self.rest;
        if [".", "^", "$", "|", ")", r"\A", r"\z"].iter().any(|same| self.eat(same)) {
            Ok(self.since(start).to_owned())
        } else if self.eat(r"\b") || self.eat(r"\B") {
            Ok(format!("(?-u:{})", self.since(start)))
        } else if self.eat(r"\Q") {
            let (quoted, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
            self.rest = rest;
            Ok(quoted.chars().map(|character| literal(character.into())).collect())
        } else if self.eat("(") {
            self.group(start)
        } else if self.eat("[") {
            self.class(start)
        } else {
            self.named_class().map_or_else(|| self.character().map(literal), Ok)
        }
    }

    /// No caller reads captures, so no group captures.
    fn group(&mut self, start: &'a str) -> Result<String> {
        if self.eat("?P<") || self.eat("?<") {
            let name = self.take_while(usize::MAX, |byte| byte.is_ascii_alphanumeric() || *byte == b'_');
            if name.is_empty() || !self.eat(">") {
                return self.fail("invalid named capture", start);
            }
        } else if self.eat("?") {
            self.take_while(usize::MAX, |byte| b"imsU-".contains(byte));
            return match self.next() {
                Some(':' | ')') => Ok(self.since(start).to_owned()),
                _ => self.fail("invalid or unsupported Perl syntax", start),
            };
        }
        Ok("(?:".to_owned())
    }

    fn class(&mut self, start: &'a str) -> Result<String> {
        let mut output = if self.eat("^") { "[^" } else { "[" }.to_owned();
        loop {
            let item = self.rest;
            if item.is_empty() {
                return self.fail("missing closing ]", start);
            }
            if let Some(named) = self.posix_class().or_else(|| self.named_class()) {
                output += &named;
            } else {
                let low = self.character()?;
                let is_range = self.rest.len() > 1 && !self.rest.starts_with("-]") && self.eat("-");
                let high = if is_range { self.character()? } else { low };
                if high < low {
                    return self.fail("invalid character class range", item);
                }
                output += &range(low, high);
            }
            if self.eat("]") {
                return Ok(output + "]");
            }
        }
    }

    fn posix_class(&mut self) -> Option<String> {
        let start = self.rest;
        if self.eat("[:")
            && !self.take_while(7, |byte| byte.is_ascii_lowercase() || *byte == b'^').is_empty()
            && self.eat(":]")
        {
            return Some(self.since(start).to_owned());
        }
        self.rest = start;
        None
    }

    /// Perl and Unicode classes, such as `\d` and `\p{Greek}`.
    fn named_class(&mut self) -> Option<String> {
        let letter =
            self.rest.strip_prefix('\\')?.chars().next().filter(|letter| "dDsSwWpP".contains(*letter))?;
        self.rest = &self.rest[2..];
        let mut is_negated = letter.is_ascii_uppercase();
        let members = match letter.to_ascii_lowercase() {
            'd' => "0-9".to_owned(),
            's' => r"\t\n\f\r ".to_owned(),
            'w' => "0-9A-Za-z_".to_owned(),
            _ if self.eat("{") => {
                is_negated ^= self.eat("^");
                let name = self.take_while(usize::MAX, |byte| byte.is_ascii_alphabetic() || *byte == b'_');
                format!(r"\p{{{}}}", if self.eat("}") { name } else { "" })
            }
            _ => format!(r"\p{{{}}}", self.take_while(1, u8::is_ascii_alphabetic)),
        };
        Some(format!("[{}{members}]", if is_negated { "^" } else { "" }))
    }

    fn character(&mut self) -> Result<u32> {
        let start = self.rest;
        let code = if self.eat("\\") { self.escape() } else { self.next().map(u32::from) };
        code.map_or_else(|| self.fail("invalid escape sequence", start), Ok)
    }

    fn escape(&mut self) -> Option<u32> {
        let octal = self.take_while(3, |byte| (b'0'..=b'7').contains(byte));
        if !octal.is_empty() {
            // A single digit other than 0 would be a backreference.
            return u32::from_str_radix(octal, 8).ok().filter(|code| *code == 0 || octal.len() > 1);
        }
        match self.next()? {
            'x' => {
                let is_braced = self.eat("{");
                let digits = self.take_while(if is_braced { 8 } else { 2 }, u8::is_ascii_hexdigit);
                let is_complete = if is_braced { self.eat("}") } else { digits.len() == 2 };
                u32::from_str_radix(digits, 16).ok().filter(|_| is_complete)
            }
            'a' => Some(7),
            't' => Some(9),
            'n' => Some(10),
            'v' => Some(11),
            'f' => Some(12),
            'r' => Some(13),
            other => (other.is_ascii() && !other.is_ascii_alphanumeric()).then_some(other.into()),
        }
    }

    fn next(&mut self) -> Option<char> {
        self.rest.chars().next().inspect(|character| self.rest = &self.rest[character.len_utf8()..])
    }

    fn eat(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    /// `accepts` must accept ASCII only.
    fn take_while(&mut self, limit: usize, accepts: fn(&u8) -> bool) -> &'a str {
        let (taken, rest) = self.rest.split_at(self.rest.bytes().take(limit).take_while(accepts).count());
        self.rest = rest;
        taken
    }

    fn since(&self, start: &'a str) -> &'a str {
        &start[..start.len() - self.rest.len()]
    }

    fn fail<T>(&self, problem: &str, start: &'a str) -> Result<T> {
        Err(RegexpError::Syntax(format!("{problem}: `{}`", self.since(start))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_go() {
        for (pattern, matching, other) in [
            (r"^[[]$", "[", "]"),
            (r"^[]a]$", "]", "["),
            (r"^[\w-.]+$", "a-.", "é"),
            (r"^{{.*}}$", "{{x}}", "{x}"),
            (r"^a{,2}$", "a{,2}", "aa"),
            (r"^\Qa.\E+$", "a..", "ab"),
            (r"^\101\x42\x{43}$", "ABC", "abc"),
            (r"^\d$", "1", "٣"),
            (r"^\s$", " ", "\u{a0}"),
            (r"a\b", "aé", "ab"),
            (r"^\<a\>$", "<a>", "a"),
            (r"^[a&&b~~c]+$", "a&~", "d"),
            (r"^(?i)(?P<x>a|b)(?:c)*?$", "AC", "c"),
            (r"^[[:alpha:]\p{Greek}]\p{^L}$", "α1", "αa"),
            (r"^[^\x{d000}-\x{dfff}]$", "a", "\u{d001}"),
            (r"^.{0,1000}$", "a", "\n"),
        ] {
            let regex = compile(pattern, SIZE_LIMIT).expect(pattern);
            assert!(regex.is_match(matching) && !regex.is_match(other), "{pattern}");
        }
    }

    #[test]
    fn errors_are_those_of_go() {
        for (pattern, message) in [
            ("(a", "missing closing ): `(a`"),
            ("a)", "unexpected ): `a)`"),
            ("a[b", "missing closing ]: `[b`"),
            ("a**", "invalid nested repetition operator: `**`"),
            ("(*)", "missing argument to repetition operator: `*`"),
            ("a{1001}", "invalid repeat count: `{1001}`"),
            ("(?=a)", "invalid or unsupported Perl syntax: `(?=`"),
            ("[b-a]", "invalid character class range: `b-a`"),
            (r"(a)\1", r"invalid escape sequence: `\1`"),
            (r"\u00e9", r"invalid escape sequence: `\u`"),
        ] {
            assert_eq!(compile(pattern, SIZE_LIMIT).err(), Some(RegexpError::Syntax(message.to_owned())));
        }
    }

    #[test]
    fn patterns_stored_in_rust_syntax_still_apply() {
        assert!(compile_stored(r"\u00e9", SIZE_LIMIT).expect("valid in Rust").is_match("é"));
    }
}
