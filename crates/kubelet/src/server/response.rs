//! HTTP responses and file serving.

use std::path::Path;

use bytes::Bytes;
use http::StatusCode;

/// An answer: status, type, body.
pub(super) struct Page {
    pub(super) status: StatusCode,
    pub(super) kind: &'static str,
    pub(super) body: Bytes,
}

/// The type of plain text.
pub(super) const PLAIN: &str = "text/plain; charset=utf-8";
/// The largest piece of a file of logs that is given at once.
pub(super) const LARGEST_FILE: u64 = 64 << 20;

impl Page {
    pub(super) fn new(kind: &'static str, body: impl Into<Bytes>) -> Self {
        Self { status: StatusCode::OK, kind, body: body.into() }
    }

    pub(super) fn error(status: StatusCode, why: impl Into<String>) -> Self {
        Self { status, kind: PLAIN, body: format!("{}\n", why.into()).into() }
    }
}

/// Decodes percent escapes.
pub(super) fn decoded(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// A file below a directory, or what is in one there. Links that lead out are not followed.
pub(super) fn show(root: &Path, path: &str) -> Page {
    use std::io::Read as _;
    use std::os::fd::AsRawFd as _;
    let file = match crate::volumes::subpath::open_beneath(root, Path::new(path.trim_matches('/'))) {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return Page::error(StatusCode::NOT_FOUND, "404 page not found");
        }
        Err(error) => return Page::error(StatusCode::FORBIDDEN, error.to_string()),
    };
    if file.metadata().is_ok_and(|meta| meta.is_dir()) {
        let entries =
            std::fs::read_dir(format!("/proc/self/fd/{}", file.as_raw_fd())).into_iter().flatten().flatten();
        let mut names: Vec<String> = entries
            .map(|entry| {
                let slash = if entry.file_type().is_ok_and(|kind| kind.is_dir()) { "/" } else { "" };
                format!("{}{slash}", entry.file_name().to_string_lossy())
            })
            .collect();
        names.sort();
        let escape = |text: &str| text.replace('&', "&amp;").replace('<', "&lt;").replace('"', "&quot;");
        let links: String =
            names.iter().map(|name| format!("<a href=\"{0}\">{0}</a>\n", escape(name))).collect();
        return Page::new("text/html; charset=utf-8", format!("<!doctype html>\n<pre>\n{links}</pre>\n"));
    }
    let mut bytes = Vec::new();
    match file.take(LARGEST_FILE).read_to_end(&mut bytes) {
        Ok(_) => Page::new(PLAIN, bytes),
        Err(error) => Page::error(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_lead_nowhere_else() {
        let dir = tempfile::tempdir().expect("temp dir");
        let (logs, outside) = (dir.path().join("log"), dir.path().join("secret"));
        std::fs::create_dir_all(logs.join("pods/a b")).expect("mkdir");
        std::fs::write(&outside, "secret").expect("write");
        std::fs::write(logs.join("syslog"), "line").expect("write");
        std::os::unix::fs::symlink(&outside, logs.join("way-out")).expect("link");
        std::os::unix::fs::symlink("syslog", logs.join("inside")).expect("link");
        let get = |path: &str| {
            let page = show(&logs, &decoded(path));
            (page.status.as_u16(), String::from_utf8_lossy(&page.body).into_owned())
        };
        assert_eq!(get("/syslog"), (200, "line".to_owned()));
        assert_eq!(get("/inside"), (200, "line".to_owned()));
        assert!(get("").1.contains("<a href=\"pods/\">pods/</a>"));
        assert_eq!(get("/pods/a%20b/").0, 200);
        assert_eq!(get("/nothing").0, 404);
        for bad in ["/way-out", "/../secret", "/%2e%2e/secret", "/pods/../../secret"] {
            let (status, body) = get(bad);
            assert!(status >= 400 && !body.contains("secret\n"), "{bad}: {status} {body}");
            assert_ne!(body, "secret", "{bad}");
        }
    }
}
