//! Store membership outside Raft: the members' health, and which cluster replaces which.
//!
//! A restore or a recovery founds a *successor*: a cluster whose ID has the upper half of its predecessor's,
//! with a higher epoch. API servers exchange a [`Report`] every few seconds, also without a quorum, and keep
//! their view in a [`MemberFile`]. `kubeadm` reads both.

mod file;

use std::collections::BTreeMap;
use std::time::Duration;

use api::Status;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use serde::{Deserialize, Serialize};
use tonic::body::Body;
use tower::ServiceExt as _;

use crate::transport::{ClientFiles, grpc_channel};
use crate::verbs::Client;

pub use file::{MemberFile, finish_swap, incoming_directory};

/// Where members post their [`Report`], as JSON. Under this prefix, release 0.2 answers `Unimplemented` at
/// once, even while it waits for a quorum.
pub const EXCHANGE_PATH: &str = "/corten.raft.v1.RaftTransport/Report";
/// The non-resource URL at which users get an API server's [`Report`].
pub const REPORT_PATH: &str = "/store/members";

/// A member of the store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StoreMember {
    /// Its ID.
    pub id: u64,
    /// The name of its Node.
    pub name: String,
    /// `HOST:PORT` of its API server.
    pub address: String,
    /// Whether it has yet to catch up before it votes.
    pub is_learner: bool,
}

impl From<crate::members::Member> for StoreMember {
    fn from(member: crate::members::Member) -> Self {
        Self { id: member.id, name: member.name, address: member.address, is_learner: member.is_learner }
    }
}

/// A Raft cluster, as one member knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StoreCluster {
    /// The cluster ID; 0 if it is unknown.
    pub id: u64,
    /// When a restore or a recovery founded it, in milliseconds since 1970; otherwise 0.
    pub epoch: u64,
    /// The members.
    pub members: Vec<StoreMember>,
    /// Addresses of its predecessors' members that have not joined it.
    pub former_addresses: Vec<String>,
    /// Names of the members that were removed last.
    pub removed_names: Vec<String>,
    /// Whether it began as a separate copy of a backup. Its Nodes may still belong to the original.
    pub is_copy: bool,
}

impl StoreCluster {
    /// Whether both descend from the same `kubeadm init`.
    #[must_use]
    pub const fn is_related_to(&self, other: &Self) -> bool {
        self.id != 0 && other.id != 0 && self.id >> 32 == other.id >> 32
    }

    /// Whether this cluster replaces `other`.
    #[must_use]
    pub const fn succeeds(&self, other: &Self) -> bool {
        self.is_related_to(other) && self.id != other.id && self.epoch > other.epoch
    }

    /// The members that vote.
    pub fn voters(&self) -> impl Iterator<Item = &StoreMember> {
        self.members.iter().filter(|member| !member.is_learner)
    }

    /// The addresses of the members, then the former ones.
    pub fn addresses(&self) -> impl Iterator<Item = &String> {
        self.members.iter().map(|member| &member.address).chain(&self.former_addresses)
    }
}

/// A member's state, as an API server sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberHealth {
    /// It answers, and knows a leader.
    Healthy,
    /// It answers, and knows no leader.
    NoLeader,
    /// It does not answer, or its address belongs to another member now.
    Unreachable,
    /// It has not been probed yet.
    #[default]
    #[serde(other)]
    Unknown,
}

/// A member's own account of its host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MemberHost {
    /// Its API server's `gitVersion`; empty for release 0.2 or earlier, which reports nothing.
    pub version: String,
    /// Whether its store refuses writes for lack of disk space.
    pub is_disk_full: bool,
    /// Its own store quota in bytes, 0 for none; unset while it starts.
    pub quota: Option<u64>,
}

/// The store's size and its quota, in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct QuotaUsage {
    /// The smallest quota of any member; 0 for none.
    pub limit: u64,
    /// The size of all objects.
    pub used: u64,
    /// The namespace that uses the most; empty unless the quota is exceeded.
    pub largest_namespace: String,
    /// The size of that namespace's objects.
    pub largest_namespace_used: u64,
}

/// An API server's view of the store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Report {
    /// The ID of its member; 0 until the store is open.
    pub member: u64,
    /// The member's name.
    pub name: String,
    /// The member's `HOST:PORT`.
    pub address: String,
    /// The leader's ID; 0 without one.
    pub leader: u64,
    /// The index of the last Raft entry that the member has applied.
    pub applied: u64,
    /// Whether the API server has started. Only then does it replace its predecessor.
    pub is_serving: bool,
    /// Its cluster.
    pub cluster: StoreCluster,
    /// The health of each member, by ID.
    pub health: BTreeMap<u64, MemberHealth>,
    /// The hosts of the members that answer, by ID.
    pub hosts: BTreeMap<u64, MemberHost>,
    /// The store quota; only at [`REPORT_PATH`].
    pub quota: Option<QuotaUsage>,
    /// Digests of the server's encryption and ServiceAccount keys; only for a member that has yet to open its store.
    pub key_digests: Vec<String>,
}

