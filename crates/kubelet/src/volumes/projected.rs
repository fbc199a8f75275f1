//! Volumes made of API objects: config maps, secrets, facts about the pod, trust
//! bundles and service account tokens, alone or projected together.

use std::collections::BTreeMap;
use std::path::Path;

use api::types::core::v1::{
    ClusterTrustBundleProjection, DownwardAPIVolumeFile, KeyToPath, Pod, ServiceAccountTokenProjection,
    Volume, VolumeProjection,
};
use container_runtime::pod;
use container_runtime::pod::resources::Amounts;
use jiff::{SignedDuration, Timestamp};
use wire::objects::Target;

use super::VolumeError;
use super::atomic::Payload;
use super::fs_group::group_of;
use crate::cluster::{Cluster, ClusterError, token_request};
use crate::downward_api;

/// What a volume of API objects is made of.
#[derive(Clone, Debug)]
pub struct Source {
    default_mode: u32,
    parts: Vec<VolumeProjection>,
}

/// The source of a volume, with the directory name of its kind; `None` if the
/// volume is of another kind.
#[must_use]
pub fn source(volume: &Volume) -> Option<(&'static str, Source)> {
    use api::types::core::v1::{ConfigMapProjection, DownwardAPIProjection, SecretProjection};
    let mode = |mode: Option<i32>| u32::try_from(mode.unwrap_or(0o644)).unwrap_or(0o644);
    let one = |kind, default, part| Some((kind, Source { default_mode: mode(default), parts: vec![part] }));
    if let Some(map) = &volume.config_map {
        let part =
            ConfigMapProjection { name: map.name.clone(), items: map.items.clone(), optional: map.optional };
        return one(
            "configmap",
            map.default_mode,
            VolumeProjection { config_map: Some(part), ..VolumeProjection::default() },
        );
    }
    if let Some(secret) = &volume.secret {
        let part = SecretProjection {
            name: secret.secret_name.clone().unwrap_or_default(),
            items: secret.items.clone(),
            optional: secret.optional,
        };
        return one(
            "secret",
            secret.default_mode,
            VolumeProjection { secret: Some(part), ..VolumeProjection::default() },
        );
    }
    if let Some(downward) = &volume.downward_api {
        let part = DownwardAPIProjection { items: downward.items.clone() };
        return one(
            "downward-api",
            downward.default_mode,
            VolumeProjection { downward_api: Some(part), ..VolumeProjection::default() },
        );
    }
    let projected = volume.projected.as_ref()?;
    let parts = projected.sources.clone().unwrap_or_default();
    Some(("projected", Source { default_mode: mode(projected.default_mode), parts }))
}

/// The one user that all containers of a pod run as, if there is one.
fn user_of(pod: &Pod) -> Option<u32> {
    let of_pod = pod::spec(pod).security_context.as_ref().and_then(|context| context.run_as_user);
    let mut users = pod::containers(pod)
        .map(|(_, container)| container.security_context.as_ref().and_then(|own| own.run_as_user).or(of_pod));
    let first = users.next()??;
    users.all(|user| user == Some(first)).then(|| u32::try_from(first).ok())?
}

/// The desired contents of a volume.
pub(super) struct Contents {
    pub(super) files: BTreeMap<String, Payload>,
    /// When to renew the tokens, if they are new.
    pub(super) renew_at: Option<Timestamp>,
    /// A token could not be renewed, and `files` has the old one.
    pub(super) token_error: Option<VolumeError>,
}

/// Makes the files of one volume.
pub(super) struct Projector<'a> {
    pub(super) pod: &'a Pod,
    pub(super) volume: &'a str,
    pub(super) cluster: &'a dyn Cluster,
    /// The volume as it is now, for tokens that are still good.
    pub(super) directory: &'a Path,
    /// The file beside the volume that says when its tokens are to be renewed.
    pub(super) renewal: &'a Path,
    /// What the node has for pods.
    pub(super) allocatable: &'a Amounts,
}

