//! The maximum lifetime of ServiceAccount tokens, and the extension of those that Pods get by default.

use daemon::metrics::Counters;

use crate::filters::audit;
use crate::options::ServerOptions;

/// The ServiceAccount admission plugin requests this odd lifetime, which marks a token for extension.
const PROJECTED_SECONDS: i64 = 3607;
const EXTENDED_SECONDS: i64 = 365 * 24 * 3600;

static STALE: Counters<0> = Counters::new(
    "serviceaccount_stale_tokens",
    "Uses of extended tokens after their requested lifetime",
    [],
);
static VALID: Counters<0> = Counters::new(
    "serviceaccount_valid_tokens",
    "Uses of extended tokens within their requested lifetime",
    [],
);

/// The default neither limits nor extends.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TokenLifetimes {
    max_seconds: Option<i64>,
    extends: bool,
}

impl TokenLifetimes {
    pub(crate) fn new(options: &ServerOptions) -> Self {
        let max = i64::try_from(options.service_account_max_token_expiration.as_secs()).ok();
        let lifetimes = Self {
            max_seconds: max.filter(|max| *max > 0),
            extends: options.service_account_extend_token_expiration,
        };
        if lifetimes.extends {
            // Both series exist from the start, so that the first stale use shows as an increase.
            STALE.with([]);
            VALID.with([]);
            if lifetimes.max_seconds.is_some_and(|max| (PROJECTED_SECONDS..EXTENDED_SECONDS).contains(&max)) {
                tracing::warn!(
                    "--service-account-extend-token-expiration makes Pods' tokens valid for a year, which is \
                     longer than --service-account-max-token-expiration"
                );
            }
        }
        lifetimes
    }

    /// The lifetime that a request gets, in seconds.
    pub(crate) fn limit(self, requested: i64) -> i64 {
        self.max_seconds.map_or(requested, |max| requested.min(max))
    }

    /// The real lifetime of a token that is bound to a Pod and is for this server only, if it is extended.
    /// As upstream, the maximum does not apply to it.
    pub(super) fn extension(self, seconds: i64) -> Option<i64> {
        (self.extends && seconds == PROJECTED_SECONDS).then_some(EXTENDED_SECONDS)
    }
}

/// Counts the use of an extended token, and audits it if the client should have reloaded the token.
pub(super) fn record_use(subject: &str, warn_after: i64, now: i64) {
    if now < warn_after {
        VALID.with([]).inc();
        return;
    }
    STALE.with([]).inc();
    let value =
        format!("subject: {subject}, seconds after warning threshold: {}", now.saturating_sub(warn_after));
    audit::annotate_authentication("authentication.k8s.io/stale-token", value);
}
