//! Selects the entry of an image index that this node can run, in containerd's order of preference.

use serde::Deserialize;

/// The deepest nesting of image indexes that is followed.
pub(super) const MAX_INDEX_DEPTH: u8 = 4;

#[derive(Deserialize)]
struct Index {
    manifests: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    digest: String,
    platform: Option<Platform>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Platform {
    os: String,
    architecture: String,
    variant: Option<String>,
}

/// The digest of the best entry. One without a platform is the last resort.
pub(super) fn select(index: &serde_json::Value, architecture: &str) -> Option<String> {
    let ranked = Index::deserialize(index).ok()?.manifests.into_iter().filter_map(|entry| {
        let rank = entry.platform.map_or(Some(u8::MAX), |platform| rank(&platform, architecture))?;
        Some((rank, entry.digest))
    });
    ranked.min_by_key(|(rank, _)| *rank).map(|(_, digest)| digest)
}

/// Lower is better. Variants above the baseline never match: the CPU may lack their instructions.
fn rank(platform: &Platform, host: &str) -> Option<u8> {
    if !platform.os.eq_ignore_ascii_case("linux") {
        return None;
    }
    let variant = platform.variant.as_deref().unwrap_or_default().trim_start_matches('v');
    match (host, platform.architecture.to_lowercase().as_str(), variant) {
        ("amd64", "amd64" | "x86_64" | "x86-64", "" | "1")
        | ("arm64", "arm64" | "aarch64", "" | "8" | "8.0") => Some(0),
        ("amd64", "386" | "i386", _) | ("arm64", "arm", "8") => Some(1),
        ("arm64", "arm", "" | "7") => Some(2),
        ("arm64", "arm", "6") => Some(3),
        ("arm64", "arm", "5") => Some(4),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn the_baseline_variant_wins() {
        for (host, offered, expected) in [
            ("amd64", "amd64/v4 386/ amd64/", Some("amd64/")),
            ("amd64", "amd64/v3", None),
            ("amd64", "arm64/ 386/", Some("386/")),
            ("arm64", "arm/v7 arm64/v9 arm64/v8", Some("arm64/v8")),
            ("arm64", "arm/v6 arm/v7", Some("arm/v7")),
        ] {
            let entries = offered.split(' ').map(|name| {
                let (architecture, variant) = name.split_once('/').expect("a platform");
                json!({"digest": name, "platform": {"os": "linux", "architecture": architecture, "variant": variant}})
            });
            let index = json!({"manifests": entries.collect::<Vec<_>>()});
            assert_eq!(super::select(&index, host).as_deref(), expected, "{offered}");
        }
    }
}
