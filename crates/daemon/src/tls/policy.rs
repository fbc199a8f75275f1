//! `--tls-min-version` and `--tls-cipher-suites`.

use std::sync::Arc;

use anyhow::{Context as _, ensure};
use rustls::{ConfigBuilder, ServerConfig, WantsVerifier};

/// The TLS versions and cipher suites that a server accepts.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct TlsPolicy {
    /// Minimum TLS version. Versions before 1.2 are never served.
    #[arg(long, value_name = "VERSION", value_parser = ["VersionTLS12", "VersionTLS13"], help_heading = "TLS")]
    tls_min_version: Option<String>,
    /// Allowed TLS 1.2 cipher suites, by IANA name. Only ECDHE with GCM or Poly1305 is ever served.
    #[arg(long, value_name = "SUITE", value_delimiter = ',', help_heading = "TLS")]
    tls_cipher_suites: Vec<String>,
}

impl TlsPolicy {
    pub(crate) fn builder(&self) -> anyhow::Result<ConfigBuilder<ServerConfig, WantsVerifier>> {
        let mut provider = rustls::crypto::aws_lc_rs::default_provider();
        let is_tls13_only = self.tls_min_version.as_deref() == Some("VersionTLS13");
        provider.cipher_suites.retain(|suite| {
            suite.tls13().is_some()
                || !is_tls13_only && self.allows(suite.suite().as_str().unwrap_or_default())
        });
        ensure!(
            is_tls13_only || provider.cipher_suites.iter().any(|suite| suite.tls13().is_none()),
            "--tls-cipher-suites names no supported TLS 1.2 suite; for TLS 1.3 alone, use --tls-min-version"
        );
        let versions: Vec<_> =
            provider.cipher_suites.iter().map(rustls::SupportedCipherSuite::version).collect();
        ServerConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&versions)
            .context("cannot select TLS versions")
    }

    fn allows(&self, suite: &str) -> bool {
        // Go also knows the Poly1305 suites without the name of their hash.
        self.tls_cipher_suites.is_empty()
            || self
                .tls_cipher_suites
                .iter()
                .any(|name| matches!(suite.strip_prefix(name.trim()), Some("" | "_SHA256")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_listed_tls12_suites_remain() {
        for (version, suites, expected) in [
            ("VersionTLS12", "", Some(6)),
            ("VersionTLS13", "", Some(0)),
            (
                "VersionTLS12",
                "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305 TLS_RSA_WITH_AES_128_GCM_SHA256",
                Some(1),
            ),
            ("VersionTLS12", "TLS_RSA_WITH_AES_128_GCM_SHA256", None),
        ] {
            let policy = TlsPolicy {
                tls_min_version: Some(version.to_owned()),
                tls_cipher_suites: suites.split_whitespace().map(str::to_owned).collect(),
            };
            let suites = policy.builder().ok().map(|builder| builder.crypto_provider().cipher_suites.clone());
            assert_eq!(
                suites.map(|all| all.iter().filter(|suite| suite.tls13().is_none()).count()),
                expected
            );
        }
    }
}
