//! Files that the proxy serves beside the API.

use std::path::Path;

use bytes::Bytes;
use http::{Response, StatusCode};

use crate::connection::pool::{Body, body};
use kustomize::clean_path;

/// Types of files that browsers must know to show them.
const TYPES: [(&str, &str); 12] = [
    ("css", "text/css; charset=utf-8"),
    ("gif", "image/gif"),
    ("htm", "text/html; charset=utf-8"),
    ("html", "text/html; charset=utf-8"),
    ("jpg", "image/jpeg"),
    ("js", "text/javascript; charset=utf-8"),
    ("json", "application/json"),
    ("pdf", "application/pdf"),
    ("png", "image/png"),
    ("svg", "image/svg+xml"),
    ("txt", "text/plain; charset=utf-8"),
    ("wasm", "application/wasm"),
];

pub(super) fn answer(code: StatusCode, kind: &'static str, content: impl Into<Bytes>) -> Response<Body> {
    let mut answer = Response::new(body(content));
    *answer.status_mut() = code;
    answer.headers_mut().insert("content-type", http::HeaderValue::from_static(kind));
    answer
}

/// A line of text, as upstream answers what it does not do.
pub(super) fn say(code: StatusCode, text: &str) -> Response<Body> {
    answer(code, "text/plain; charset=utf-8", format!("{text}\n"))
}

/// The file at a path below a folder; a folder's `index.html`, or its list.
pub(super) fn serve(root: &Path, path: &str) -> Response<Body> {
    let missing = || say(StatusCode::NOT_FOUND, "404 page not found");
    let Ok(path) = percent_encoding::percent_decode_str(path).decode_utf8() else { return missing() };
    // A path that starts at the root cannot leave it.
    let mut found = root.join(clean_path(&format!("/{path}")).trim_start_matches('/'));
    if found.is_dir() {
        let index = found.join("index.html");
        if !index.is_file() {
            return list(&found).unwrap_or_else(|_| missing());
        }
        found = index;
    }
    let Ok(content) = std::fs::read(&found) else { return missing() };
    let end = found.extension().and_then(|end| end.to_str()).unwrap_or_default().to_lowercase();
    let kind = TYPES.iter().find(|(known, _)| *known == end);
    answer(StatusCode::OK, kind.map_or("application/octet-stream", |(_, kind)| kind), content)
}

fn list(folder: &Path) -> std::io::Result<Response<Body>> {
    let mut names: Vec<String> = std::fs::read_dir(folder)?
        .map(|entry| {
            let entry = entry?;
            let slash = if entry.path().is_dir() { "/" } else { "" };
            Ok(format!("{}{slash}", entry.file_name().to_string_lossy()))
        })
        .collect::<std::io::Result<_>>()?;
    names.sort_unstable();
    let escape = |text: &str| {
        text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&#34;")
    };
    let lines = names.iter().map(|name| format!("<a href=\"{0}\">{0}</a>\n", escape(name)));
    let page = format!(
        "<!doctype html>\n<meta name=\"viewport\" content=\"width=device-width\">\n<pre>\n{}</pre>\n",
        lines.collect::<String>()
    );
    Ok(answer(StatusCode::OK, "text/html; charset=utf-8", page))
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    #[tokio::test]
    async fn files_below_the_folder_are_served() {
        let folder = tempfile::tempdir().expect("a folder");
        let root = folder.path().join("www");
        std::fs::create_dir_all(root.join("sub")).expect("made");
        std::fs::write(folder.path().join("secret"), "no").expect("written");
        std::fs::write(root.join("a b.txt"), "text").expect("written");
        for (path, code, content) in [
            ("a%20b.txt", 200, "text"),
            ("../secret", 404, "404 page not found\n"),
            ("%2e%2e/secret", 404, "404 page not found\n"),
        ] {
            let answer = serve(&root, path);
            assert_eq!(answer.status().as_u16(), code, "{path}");
            assert_eq!(answer.into_body().collect().await.expect("read").to_bytes(), content);
        }
        let listed = serve(&root, "").into_body().collect().await.expect("read").to_bytes();
        assert!(String::from_utf8_lossy(&listed).contains("<a href=\"sub/\">sub/</a>"));
    }
}
