//! The members of the embedded store, from an API server's `/store/members`.

use std::collections::BTreeMap;

use api::metav1::ObjectMeta;
use api::types::core::v1::Node;
use serde::Deserialize;

use crate::command::kubectl;
use crate::finding::{Finding, Link};
use crate::object_ref::ObjectRef;
use crate::reason::Reason;
use crate::report::abridged;
use crate::snapshot::{Request, Snapshot};

const PATH: &str = "/store/members";
pub(super) const RECOVERY: &str = "start the other control planes. If most of them are lost for good, run on \
    a surviving one: kubeadm members recover";

/// The fields of `client::membership::Report` that rules read.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Store {
    /// The ID of the member that answered.
    member: u64,
    leader: u64,
    pub(super) cluster: Members,
    health: BTreeMap<u64, String>,
    pub(super) hosts: BTreeMap<u64, Host>,
    quota: Option<Quota>,
}

/// In bytes.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Quota {
    limit: u64,
    used: u64,
    largest_namespace: String,
    largest_namespace_used: u64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Members {
    pub(super) members: Vec<Member>,
    /// 0 unless a restore or a recovery founded the cluster.
    epoch: u64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Member {
    pub(super) id: u64,
    pub(super) name: String,
    address: String,
    is_learner: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Host {
    /// Empty for release 0.2 or earlier.
    pub(super) version: String,
    is_disk_full: bool,
}

impl Member {
    /// Its name, or else its ID as kubeadm prints it.
    fn label(&self) -> String {
        if self.name.is_empty() { format!("{:x}", self.id) } else { self.name.clone() }
    }

    pub(super) fn node(&self) -> ObjectRef {
        ObjectRef::new::<Node>("", &self.label())
    }
}

impl Store {
    pub(super) fn read(snapshot: &Snapshot) -> Option<Self> {
        let status = match snapshot.document(Request::Document(PATH.to_owned())) {
            Ok(store) => return Some(store),
            Err(status) => status,
        };
        let why = match status.reason {
            api::Reason::Forbidden => format!("not allowed to get {PATH}"),
            api::Reason::NotFound => {
                "the API server uses an external etcd, or is too old to report them".to_owned()
            }
            _ => status.message,
        };
        snapshot.skip("the store's members", &why);
        None
    }

    /// Whether the answering member can reach too few voters, or knows no leader.
    pub(super) fn lacks_quorum(&self) -> bool {
        self.leader == 0 || self.fault_tolerance().is_none()
    }

    pub(super) fn no_quorum(&self) -> Link {
        let (reachable, voters) = self.voters();
        let (says, remedy) = match self.fault_tolerance() {
            None => (format!("only {reachable} of {voters} voters can be reached"), RECOVERY),
            Some(_) => (
                format!("{reachable} of {voters} voters can be reached, but they have no leader"),
                "check the network between the control planes and their disks; on each, run: kubeadm members list",
            ),
        };
        Finding::failing(Reason::NoQuorum, format!("(the store) has no quorum: {says}"))
            .details(self.unreachable_members())
            .remedy(remedy)
            .inspect(kubectl!("", "get --raw", PATH))
            .about(reference())
    }

    fn is_unreachable(&self, member: &Member) -> bool {
        self.health.get(&member.id).is_some_and(|health| health == "Unreachable")
    }

    fn is_full(&self, member: &Member) -> bool {
        self.hosts.get(&member.id).is_some_and(|host| host.is_disk_full)
    }

    /// The number of reachable voters, and of all voters.
    fn voters(&self) -> (usize, usize) {
        let voters = || self.cluster.members.iter().filter(|member| !member.is_learner);
        (voters().filter(|member| !self.is_unreachable(member)).count(), voters().count())
    }

    fn fault_tolerance(&self) -> Option<usize> {
        let (reachable, voters) = self.voters();
        reachable.checked_sub(voters / 2 + 1)
    }

    fn unreachable_members(&self) -> Option<String> {
        let lost = self.cluster.members.iter().filter(|member| self.is_unreachable(member));
        let names: Vec<String> =
            lost.map(|member| format!("{} at {}", member.label(), member.address)).collect();
        (!names.is_empty()).then(|| format!("unreachable: {}", abridged(names)))
    }

    /// A single control plane is a choice, and a learner is about to add a vote.
    fn no_fault_tolerance(&self) -> Option<Link> {
        let (reachable, voters) = self.voters();
        let is_growing =
            self.cluster.members.iter().any(|member| member.is_learner && !self.is_unreachable(member));
        if voters < 2 || self.fault_tolerance() != Some(0) || (is_growing && reachable == voters) {
            return None;
        }
        let remedy = if reachable < voters {
            "restart no control plane until the unreachable members are back or replaced; see: kubeadm members list"
        } else {
            "join a third control plane with the output of: kubeadm token create --print-join-command --control-plane"
        };
        let says = format!(
            "(the store) has no fault tolerance: {reachable} of {voters} voters can be reached, and one more \
             failure stops the API"
        );
        let finding = Finding::failing(Reason::NoFaultTolerance, says).details(self.unreachable_members());
        Some(finding.remedy(remedy).about(reference()))
    }

    fn exceeded_quota(&self) -> Option<Link> {
        let quota = self.quota.as_ref().filter(|quota| (1..=quota.used).contains(&quota.limit))?;
        let says = format!(
            "(the store) has reached its quota of {} MiB, and refuses writes that add to it",
            quota.limit >> 20
        );
        let largest = (!quota.largest_namespace.is_empty()).then(|| {
            let (name, size) = (&quota.largest_namespace, quota.largest_namespace_used >> 20);
            format!("the largest namespace is {name}, with {size} of {} MiB", quota.used >> 20)
        });
        let finding = Finding::failing(Reason::StoreQuotaExceeded, says).details(largest).remedy(
            "delete objects, and writes resume by themselves; a ResourceQuota keeps a namespace from filling the \
             store again. For more room, give every API server more memory, or a larger --store-quota",
        );
        Some(finding.about(reference()))
    }

    fn member_fault(&self, snapshot: &Snapshot, member: &Member) -> Option<Link> {
        if !self.is_unreachable(member) {
            return self.is_full(member).then(|| full_disk().about(member.node()));
        }
        if let Some(link) = diverged(snapshot, member) {
            return Some(link);
        }
        let remedy = match self.fault_tolerance() {
            None => RECOVERY.to_owned(),
            Some(_) => format!(
                "start the host, or run there: systemctl restart kube-apiserver. If it does not stay up, as when its \
                 store has diverged, see there: journalctl -u kube-apiserver. If it is lost for good, delete its \
                 Node, or run on another control plane: kubeadm members remove {}",
                member.label()
            ),
        };
        let says = format!("has a store member that is unreachable at {}", member.address);
        Some(Finding::failing(Reason::StoreMemberUnreachable, says).remedy(remedy).about(member.node()))
    }
}

/// The object that stands for the whole store.
pub(super) fn reference() -> ObjectRef {
    ObjectRef::of_kind("v1", "ComponentStatus", "", "etcd-0")
}

/// Whether `/readyz`, which every user may read, fails this check.
pub(super) fn fails_check(snapshot: &Snapshot, check: &str) -> bool {
    readiness_error(snapshot).is_some_and(|error| error.contains(&format!("[-]{check} failed")))
}

/// The message of a failed request for `/readyz`.
pub(super) fn readiness_error(snapshot: &Snapshot) -> Option<String> {
    snapshot.body(Request::Document("/readyz".to_owned())).err().map(|status| status.message)
}

pub(super) fn faults(snapshot: &Snapshot) -> Vec<Link> {
    // The remedies of the other faults restart the only process that still has the data.
    if fails_check(snapshot, "store-files") {
        return vec![lost_files().about(reference())];
    }
    let Some(store) = Store::read(snapshot) else { return blocking_disks(snapshot) };
    let mut links = member_faults(snapshot, |_| true);
    // Not `lacks_quorum`: a server that answers API requests and knows no leader is in an election.
    if store.voters().1 > 0 && store.fault_tolerance().is_none() {
        links.push(store.no_quorum());
    }
    links.extend(store.no_fault_tolerance());
    links.extend(store.exceeded_quota());
    links
}

pub(super) fn member_faults(snapshot: &Snapshot, is_wanted: impl Fn(&Member) -> bool) -> Vec<Link> {
    let Some(store) = Store::read(snapshot) else { return Vec::new() };
    let members = store.cluster.members.iter().filter(|member| is_wanted(member));
    let rival =
        |member: &Member| if store.cluster.epoch > 0 { replaced_rival(snapshot, member) } else { None };
    members.flat_map(|member| [store.member_fault(snapshot, member), rival(member)]).flatten().collect()
}

/// An API server's Events about its host have the Node's name as their UID.
fn host(member: &Member) -> ObjectMeta {
    let (namespace, uid) = (Some("default".to_owned()), Some(member.name.clone()));
    ObjectMeta { namespace, uid, ..ObjectMeta::default() }
}

/// The Event names the member's ID, which a host that has joined again no longer has.
fn diverged(snapshot: &Snapshot, member: &Member) -> Option<Link> {
    let id = format!("member {:x} ", member.id);
    snapshot.warning(&host(member), &["StoreMemberDiverged"]).filter(|message| message.contains(&id))?;
    let says =
        "has a store member that has stopped, because it has acknowledged writes that most members lack";
    let finding = Finding::failing(Reason::StoreMemberDiverged, says).remedy(
        "to keep its writes and drop the others' new ones, stop kube-apiserver on the other control planes, run \
         kubeadm members recover on this one, and start them again. To drop its writes, run kubeadm reset on it, \
         and join it again",
    );
    Some(finding.about(member.node()))
}

fn replaced_rival(snapshot: &Snapshot, member: &Member) -> Option<Link> {
    let message = snapshot.warning(&host(member), &["StoreRivalReplaced"])?;
    let finding = Finding::failing(Reason::StoreRivalReplaced, "has a store whose writes the cluster lacks")
        .details(Some(message.to_owned()))
        .remedy(
            "if you do not need those writes, delete that directory. To go back to them, stop kube-apiserver on all \
             control planes, put that directory in the place of the store, and run there: kubeadm members recover",
        );
    Some(finding.about(member.node()))
}

/// The full disks that make writes fail: the leader's, and that of the server that answers.
pub(crate) fn blocking_disks(snapshot: &Snapshot) -> Vec<Link> {
    let Some(store) = Store::read(snapshot) else {
        return Vec::from_iter(fails_check(snapshot, "store-disk").then(|| full_disk().about(reference())));
    };
    let members = store.cluster.members.iter();
    members
        .filter(|member| [store.leader, store.member].contains(&member.id) && store.is_full(member))
        .map(|member| full_disk().about(member.node()))
        .collect()
}

fn lost_files() -> Finding {
    let says = "(the store) refuses writes: this API server's files were deleted, moved, overwritten or covered by a mount";
    Finding::failing(Reason::StoreUnavailable, says).remedy(
        "do not restart it yet. Run on its host: kubeadm backup /root/rescue.backup. After a move or a mount, \
         undo that, and writes resume. Otherwise run: kubeadm restore /root/rescue.backup. With other healthy \
         control planes, restart it instead",
    )
}

fn full_disk() -> Finding {
    Finding::failing(Reason::StoreDiskFull, "has a full disk, so its store member refuses writes").remedy(
        "free space on that control plane, and writes resume by themselves; see: df -h /var/lib/corten. Old \
         backups and store.before-* directories are there too",
    )
}
