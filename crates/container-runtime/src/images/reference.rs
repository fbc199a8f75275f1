//! Parses and normalizes image references by the rules of `distribution/reference`. The parser of
//! `oci-spec` gives the same results, but its regular expression holds 10 MiB of memory.

use oci_client::Reference;

const MALFORMED: &str = "invalid reference format";
const HUB: &str = "docker.io";
/// The longest name of a repository.
const LONGEST: usize = 255;

/// Reads a name; an error says what is wrong.
pub fn parse(text: &str) -> Result<Reference, String> {
    let (rest, digest) = text.split_once('@').map_or((text, None), |(rest, digest)| (rest, Some(digest)));
    // Before the last slash a colon belongs to a port.
    let last = rest.rfind('/').map_or(0, |slash| slash + 1);
    let colon = rest[last..].find(':').map(|colon| last + colon);
    let (name, tag) = colon.map_or((rest, None), |colon| (&rest[..colon], Some(&rest[colon + 1..])));
    let (registry, repository) =
        name.split_once('/').filter(|(first, _)| names_host(first)).unwrap_or((HUB, name));
    let registry = if registry == "index.docker.io" { HUB } else { registry };
    let is_official = registry == HUB && !repository.contains('/');
    let repository = if is_official { format!("library/{repository}") } else { repository.to_owned() };
    if repository.contains(|letter: char| letter.is_ascii_uppercase()) {
        return Err(format!("{MALFORMED}: repository name ({repository}) must be lowercase"));
    }
    if !(is_host(registry) && repository.split('/').all(is_part) && tag.is_none_or(is_tag)) {
        return Err(MALFORMED.to_owned());
    }
    if repository.len() > LONGEST {
        return Err(format!("repository name must not be more than {LONGEST} characters"));
    }
    digest.map_or(Ok(()), check_digest)?;
    let registry = registry.to_owned();
    Ok(match (tag.map(str::to_owned), digest.map(str::to_owned)) {
        (Some(tag), Some(digest)) => Reference::with_tag_and_digest(registry, repository, tag, digest),
        (None, Some(digest)) => Reference::with_digest(registry, repository, digest),
        (tag, None) => Reference::with_tag(registry, repository, tag.unwrap_or_else(|| "latest".to_owned())),
    })
}

/// Whether the first part of a name is a host, and not a part of the hub's repositories.
fn names_host(first: &str) -> bool {
    let is_telling = |letter: char| matches!(letter, '.' | ':') || letter.is_ascii_uppercase();
    first == "localhost" || first.contains(is_telling)
}

fn is_host(text: &str) -> bool {
    let bracket = text.find(']').map_or(0, |bracket| bracket + 1);
    let (host, port) = match text[bracket..].split_once(':') {
        Some((_, port)) => (&text[..text.len() - port.len() - 1], Some(port)),
        None => (text, None),
    };
    let is_label = |label: &str| {
        let is_inner = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        !label.is_empty() && !label.starts_with('-') && !label.ends_with('-') && label.bytes().all(is_inner)
    };
    let is_number = |port: &str| !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    let address = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let is_valid = match address {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => host.split('.').all(is_label),
    };
    is_valid && port.is_none_or(is_number)
}

/// Letters and digits, with single dots, one or two underscores or any dashes between them.
fn is_part(text: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    let is_between =
        |between: &str| matches!(between, "" | "." | "_" | "__") || between.bytes().all(|byte| byte == b'-');
    text.starts_with(is_plain) && text.ends_with(is_plain) && text.split(is_plain).all(is_between)
}

fn is_tag(text: &str) -> bool {
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    text.len() <= 128
        && text.bytes().next().is_some_and(is_word)
        && text.bytes().all(|byte| is_word(byte) || matches!(byte, b'.' | b'-'))
}

pub(super) fn check_digest(text: &str) -> Result<(), String> {
    let (algorithm, digits) = text.split_once(':').ok_or(MALFORMED)?;
    let length = match algorithm {
        "sha256" => 64,
        "sha384" => 96,
        "sha512" => 128,
        _ => return Err("unsupported digest algorithm".to_owned()),
    };
    if digits.len() != length {
        return Err("invalid checksum digest length".to_owned());
    }
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    if digits.bytes().all(is_digit) { Ok(()) } else { Err("invalid checksum digest format".to_owned()) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn names() {
        let digest = format!("sha256:{}", "0".repeat(64));
        let cases = [
            ("busybox", Ok("docker.io/library/busybox:latest")),
            ("index.docker.io/busybox:1", Ok("docker.io/library/busybox:1")),
            ("team/app", Ok("docker.io/team/app:latest")),
            ("localhost:5000/a/b:c", Ok("localhost:5000/a/b:c")),
            ("[::1]:5000/a", Ok("[::1]:5000/a:latest")),
            ("Host/a", Ok("Host/a:latest")),
            ("test.com:5000", Ok("docker.io/library/test.com:5000")),
            ("UPPER", Err("invalid reference format: repository name (library/UPPER) must be lowercase")),
            ("a b", Err(MALFORMED)),
            ("", Err(MALFORMED)),
            ("a@sha256:00", Err("invalid checksum digest length")),
            ("a@md5:00", Err("unsupported digest algorithm")),
        ];
        for (text, expected) in cases {
            let whole = parse(text).map(|reference| reference.whole());
            assert_eq!(whole.as_deref().map_err(String::as_str), expected, "{text}");
        }
        let both = parse(&format!("a:1@{digest}")).expect("a reference");
        assert_eq!((both.tag(), both.digest()), (Some("1"), Some(digest.as_str())));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]
        #[test]
        fn as_the_library_reads_them(text in "[a-c0-1./:_-]{1,12}(/[a-b0./_-]{1,5})?(:[a-bA0._-]{1,4})?(@sha256:0{64})?") {
            // No host has such a name, which the library takes for one all the same.
            let theirs = text.parse::<Reference>().ok().filter(|name| !name.registry().contains('_'));
            prop_assert_eq!(parse(&text).ok(), theirs, "{}", text);
        }
    }
}
