//! Flags that tune a running API server. They are apart from [`crate::flags::Flags`], whose fields are
//! fixed since its release.

use std::path::PathBuf;
use std::time::Duration;

use api::duration::parse_flag;

use crate::storage::flags::parse_size;

/// Upstream's default.
pub(crate) const DEFAULT_TOLERATION_SECONDS: i64 = 300;

/// Shutdown, load balancing, token lifetimes, default tolerations, the store's quota and creation, and
/// retained Secrets.
#[derive(Clone, Debug, clap::Args)]
pub struct ServerOptions {
    /// Time for which requests are still served after SIGTERM, while /readyz fails, so that a load
    /// balancer can remove this server.
    #[arg(long, default_value = "0s", value_parser = parse_flag, value_name = "DURATION", help_heading = "Serving")]
    pub shutdown_delay_duration: Duration,
    /// Share of HTTP/2 REST requests, at most 0.02, after which the client gets a GOAWAY and reconnects,
    /// perhaps to another server behind a load balancer. Open requests go on.
    #[arg(long, default_value_t = 0.0, value_parser = goaway_chance, value_name = "FRACTION", help_heading = "Serving")]
    pub(crate) goaway_chance: f64,
    /// With lease, the kubernetes Service lists the live API servers. With none, its endpoints are not written.
    #[arg(long, default_value = "lease", value_parser = endpoint_reconciler, value_name = "TYPE", help_heading = "Serving")]
    pub(crate) endpoint_reconciler_type: EndpointReconciler,
    /// Directives of the Strict-Transport-Security header, such as max-age=31536000,preload.
    #[arg(long, value_delimiter = ',', value_parser = hsts_directive, value_name = "DIRECTIVE", help_heading = "Serving")]
    pub(crate) strict_transport_security_directives: Vec<String>,
    /// Make the tokens that Pods get by default valid for a year, for clients that read them once. Their
    /// use after an hour is counted and audited. kubeadm sets this for new clusters.
    #[arg(long, default_value_t = false, num_args = 0..=1, default_missing_value = "true", action = clap::ArgAction::Set, help_heading = "Authentication")]
    pub(crate) service_account_extend_token_expiration: bool,
    /// Longest lifetime that a TokenRequest gets, at least 1h; 0 for no limit.
    #[arg(long, default_value = "0s", value_parser = max_token_expiration, value_name = "DURATION", help_heading = "Authentication")]
    pub(crate) service_account_max_token_expiration: Duration,
    /// tolerationSeconds for node.kubernetes.io/not-ready in Pods without such a toleration.
    #[arg(long, default_value_t = DEFAULT_TOLERATION_SECONDS, allow_negative_numbers = true, value_name = "SECONDS", help_heading = "Admission")]
    pub(crate) default_not_ready_toleration_seconds: i64,
    /// tolerationSeconds for node.kubernetes.io/unreachable in Pods without such a toleration.
    #[arg(long, default_value_t = DEFAULT_TOLERATION_SECONDS, allow_negative_numbers = true, value_name = "SECONDS", help_heading = "Admission")]
    pub(crate) default_unreachable_toleration_seconds: i64,
    /// Size of all objects in the embedded store at which writes that add to it are refused; 0 for no
    /// limit. By default, about a quarter of the memory that this server may use.
    #[arg(long, value_parser = parse_size, value_name = "QUANTITY", help_heading = "Storage")]
    pub(crate) store_quota: Option<u64>,
    /// Create a new store in an empty --data-dir only while this file exists. Without the flag, an empty
    /// directory always gets a new store.
    #[arg(long, value_name = "FILE", help_heading = "Storage")]
    pub(crate) store_bootstrap_file: Option<PathBuf>,
    /// File with the URLs of the cluster's API servers, one on each line. A server that has no store and may
    /// not create one joins through them.
    #[arg(long, value_name = "FILE", help_heading = "Storage")]
    pub(crate) store_join_file: Option<PathBuf>,
    /// Keep changed and deleted Secrets for --history-user-retention, so that undo can restore them. It
    /// has no effect unless Secrets are encrypted at rest.
    #[arg(long, default_value_t = false, num_args = 0..=1, default_missing_value = "true", action = clap::ArgAction::Set, help_heading = "Storage")]
    pub(crate) history_secrets: bool,
}

/// The reconciler of the `kubernetes` Service's Endpoints: `--endpoint-reconciler-type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EndpointReconciler {
    Lease,
    None,
}

impl Default for ServerOptions {
    fn default() -> Self {
        Self {
            shutdown_delay_duration: Duration::ZERO,
            goaway_chance: 0.0,
            endpoint_reconciler_type: EndpointReconciler::Lease,
            strict_transport_security_directives: Vec::new(),
            service_account_extend_token_expiration: false,
            service_account_max_token_expiration: Duration::ZERO,
            default_not_ready_toleration_seconds: DEFAULT_TOLERATION_SECONDS,
            default_unreachable_toleration_seconds: DEFAULT_TOLERATION_SECONDS,
            store_quota: None,
            store_bootstrap_file: None,
            store_join_file: None,
            history_secrets: false,
        }
    }
}

fn goaway_chance(text: &str) -> Result<f64, String> {
    let chance = text.parse::<f64>().ok().filter(|chance| (0.0..=0.02).contains(chance));
    chance.ok_or_else(|| "must be a number from 0 to 0.02".to_owned())
}

fn endpoint_reconciler(text: &str) -> Result<EndpointReconciler, String> {
    match text {
        "" | "lease" => Ok(EndpointReconciler::Lease),
        "none" => Ok(EndpointReconciler::None),
        _ => Err("must be lease or none".to_owned()),
    }
}

fn hsts_directive(text: &str) -> Result<String, String> {
    let is_max_age = text.strip_prefix("max-age=").is_some_and(|seconds| seconds.parse::<u64>().is_ok());
    if is_max_age || matches!(text, "" | "includeSubDomains" | "preload") {
        Ok(text.to_owned())
    } else {
        Err("must be max-age=SECONDS, includeSubDomains or preload".to_owned())
    }
}

fn max_token_expiration(text: &str) -> Result<Duration, String> {
    let limit = parse_flag(text)?;
    if limit.is_zero() || (Duration::from_hours(1)..=Duration::from_secs(1 << 32)).contains(&limit) {
        Ok(limit)
    } else {
        Err("must be between 1 hour and 2^32 seconds".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_upstreams_ranges() {
        for (text, is_valid) in
            [("0", true), (".02", true), ("0.021", false), ("-0.001", false), ("NaN", false)]
        {
            assert_eq!(goaway_chance(text).is_ok(), is_valid, "{text}");
        }
        for (text, is_valid) in [("0", true), ("1h", true), ("59m", false), ("4294967297s", false)] {
            assert_eq!(max_token_expiration(text).is_ok(), is_valid, "{text}");
        }
    }
}
