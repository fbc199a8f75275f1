//! The encrypted backup format.
//!
//! `CORTNBK1`, a 16-byte salt, then frames of `length (u32, little endian), AES-256-GCM ciphertext`. The
//! key is PBKDF2-HMAC-SHA256 of the passphrase, and a frame's number is its nonce. The first frame is the
//! manifest, the last one is empty, and the store's backup is in between: so frames cannot be changed,
//! reordered or cut off unnoticed.

use std::fs::File;
use std::io::{self, Read, Seek as _, Write};
use std::num::NonZeroU32;
use std::path::Path;

use anyhow::{Context as _, anyhow, ensure};
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::pbkdf2;

use crate::cluster::backup::SHORTEST_PASSPHRASE;

const MAGIC: &[u8; 8] = b"CORTNBK1";
const ITERATIONS: NonZeroU32 = NonZeroU32::new(600_000).expect("not zero");
const SALT: usize = 16;
const LARGEST_FRAME: usize = 4 << 20;
const LONGEST_PASSPHRASE: usize = 4096;

/// The secret that a backup is encrypted with.
#[derive(Clone)]
pub struct Passphrase(Vec<u8>);

impl Passphrase {
    /// Reads a file, without its byte order mark and trailing line break.
    ///
    /// # Errors
    /// The file cannot be read, or is too short or too long.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let mut bytes = Vec::new();
        File::open(path)
            .and_then(|file| file.take(4 * LONGEST_PASSPHRASE as u64).read_to_end(&mut bytes))
            .with_context(|| format!("cannot read the passphrase from {}", path.display()))?;
        Self::parse(bytes).with_context(|| format!("cannot use {}", path.display()))
    }

    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.0
    }

    /// Like [`Self::read`], for a file's content.
    pub(crate) fn parse(bytes: Vec<u8>) -> anyhow::Result<Self> {
        let mut bytes = decode_marked(&bytes).unwrap_or(bytes);
        while bytes.pop_if(|byte| b"\r\n".contains(byte)).is_some() {}
        ensure!(
            (SHORTEST_PASSPHRASE..=LONGEST_PASSPHRASE).contains(&bytes.len()),
            "the passphrase must have {SHORTEST_PASSPHRASE} to {LONGEST_PASSPHRASE} bytes"
        );
        Ok(Self(bytes))
    }

    /// Why the passphrase may differ from the one that its owner would type. Random bytes are never typed.
    pub(super) fn warning(&self) -> Option<String> {
        let text = str::from_utf8(&self.0).ok()?;
        let is_invisible = |letter: char| {
            letter != ' ' && (letter.is_whitespace() || letter.is_control())
                || matches!(letter, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}')
        };
        let problem = match text.chars().find(|letter| is_invisible(*letter)) {
            Some('\n' | '\r') => "has several lines".to_owned(),
            Some(letter) => format!("contains the invisible character U+{:04X}", u32::from(letter)),
            None if text.trim() != text => "begins or ends with a space".to_owned(),
            None => return None,
        };
        Some(format!(
            "the backup passphrase {problem}, and a restore needs that too; keep a copy of the file itself"
        ))
    }

    /// The content of a file with this passphrase.
    pub(super) fn to_line(&self) -> Vec<u8> {
        [&self.0[..], &b"\n"[..]].concat()
    }
}

/// The UTF-8 of a file with a byte order mark, as Notepad and PowerShell write them.
fn decode_marked(bytes: &[u8]) -> Option<Vec<u8>> {
    let (text, unit): (_, fn([u8; 2]) -> u16) = match bytes {
        [0xEF, 0xBB, 0xBF, text @ ..] => return Some(text.to_vec()),
        [0xFF, 0xFE, text @ ..] => (text, u16::from_le_bytes),
        [0xFE, 0xFF, text @ ..] => (text, u16::from_be_bytes),
        _ => return None,
    };
    let (pairs, []) = text.as_chunks() else { return None };
    String::from_utf16(&pairs.iter().copied().map(unit).collect::<Vec<_>>()).ok().map(String::into_bytes)
}

struct Cipher {
    key: LessSafeKey,
    frames: u64,
}

impl Cipher {
    fn new(passphrase: &Passphrase, salt: &[u8]) -> Self {
        let mut key = [0; 32];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ITERATIONS, salt, &passphrase.0, &mut key);
        Self {
            key: LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &key).expect("the key has 256 bits")),
            frames: 0,
        }
    }

    fn next_nonce(&mut self) -> Nonce {
        let mut nonce = [0; NONCE_LEN];
        nonce[..8].copy_from_slice(&self.frames.to_le_bytes());
        self.frames += 1;
        Nonce::assume_unique_for_key(nonce)
    }
}

/// Whether a file is an encrypted backup, of any version.
pub(super) fn is_encrypted(path: &Path) -> anyhow::Result<bool> {
    File::open(path)
        .and_then(|file| is_encrypted_file(&file))
        .with_context(|| format!("cannot read {}", path.display()))
}

/// Like [`is_encrypted`], for an open file.
pub(super) fn is_encrypted_file(mut file: &File) -> io::Result<bool> {
    let mut head = Vec::new();
    file.rewind()?;
    file.take(7).read_to_end(&mut head)?;
    Ok(head == MAGIC[..7])
}

/// Encrypts a backup as it arrives.
pub(super) struct Writer<W> {
    output: W,
    cipher: Cipher,
}

