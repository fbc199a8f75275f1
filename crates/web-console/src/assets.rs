//! The built web pages.

use std::collections::HashMap;
use std::io::{self, Read as _};
use std::path::PathBuf;

use bytes::Bytes;

/// Written by `npm run bundle` in `web/`.
const BUNDLE: &[u8] = include_bytes!("../generated/assets.tar.gz");

/// A flat set of static files.
pub enum Assets {
    /// Contents by file name.
    Memory(HashMap<String, Bytes>),
    /// Read on every request, for developing the pages without recompiling.
    Directory(PathBuf),
}

impl Assets {
    /// Unpacks the files that are compiled into the program.
    pub fn embedded() -> io::Result<Self> {
        let mut files = HashMap::new();
        for entry in tar::Archive::new(flate2::read::GzDecoder::new(BUNDLE)).entries()? {
            let (mut entry, mut content) = (entry?, Vec::new());
            entry.read_to_end(&mut content)?;
            if let Some(name) = entry.path()?.file_name() {
                files.insert(name.to_string_lossy().into_owned(), content.into());
            }
        }
        Ok(Self::Memory(files))
    }

    /// The media type and content at a URL path.
    pub(crate) fn get(&self, path: &str) -> Option<(&'static str, Bytes)> {
        let name = match path.strip_prefix('/')? {
            "" => "index.html",
            name if name.contains('/') => return None,
            name => name,
        };
        let media_type = match name.rsplit_once('.')?.1 {
            "html" => "text/html; charset=utf-8",
            "js" => "text/javascript",
            "css" => "text/css",
            "svg" => "image/svg+xml",
            "txt" => "text/plain; charset=utf-8",
            _ => return None,
        };
        let content = match self {
            Self::Memory(files) => files.get(name)?.clone(),
            Self::Directory(directory) => std::fs::read(directory.join(name)).ok()?.into(),
        };
        Some((media_type, content))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bundle_has_the_page_and_licence_notices() {
        let assets = Assets::embedded().unwrap();
        for (path, text) in [("/", "<title>"), ("/licenses.txt", "react-dom")] {
            assert!(String::from_utf8_lossy(&assets.get(path).unwrap().1).contains(text), "{path}");
        }
    }

    #[test]
    fn paths_stay_inside_the_directory() {
        let web = concat!(env!("CARGO_MANIFEST_DIR"), "/web");
        let assets = Assets::Directory(format!("{web}/public").into());
        assert!(assets.get("/icon.svg").is_some());
        assert!(assets.get("/../index.html").is_none());
        assert!(assets.get(&format!("/{web}/index.html")).is_none());
    }
}