impl Projector<'_> {
    fn object(&self, source: ClusterError) -> VolumeError {
        VolumeError::Object { volume: self.volume.to_owned(), source }
    }

    fn unfit(&self, why: impl Into<String>) -> VolumeError {
        VolumeError::Unfit { volume: self.volume.to_owned(), why: why.into() }
    }

    /// The files as the API has them now.
    pub(super) async fn contents(&self, source: &Source) -> Result<Contents, VolumeError> {
        let mut files = BTreeMap::new();
        let is_due = needs_renewal(self.renewal, container_runtime::time::now());
        let mut renewals = Vec::new();
        let mut token_error = None;
        for part in &source.parts {
            for (path, data, mode) in self.objects(part, source.default_mode).await? {
                files.insert(path, Payload { data, mode, owner: None });
            }
            let Some(wanted) = &part.service_account_token else { continue };
            let data = match std::fs::read(self.directory.join("..data").join(&wanted.path)) {
                Ok(token) if !is_due => token,
                old => match (self.token(wanted).await, old) {
                    (Ok((token, renew_at)), _) => {
                        renewals.push(renew_at);
                        token
                    }
                    (Err(error), Ok(old)) => {
                        token_error = Some(self.object(error));
                        old
                    }
                    (Err(error), Err(_)) => return Err(self.object(error)),
                },
            };
            // The process that reads it may run as any one user.
            let owner = user_of(self.pod);
            let is_shared = owner.is_none() && group_of(self.pod).is_none();
            let mode = if is_shared { source.default_mode } else { 0o600 };
            files.insert(wanted.path.clone(), Payload { data, mode, owner });
        }
        let renew_at = renewals.into_iter().min().filter(|_| token_error.is_none());
        Ok(Contents { files, renew_at, token_error })
    }

    /// The files of one part, but tokens.
    async fn objects(
        &self,
        part: &VolumeProjection,
        default_mode: u32,
    ) -> Result<Vec<(String, Vec<u8>, u32)>, VolumeError> {
        let namespace = pod::id(self.pod).namespace;
        let mut files = Vec::new();
        if let Some(wanted) = &part.config_map {
            let data = match self.cluster.config_map(&namespace, &wanted.name).await {
                Ok(map) => {
                    let text = map
                        .data
                        .iter()
                        .flatten()
                        .map(|(key, value)| (key.clone(), value.clone().into_bytes()));
                    let binary =
                        map.binary_data.iter().flatten().map(|(key, value)| (key.clone(), value.0.clone()));
                    text.chain(binary).collect()
                }
                Err(ClusterError::NotFound { .. }) if wanted.optional == Some(true) => BTreeMap::new(),
                Err(error) => return Err(self.object(error)),
            };
            let chosen = choose(&data, wanted.items.as_deref(), wanted.optional, default_mode);
            files.extend(
                chosen.map_err(|key| {
                    self.unfit(format!("configmap references non-existent config key: {key}"))
                })?,
            );
        }
        if let Some(wanted) = &part.secret {
            let data = match self.cluster.secret(&namespace, &wanted.name).await {
                Ok(secret) => {
                    secret.data.iter().flatten().map(|(key, value)| (key.clone(), value.0.clone())).collect()
                }
                Err(ClusterError::NotFound { .. }) if wanted.optional == Some(true) => BTreeMap::new(),
                Err(error) => return Err(self.object(error)),
            };
            let chosen = choose(&data, wanted.items.as_deref(), wanted.optional, default_mode);
            files.extend(
                chosen.map_err(|key| self.unfit(format!("references non-existent secret key: {key}")))?,
            );
        }
        for item in part.downward_api.iter().flat_map(|downward| downward.items.iter().flatten()) {
            let mode = item.mode.and_then(|mode| u32::try_from(mode).ok()).unwrap_or(default_mode);
            let text = downward(self.pod, item, self.allocatable).map_err(|why| self.unfit(why))?;
            files.push((item.path.clone(), text.into_bytes(), mode));
        }
        if let Some(wanted) = &part.cluster_trust_bundle {
            files.push((wanted.path.clone(), self.trust_bundle(wanted).await?, default_mode));
        }
        Ok(files)
    }

    /// The certificates of a bundle by name, or of all of a signer, each once.
    async fn trust_bundle(&self, wanted: &ClusterTrustBundleProjection) -> Result<Vec<u8>, VolumeError> {
        let target = |name: &str| Target {
            group: "certificates.k8s.io".to_owned(),
            version: "v1beta1".to_owned(),
            resource: "clustertrustbundles".to_owned(),
            name: name.to_owned(),
            ..Target::default()
        };
        let is_optional = wanted.optional == Some(true);
        let found = match (&wanted.name, &wanted.signer_name) {
            (Some(name), _) => match self.cluster.read(target(name)).await {
                Ok(bundle) => vec![bundle],
                Err(ClusterError::NotFound { .. }) if is_optional => Vec::new(),
                Err(error) => return Err(self.object(error)),
            },
            // No selector selects nothing; an empty one, all.
            (None, _) if wanted.label_selector.is_none() => Vec::new(),
            (None, _) => {
                let selector = api::LabelSelector::from_api(wanted.label_selector.as_ref())
                    .map_err(|error| self.unfit(error.to_string()))?;
                self.cluster
                    .read_all(target(""), selector.to_string())
                    .await
                    .map_err(|error| self.object(error))?
            }
        };
        let bundles: Vec<serde_json::Value> =
            found.iter().filter_map(|json| serde_json::from_slice(json).ok()).collect();
        let signer = wanted.signer_name.as_deref();
        let texts = bundles
            .iter()
            .filter(|bundle| signer.is_none() || bundle["spec"]["signerName"].as_str() == signer)
            .filter_map(|bundle| bundle["spec"]["trustBundle"].as_str());
        let text = merge_certificates(texts);
        if text.is_empty() && !is_optional {
            return Err(
                self.unfit("combination of signerName and labelSelector matched zero ClusterTrustBundles")
            );
        }
        Ok(text.into_bytes())
    }

    async fn token(
        &self,
        wanted: &ServiceAccountTokenProjection,
    ) -> Result<(Vec<u8>, Timestamp), ClusterError> {
        let audiences = wanted.audience.clone().filter(|audience| !audience.is_empty());
        let requested = wanted.expiration_seconds.unwrap_or(3600);
        let request = token_request(self.pod, audiences.into_iter().collect(), Some(requested));
        let id = pod::id(self.pod);
        let account = pod::spec(self.pod).service_account_name.as_deref().unwrap_or("default");
        let answer = self.cluster.token(&id.namespace, account, &request).await?;
        let status = answer.status.unwrap_or_default();
        let (Some(token), Some(expires)) = (status.token, status.expiration_timestamp) else {
            return Err(ClusterError::Other(format!(
                "token request for service account {account} was answered without a token"
            )));
        };
        Ok((token.into_bytes(), renewal_of(container_runtime::time::now(), expires.0, requested)))
    }
}

