//! Store administration: members, snapshots and revision history.
//!
//! The API server serves the part of etcd's API that this takes on its own port.

use api::Status;
use bytes::Bytes;
use wire::etcd::etcdserverpb as pb;
use wire::etcd::etcdserverpb::cluster_client::ClusterClient;
use wire::etcd::etcdserverpb::maintenance_client::MaintenanceClient;
use wire::history::RevisionAtRequest;
use wire::history::history_client::HistoryClient;

use crate::verbs::{Client, of_grpc};

/// One API server's member of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its id.
    pub id: u64,
    /// Its host's name.
    pub name: String,
    /// `HOST:PORT` of its API server.
    pub address: String,
    /// Whether it has yet to catch up before it votes.
    pub is_learner: bool,
}

/// The status of the member that serves a connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberStatus {
    /// Its id.
    pub member: u64,
    /// The leader that it knows; 0 if there is none.
    pub leader: u64,
    /// The size of its state on disk in bytes.
    pub size: u64,
    /// How many changes of the log it has applied.
    pub applied: u64,
    /// Its alarms and errors.
    pub errors: Vec<String>,
}

fn member(member: pb::Member) -> Member {
    let url = member.peer_ur_ls.into_iter().next().unwrap_or_default();
    let address = url.split_once("://").map_or(url.as_str(), |(_, place)| place).to_owned();
    Member { id: member.id, name: member.name, address, is_learner: member.is_learner }
}

fn members(found: Vec<pb::Member>) -> Vec<Member> {
    found.into_iter().map(member).collect()
}

impl Client {
    /// The members of the store.
    ///
    /// # Errors
    /// The server's status; `ServiceUnavailable` with an external etcd.
    pub async fn members(&self) -> Result<Vec<Member>, Status> {
        let mut cluster = ClusterClient::new(self.service());
        let response = cluster.member_list(pb::MemberListRequest { linearizable: false }).await;
        response.map(|response| members(response.into_inner().members)).map_err(|status| of_grpc(&status))
    }

    /// Removes a member for good.
    ///
    /// # Errors
    /// The server's status: there is no such member, or it is the last.
    pub async fn remove_member(&self, id: u64) -> Result<Vec<Member>, Status> {
        let mut cluster = ClusterClient::new(self.service());
        let response = cluster.member_remove(pb::MemberRemoveRequest { id }).await;
        response.map(|response| members(response.into_inner().members)).map_err(|status| of_grpc(&status))
    }

    /// The status of this server's member.
    ///
    /// # Errors
    /// The server's status.
    pub async fn member_status(&self) -> Result<MemberStatus, Status> {
        let mut maintenance = MaintenanceClient::new(self.service());
        let response = maintenance.status(pb::StatusRequest {}).await.map_err(|status| of_grpc(&status))?;
        let response = response.into_inner();
        Ok(MemberStatus {
            member: response.header.map_or(0, |header| header.member_id),
            leader: response.leader,
            size: u64::try_from(response.db_size).unwrap_or(0),
            applied: response.raft_applied_index,
            errors: response.errors,
        })
    }

    /// The newest revision at a time of day, in milliseconds since 1970.
    ///
    /// # Errors
    /// The server's status: `Expired` if that revision has been compacted.
    pub async fn revision_at(&self, time: u64) -> Result<u64, Status> {
        let response = HistoryClient::new(self.service()).revision_at(RevisionAtRequest { time }).await;
        response.map(|response| response.into_inner().revision).map_err(|status| of_grpc(&status))
    }

    /// Takes a backup of the store; `take` gets its bytes in order, and how many are left.
    ///
    /// # Errors
    /// The server's status, or what `take` has to say.
    pub async fn backup(
        &self,
        mut take: impl FnMut(Bytes, u64) -> std::io::Result<()>,
    ) -> Result<(), Status> {
        let mut maintenance = MaintenanceClient::new(self.service());
        let parts = maintenance.snapshot(pb::SnapshotRequest {}).await.map_err(|status| of_grpc(&status))?;
        let mut parts = parts.into_inner();
        while let Some(part) = parts.message().await.map_err(|status| of_grpc(&status))? {
            take(part.blob, part.remaining_bytes).map_err(Status::internal)?;
        }
        Ok(())
    }
}
