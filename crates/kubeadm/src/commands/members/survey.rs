//! Asks every known member of the store for its report, before a command changes the membership.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use client::membership::{self, Answer, MemberFile, Report, StoreCluster, StoreMember};
use client::{Client, ClientFiles, Material, Session, Trust};
use daemon::{Clock as _, SystemClock};
use futures::future::join_all;

use crate::host::{self, Host, SHARED_CACHE};
use crate::pki::{Folder, STORE_CLIENT};

const TIMEOUT: Duration = Duration::from_secs(5);

/// The members that answered.
#[derive(Clone, Debug, Default)]
pub(crate) struct Survey {
    /// The cluster that was asked, with the highest epoch and all addresses that the answers named.
    pub(crate) cluster: StoreCluster,
    /// The answer of this host's API server.
    pub(crate) own: Option<Answer>,
    /// The others' answers, by address.
    pub(crate) others: BTreeMap<String, Answer>,
}

impl Survey {
    /// Asks the addresses of `cluster`, then those that the answers add. With a cluster ID of 0, the first
    /// report decides which cluster is meant.
    pub(crate) async fn take(cluster: StoreCluster, files: &ClientFiles) -> Self {
        let mut survey = Self { cluster, ..Self::default() };
        let (mut asked, empty) = (Vec::<String>::new(), Report::default());
        for _ in 0..2 {
            let new: Vec<String> =
                survey.cluster.addresses().filter(|address| !asked.contains(address)).cloned().collect();
            let answers =
                join_all(new.iter().map(|address| membership::exchange(address, files, &empty, TIMEOUT)))
                    .await;
            for (address, answer) in new.iter().zip(answers) {
                if let Ok(answer) = answer {
                    survey.add(address, answer);
                }
            }
            asked.extend(new);
        }
        survey
    }

    fn add(&mut self, address: &str, answer: Answer) {
        if let Answer::Report(report) = &answer {
            let cluster = &mut self.cluster;
            if cluster.id == 0 {
                cluster.id = report.cluster.id;
            }
            if !report.cluster.is_related_to(cluster) {
                return;
            }
            cluster.epoch = cluster.epoch.max(report.cluster.epoch);
            for address in report.cluster.addresses() {
                if !cluster.addresses().any(|known| known == address) {
                    cluster.former_addresses.push(address.clone());
                }
            }
        }
        if is_local(address) {
            self.own = Some(answer);
        } else {
            self.others.insert(address.to_owned(), answer);
        }
    }

    /// Whether this host has the address of a present or former member.
    pub(crate) fn includes_this_host(&self) -> bool {
        self.cluster.addresses().any(|address| is_local(address))
    }

    /// The report of this host's API server.
    pub(crate) fn own_report(&self) -> Option<&Report> {
        self.own.as_ref().and_then(report)
    }

    /// The reports of the other hosts.
    pub(crate) fn reports(&self) -> impl Iterator<Item = &Report> {
        self.others.values().filter_map(report)
    }

    /// The other hosts whose answer passes `filter`, for a message.
    pub(crate) fn answering(&self, filter: impl Fn(&Answer) -> bool) -> Vec<String> {
        let describe = |(address, answer): (&String, &Answer)| {
            let listed = self.cluster.members.iter().find(|member| member.address == *address);
            let name = report(answer).map(|report| &report.name).or(listed.map(|member| &member.name));
            label(name.map_or("", String::as_str), address)
        };
        self.others.iter().filter(|(_, answer)| filter(answer)).map(describe).collect()
    }

    /// The members on other hosts that did not answer.
    pub(crate) fn silent(&self) -> impl Iterator<Item = &StoreMember> {
        let members = self.cluster.members.iter();
        members.filter(move |member| !is_local(&member.address) && !self.others.contains_key(&member.address))
    }

    /// A sentence about the silent members, if there are any.
    pub(crate) fn silence_warning(&self) -> Option<String> {
        let silent: Vec<String> = self.silent().map(|member| label(&member.name, &member.address)).collect();
        (!silent.is_empty()).then(|| {
            format!(
                "No answer from {}. A member that returns moves its data aside and joins this host; one of \
                 release 0.2 or earlier must be reset before it returns. Do not go on if one of them was recovered \
                 or restored too: both would accept writes until they meet, and the one that was first by its own \
                 clock would then lose them.",
                silent.join(", ")
            )
        })
    }
}

fn report(answer: &Answer) -> Option<&Report> {
    match answer {
        Answer::Report(report) => Some(&**report),
        Answer::EarlierRelease => None,
    }
}

fn is_local(address: &str) -> bool {
    address.parse::<SocketAddr>().is_ok_and(|address| host::has_address(address.ip()))
}

