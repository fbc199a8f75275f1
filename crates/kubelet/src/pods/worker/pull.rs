//! Pulls the images of a Pod's containers and image volumes.

use std::sync::Arc;
use std::time::Duration;

use api::types::core::v1::{Container, Pod};
use container_runtime::images::credentials::Credentials;
use container_runtime::pod;
use container_runtime::time::go_duration;
use futures::FutureExt as _;

use super::context::PodContext;
use super::error::{MAX_BACKOFF, StartFailure};
use crate::pods::images::{ImageError, ImageRequest, Obtained, PullPolicy};

/// How long a container shows `ErrImagePull` before `ImagePullBackOff`.
const AFTER_FAILED_PULL: Duration = Duration::from_secs(1);

/// An image that a container needs.
pub(super) struct ImageReference<'a> {
    /// The container that Events are about.
    pub(super) container: &'a str,
    pub(super) image: &'a str,
    pub(super) policy: Option<&'a str>,
}

impl<'a> ImageReference<'a> {
    /// The image that a container runs.
    pub(super) fn of(container: &'a Container) -> Self {
        Self {
            container: &container.name,
            image: container.image.as_deref().unwrap_or_default(),
            policy: container.image_pull_policy.as_deref(),
        }
    }
}

impl PodContext {
    /// Pulls an image if its policy says so.
    pub(super) async fn ensure_image(
        &self,
        pod: &Pod,
        reference: &ImageReference<'_>,
    ) -> Result<Obtained, StartFailure> {
        let (name, image) = (reference.container, reference.image);
        let (credentials, missing_secrets) = self.credentials(pod, image).await;
        let request = ImageRequest {
            image,
            policy: PullPolicy::of(reference.policy, image),
            credentials: &credentials,
            pod: &self.id.uid,
        };
        let on_pull = || self.normal("Pulling", format!("Pulling image \"{image}\""), Some(name));
        match self.tools.images.ensure(request, &on_pull).boxed().await {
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
                self.normal("Pulled", message, Some(name));
                Ok(obtained)
            }
            Err(error) => {
                if matches!(error, ImageError::Pull { .. }) && !missing_secrets.is_empty() {
                    let message = format!(
                        "Unable to retrieve some image pull secrets ({}); attempting to pull the image may not succeed.",
                        missing_secrets.join(", ")
                    );
                    self.warning("FailedToRetrieveImagePullSecret", message, None);
                }
                self.record_image_error(name, image, &error);
                let retry_after = match &error {
                    ImageError::BackOff { left, .. } => *left,
                    ImageError::InvalidName { .. } | ImageError::NeverPull(_) => MAX_BACKOFF,
                    _ => AFTER_FAILED_PULL,
                };
                Err(StartFailure::new(error.reason(), error.to_string(), retry_after))
            }
        }
    }

    /// Records the Events of an image error, unless the container already shows it.
    fn record_image_error(&self, name: &str, image: &str, error: &ImageError) {
        let text = error.to_string();
        if self.state.borrow().waiting.get(name).is_some_and(|waiting| waiting.message == text) {
            return;
        }
        let container = Some(name);
        match error {
            ImageError::BackOff { .. } => {
                self.normal("BackOff", format!("Back-off pulling image \"{image}\""), container);
            }
            ImageError::InvalidName { .. } => self.warning("InspectFailed", text, container),
            ImageError::NeverPull(_) => self.warning("ErrImageNeverPull", text, container),
            ImageError::Pull { .. } => {
                self.warning("Failed", format!("Failed to pull image \"{image}\": {text}"), container);
            }
            ImageError::Runtime(_) => {
                self.warning(
                    "InspectFailed",
                    format!("Failed to inspect image \"{image}\": {text}"),
                    container,
                );
            }
        }
        self.warning("Failed", format!("Error: {}", error.reason()), container);
    }

    /// The credentials for an image, and the names of the pull Secrets that cannot be read. As
    /// upstream, the pull is tried without those.
    async fn credentials<'a>(&self, pod: &'a Pod, image: &str) -> (Credentials, Vec<&'a str>) {
        let mut secrets = Vec::new();
        let mut missing = Vec::new();
        for reference in pod::spec(pod).image_pull_secrets.iter().flatten() {
            match self.tools.cluster.secret(&self.id.namespace, &reference.name).await {
                Ok(secret) => secrets.push(secret),
                Err(_) => missing.push(reference.name.as_str()),
            }
        }
        let of_node = self.tools.images.credentials_of(pod, image, self.tools.cluster.as_ref()).await;
        (Credentials::from_secrets(secrets.iter().map(Arc::as_ref)).and(of_node), missing)
    }
}
