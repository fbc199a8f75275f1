//! How a member's view of its cluster follows its store and the reports of others.

use client::membership::{MemberFile, Report, StoreCluster, StoreMember};

/// How many former addresses, and how many names of removed members, are kept.
const MAX_REMEMBERED: usize = 16;

/// How the sender of a report relates to this member.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Relation {
    /// Its cluster replaces this member's.
    Successor,
    /// It has a lower epoch, and must hear of this one.
    Behind,
    /// An equal, or a member of an unrelated cluster.
    Other,
}

/// Takes over the cluster ID and the members of the opened store. `now` is in milliseconds since 1970.
pub(super) fn follow(file: &mut MemberFile, id: u64, members: Vec<StoreMember>, now: u64) {
    if id != file.cluster.id {
        let new = StoreCluster { id, is_copy: file.cluster.is_copy, ..StoreCluster::default() };
        let before = std::mem::replace(&mut file.cluster, new);
        file.members_with_node.clear();
        if file.is_founding && !members.is_empty() {
            // Two founders whose clocks are behind must not get one epoch, or neither would yield. IDs are random.
            let without_clock = before.epoch.saturating_add(1 + (id & 0xffff));
            file.cluster.epoch = if now > before.epoch { now } else { without_clock };
            remember(&mut file.cluster.former_addresses, before.addresses());
        }
    }
    file.is_founding = false;
    // A member that joins has no list until its snapshot arrives.
    if members.is_empty() {
        return;
    }
    let before = std::mem::replace(&mut file.cluster.members, members);
    let StoreCluster { members, former_addresses, removed_names, .. } = &mut file.cluster;
    let is_member = |id: u64| members.iter().any(|member| member.id == id);
    remember(removed_names, before.iter().filter(|old| !is_member(old.id)).map(|old| &old.name));
    former_addresses.retain(|address| members.iter().all(|member| member.address != *address));
    file.members_with_node.retain(|id| is_member(*id));
}

/// Learns from the report of an authenticated member.
pub(super) fn merge(file: &mut MemberFile, other: &Report) -> Relation {
    // A store that is about to become the successor still has its predecessor's ID.
    if file.is_founding || !other.cluster.is_related_to(&file.cluster) {
        return Relation::Other;
    }
    if other.is_serving && other.cluster.succeeds(file.successor.as_ref().unwrap_or(&file.cluster)) {
        file.successor = Some(other.cluster.clone());
        return Relation::Successor;
    }
    let own = &mut file.cluster;
    let relation = if other.cluster.epoch < own.epoch { Relation::Behind } else { Relation::Other };
    if other.cluster.id == own.id {
        own.epoch = own.epoch.max(other.cluster.epoch);
        own.is_copy |= other.cluster.is_copy;
        if file.successor.is_some() && other.is_serving {
            own.members.clone_from(&other.cluster.members);
        }
        remember_former(own, other.cluster.former_addresses.iter());
    } else if relation == Relation::Behind {
        remember_former(own, other.cluster.addresses().chain([&other.address]));
    }
    relation
}

/// Whether both clusters continue the same predecessor, so that each may have acknowledged writes since.
pub(super) fn is_rival(own: &StoreCluster, successor: &StoreCluster) -> bool {
    let has = |address: &String| successor.members.iter().any(|member| member.address == *address);
    // A successor with one of this cluster's members may have been founded from it.
    own.epoch > 0
        && own.former_addresses.iter().any(has)
        && !own.members.iter().any(|member| has(&member.address))
}

fn remember_former<'a>(cluster: &mut StoreCluster, addresses: impl Iterator<Item = &'a String>) {
    let StoreCluster { members, former_addresses, .. } = cluster;
    // Filling only free places keeps two members from pushing each other's entries out for ever.
    let free = MAX_REMEMBERED.saturating_sub(former_addresses.len());
    let is_new = |address: &&String| {
        !former_addresses.contains(address) && members.iter().all(|member| member.address != **address)
    };
    let new: Vec<&String> = addresses.filter(is_new).take(free).collect();
    remember(former_addresses, new.into_iter());
}