/// When a token is renewed: at four fifths of its life, as upstream does, and not
/// later than a day. A clock that is behind the API server's does not stretch the life beyond the
/// `requested` seconds.
fn renewal_of(now: Timestamp, expires: Timestamp, requested: i64) -> Timestamp {
    let life = expires.duration_since(now).as_secs().min(requested).max(0);
    now + SignedDuration::from_secs((life * 4 / 5).min(24 * 3600))
}

/// Records when the tokens of a volume are to be renewed.
pub(super) fn schedule_renewal(renewal: &Path, time: Timestamp) -> std::io::Result<()> {
    renewal.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    std::fs::write(renewal, time.to_string())
}

/// The file in `directory` that says when a volume's tokens are renewed. The tokens of a ServiceAccount that was
/// deleted and restored are void, so `kubectl undo` changes an annotation, and with it the file.
pub(super) fn renewal_file(directory: &Path, pod: &Pod, volume: &str) -> std::path::PathBuf {
    let account = container_runtime::pod::annotation(pod, component_rules::undo_keys::RENEW_TOKENS);
    let is_uid =
        |uid: &&str| uid.len() <= 36 && uid.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
    directory.join(account.filter(is_uid).map_or_else(|| volume.to_owned(), |uid| format!("{volume}.{uid}")))
}

/// Whether tokens are old, or there are none.
fn needs_renewal(renewal: &Path, now: Timestamp) -> bool {
    std::fs::read_to_string(renewal)
        .ok()
        .and_then(|text| text.trim().parse::<Timestamp>().ok())
        .is_none_or(|renew_at| now >= renew_at)
}

