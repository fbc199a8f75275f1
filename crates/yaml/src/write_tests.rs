use serde_json::json;

use super::*;

#[test]
fn documents_are_laid_out_as_kubectls() {
    let value = json!({
        "a": {"empty": {}, "list": [], "none": null},
        "items": [{"x": 1, "z": [1, "two"]}, "s", ["n", {"deep": [[]]}]],
        "text": "one\ntwo\n",
        "words": ["yes", "12", "v1", "a: b", "", "2026-01-31T10:00:00Z", "*", "1.5", "it's", "#c", "10:30", "=", "a "],
    });
    let expected = "\
a:
  empty: {}
  list: []
  none: null
items:
- x: 1
  z:
  - 1
  - two
- s
- - \"n\"
  - deep:
    - []
text: |
  one
  two
words:
- \"yes\"
- \"12\"
- v1
- 'a: b'
- \"\"
- \"2026-01-31T10:00:00Z\"
- '*'
- \"1.5\"
- it's
- '#c'
- \"10:30\"
- =
- 'a '
";
    assert_eq!(to_string(&value), expected);
}

#[test]
fn long_lines_are_folded_behind_their_eightieth_column() {
    let words = "word ".repeat(20);
    let value = json!({
        "plain": words.trim_end(),
        "quoted": words,
        "escaped": format!("a\t{words}\n"),
        "block": format!("{}\nb", words.trim_end()),
    });
    let expected = "\
block: |-
  word word word word word word word word word word word word word word word word word word word word
  b
escaped: \"a\\tword word word word word word word word word word word word word word
  word word word word word word \\n\"
plain: word word word word word word word word word word word word word word word
  word word word word word
quoted: 'word word word word word word word word word word word word word word word
  word word word word word '
";
    assert_eq!(to_string(&value), expected);
}

#[test]
fn keys_are_in_their_natural_order() {
    let value = json!({"a10": 1, "a2": 2, "A": 3, "a-b": 4, "a_b": 5, "ab": 6, "1": 7});
    assert_eq!(to_string(&value), "\"1\": 7\nA: 3\na-b: 4\na_b: 5\na2: 2\na10: 1\nab: 6\n");
    let long = "k".repeat(130);
    assert_eq!(to_string(&json!({long.clone(): [1], "a": 1})), format!("a: 1\n? {long}\n: - 1\n"));
}

#[test]
fn numbers_are_as_go_writes_them() {
    let value = json!([1.5, 0.00001, 1_234_567.5, 100_000.25, 1e20, 1e300, 3.0, -2]);
    assert_eq!(
        to_string(&value),
        "- 1.5\n- 1e-05\n- 1.2345675e+06\n- 100000.25\n- 1e+20\n- 1e+300\n- 3\n- -2\n"
    );
}

#[test]
fn unusual_characters_are_escaped_or_hinted_at() {
    let value = json!({
        "bom": "\u{feff}x", "crlf": "a\r\nb", "face": "\u{1f600}", "lead": "  x\ny", "nl": "\n", "snow": "\u{2603}",
        "trail": "a  \nb\n", "z": "x\n\n"
    });
    let expected = "\
bom: \"\\uFEFF\\x78\"
crlf: \"a\\r\\nb\"
face: \"\\U0001F600\"
lead: |2-
    x
  y
nl: |2+

snow: \u{2603}
trail: \"a  \\nb\\n\"
z: |+
  x

";
    assert_eq!(to_string(&value), expected);
}

#[test]
fn what_is_written_reads_back() {
    let value = json!({"a": ["0x1f", "08", "1e3", "null", "a\nb", "\n", "tab\there", "- x", "k:", "x #y", "-", "=", "\u{7}"],
                       "b": {"c d": "|", "e": " lead", "f": "x\n\n", "true": "%d"}});
    assert_eq!(crate::parse(&to_string(&value)).expect("reads"), value);
}