/// Puts the entries that `list` lacks at its front.
fn remember<'a>(list: &mut Vec<String>, entries: impl Iterator<Item = &'a String>) {
    let mut new: Vec<String> = Vec::new();
    for entry in entries {
        if !entry.is_empty() && !list.contains(entry) && !new.contains(entry) {
            new.push(entry.clone());
        }
    }
    new.append(list);
    new.truncate(MAX_REMEMBERED);
    *list = new;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(ids: &[u64]) -> Vec<StoreMember> {
        let member = |id: &u64| StoreMember {
            id: *id,
            name: format!("cp{id}"),
            address: format!("a{id}"),
            is_learner: false,
        };
        ids.iter().map(member).collect()
    }

    fn file(id: u64, epoch: u64, ids: &[u64]) -> MemberFile {
        let cluster = StoreCluster { id, epoch, members: members(ids), ..StoreCluster::default() };
        MemberFile { cluster, ..MemberFile::default() }
    }

    fn report(id: u64, epoch: u64, is_serving: bool) -> Report {
        Report {
            is_serving,
            address: "a9".to_owned(),
            cluster: file(id, epoch, &[9]).cluster,
            ..Report::default()
        }
    }

    #[test]
    fn a_founder_outranks_its_predecessor_and_probes_those_who_have_not_joined() {
        let mut founder = MemberFile { is_founding: true, ..file(1, 500, &[1, 2, 3]) };
        follow(&mut founder, 2, members(&[1]), 100);
        assert_eq!(
            (founder.cluster.epoch, founder.is_founding),
            (503, false),
            "despite a clock that is behind"
        );
        assert_eq!(founder.cluster.former_addresses, ["a2", "a3"]);
        follow(&mut founder, 2, members(&[1, 3]), 200);
        assert_eq!(founder.cluster.former_addresses, ["a2"]);
        follow(&mut founder, 2, members(&[1]), 900);
        assert_eq!(founder.cluster.removed_names, ["cp3"]);
        assert_eq!(founder.cluster.epoch, 503);
    }

    #[test]
    fn nothing_else_founds_a_successor() {
        for (case, is_founding, id, ids) in [
            ("a store that was replaced by hand", false, 2, vec![1]),
            ("a recovery that did not happen", true, 1, vec![1]),
            ("a member without data", true, 2, vec![]),
        ] {
            let mut own = MemberFile { is_founding, ..file(1, 0, &[1, 2]) };
            follow(&mut own, id, members(&ids), 100);
            assert_eq!((own.cluster.epoch, own.cluster.former_addresses.len()), (0, 0), "{case}");
        }
    }

    #[test]
    fn a_copy_stays_one_through_a_recovery_and_on_members_that_join() {
        let mut own = MemberFile::default();
        own.cluster.is_copy = true;
        follow(&mut own, 1, members(&[1]), 100);
        own.is_founding = true;
        follow(&mut own, 2, members(&[1]), 200);
        let mut joined = file(2, 0, &[1, 2]);
        merge(&mut joined, &Report { cluster: own.cluster, ..Report::default() });
        assert_eq!((joined.cluster.epoch, joined.cluster.is_copy), (200, true));
    }

    #[test]
    fn only_a_serving_successor_supersedes() {
        for (case, other, relation, epoch, former) in [
            ("a successor", report(2, 9, true), Relation::Successor, 5, 0),
            ("one that may never start", report(2, 9, false), Relation::Other, 5, 0),
            ("a predecessor", report(2, 1, true), Relation::Behind, 5, 1),
            ("a peer that knows the epoch", report(1, 9, true), Relation::Other, 9, 0),
            ("a peer that has just joined", report(1, 0, false), Relation::Behind, 5, 0),
            ("an unrelated cluster", report(1 << 32, 9, true), Relation::Other, 5, 0),
            ("kubeadm", Report::default(), Relation::Other, 5, 0),
        ] {
            let mut own = file(1, 5, &[1]);
            assert_eq!(merge(&mut own, &other), relation, "{case}");
            assert_eq!(own.successor.is_some(), relation == Relation::Successor, "{case}");
            assert_eq!((own.cluster.epoch, own.cluster.former_addresses.len()), (epoch, former), "{case}");
        }
    }

    #[test]
    fn the_latest_of_several_successors_counts() {
        let mut own = file(1, 0, &[1]);
        for (id, epoch) in [(2, 5), (3, 9), (4, 7)] {
            merge(&mut own, &report(id, epoch, true));
        }
        assert_eq!(own.successor.map(|successor| successor.id), Some(3));
    }

    #[test]
    fn one_of_two_separate_recoveries_yields_and_knows_its_rival() {
        let before = file(1, 500, &[1, 2, 3]);
        let [one, other] = [(7, 1), (8, 2)].map(|(id, member)| {
            let mut founder = MemberFile { is_founding: true, ..before.clone() };
            follow(&mut founder, id, members(&[member]), 100);
            founder.cluster
        });
        assert!(other.succeeds(&one), "despite two clocks that are behind");
        assert!(is_rival(&one, &other) && !is_rival(&before.cluster, &other));
    }

    #[test]
    fn the_later_of_two_recoveries_wins_soon_after_their_predecessor() {
        let [earlier, later] = [(900, 600), (2, 700)].map(|(id, now)| {
            let mut founder = MemberFile { is_founding: true, ..file(1, 500, &[1, 2, 3]) };
            follow(&mut founder, id, members(&[1]), now);
            founder.cluster.epoch
        });
        assert_eq!((earlier, later), (600, 700));
    }

    #[test]
    fn a_successor_that_a_fellow_member_founded_is_no_rival() {
        let mut away = file(2, 500, &[1, 2]).cluster;
        away.former_addresses = vec!["a3".to_owned()];
        assert!(!is_rival(&away, &file(3, 900, &[1, 3]).cluster));
        assert!(is_rival(&away, &file(3, 900, &[3]).cluster));
    }
}
