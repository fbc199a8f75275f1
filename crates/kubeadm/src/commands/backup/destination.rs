//! A directory or a bucket prefix that holds backups.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use bytes::Bytes;

use super::location::Location;
use super::s3::Bucket;
use super::s3_options::S3Options;
use super::{superfluous, verify};
use crate::cluster::backup::S3Access;

pub(super) struct Destination {
    pub(super) location: Location,
    /// Set for a bucket.
    pub(super) access: Option<S3Access>,
    backend: Backend,
}

enum Backend {
    Directory(PathBuf),
    /// The prefix is empty or ends with a slash.
    Bucket(Box<Bucket>, String),
}

impl Destination {
    /// Sends no request. `stored` completes the flags.
    pub(super) fn open(
        location: Location,
        flags: &S3Options,
        stored: Option<&S3Access>,
    ) -> anyhow::Result<Self> {
        let (backend, access) = match &location {
            Location::Stream => bail!("- is a single backup; give a directory or s3://BUCKET/PREFIX"),
            Location::Local(path) => (Backend::Directory(path.clone()), None),
            Location::S3 { bucket, key } => {
                let access = flags.resolve(stored)?;
                let prefix = if key.is_empty() { String::new() } else { format!("{key}/") };
                (Backend::Bucket(Box::new(Bucket::new(bucket, &access)?), prefix), Some(access))
            }
        };
        Ok(Self { location, access, backend })
    }

    /// The file names in a subdirectory, which is empty or ends with a slash.
    pub(super) async fn list(&self, subdirectory: &str) -> anyhow::Result<Vec<String>> {
        let names = match &self.backend {
            Backend::Directory(path) => list_directory(&path.join(subdirectory)),
            Backend::Bucket(bucket, prefix) => bucket.list(&format!("{prefix}{subdirectory}")).await,
        };
        names.with_context(|| format!("cannot list {}", self.location))
    }

    /// The names of the backups, oldest first.
    pub(super) async fn backups(&self) -> anyhow::Result<Vec<String>> {
        Ok(superfluous(self.list("").await?, 0))
    }

    pub(super) async fn remove(&self, name: &str) -> anyhow::Result<()> {
        let removed = match &self.backend {
            Backend::Directory(path) => match fs::remove_file(path.join(name)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
                _ => Ok(()),
            },
            Backend::Bucket(bucket, prefix) => bucket.delete(&format!("{prefix}{name}")).await,
        };
        removed.with_context(|| format!("cannot remove {}", self.location.join(name)))
    }

    /// Checks that backups can be written and deleted.
    pub(super) async fn check_writable(&self) -> anyhow::Result<()> {
        const PROBE: &str = "corten-write-test";
        let written = match &self.backend {
            Backend::Directory(path) => {
                fs::create_dir_all(path).and_then(|()| fs::write(path.join(PROBE), PROBE)).map_err(Into::into)
            }
            Backend::Bucket(bucket, prefix) => {
                bucket.put(&format!("{prefix}{PROBE}"), Bytes::from(PROBE)).await
            }
        };
        written.with_context(|| format!("cannot write to {}", self.location))?;
        self.remove(PROBE).await
    }

    /// Uploads a file to a bucket, and downloads it again to compare. That overwrites the file.
    pub(super) async fn upload(&self, name: &str, file: &File) -> anyhow::Result<()> {
        let object = self.location.join(name);
        let Backend::Bucket(bucket, prefix) = &self.backend else { bail!("{object} is not in a bucket") };
        let expected = verify::digest(file)?;
        let uploaded = bucket.upload(&format!("{prefix}{name}"), file).await;
        uploaded.with_context(|| format!("cannot upload {object}"))?;
        self.download(name, file).await.context("the backup was uploaded, but not verified")?;
        if verify::digest(file)? != expected {
            self.remove(name).await.context("the uploaded backup is damaged")?;
            bail!("{object} differed from the backup that was uploaded, and was deleted");
        }
        Ok(())
    }

    /// Replaces a file's content with an object of a bucket.
    pub(super) async fn download(&self, name: &str, file: &File) -> anyhow::Result<()> {
        let object = self.location.join(name);
        let Backend::Bucket(bucket, prefix) = &self.backend else { bail!("{object} is not in a bucket") };
        bucket
            .download(&format!("{prefix}{name}"), file)
            .await
            .with_context(|| format!("cannot download {object}"))
    }
}

fn list_directory(path: &Path) -> anyhow::Result<Vec<String>> {
    match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => Ok(entries?.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect()),
    }
}
