//! Corten's release within the version that a program reports.

pub use semver::Version;

/// The release in `v1.36.0+corten-0.2.0` or `v1.36.0-corten.0.3.0-dev`, if the program is Corten's.
/// A pre-release such as `0.3.0-dev` is later than `0.2.0` and earlier than `0.3.0`.
#[must_use]
pub fn parse(version: &str) -> Option<Version> {
    let (_, release) = version.split_once("corten")?;
    let release = release.trim_start_matches(['-', '.']);
    // Build metadata says nothing about the order.
    release.split('+').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_development_build_lies_between_its_releases() {
        for prefix in ["v1.36.0+corten-", "v1.36.0-corten."] {
            let releases = ["0.2.0", "0.3.0-dev", "0.3.0", "0.10.0"]
                .map(|one| parse(&format!("{prefix}{one}")).unwrap());
            assert!(releases.is_sorted_by(|earlier, later| earlier < later), "{releases:?}");
        }
        assert_eq!(parse("v1.36.0"), None);
    }
}