impl Report {
    /// The health of the member with this ID.
    #[must_use]
    pub fn health_of(&self, id: u64) -> MemberHealth {
        self.health.get(&id).copied().unwrap_or_default()
    }

    /// How many more voters may fail; `None` if too few are reachable for a quorum.
    #[must_use]
    pub fn fault_tolerance(&self) -> Option<usize> {
        let reachable =
            self.cluster.voters().filter(|voter| self.health_of(voter.id) != MemberHealth::Unreachable);
        reachable.count().checked_sub(self.cluster.voters().count() / 2 + 1)
    }
}

/// An API server's response to [`exchange`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Its report. Any serving certificate of the CA can produce one, so it proves no succession.
    Report(Box<Report>),
    /// It runs release 0.2 or earlier, which neither reports nor follows a successor.
    EarlierRelease,
}

/// Sends `own` to the API server at `HOST:PORT`, with a member's certificate. An empty report only asks.
///
/// # Errors
/// The server does not answer in time, or refuses the certificate.
pub async fn exchange(
    address: &str,
    files: &ClientFiles,
    own: &Report,
    timeout: Duration,
) -> Result<Answer, Status> {
    let channel = grpc_channel(&format!("https://{address}"), files.clone()).map_err(Status::internal)?;
    let json = Bytes::from(serde_json::to_vec(own).map_err(Status::internal)?);
    let request = http::Request::post(EXCHANGE_PATH).body(Body::new(Full::new(json)));
    let request = request.map_err(Status::internal)?;
    let exchanging = async move {
        let response = channel.oneshot(request).await.map_err(unavailable)?;
        match tonic::Status::from_header_map(response.headers()) {
            Some(status) if status.code() == tonic::Code::Unimplemented => Ok(Answer::EarlierRelease),
            Some(status) => Err(unavailable(status.message())),
            None => {
                let status = response.status();
                let body = response.into_body().collect().await.map_err(unavailable)?;
                decode(status, &body.to_bytes()).map(|report| Answer::Report(Box::new(report)))
            }
        }
    };
    tokio::time::timeout(timeout, exchanging).await.map_err(unavailable)?
}

impl Client {
    /// The server's view of the store. It is served without a quorum too.
    ///
    /// # Errors
    /// The server refuses, uses an external etcd, or runs release 0.2 or earlier.
    pub async fn store_report(&self) -> Result<Report, Status> {
        let request = http::Request::get(REPORT_PATH).body(Body::empty()).map_err(Status::internal)?;
        let response = self.service().oneshot(request).await.map_err(unavailable)?;
        let status = response.status();
        let body = response.into_body().collect().await.map_err(unavailable)?;
        decode(status, &body.to_bytes())
    }
}

fn decode(status: http::StatusCode, body: &[u8]) -> Result<Report, Status> {
    if status.is_success() {
        return serde_json::from_slice(body).map_err(Status::internal);
    }
    let json = serde_json::from_slice::<serde_json::Value>(body).ok();
    Err(json.as_ref().and_then(Status::from_json).unwrap_or_else(|| unavailable(status)))
}

fn unavailable(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_relative_is_a_successor() {
        let cluster = |id: u64, epoch: u64| StoreCluster { id, epoch, ..StoreCluster::default() };
        let own = cluster(0x7_0000_0001, 5);
        for (case, other, expected) in [
            ("a later restore", cluster(0x7_0000_0002, 6), true),
            ("an earlier restore", cluster(0x7_0000_0002, 4), false),
            ("no order", cluster(0x7_0000_0002, 5), false),
            ("the same cluster", cluster(0x7_0000_0001, 6), false),
            ("another cluster with the same CA", cluster(0x8_0000_0002, 6), false),
        ] {
            assert_eq!(other.succeeds(&own), expected, "{case}");
        }
        assert!(!cluster(2, 6).succeeds(&StoreCluster::default()));
    }

    #[test]
    fn unreachable_voters_use_up_the_fault_tolerance() {
        for (voters, unreachable, expected) in [
            (1, 0, Some(0)),
            (2, 1, None),
            (3, 0, Some(1)),
            (3, 1, Some(0)),
            (4, 1, Some(0)),
            (5, 1, Some(1)),
        ] {
            let mut report = Report::default();
            let member = |id: u64| StoreMember { id, is_learner: id == voters, ..StoreMember::default() };
            report.cluster.members.extend((0..=voters).map(member));
            report.health.extend((0..unreachable).map(|id: u64| (id, MemberHealth::Unreachable)));
            assert_eq!(report.fault_tolerance(), expected, "{unreachable} of {voters}");
        }
    }
}
