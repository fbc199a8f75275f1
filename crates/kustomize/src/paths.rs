//! Paths as texts, and paths of fields.

/// The shortest path that means the same; empty for none.
pub fn clean(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => {
                parts.pop();
            }
            ".." if path.starts_with('/') => {}
            other => parts.push(other),
        }
    }
    let root = if path.starts_with('/') { "/" } else { "" };
    format!("{root}{}", parts.join("/"))
}

/// A path seen from a folder.
pub(crate) fn join(folder: &str, path: &str) -> String {
    if folder.is_empty() { clean(path) } else { clean(&format!("{folder}/{path}")) }
}

/// The parts of a field's path; a backslash takes a separator its meaning.
pub(crate) fn split(path: &str, separator: char) -> Vec<String> {
    let mut parts: Vec<String> = Vec::new();
    for part in path.strip_prefix(separator).unwrap_or(path).split(separator) {
        match parts.last_mut() {
            Some(last) if last.ends_with('\\') => {
                last.pop();
                last.push(separator);
                last.push_str(part);
            }
            _ => parts.push(part.to_owned()),
        }
    }
    parts
}

/// The parts of a path with dots, in which brackets hold an item's key or a name with dots.
pub(crate) fn split_dotted(path: &str) -> Vec<String> {
    let mut parts: Vec<String> = Vec::new();
    let mut open: Option<String> = None;
    for part in split(path, '.') {
        let whole = match open.take() {
            Some(start) => format!("{start}.{part}"),
            None => part,
        };
        if whole.starts_with('[') && !whole.ends_with(']') {
            open = Some(whole);
        } else if whole.starts_with('[') && whole.contains('.') && !whole.contains('=') {
            parts.push(whole.trim_matches(['[', ']']).to_owned());
        } else {
            parts.push(whole);
        }
    }
    parts.extend(open);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_taken_apart() {
        assert_eq!(clean("a/./b/../c//d"), "a/c/d");
        assert_eq!(clean("../a/../.."), "../..");
        assert_eq!(join("x/y", "../z"), "x/z");
        assert_eq!(split(r"metadata/annotations/a.io\/b", '/'), ["metadata", "annotations", "a.io/b"]);
        assert_eq!(split_dotted("spec.c.[name=a.b].image"), ["spec", "c", "[name=a.b]", "image"]);
        assert_eq!(
            split_dotted("metadata.annotations.[a.io/b].c"),
            ["metadata", "annotations", "a.io/b", "c"]
        );
        assert_eq!(split_dotted(r"data.a\.yaml"), ["data", "a.yaml"]);
    }
}
