//! Reading what kustomizations name: files, addresses, git repositories. The
//! only part that does so, and that keeps kustomizations to their folders.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use tempfile::TempDir;
use tokio::process::Command;
use tokio::runtime::Handle;

use super::documents::Failure;
use super::git::Remote;
use crate::download;

/// A clone of a repository, gone with its value.
struct Checkout {
    remote: Remote,
    path: PathBuf,
    _folder: TempDir,
}

/// Reads for the kustomization of one folder.
pub(crate) struct Loader<'a> {
    root: PathBuf,
    /// Whether files outside of the folder may be read.
    is_free: bool,
    checkout: Option<Checkout>,
    /// The kustomization that names this one.
    above: Option<&'a Loader<'a>>,
    runtime: Handle,
}

fn show(path: &Path) -> std::path::Display<'_> {
    path.display()
}

/// A path without links and detours.
fn resolve(path: &Path) -> Result<PathBuf, String> {
    std::fs::canonicalize(path).map_err(|error| {
        let missing = path.ancestors().filter(|part| part.symlink_metadata().is_err()).last().unwrap_or(path);
        let why = match error.kind() {
            std::io::ErrorKind::NotFound => "no such file or directory".to_owned(),
            std::io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
            _ => error.to_string(),
        };
        format!("evalsymlink failure on '{}' : lstat {}: {why}", show(path), show(missing))
    })
}

fn folder(path: &Path) -> Result<PathBuf, String> {
    let found =
        resolve(path).map_err(|why| format!("must build at directory: not a valid directory: {why}"))?;
    if found.is_dir() {
        return Ok(found);
    }
    Err(format!("must build at directory: '{}': file is not directory", show(path)))
}

impl<'a> Loader<'a> {
    /// For the kustomization that a command names: a folder, or one in a repository.
    pub(crate) fn open(target: &str, is_free: bool, runtime: Handle) -> Result<Self, String> {
        match Remote::parse(target) {
            Ok(remote) => Self::of_clone(remote, None, runtime),
            Err(_) => {
                let root = folder(&absolute(target)?)?;
                Ok(Self { root, is_free, checkout: None, above: None, runtime })
            }
        }
    }

    pub(crate) fn root(&self) -> String {
        show(&self.root).to_string()
    }

    /// For a kustomization that this one names.
    pub(crate) fn below(&'a self, path: &str) -> Result<Self, String> {
        if path.is_empty() {
            return Err("new root cannot be empty".to_owned());
        }
        if let Ok(remote) = Remote::parse(path) {
            let earlier = self.chain().filter_map(|loader| loader.checkout.as_ref());
            for earlier in earlier {
                if earlier.remote.raw.starts_with(&remote.raw) {
                    return Err(format!(
                        "cycle detected: URI '{}' referenced by previous URI '{}'",
                        remote.raw, earlier.remote.raw
                    ));
                }
            }
            return Self::of_clone(remote, Some(self), self.runtime.clone());
        }
        if path.starts_with('/') {
            return Err(format!("new root '{path}' cannot be absolute"));
        }
        let root = folder(&joined(&self.root, path))?;
        if let Some(clone) = self.chain().find_map(|loader| loader.checkout.as_ref())
            && !root.starts_with(&clone.path)
        {
            return Err(format!(
                "security; bases in kustomizations found in cloned git repos must be within the repo, but base '{}' is \
                 outside '{}'",
                show(&root),
                show(&clone.path)
            ));
        }
        if let Some(visited) = self.chain().find(|loader| loader.root.starts_with(&root)) {
            return Err(format!(
                "cycle detected: candidate root '{}' contains visited root '{}'",
                show(&root),
                show(&visited.root)
            ));
        }
        Ok(Self {
            root,
            is_free: self.is_free,
            checkout: None,
            above: Some(self),
            runtime: self.runtime.clone(),
        })
    }

