//! ServiceAccount tokens and annotations for credential providers (`tokenAttributes`). The resulting
//! credentials apply only to Pods of that ServiceAccount.

use std::collections::{BTreeMap, BTreeSet};

use api::types::core::v1::{Pod, ServiceAccount};
use container_runtime::pod;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};

use crate::cluster::{self, Cluster, ClusterError, token_request};

/// What a program wants to know.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct TokenAttributes {
    service_account_token_audience: String,
    require_service_account: Option<bool>,
    cache_type: String,
    required_service_account_annotation_keys: BTreeSet<String>,
    optional_service_account_annotation_keys: BTreeSet<String>,
}

/// A pod's service account, as a program is told of it.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Account {
    /// Proves to others that it is this account.
    pub(super) token: String,
    /// Those that the program asked for.
    pub(super) annotations: BTreeMap<String, String>,
    /// What tells it from all others, at any time.
    pub(super) identity: String,
    /// What the program's answer is good for.
    pub(super) key: String,
}

impl TokenAttributes {
    /// What is wrong with them, in upstream's words.
    pub(super) fn check(&self) -> Result<(), String> {
        if self.service_account_token_audience.is_empty() {
            return Err("tokenAttributes.serviceAccountTokenAudience is required".to_owned());
        }
        let Some(is_required) = self.require_service_account else {
            return Err("tokenAttributes.requireServiceAccount is required".to_owned());
        };
        let required = &self.required_service_account_annotation_keys;
        if !is_required && !required.is_empty() {
            return Err(
                "requireServiceAccount cannot be false when requiredServiceAccountAnnotationKeys is set"
                    .to_owned(),
            );
        }
        if let Some(both) = required.intersection(&self.optional_service_account_annotation_keys).next() {
            return Err(format!("annotation keys cannot be both required and optional: {both}"));
        }
        match self.cache_type.as_str() {
            "ServiceAccount" | "Token" => Ok(()),
            other => Err(format!("tokenAttributes.cacheType must be ServiceAccount or Token, not {other:?}")),
        }
    }

    /// Whether a pod without a service account gets nothing.
    pub(super) fn needs_account(&self) -> bool {
        self.require_service_account != Some(false)
    }

    /// Whether the token itself may be the password: it is then remembered for itself only.
    pub(super) fn is_of_token(&self) -> bool {
        self.cache_type == "Token"
    }

    /// The account of a pod; nothing, if it lacks what marks it as one for this program.
    pub(super) async fn account(
        &self,
        pod: &Pod,
        name: &str,
        cluster: &dyn Cluster,
    ) -> Result<Option<Account>, ClusterError> {
        let namespace = pod::id(pod).namespace;
        let account: ServiceAccount = cluster::get(cluster, &namespace, name).await?;
        let all = account.metadata.annotations.unwrap_or_default();
        if !self.required_service_account_annotation_keys.iter().all(|key| all.contains_key(key)) {
            return Ok(None);
        }
        let is_wanted = |key: &String| {
            self.required_service_account_annotation_keys.contains(key)
                || self.optional_service_account_annotation_keys.contains(key)
        };
        let annotations: BTreeMap<String, String> =
            all.into_iter().filter(|(key, _)| is_wanted(key)).collect();
        let request = token_request(pod, vec![self.service_account_token_audience.clone()], None);
        let answer = cluster.token(&namespace, name, &request).await?;
        let Some(token) = answer.status.and_then(|status| status.token) else {
            return Err(ClusterError::Other(format!("no token for service account {namespace}/{name}")));
        };
        let identity = format!("{namespace}/{name} {}", account.metadata.uid.unwrap_or_default());
        let of_token =
            if self.is_of_token() { pod::hex(&Sha256::digest(token.as_bytes())) } else { String::new() };
        let key = format!("{identity} {annotations:?} {of_token}");
        Ok(Some(Account { token, annotations, identity, key }))
    }
}
