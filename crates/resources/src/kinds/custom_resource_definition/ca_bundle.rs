//! The `caBundle` of a CRD's conversion webhook.

use api::Object;
use base64::Engine as _;
use x509_parser::pem::Pem;

/// Why the conversion webhook's `caBundle` has no certificate; `None` if it has one, or is not set.
#[must_use]
pub fn ca_bundle_error(definition: &Object) -> Option<String> {
    let encoded = ca_bundle(definition);
    if encoded.is_empty() {
        return None;
    }
    let pem = base64::engine::general_purpose::STANDARD.decode(encoded).unwrap_or_default();
    let blocks: Vec<Pem> = Pem::iter_from_buffer(&pem).map_while(Result::ok).collect();
    let mut certificates = blocks.iter().filter(|block| block.label == "CERTIFICATE").peekable();
    let why = if blocks.is_empty() {
        "unable to parse bytes as PEM block"
    } else if certificates.peek().is_none() {
        "no valid certificate authority data seen"
    } else if certificates.all(|block| block.parse_x509().is_err()) {
        "failed to parse certificate"
    } else {
        return None;
    };
    Some(format!("unable to load root certificates: {why}"))
}

/// The bundle in base64.
pub(super) fn ca_bundle(definition: &Object) -> &str {
    definition.text(&["spec", "conversion", "webhook", "clientConfig", "caBundle"])
}