    /// This one and all above.
    fn chain(&'a self) -> impl Iterator<Item = &'a Self> {
        std::iter::successors(Some(self), |loader| loader.above)
    }

    /// Reads a file, or what is at an address.
    pub(crate) fn read(&self, path: &str) -> Result<Vec<u8>, Failure> {
        if download::is_url(path) {
            return self.runtime.block_on(download::fetch(path)).map_err(|error| match error {
                download::DownloadError::Status(..) if Remote::parse(path).is_err() => {
                    Failure::Refused(error.to_string())
                }
                _ => Failure::Other(error.to_string()),
            });
        }
        let asked = joined(&self.root, path);
        let found = resolve(&asked).map_err(Failure::Other)?;
        let fails = |why: String| Err(Failure::Other(why));
        if found.is_dir() {
            return fails(format!("'{}' must resolve to a file", show(&asked)));
        }
        if !self.is_free && !found.starts_with(&self.root) {
            return fails(format!("security; file '{}' is not in or below '{}'", show(&asked), self.root()));
        }
        std::fs::read(&found).or_else(|error| fails(format!("open {}: {error}", show(&found))))
    }

    fn of_clone(remote: Remote, above: Option<&'a Self>, runtime: Handle) -> Result<Self, String> {
        let clone = clone(remote, &runtime)?;
        let wanted = clone.path.join(&clone.remote.folder);
        let root = resolve(&wanted)?;
        if !root.is_dir() {
            return Err(format!("'{0}' refers to file '{0}'; expecting directory", show(&wanted)));
        }
        if !root.starts_with(&clone.path) {
            return Err(format!(
                "{:?} refers to directory outside of repo {:?}",
                wanted.display().to_string(),
                clone.path.display().to_string()
            ));
        }
        Ok(Self { root, is_free: false, checkout: Some(clone), above, runtime })
    }
}

/// A path from a folder, without detours, links as they are.
fn joined(root: &Path, path: &str) -> PathBuf {
    if path.starts_with('/') {
        return PathBuf::from(super::paths::clean(path));
    }
    PathBuf::from(super::paths::clean(&format!("{}/{path}", show(root))))
}

fn absolute(path: &str) -> Result<PathBuf, String> {
    let here = std::env::current_dir().map_err(|error| error.to_string())?;
    Ok(joined(&here, path))
}

fn clone(remote: Remote, runtime: &Handle) -> Result<Checkout, String> {
    let folder = tempfile::Builder::new().prefix("kustomize-").tempdir().map_err(|error| {
        format!("cannot create a temporary directory for {}: {error}", remote.repository())
    })?;
    let path = resolve(folder.path())?;
    let clone = Checkout { remote, path, _folder: folder };
    let repository = clone.remote.repository();
    let reference = if clone.remote.reference.is_empty() { "HEAD" } else { &clone.remote.reference };
    clone.git(runtime, &["init"])?;
    clone.git(runtime, &["remote", "add", "origin", &repository])?;
    clone.git(runtime, &["fetch", "--depth=1", "--", &repository, reference])?;
    clone.git(runtime, &["checkout", "FETCH_HEAD"])?;
    if clone.remote.submodules {
        clone.git(runtime, &["submodule", "update", "--init", "--recursive"])?;
    }
    Ok(clone)
}

impl Checkout {
    fn git(&self, runtime: &Handle, arguments: &[&str]) -> Result<(), String> {
        let shown = format!("git {}", arguments.join(" "));
        let mut command = Command::new("git");
        command.args(arguments).current_dir(&self.path).stdin(Stdio::null()).kill_on_drop(true);
        let limit = self.remote.timeout;
        let ended = runtime.block_on(async { tokio::time::timeout(limit, command.output()).await });
        let output = match ended {
            Err(_) => return Err(format!("hit {limit:?} timeout running '{shown}'")),
            Ok(Err(error)) if error.kind() == std::io::ErrorKind::NotFound => {
                return Err("no 'git' program on path".to_owned());
            }
            Ok(output) => output.map_err(|error| format!("failed to run '{shown}': {error}"))?,
        };
        if output.status.success() {
            return Ok(());
        }
        let said = [output.stdout, output.stderr].concat();
        Err(format!("failed to run '{shown}': {}: {}", String::from_utf8_lossy(&said), output.status))
    }
}