/// Puts certificates together, each once.
fn merge_certificates<'a>(texts: impl Iterator<Item = &'a str>) -> String {
    const END: &str = "-----END CERTIFICATE-----";
    let mut all: Vec<&str> = Vec::new();
    for block in texts.flat_map(|text| text.split_inclusive(END)) {
        // Without comments before it.
        let Some(begin) = block.find("-----BEGIN CERTIFICATE-----") else { continue };
        let block = &block[begin..];
        if block.ends_with(END) && !all.contains(&block) {
            all.push(block);
        }
    }
    all.into_iter().map(|block| format!("{block}\n")).collect()
}

/// The files that a list of items makes of an object's keys; an error is the
/// name of a missing key.
fn choose(
    data: &BTreeMap<String, Vec<u8>>,
    items: Option<&[KeyToPath]>,
    optional: Option<bool>,
    default_mode: u32,
) -> Result<Vec<(String, Vec<u8>, u32)>, String> {
    let Some(items) = items.filter(|items| !items.is_empty()) else {
        return Ok(data.iter().map(|(key, value)| (key.clone(), value.clone(), default_mode)).collect());
    };
    let mut chosen = Vec::new();
    for item in items {
        match data.get(&item.key) {
            Some(value) => {
                let mode = item.mode.and_then(|mode| u32::try_from(mode).ok()).unwrap_or(default_mode);
                chosen.push((item.path.clone(), value.clone(), mode));
            }
            None if optional == Some(true) => {}
            None => return Err(item.key.clone()),
        }
    }
    Ok(chosen)
}

fn downward(pod: &Pod, item: &DownwardAPIVolumeFile, allocatable: &Amounts) -> Result<String, String> {
    if let Some(field) = &item.field_ref {
        return downward_api::field(pod, &field.field_path, &[]);
    }
    let resource = item.resource_field_ref.as_ref().ok_or("an item needs fieldRef or resourceFieldRef")?;
    downward_api::resource(pod, resource.container_name.as_deref().unwrap_or_default(), resource, allocatable)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn tokens_are_renewed_in_time() {
        let now = Timestamp::from_second(1_000_000).expect("a time");
        let after = |seconds: i64| {
            renewal_of(now, now + SignedDuration::from_secs(seconds), seconds).duration_since(now).as_secs()
        };
        assert_eq!((after(600), after(3600), after(30 * 24 * 3600)), (480, 2880, 24 * 3600));
        let skewed = renewal_of(now, now + SignedDuration::from_secs(7200), 600);
        assert_eq!(skewed.duration_since(now).as_secs(), 480, "the node's clock is behind");
        let dir = tempfile::tempdir().expect("temp dir");
        let file = dir.path().join("renewal");
        assert!(needs_renewal(&file, now), "there is no token yet");
        std::fs::write(&file, now.to_string()).expect("write");
        assert!(needs_renewal(&file, now) && !needs_renewal(&file, now - SignedDuration::from_secs(1)));
        std::fs::write(&file, "nonsense").expect("write");
        assert!(needs_renewal(&file, now));
    }

    #[test]
    fn one_user_reads_its_token_alone() {
        let user = |pod: Option<i64>, containers: &[Option<i64>]| {
            let containers: Vec<_> = containers
                .iter()
                .map(|user| json!({"name": "c", "securityContext": {"runAsUser": user}}))
                .collect();
            let pod = json!({"spec": {"securityContext": {"runAsUser": pod}, "containers": containers}});
            user_of(&serde_json::from_value(pod).expect("a pod"))
        };
        assert_eq!(user(Some(5), &[None, None]), Some(5));
        assert_eq!(user(None, &[Some(7), Some(7)]), Some(7));
        assert_eq!(user(Some(5), &[None, Some(7)]), None);
        assert_eq!(user(None, &[Some(7), None]), None);
    }

    #[test]
    fn certificates_are_there_once() {
        let one = |name: &str| format!("-----BEGIN CERTIFICATE-----\n{name}\n-----END CERTIFICATE-----\n");
        let (first, second) = (format!("{}{}", one("a"), one("b")), format!("# a comment\n{}", one("a")));
        assert_eq!(merge_certificates([first.as_str(), &second, "garbage"].into_iter()), first);
    }
}