impl<W: Write> Writer<W> {
    pub(super) fn new(mut output: W, passphrase: &Passphrase, manifest: &[u8]) -> io::Result<Self> {
        let salt: [u8; SALT] = rand::random();
        output.write_all(&[&MAGIC[..], &salt].concat())?;
        let mut writer = Self { output, cipher: Cipher::new(passphrase, &salt) };
        writer.frame(manifest)?;
        Ok(writer)
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        bytes.chunks(LARGEST_FRAME / 2).try_for_each(|chunk| self.frame(chunk))
    }

    pub(super) fn finish(mut self) -> io::Result<()> {
        self.frame(&[])
    }

    fn frame(&mut self, plain: &[u8]) -> io::Result<()> {
        let (mut frame, nonce) = (plain.to_vec(), self.cipher.next_nonce());
        self.cipher
            .key
            .seal_in_place_append_tag(nonce, Aad::from(MAGIC), &mut frame)
            .map_err(io::Error::other)?;
        if frame.len() > LARGEST_FRAME {
            return Err(io::Error::other("the cluster's keys and settings exceed 4 MiB"));
        }
        self.output.write_all(&(frame.len() as u32).to_le_bytes())?;
        self.output.write_all(&frame)
    }
}

/// Writes the store's backup to `output`, and returns the manifest.
pub(super) fn decrypt(
    mut input: impl Read,
    passphrase: &Passphrase,
    output: &mut impl Write,
) -> anyhow::Result<Vec<u8>> {
    let mut header = [0; MAGIC.len() + SALT];
    input.read_exact(&mut header).context("the backup is truncated")?;
    let (magic, salt) = header.split_at(MAGIC.len());
    ensure!(magic == MAGIC, "it has format version {}, which needs a newer release", magic.escape_ascii());
    decrypt_frames(input, &mut Cipher::new(passphrase, salt), output)
}

fn decrypt_frames(
    mut input: impl Read,
    cipher: &mut Cipher,
    output: &mut impl Write,
) -> anyhow::Result<Vec<u8>> {
    let mut next = |failure: &'static str| {
        let mut length = [0; 4];
        input.read_exact(&mut length).context("the backup is truncated")?;
        let length = u32::from_le_bytes(length) as usize;
        ensure!(length <= LARGEST_FRAME, "the backup is damaged");
        let (mut frame, nonce) = (vec![0; length], cipher.next_nonce());
        input.read_exact(&mut frame).context("the backup is truncated")?;
        cipher
            .key
            .open_in_place(nonce, Aad::from(MAGIC), &mut frame)
            .map(|plain| plain.to_vec())
            .map_err(|_| anyhow!(failure))
    };
    let manifest = next("the passphrase is wrong, or the backup is damaged")?;
    loop {
        let frame = next("the backup is damaged")?;
        if frame.is_empty() {
            return Ok(manifest);
        }
        output.write_all(&frame).context("cannot write the decrypted backup")?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_passphrase_is_the_same_however_it_was_saved() {
        let (file, marked) = (tempfile::NamedTempFile::new().unwrap(), "\u{feff}grüne Wiese\r\n");
        let utf16 = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect::<Vec<_>>();
        for saved in ["grüne Wiese".into(), marked.into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
        {
            std::fs::write(file.path(), &saved).unwrap();
            assert_eq!(Passphrase::read(file.path()).unwrap().0, "grüne Wiese".as_bytes(), "{saved:?}");
        }
    }

    #[test]
    fn only_the_whole_archive_opens_and_only_with_its_passphrase() {
        let (passphrase, mut archive) = (Passphrase(b"correct horse".to_vec()), Vec::new());
        let mut writer = Writer::new(&mut archive, &passphrase, b"manifest").unwrap();
        ["sec", "", "ret"].iter().for_each(|part| writer.write(part.as_bytes()).unwrap());
        writer.finish().unwrap();
        assert!(!archive.escape_ascii().to_string().contains("manifest"));
        let mut plain = Vec::new();
        assert_eq!(decrypt(&archive[..], &passphrase, &mut plain).unwrap(), b"manifest");
        assert_eq!(plain, b"secret");

        let (header, frames) = archive.split_at(MAGIC.len() + SALT);
        let mut cipher = Cipher::new(&passphrase, &header[MAGIC.len()..]);
        let mut opens = |frames: &[u8]| {
            cipher.frames = 0;
            decrypt_frames(frames, &mut cipher, &mut io::sink()).is_ok()
        };
        assert!(opens(frames));
        for at in 0..frames.len() {
            let mut flipped = frames.to_vec();
            flipped[at] ^= 1;
            assert!(!opens(&flipped) && !opens(&frames[..at]), "byte {at}");
        }
        let wrong = Passphrase(b"battery staple".to_vec());
        let failure = |archive: &[u8]| decrypt(archive, &wrong, &mut io::sink()).unwrap_err().to_string();
        assert!(failure(&archive).contains("passphrase is wrong"));
        archive[7] = b'2';
        assert!(failure(&archive).contains("format version CORTNBK2"));
    }

    #[test]
    fn invisible_parts_of_a_passphrase_are_named() {
        let warning = |text: &[u8]| Passphrase::parse(text.to_vec()).unwrap().warning();
        for (text, expected) in [
            ("correct horse \n", "ends with a space"),
            (" correct horse", "begins or ends"),
            ("correct\u{a0}horse\n", "U+00A0"),
            ("correct horse\u{200b}", "U+200B"),
            ("correct horse\n  \n", "several lines"),
        ] {
            assert!(warning(text.as_bytes()).is_some_and(|warning| warning.contains(expected)), "{text:?}");
        }
        assert_eq!([warning("grüne Wiese\r\n".as_bytes()), warning(b"\xff\n\x00 random ")], [None, None]);
    }
}
