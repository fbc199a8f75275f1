//! Parses the env files of `fileKeyRef`: lines of `NAME='value'`, without expansion or escapes.

use std::io::{self, Read as _};
use std::path::Path;

use crate::volumes::subpath::open_beneath;

/// The most that is read of a file.
const LARGEST: u64 = 1 << 20;
const BLANK: [char; 2] = [' ', '\t'];

/// The value of a variable in a file of a volume; nothing if it is not there, or empty.
///
/// # Errors
/// When there is no such file in the volume, or it is not of the form.
pub(super) fn read(volume: &Path, path: &str, key: &str) -> io::Result<Option<String>> {
    let mut text = String::new();
    open_beneath(volume, Path::new(path))?.take(LARGEST).read_to_string(&mut text)?;
    value(&text, key).map_err(io::Error::other)
}

fn value(text: &str, key: &str) -> Result<Option<String>, String> {
    let mut lines = text.lines().zip(1..);
    while let Some((line, number)) = lines.next() {
        let line = line.trim_start_matches(BLANK);
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, value) = line.split_once('=').ok_or_else(|| format!("line {number} has no '='"))?;
        if name.is_empty() || name.ends_with(BLANK) {
            return Err(format!("line {number} has no name right before its '='"));
        }
        if value.starts_with(BLANK) {
            // To a shell, the value ends before it has begun.
            if name == key {
                return Ok(None);
            }
            continue;
        }
        let mut part = value
            .strip_prefix('\'')
            .ok_or_else(|| format!("the value in line {number} is not in single quotes"))?;
        let mut whole = String::new();
        let after = loop {
            if let Some((end, after)) = part.split_once('\'') {
                whole.push_str(end);
                break after.trim_start_matches(BLANK);
            }
            whole.push_str(part);
            whole.push('\n');
            part = lines.next().ok_or_else(|| format!("the quote of line {number} is never closed"))?.0;
        };
        if !after.is_empty() && !after.starts_with('#') {
            return Err(format!("unexpected text after the value that starts in line {number}"));
        }
        if name == key {
            return Ok(Some(whole).filter(|value| !value.is_empty()));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_strict_part_of_the_shells_language() {
        for (text, expected) in [
            ("K='a b'", Ok(Some("a b"))),
            ("# K='no'\n\n  X='1'\n\tK='2' # why", Ok(Some("2"))),
            ("K='one\n\"two\" $HOME\\n'\nX='1'", Ok(Some("one\n\"two\" $HOME\\n"))),
            ("K='first'\nK='second'", Ok(Some("first"))),
            ("X='K=1'", Ok(None)),
            ("K=''", Ok(None)),
            ("K= 'a'", Ok(None)),
            ("K='a'\nthis is never read", Ok(Some("a"))),
            ("K", Err("line 1 has no '='")),
            ("\nK = 'a'", Err("line 2 has no name right before its '='")),
            ("='a'", Err("line 1 has no name right before its '='")),
            ("K=a", Err("the value in line 1 is not in single quotes")),
            ("K=\"a\"", Err("the value in line 1 is not in single quotes")),
            ("K='a\nb", Err("the quote of line 1 is never closed")),
            ("K='a'b", Err("unexpected text after the value that starts in line 1")),
        ] {
            let expected = expected.map(|value| value.map(str::to_owned)).map_err(str::to_owned);
            assert_eq!(value(text, "K"), expected, "{text}");
        }
    }

    #[test]
    fn a_file_stays_in_its_volume() {
        let dir = tempfile::tempdir().expect("temp dir");
        std::fs::write(dir.path().join("env"), "K='v'").expect("write");
        std::os::unix::fs::symlink("/etc/hostname", dir.path().join("out")).expect("link");
        assert_eq!(read(dir.path(), "env", "K").expect("reads"), Some("v".to_owned()));
        assert!(read(dir.path(), "out", "K").is_err());
        assert!(read(dir.path(), "../env", "K").is_err());
    }
}
