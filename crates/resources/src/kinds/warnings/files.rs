//! Advice on files of one volume that want the same place.

use serde_json::Value;

use api::field::shortened;
use api::json::Fields;

/// The overlaps that are reported for one list of files.
const MAX_OVERLAPS: usize = 100;

/// A file, and where it comes from.
#[derive(Clone, PartialEq, Eq)]
struct File {
    path: String,
    source: String,
}

impl File {
    fn shown(&self) -> String {
        if self.source.is_empty() {
            format!("{:?}", shortened(&self.path))
        } else {
            format!("{:?} ({})", shortened(&self.path), self.source)
        }
    }
}

/// Advice on the volumes of a pod.
pub(super) fn on_volumes(volumes: &[Value]) -> Vec<String> {
    volumes.iter().flat_map(on_volume).collect()
}

fn on_volume(volume: &Value) -> Vec<String> {
    let name = volume.text("name");
    let (map, secret) = (volume.field("configMap"), volume.field("secret"));
    let kinds = [
        (map, format!("ConfigMap {:?}", map.text("name"))),
        (secret, format!("Secret {:?}", secret.text("secretName"))),
        (volume.field("downwardAPI"), "DownwardAPI".to_owned()),
    ];
    let mut found = Vec::new();
    for (source, kind) in kinds {
        let (files, kind) = (items(source, ""), shortened(&kind));
        found.extend(
            overlaps(&files).map(|text| format!("volume {name:?} ({kind}): overlapping paths: {text}")),
        );
    }
    let mut files = Vec::new();
    for source in volume.field("projected").list("sources") {
        if source.as_object().is_none_or(|source| source.values().all(Value::is_null)) {
            found.push(format!("volume {name:?} (Projected) has no sources provided"));
        }
        files.extend(projected(source));
    }
    found.extend(
        overlaps(&files).map(|text| format!("volume {name:?} (Projected): overlapping paths: {text}")),
    );
    found
}

/// Pairs of files of which one is the other, or would have to be a directory for it.
fn overlaps(files: &[File]) -> impl Iterator<Item = String> {
    let named = files.iter().enumerate().filter(|(_, file)| !file.path.is_empty());
    let mut sorted: Vec<(String, usize)> =
        named.map(|(index, file)| (format!("{}/", file.path), index)).collect();
    // The paths below a directory now follow it.
    sorted.sort_unstable();
    let mut pairs = Vec::new();
    for (at, (directory, index)) in sorted.iter().enumerate() {
        let below = sorted[at + 1..].iter().take_while(|(path, _)| path.starts_with(directory.as_str()));
        let room = MAX_OVERLAPS - pairs.len();
        pairs.extend(below.take(room).map(|(_, other)| (*index.max(other), *index.min(other))));
    }
    pairs.sort_unstable();
    pairs.into_iter().map(move |(later, earlier): (usize, usize)| {
        format!("{} with {}", files[later].shown(), files[earlier].shown())
    })
}

fn file(path: &str, source: &str) -> File {
    File { path: path.trim_end_matches('/').to_owned(), source: shortened(source).to_owned() }
}

fn items(of: &Value, source: &str) -> Vec<File> {
    of.list("items").iter().map(|item| file(item.text("path"), source)).collect()
}

fn projected(of: &Value) -> Vec<File> {
    let (map, secret, bundle) = (of.field("configMap"), of.field("secret"), of.field("clusterTrustBundle"));
    let (token, certificate) = (of.field("serviceAccountToken"), of.field("podCertificate"));
    let mut files = items(map, &format!("ConfigMap {:?}", map.text("name")));
    files.extend(items(secret, &format!("Secret {:?}", secret.text("name"))));
    files.extend(items(of.field("downwardAPI"), "DownwardAPI"));
    if !token.is_null() {
        files.push(file(token.text("path"), "ServiceAccountToken"));
    }
    if !bundle.is_null() {
        let name = if bundle.has("name") { bundle.text("name") } else { bundle.text("signerName") };
        files.push(file(bundle.text("path"), &format!("ClusterTrustBundle {name:?}")));
    }
    for (field, source) in [
        ("certificateChainPath", "PodCertificate chain"),
        ("keyPath", "PodCertificate key"),
        ("credentialBundlePath", "PodCertificate credential bundle"),
    ] {
        files.push(file(certificate.text(field), source));
    }
    files
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn files_that_hide_each_other() {
        let items = |paths: &[&str]| -> Value {
            paths.iter().map(|path| json!({"key": "k", "path": path})).collect()
        };
        let volumes = [
            json!({"name": "a", "configMap": {"name": "m", "items": items(&["x", "y", "x/z"])}}),
            json!({"name": "b", "projected": {"sources": [
                {"secret": {"name": "s", "items": items(&["token"])}},
                {"serviceAccountToken": {"path": "token"}},
                {},
            ]}}),
        ];
        assert_eq!(
            on_volumes(&volumes),
            [
                "volume \"a\" (ConfigMap \"m\"): overlapping paths: \"x/z\" with \"x\"",
                "volume \"b\" (Projected) has no sources provided",
                "volume \"b\" (Projected): overlapping paths: \"token\" (ServiceAccountToken) with \"token\" (Secret \"s\")",
            ]
        );
    }
}
