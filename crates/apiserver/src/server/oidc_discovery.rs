//! OIDC discovery and JWKS of the ServiceAccount token issuer.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::filters::authn::Tokens;

pub(super) const CONFIGURATION: &str = "/.well-known/openid-configuration";
pub(super) const KEYS: &str = "/openid/v1/jwks";

/// The provider's description.
pub(super) fn configuration(tokens: &Tokens) -> Value {
    let algorithms: BTreeSet<&str> =
        tokens.verifying_keys().iter().filter_map(|key| key.published["alg"].as_str()).collect();
    json!({
        "issuer": tokens.issuer(),
        "jwks_uri": tokens.keys_url(),
        "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": algorithms,
    })
}

/// The public keys.
pub(super) fn keys(tokens: &Tokens) -> Value {
    let keys: Vec<&Value> = tokens.verifying_keys().iter().map(|key| &key.published).collect();
    json!({"keys": keys})
}
