//! Pulls the images of a Pod's containers and image volumes.

use std::sync::Arc;
use std::time::Duration;

use api::types::core::v1::{Container, Pod};
use container_runtime::fs::mounts::is_mounted;
use container_runtime::images::credentials::Credentials;
use container_runtime::pod;
use container_runtime::time::go_duration;
use futures::FutureExt as _;

use super::halt::{Halt, waits};
use super::task::{Next, RETRY_LONGEST, Trouble, Worker};
use crate::pods::images::{ImageError, ImageRequest, Obtained, PullPolicy};
use crate::volumes::VolumeError;

/// The pause between a failed pull and the state of backing off.
const AFTER_PULL: Duration = Duration::from_secs(1);

/// An image that a container needs.
pub(super) struct ImageWish<'a> {
    /// The container that events are about.
    container: &'a str,
    image: &'a str,
    policy: Option<&'a str>,
}

impl<'a> ImageWish<'a> {
    /// The image that a container runs.
    pub(super) fn of(container: &'a Container) -> Self {
        Self {
            container: &container.name,
            image: container.image.as_deref().unwrap_or_default(),
            policy: container.image_pull_policy.as_deref(),
        }
    }
}

impl Worker {
    /// Makes the pod's directories, group and volumes.
    pub(super) async fn prepare(&mut self, pod: &Arc<Pod>) -> Result<Next, Trouble> {
        self.tools.runtime.cgroups().ensure_pod(pod, self.cpu_limit(None))?;
        if let Some(wait) = self.mount_images(pod).await? {
            return Ok(wait);
        }
        if let Err(why) = self.tools.claims.prepare(pod).await {
            self.tell(pod, true, "FailedPrepareDynamicResources", why.clone(), None);
            return Err(Trouble(why));
        }
        match self.tools.volumes.prepare(pod).await {
            Ok(ready) => {
                self.volumes = Some(ready);
                Ok(Next::Again)
            }
            Err(error) => {
                if !matches!(error, VolumeError::Detached { .. }) {
                    self.tell(pod, true, "FailedMount", error.to_string(), None);
                }
                Err(error.into())
            }
        }
    }

    /// Mounts the images that are volumes of the pod; what to do if one is not to be
    /// had. The containers that mount it wait for it.
    async fn mount_images(&mut self, pod: &Arc<Pod>) -> Result<Option<Next>, Trouble> {
        for (volume, target) in self.tools.volumes.images(pod) {
            let Some(source) = volume.image.as_ref().filter(|_| !is_mounted(&target)) else { continue };
            let uses = |container: &&Container| {
                container.volume_mounts.iter().flatten().any(|mount| mount.name == volume.name)
            };
            let users: Vec<String> = pod::containers(pod)
                .map(|(_, container)| container)
                .filter(uses)
                .map(|container| container.name.clone())
                .collect();
            let wish = ImageWish {
                container: users.first().map(String::as_str).unwrap_or_default(),
                image: source.reference.as_deref().unwrap_or_default(),
                policy: source.pull_policy.as_deref(),
            };
            let down = Self::wanted_down(self.desired.clone());
            let obtained = tokio::select! {
                obtained = self.obtain(pod, &wish) => obtained,
                () = down => return Ok(Some(Next::Again)),
            };
            match obtained {
                Ok(obtained) => {
                    let runtime = &self.tools.runtime;
                    runtime.mount_image(&self.id.uid, &volume.name, &obtained.image, &target).await?;
                    self.waiting.retain(|name, _| !users.contains(name));
                }
                Err(Halt::Down) => return Ok(Some(Next::Again)),
                Err(Halt::Waits(waiting, pause)) => {
                    self.waiting.extend(users.into_iter().map(|name| (name, waiting.clone())));
                    let observed = self.shown.borrow().observed.clone();
                    self.report(pod, &observed, &self.prober.results());
                    return Ok(Some(Next::Wait(pause)));
                }
            }
        }
        Ok(None)
    }

    /// An image, made usable.
    pub(super) async fn obtain(&self, pod: &Arc<Pod>, wish: &ImageWish<'_>) -> Result<Obtained, Halt> {
        let (name, image) = (wish.container, wish.image);
        let credentials = self.credentials(pod, image).await;
        let wish = ImageRequest {
            image,
            policy: PullPolicy::of(wish.policy, image),
            credentials: &credentials,
            pod: &self.id.uid,
        };
        let on_pull = || self.tell(pod, false, "Pulling", format!("Pulling image \"{image}\""), Some(name));
        match self.tools.images.ensure(wish, &on_pull).boxed().await {
            Ok(obtained) => {
                let message = match obtained.pull {
                    None => format!(
                        "Container image \"{image}\" already present on machine and can be accessed by the pod"
                    ),
                    Some(pull) => format!(
                        "Successfully pulled image \"{image}\" in {} ({} including waiting). Image size: {} bytes.",
                        go_duration(pull.took),
                        go_duration(pull.with_waiting),
                        obtained.image.size
                    ),
                };
                self.tell(pod, false, "Pulled", message, Some(name));
                Ok(obtained)
            }
            Err(error) => {
                self.tell_of_image(pod, name, image, &error);
                let pause = match &error {
                    ImageError::BackOff { left, .. } => *left,
                    ImageError::InvalidName { .. } | ImageError::NeverPull(_) => RETRY_LONGEST,
                    _ => AFTER_PULL,
                };
                Err(waits(error.reason(), error.to_string(), pause))
            }
        }
    }

    /// The events about an image that is not to be had: what happened, and the
    /// state that the container is in for it; once for each state.
    fn tell_of_image(&self, pod: &Pod, name: &str, image: &str, error: &ImageError) {
        let state = error.to_string();
        if self.waiting.get(name).is_some_and(|waiting| waiting.message == state) {
            return;
        }
        let (is_warning, reason, message) = match error {
            ImageError::BackOff { .. } => (false, "BackOff", format!("Back-off pulling image \"{image}\"")),
            ImageError::InvalidName { .. } => (true, "InspectFailed", state),
            ImageError::NeverPull(_) => (true, "ErrImageNeverPull", state),
            ImageError::Pull { .. } => (true, "Failed", format!("Failed to pull image \"{image}\": {state}")),
            ImageError::Runtime(_) => {
                (true, "InspectFailed", format!("Failed to inspect image \"{image}\": {state}"))
            }
        };
        self.tell(pod, is_warning, reason, message, Some(name));
        self.tell(pod, true, "Failed", format!("Error: {}", error.reason()), Some(name));
    }

    async fn credentials(&self, pod: &Pod, image: &str) -> Credentials {
        let mut secrets = Vec::new();
        let mut missing = Vec::new();
        for reference in pod::spec(pod).image_pull_secrets.iter().flatten() {
            // A missing secret costs its registry, not the pod (upstream's rule).
            match self.tools.cluster.secret(&self.id.namespace, &reference.name).await {
                Ok(secret) => secrets.push(secret),
                Err(_) => missing.push(reference.name.as_str()),
            }
        }
        if !missing.is_empty() {
            let message = format!(
                "Unable to retrieve some image pull secrets ({}); attempting to pull the image may not succeed.",
                missing.join(", ")
            );
            self.tell(pod, true, "FailedToRetrieveImagePullSecret", message, None);
        }
        let known = self.tools.images.credentials_of(pod, image, self.tools.cluster.as_ref()).await;
        Credentials::from_secrets(secrets.iter().map(Arc::as_ref)).and(known)
    }
}
