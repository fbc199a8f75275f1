//! Subject alternative names: matching against a host and against an issuer's name constraints.

use std::mem::discriminant;
use std::net::IpAddr;

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

/// Whether the certificate names the host. The common name never counts.
pub(super) fn matches_host(certificate: &X509Certificate<'_>, host: &str) -> bool {
    let Ok(Some(names)) = certificate.subject_alternative_name() else { return false };
    let address = host.parse::<IpAddr>().ok().map(|address| address.to_canonical());
    names.value.general_names.iter().any(|name| match name {
        GeneralName::IPAddress(octets) => address.is_some() && ip_address(octets) == address,
        GeneralName::DNSName(pattern) => address.is_none() && matches_pattern(pattern, host),
        _ => false,
    })
}

/// Whether the issuer's name constraints permit every name of the certificate. E-mail and URI constraints
/// are not evaluated: they reject every name of their type.
pub(super) fn satisfies_constraints(certificate: &X509Certificate<'_>, issuer: &X509Certificate<'_>) -> bool {
    let Ok(constraints) = issuer.name_constraints() else { return false };
    let Some(constraints) = constraints else { return true };
    let permitted: Vec<_> =
        constraints.value.permitted_subtrees.iter().flatten().map(|tree| &tree.base).collect();
    let excluded: Vec<_> =
        constraints.value.excluded_subtrees.iter().flatten().map(|tree| &tree.base).collect();
    let is_unhandled = permitted.iter().chain(&excluded).any(|base| {
        matches!(base, GeneralName::Invalid(..)) || (constraints.critical && !is_constrained_type(base))
    });
    if is_unhandled {
        return false;
    }
    let Ok(names) = certificate.subject_alternative_name() else { return false };
    let Some(names) = names else { return true };
    names.value.general_names.iter().filter(|name| is_constrained_type(name)).all(|name| {
        let is_restricted = permitted.iter().any(|base| is_same_type(name, base));
        let is_permitted = !is_restricted || permitted.iter().any(|base| is_within(name, base));
        is_permitted && !excluded.iter().any(|base| overlaps(name, base))
    })
}

fn ip_address(octets: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    let address = v4.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from));
    address.ok().map(|address| address.to_canonical())
}

/// A wildcard stands for exactly the first label.
fn matches_pattern(pattern: &str, host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host);
    match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((label, rest))) => !label.is_empty() && domain.eq_ignore_ascii_case(rest),
        _ => !host.is_empty() && pattern.eq_ignore_ascii_case(host),
    }
}

fn is_constrained_type(name: &GeneralName<'_>) -> bool {
    matches!(
        name,
        GeneralName::DNSName(_)
            | GeneralName::IPAddress(_)
            | GeneralName::RFC822Name(_)
            | GeneralName::URI(_)
    )
}

fn is_same_type<'a>(name: &GeneralName<'a>, base: &GeneralName<'a>) -> bool {
    discriminant(name) == discriminant(base)
}

/// Whether all that the name stands for is in the subtree.
fn is_within(name: &GeneralName<'_>, base: &GeneralName<'_>) -> bool {
    match (name, base) {
        (GeneralName::DNSName(name), GeneralName::DNSName(base)) => {
            let (name, base) = (name.to_ascii_lowercase(), base.to_ascii_lowercase());
            name.strip_suffix(base.as_str()).is_some_and(|rest| {
                base.is_empty() || base.starts_with('.') || rest.is_empty() || rest.ends_with('.')
            })
        }
        (GeneralName::IPAddress(address), GeneralName::IPAddress(base)) => {
            // An IPv4-mapped address matches its IPv4 host, so it falls under the same constraints.
            let address = match ip_address(address) {
                Some(IpAddr::V4(address)) => address.octets().to_vec(),
                _ => address.to_vec(),
            };
            let (network, mask) = base.split_at(base.len() / 2);
            network.len() == address.len()
                && address
                    .iter()
                    .zip(network)
                    .zip(mask)
                    .all(|((own, network), mask)| (own ^ network) & mask == 0)
        }
        _ => false,
    }
}

/// Whether anything that the name stands for may be in the subtree.
fn overlaps<'a>(name: &GeneralName<'a>, base: &GeneralName<'a>) -> bool {
    match (name, base) {
        (GeneralName::DNSName(pattern), GeneralName::DNSName(domain)) => {
            is_within(name, base) || matches_pattern(pattern, domain)
        }
        (GeneralName::IPAddress(_), _) => is_within(name, base),
        _ => is_same_type(name, base),
    }
}
