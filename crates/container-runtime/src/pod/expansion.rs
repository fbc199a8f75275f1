//! `$(NAME)` references in environment variables, commands and subPath expressions.

use std::cell::Cell;

/// Linux starts no program with more than 6 MiB of arguments and environment.
const MAX_BYTES: usize = 6 << 20;

/// Bounds the memory of an environment or a command line: references can double it at each step.
#[derive(Debug, Default)]
pub struct Budget {
    used: usize,
}

impl Budget {
    /// Counts bytes, and fails once there are too many.
    pub fn charge(&mut self, bytes: usize) -> Result<(), String> {
        self.used = self.used.saturating_add(bytes);
        if self.used > MAX_BYTES {
            return Err(format!(
                "the expanded environment or command is larger than {} MiB",
                MAX_BYTES >> 20
            ));
        }
        Ok(())
    }

    /// [`expand`], which stops substituting when the budget is spent.
    pub fn expand(&mut self, text: &str, lookup: impl Fn(&str) -> Option<String>) -> Result<String, String> {
        let substituted = Cell::new(0);
        let expanded = expand(text, |name| {
            if self.used + substituted.get() > MAX_BYTES {
                return None;
            }
            lookup(name).inspect(|value| substituted.set(substituted.get() + value.len()))
        });
        self.charge(expanded.len()).map(|()| expanded)
    }
}

/// Replaces `$(NAME)` by its value where there is one; `$$` is a dollar sign.
/// What cannot be replaced stays as it is.
#[must_use]
pub fn expand(text: &str, lookup: impl Fn(&str) -> Option<String>) -> String {
    let mut result = String::with_capacity(text.len());
    let mut rest = text;
    // No reference starts after the last `)`; searching from each `$(` there would take quadratic time.
    let unclosed = text.rsplit(')').next().map_or(0, str::len);
    while let Some(at) = rest.find('$') {
        result.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        if let Some(tail) = rest.strip_prefix('$') {
            result.push('$');
            rest = tail;
        } else if let Some((name, tail)) = rest
            .strip_prefix('(')
            .filter(|inner| inner.len() > unclosed)
            .and_then(|inner| inner.split_once(')'))
        {
            match lookup(name) {
                Some(value) => result.push_str(&value),
                None => {
                    result.push_str("$(");
                    result.push_str(name);
                    result.push(')');
                }
            }
            rest = tail;
        } else {
            result.push('$');
        }
    }
    result.push_str(rest);
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expansion_may_have_six_mebibytes() {
        let lookup = |_: &str| Some("x".repeat(3 << 20));
        assert!(Budget::default().expand("$(A)$(A)", lookup).is_ok());
        assert!(Budget::default().expand("$(A)$(A)x", lookup).is_err());
    }
}
