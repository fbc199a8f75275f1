//! Which member a data directory belongs to, as a small text file in it.
//!
//! A member that begins a cluster needs none. One that joins is invited by the others: they know
//! it already when it starts for the first time, and its directory says so. Without that file an
//! empty directory would begin a cluster of its own.

use crate::disk::{Disk, sync_dir};
use crate::{MemberId, Peer, StoreError};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

/// What a member that joins was told by the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// Its own id.
    pub member: MemberId,
    /// The cluster.
    pub cluster: u64,
    /// Members that it can talk to until it knows all.
    pub peers: Vec<Peer>,
}

fn file(data_dir: &Path) -> PathBuf {
    data_dir.join("identity")
}

impl Identity {
    /// Writes the file into a data directory, which is created.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, data_dir: &Path) -> Result<(), StoreError> {
        self.write_to(&crate::disk::FileSystem, data_dir)
    }

    pub(crate) fn write_to(&self, disk: &dyn Disk, data_dir: &Path) -> Result<(), StoreError> {
        let (path, temporary) = (file(data_dir), data_dir.join("identity.new"));
        let failed = |source| StoreError::io("write", &path, source);
        disk.create_dir(data_dir).map_err(failed)?;
        let text = self.to_text();
        let file = disk.create(&temporary).map_err(failed)?;
        file.write_all_at(text.as_bytes(), 0).and_then(|()| file.sync()).map_err(failed)?;
        disk.rename(&temporary, &path).map_err(failed)?;
        sync_dir(disk, data_dir)
    }

    /// Reads the file, if there is one.
    pub(crate) fn read(disk: &dyn Disk, data_dir: &Path) -> Result<Option<Self>, StoreError> {
        let path = file(data_dir);
        let failed = |source| StoreError::io("read", &path, source);
        let file = match disk.open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(failed(error)),
        };
        let mut text = vec![0; usize::try_from(file.length().map_err(failed)?).unwrap_or(usize::MAX)];
        file.read_exact_at(&mut text, 0).map_err(failed)?;
        let identity = std::str::from_utf8(&text).ok().and_then(Self::from_text);
        identity.map(Some).ok_or_else(|| StoreError::corrupt(&path, "invalid line"))
    }

    fn to_text(&self) -> String {
        let mut text = format!("member {:x}\ncluster {:x}\n", self.member, self.cluster);
        for peer in &self.peers {
            writeln!(text, "peer {:x} {}", peer.id, peer.address).expect("a string takes everything");
        }
        text
    }

    fn from_text(text: &str) -> Option<Self> {
        let mut identity = Self::default();
        let number = |text: Option<&str>| u64::from_str_radix(text?, 16).ok();
        for line in text.lines() {
            let mut words = line.split(' ');
            match words.next()? {
                "member" => identity.member = number(words.next())?,
                "cluster" => identity.cluster = number(words.next())?,
                "peer" => {
                    let (id, address) = (number(words.next())?, words.next()?.to_owned());
                    identity.peers.push(Peer { id, address });
                }
                _ => return None,
            }
        }
        (identity.member != 0).then_some(identity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_survives_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let disk = crate::disk::FileSystem;
        assert_eq!(Identity::read(&disk, dir.path()).unwrap(), None);
        let identity = Identity {
            member: 0xfeed,
            cluster: 7,
            peers: vec![Peer { id: 1, address: "10.0.0.1:6443".to_owned() }],
        };
        identity.write(dir.path()).unwrap();
        assert_eq!(Identity::read(&disk, dir.path()).unwrap(), Some(identity));
        std::fs::write(file(dir.path()), "member zero").unwrap();
        let damaged = Identity::read(&disk, dir.path());
        assert!(matches!(damaged, Err(StoreError::Corrupt { .. })), "{damaged:?}");
    }
}
