//! Text encodings of input files.

use std::borrow::Cow;
use std::path::Path;

/// Decodes UTF-8, or UTF-16 with a byte order mark (PowerShell's `>`), and drops the mark.
/// Invalid sequences become U+FFFD, as in upstream's kubectl.
#[must_use]
pub fn decode_text(bytes: &[u8]) -> Cow<'_, str> {
    let utf16 = |bytes: &[u8], decode: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = bytes.chunks(2).map(|pair| pair.try_into().map_or(0xfffd, decode)).collect();
        Cow::Owned(String::from_utf16_lossy(&units))
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8_lossy(rest),
    }
}

/// Reads a file through [`decode_text`].
///
/// # Errors
/// The file cannot be read.
pub fn read_text(path: impl AsRef<Path>) -> std::io::Result<String> {
    std::fs::read(path).map(|bytes| decode_text(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    #[test]
    fn byte_order_marks_select_the_encoding() {
        for bytes in [&b"a\xc3\xa9"[..], b"\xef\xbb\xbfa\xc3\xa9", b"\xff\xfea\0\xe9\0", b"\xfe\xff\0a\0\xe9"]
        {
            assert_eq!(super::decode_text(bytes), "aé");
        }
        assert_eq!(super::decode_text(b"# caf\xe9"), "# caf\u{fffd}");
    }
}
