//! Steps through stored JSON without decoding it.
//!
//! The JSON must be compact and valid, as [`super::encode`] writes it: what is skipped is not checked.
//! Every method returns `None` where the JSON has another structure than it expects.

/// A position before a value. A copy returns to that position.
#[derive(Clone, Copy)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(crate) const fn new(json: &'a [u8]) -> Self {
        Self { rest: json }
    }

    /// The first byte of the next value, which tells its type.
    pub(crate) fn peek(&self) -> Option<u8> {
        self.rest.first().copied()
    }

    /// The JSON of the next value.
    pub(crate) fn raw(&mut self) -> Option<&'a [u8]> {
        let (value, rest) = self.rest.split_at_checked(value_end(self.rest, 0)?)?;
        self.rest = rest;
        Some(value)
    }

    pub(crate) fn skip(&mut self) -> Option<()> {
        self.raw().map(|_| ())
    }

    /// The content of a string, with its escapes as they are.
    pub(crate) fn string(&mut self) -> Option<&'a [u8]> {
        self.consume(b'"')?;
        let (string, rest) = self.rest.split_at_checked(string_end(self.rest, 0)?)?;
        self.rest = rest;
        string.strip_suffix(b"\"")
    }

    /// Visits an object's members by their escaped names. `visit` must read or skip the value.
    pub(crate) fn members(&mut self, mut visit: impl FnMut(&mut Self, &'a [u8]) -> Option<()>) -> Option<()> {
        self.sequence(*b"{}", |reader| {
            let name = reader.string()?;
            reader.consume(b':')?;
            visit(reader, name)
        })
    }

    /// Visits an array's items. `visit` must read or skip the item.
    pub(crate) fn items(&mut self, visit: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        self.sequence(*b"[]", visit)
    }

    fn sequence(
        &mut self,
        [open, close]: [u8; 2],
        mut visit: impl FnMut(&mut Self) -> Option<()>,
    ) -> Option<()> {
        self.consume(open)?;
        if self.peek()? != close {
            visit(self)?;
            while self.consume(b',').is_some() {
                visit(self)?;
            }
        }
        self.consume(close)
    }

    fn consume(&mut self, byte: u8) -> Option<()> {
        let (_, rest) = self.rest.split_first().filter(|(first, _)| **first == byte)?;
        self.rest = rest;
        Some(())
    }
}

/// The offset after the value that begins at `at`.
pub(super) fn value_end(json: &[u8], mut at: usize) -> Option<usize> {
    let mut depth = 0_usize;
    loop {
        let byte = *json.get(at)?;
        at += 1;
        match byte {
            b'"' => at = string_end(json, at)?,
            b'{' | b'[' => depth += 1,
            // The end of a number, a boolean or null.
            b'}' | b']' | b',' if depth == 0 => return Some(at - 1),
            b'}' | b']' => depth -= 1,
            _ => continue,
        }
        if depth == 0 {
            return Some(at);
        }
    }
}

/// The offset after the closing quote of a string whose content begins at `at`.
#[inline]
fn string_end(json: &[u8], mut at: usize) -> Option<usize> {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    // The lowest bit of the result is in the first byte of `word` that equals `byte`.
    let find = |word: u64, byte: u8| {
        let difference = word ^ (ONES * u64::from(byte));
        difference.wrapping_sub(ONES) & !difference & (ONES << 7)
    };
    loop {
        // Eight bytes at a time: most strings are too short to repay a call of `memchr`.
        if let Some(bytes) = json.get(at..)?.first_chunk::<8>() {
            let word = u64::from_le_bytes(*bytes);
            let found = find(word, b'"') | find(word, b'\\');
            if found == 0 {
                at += 8;
                continue;
            }
            at += found.trailing_zeros() as usize / 8;
        }
        match *json.get(at)? {
            b'"' => return Some(at + 1),
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    proptest! {
        #[test]
        fn values_end_where_they_were_written(text in r#"[a-c#é"\\,:\[\]{}\n]{0,24}"#) {
            let nested = json!({text.clone(): [{}, [], text, {"a": null}]});
            let values = [json!(text), json!(-1.5), json!(null), nested, json!([]), json!(text), json!(true)];
            let list = serde_json::to_vec(&values).unwrap();
            let mut found = Vec::new();
            let end = Reader::new(&list).items(|reader| reader.raw().map(|raw| found.push(raw.to_vec())));
            prop_assert_eq!(end, Some(()));
            prop_assert_eq!(found, values.map(|value| value.to_string().into_bytes()));
        }
    }

    #[test]
    fn truncated_json_has_no_end() {
        let json = br#"{"a":"a long string \" with an escape","b":[1,{}]}"#;
        for length in 0..=json.len() {
            let end = Reader::new(&json[..length]).members(|reader, _| reader.skip());
            assert_eq!(end.is_some(), length == json.len(), "{length}");
        }
    }
}
