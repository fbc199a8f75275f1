//! Images as volumes: a read-only view of an image's layers, mounted into the pod's
//! directory.

use std::path::Path;

use containerd_client::services::v1::snapshots as snaps;

use super::Runtime;
use crate::containerd::{RuntimeError, failed};
use crate::fs::mounts::is_mounted;
use crate::images::store::Image;
use crate::pod;

/// The label that says which pod a view is for.
const VIEW_OF: &str = "corten.dev/view-of";

impl Runtime {
    /// Mounts an image's files; done already is fine.
    ///
    /// # Errors
    /// When containerd or the kernel refuses.
    pub async fn mount_image(
        &self,
        uid: &str,
        volume: &str,
        image: &Image,
        target: &Path,
    ) -> Result<(), RuntimeError> {
        if is_mounted(target) {
            return Ok(());
        }
        std::fs::create_dir_all(target).map_err(RuntimeError::io(format!("create {}", target.display())))?;
        let key = format!("{}-volume-{volume}", pod::id_prefix(uid));
        let request = snaps::ViewSnapshotRequest {
            snapshotter: self.containerd.snapshotter().to_owned(),
            key: key.clone(),
            parent: image.chain.clone(),
            labels: [
                ("containerd.io/gc.root".to_owned(), crate::time::now().to_string()),
                (VIEW_OF.to_owned(), uid.to_owned()),
            ]
            .into(),
        };
        let made = self.containerd.snapshots().view(self.containerd.request(request)).await;
        let mounts = match made.map_err(failed(format!("view image {}", image.name))) {
            Ok(answer) => answer.into_inner().mounts,
            Err(error) if error.already_exists() => {
                let request =
                    snaps::MountsRequest { snapshotter: self.containerd.snapshotter().to_owned(), key };
                let found = self.containerd.snapshots().mounts(self.containerd.request(request)).await;
                found.map_err(failed(format!("view image {}", image.name)))?.into_inner().mounts
            }
            Err(error) => return Err(error),
        };
        let target = target.to_owned();
        super::sandbox::blocking(move || {
            super::rootfs::mount_read_only(&mounts, &target)
                .map_err(RuntimeError::io(format!("mount {}", target.display())))
        })
        .await
    }

    /// Removes the views of a pod's images, after they were unmounted.
    ///
    /// # Errors
    /// When containerd fails.
    pub async fn remove_image_views(&self, uid: &str) -> Result<(), RuntimeError> {
        let request = snaps::ListSnapshotsRequest {
            snapshotter: self.containerd.snapshotter().to_owned(),
            filters: vec![format!("labels.\"{VIEW_OF}\"=={uid:?}")],
        };
        let listed = self.containerd.snapshots().list(self.containerd.request(request)).await;
        let mut parts = listed.map_err(failed("list image views"))?.into_inner();
        while let Some(part) = parts.message().await.map_err(failed("list image views"))? {
            for info in part.info {
                self.remove_snapshot(&info.name).await?;
            }
        }
        Ok(())
    }
}