/// A member in a message.
pub(crate) fn label(name: &str, address: &str) -> String {
    if name.is_empty() { address.to_owned() } else { format!("{name} ({address})") }
}

/// A member's credentials from a PKI directory. The certificate is issued there if it is missing.
pub(crate) fn credentials(pki: &Path) -> anyhow::Result<ClientFiles> {
    let read = |name: &str| {
        let path = pki.join(name);
        fs::read(&path).map(Material::Bytes).with_context(|| format!("cannot read {}", path.display()))
    };
    let trust = Trust::Authority(read("ca.crt")?);
    let (certificate, key) = (format!("{STORE_CLIENT}.crt"), format!("{STORE_CLIENT}.key"));
    if !pki.join(&certificate).exists() {
        let (folder, now) = (Folder::new(pki), SystemClock.now());
        folder.ensure_store_client(&folder.authority(now)?, now)?;
    }
    Ok(ClientFiles { trust, identity: Some((read(&certificate)?, read(&key)?)), server_name: None })
}

/// The member's file of a data directory. Like the API server, this takes a damaged one for none.
pub(crate) fn member_file(data_dir: &Path) -> anyhow::Result<Option<MemberFile>> {
    match MemberFile::read(data_dir) {
        Err(error) if error.kind() == std::io::ErrorKind::InvalidData => Ok(None),
        read => read.with_context(|| format!("cannot read {}", data_dir.join(MemberFile::NAME).display())),
    }
}

/// This host's cluster. A member of release 0.2 keeps no file, so its API server is asked, and
/// then the kubelet's list; the ID is 0 in these cases.
pub(crate) async fn own_cluster(host: &Host) -> anyhow::Result<StoreCluster> {
    if let Some(file) = member_file(&host.data)? {
        return Ok(file.successor.unwrap_or(file.cluster));
    }
    let listed = async {
        let session = Session::from_file(&host.kubeconfig("super-admin.conf"))?;
        anyhow::Ok(Client::new(&session, "kubeadm")?.members().await?)
    };
    let members = match tokio::time::timeout(TIMEOUT, listed).await {
        Ok(Ok(members)) => members.into_iter().map(StoreMember::from).collect(),
        _ => {
            let lists = [Path::new(SHARED_CACHE).join("api-servers"), host.api_servers()];
            let text = lists.iter().find_map(|path| fs::read_to_string(path).ok()).unwrap_or_default();
            let member =
                |address: &str| StoreMember { address: address.to_owned(), ..StoreMember::default() };
            text.lines().filter_map(|line| line.strip_prefix("https://")).map(member).collect()
        }
    };
    Ok(StoreCluster { members, ..StoreCluster::default() })
}

#[cfg(test)]
pub(crate) mod fixtures {
    use super::*;

    /// A member at an address that no host has, except that 1 is this host.
    pub(crate) fn member(id: u64) -> StoreMember {
        let address = if id == 1 { "127.0.0.1:6443".to_owned() } else { format!("198.51.100.{id}:6443") };
        StoreMember { id, name: format!("cp{id}"), address, is_learner: false }
    }

    /// A survey of `size` members. An answer is a member's ID with its leader, or `None` for release 0.2.
    pub(crate) fn survey(size: u64, answers: &[(u64, Option<u64>)]) -> Survey {
        let cluster =
            StoreCluster { id: 7, members: (1..=size).map(member).collect(), ..StoreCluster::default() };
        let mut survey = Survey { cluster: cluster.clone(), ..Survey::default() };
        for &(id, leader) in answers {
            let StoreMember { name, address, .. } = member(id);
            let answer = leader.map_or(Answer::EarlierRelease, |leader| {
                let cluster = cluster.clone();
                Answer::Report(Box::new(Report {
                    member: id,
                    name,
                    leader,
                    applied: id,
                    cluster,
                    ..Report::default()
                }))
            });
            survey.add(&address, answer);
        }
        survey
    }
}

#[cfg(test)]
mod tests {
    use super::fixtures::{member, survey};
    use super::*;

    #[test]
    fn answers_add_members_unless_they_are_of_an_unrelated_cluster() {
        let mut found = survey(3, &[(1, Some(0))]);
        let answer = |id: u64, epoch: u64| {
            let cluster = StoreCluster { id, epoch, members: vec![member(9)], ..StoreCluster::default() };
            Answer::Report(Box::new(Report { cluster, ..Report::default() }))
        };
        found.add(&member(2).address, answer(8, 5));
        found.add(&member(3).address, answer(1 << 32, 6));
        assert_eq!((found.cluster.id, found.cluster.epoch), (7, 5));
        assert_eq!(found.cluster.former_addresses, [member(9).address]);
        assert_eq!(found.silent().map(|member| member.id).collect::<Vec<_>>(), [3]);
    }
}
