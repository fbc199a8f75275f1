//! A directory or a bucket prefix that holds backups.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;

use super::location::Location;
use super::s3::Bucket;
use super::s3_options::S3Options;
use super::{is_backup_name, verify};
use crate::cluster::backup::S3Access;
use crate::os::files;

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

    /// The files in a subdirectory, which is empty or ends with a slash, and their sizes where known.
    pub(super) async fn sizes(&self, subdirectory: &str) -> anyhow::Result<BTreeMap<String, Option<u64>>> {
        let sizes = match &self.backend {
            // The directory of a bare file name is the empty path.
            Backend::Directory(path) => list_directory(&Path::new(".").join(path).join(subdirectory)),
            Backend::Bucket(bucket, prefix) => bucket.list(&format!("{prefix}{subdirectory}")).await,
        };
        sizes.map(BTreeMap::from_iter).with_context(|| format!("cannot list {}", self.location))
    }

    /// The names of [`Self::sizes`].
    pub(super) async fn list(&self, subdirectory: &str) -> anyhow::Result<Vec<String>> {
        Ok(self.sizes(subdirectory).await?.into_keys().collect())
    }

    /// The files that are named like backups.
    pub(super) async fn backups(&self) -> anyhow::Result<Vec<String>> {
        Ok(self.list("").await?.into_iter().filter(|name| is_backup_name(name)).collect())
    }

    /// The content of a small file.
    pub(super) async fn read(&self, name: &str) -> anyhow::Result<String> {
        let text = match &self.backend {
            Backend::Directory(path) => fs::read_to_string(path.join(name)).map_err(Into::into),
            Backend::Bucket(bucket, prefix) => bucket.get(&format!("{prefix}{name}")).await,
        };
        text.with_context(|| format!("cannot read {}", self.location.join(name)))
    }

    /// Replaces a small file.
    pub(super) async fn write(&self, name: &str, text: String) -> anyhow::Result<()> {
        match &self.backend {
            Backend::Directory(path) => files::write(&path.join(name), text, 0o644),
            Backend::Bucket(bucket, prefix) => {
                let written = bucket.put(&format!("{prefix}{name}"), text.into()).await.map(drop);
                written.with_context(|| format!("cannot write {}", self.location.join(name)))
            }
        }
    }

    /// Opens a backup. One in a bucket is downloaded into `staging`, or else the temporary directory.
    pub(super) async fn open_file(&self, name: &str, staging: &Path) -> anyhow::Result<File> {
        if let Backend::Directory(directory) = &self.backend {
            let path = directory.join(name);
            ensure!(path.is_file() || !path.exists(), "{} is not a regular file", path.display());
            return File::open(&path).with_context(|| format!("cannot read {}", path.display()));
        }
        let file = tempfile::tempfile_in(staging).or_else(|_| tempfile::tempfile());
        let file = file.context("cannot create a temporary file")?;
        self.download(name, &file).await.map(|()| file)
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

    /// Checks that backups can be written and deleted. Returns warnings about what a schedule would run into.
    pub(super) async fn check_for_schedule(&self) -> anyhow::Result<Vec<String>> {
        const PROBE: &str = "corten-write-test";
        let written = match &self.backend {
            Backend::Directory(path) => {
                let written = fs::create_dir_all(path).and_then(|()| fs::write(path.join(PROBE), PROBE));
                written.map(|()| false).map_err(Into::into)
            }
            Backend::Bucket(bucket, prefix) => {
                bucket.put(&format!("{prefix}{PROBE}"), Bytes::from(PROBE)).await
            }
        };
        let is_versioned = written.with_context(|| format!("cannot write to {}", self.location))?;
        self.remove(PROBE).await?;
        let mut warnings = Vec::new();
        if is_versioned {
            warnings.push(format!(
                "{} keeps the versions of deleted objects, so --keep frees no space unless a lifecycle rule expires \
                 noncurrent versions",
                self.location
            ));
        }
        if self.access.as_ref().is_some_and(|access| access.session_token.is_some()) {
            warnings.push(
                "the S3 credentials have a session token, and scheduled backups will fail once it expires; give a \
                 long-lived key as --s3-credentials-file"
                    .to_owned(),
            );
        }
        Ok(warnings)
    }

    /// Uploads a file to a bucket, and downloads it again to compare. That overwrites the file.
    pub(super) async fn upload(&self, name: &str, file: &File) -> anyhow::Result<()> {
        let object = self.location.join(name);
        let Backend::Bucket(bucket, prefix) = &self.backend else { bail!("{object} is not in a bucket") };
        let expected = verify::digest(file)?;
        let uploaded = bucket.upload(&format!("{prefix}{name}"), file).await;
        uploaded.with_context(|| format!("cannot upload {object}"))?;
        self.download(name, file).await.context("the backup was uploaded, but not verified")?;
        // The object stays, because it may be the backup of another run that chose the same name.
        ensure!(verify::digest(file)? == expected, "{object} differs from the backup that was uploaded");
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

fn list_directory(path: &Path) -> anyhow::Result<Vec<(String, Option<u64>)>> {
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?.collect::<io::Result<Vec<_>>>()?,
    };
    let size = |entry: &fs::DirEntry| fs::metadata(entry.path()).ok().map(|found| found.len());
    Ok(entries
        .iter()
        .filter_map(|entry| Some((entry.file_name().into_string().ok()?, size(entry))))
        .collect())
}
