//! Certificates that have expired, or that are so close to it that their renewal must have failed.

use api::types::core::v1::{ConfigMap, Node};
use component_rules::typed::{at, entries, lookup};
use jiff::Timestamp;

use crate::finding::{Finding, Link};
use crate::object_ref::{Kind as _, ObjectRef};
use crate::reason::Reason;
use crate::report::abridged;
use crate::snapshot::Snapshot;

/// The first expiry among a host's certificates, which `kubeadm monitor` publishes.
const ANNOTATION: &str = "corten.dev/certificates-expire";
const DAY: i64 = 86_400;
/// Seconds before its expiry from which a certificate is reported.
const NOTICE: i64 = 7 * DAY;
const NOTICE_FOR_AUTHORITY: i64 = 90 * DAY;
/// Seconds that a new Node gets to publish the annotation.
const FIRST_REPORT: i64 = 300;

/// A certificate's validity, in Unix time.
#[derive(Clone, Copy)]
struct Validity {
    start: i64,
    end: i64,
}

impl Validity {
    fn of_each(pem: &[u8]) -> Vec<Self> {
        let blocks = x509_parser::pem::Pem::iter_from_buffer(pem).map_while(Result::ok);
        let parse = |block: x509_parser::pem::Pem| {
            let certificate = block.parse_x509().ok()?;
            let validity = certificate.validity();
            Some(Self { start: validity.not_before.timestamp(), end: validity.not_after.timestamp() })
        };
        blocks.filter_map(parse).collect()
    }

    /// A short-lived certificate is reported only in the last twentieth of its lifetime.
    fn fault(self, snapshot: &Snapshot, subject: &str, notice: i64) -> Option<Finding> {
        let end = Timestamp::from_second(self.end).ok()?;
        fault(snapshot, subject, end, notice.min((self.end - self.start) / 20))
    }
}

fn fault(snapshot: &Snapshot, subject: &str, end: Timestamp, notice: i64) -> Option<Finding> {
    let (left, time) = (end.as_second() - snapshot.now.as_second(), api::time::format(end));
    if left < 0 {
        return Some(Finding::failing(
            Reason::CertificateExpired,
            format!("has {subject} that expired at {time}"),
        ));
    }
    (left < notice).then(|| {
        Finding::failing(Reason::CertificateExpiring, format!("has {subject} that expires at {time}"))
    })
}

/// The cluster's CA. During a rotation the bundle also has its successor, which counts.
pub(super) fn authority(snapshot: &Snapshot) -> Option<Link> {
    let map = snapshot.get::<ConfigMap>("kube-system", "kube-root-ca.crt");
    let map = map.inspect_err(|status| snapshot.skip("the cluster's CA", &status.message)).ok()??;
    let bundle = Validity::of_each(lookup(at!(map.data), "ca.crt")?.as_bytes());
    let last = bundle.into_iter().max_by_key(|validity| validity.end)?;
    let finding = last.fault(snapshot, "a cluster CA", NOTICE_FOR_AUTHORITY)?;
    Some(finding.remedy("run on a control plane: kubeadm certs rotate ca").about(map.reference()))
}

/// A rotation whose old credential is still accepted.
pub(super) fn rotation(snapshot: &Snapshot) -> Option<Link> {
    let map = snapshot.get::<ConfigMap>("kube-system", "kubeadm-rotation").ok()??;
    let announced: serde_json::Value = serde_json::from_str(lookup(at!(map.data), "rotation")?).ok()?;
    let credential = ["ca", "service-account-key", "secrets-key"]
        .into_iter()
        .find(|name| announced["step"]["credential"] == *name)?;
    let finding = Finding::failing(
        Reason::RotationUnfinished,
        format!("records an unfinished rotation of the {credential}"),
    )
    .details(["the old credential is still accepted"])
    .remedy(format!("unless it is still running, run on a control plane: kubeadm certs rotate {credential}"));
    Some(finding.about(map.reference()))
}

/// The user's own client certificate.
pub(super) fn kubeconfig(snapshot: &Snapshot) -> Option<Link> {
    let leaf = *Validity::of_each(snapshot.client_certificate.as_deref()?).first()?;
    let finding = leaf.fault(snapshot, "a client certificate", NOTICE)?.remedy(
        "copy /etc/kubernetes/admin.conf from a control plane again, after running there: kubeadm certs renew \
         all. Other users get a new kubeconfig from: kubeadm kubeconfig user",
    );
    Some(finding.about(ObjectRef::of_kind("v1", "Config", "", "kubeconfig")))
}

pub(super) fn expired_kubeconfig(snapshot: &Snapshot) -> Option<Link> {
    kubeconfig(snapshot)
        .filter(|link| matches!(link, Link::Found(_, found) if found.reason == Reason::CertificateExpired))
}

pub(super) fn on_hosts(snapshot: &Snapshot, nodes: &[&Node]) -> Vec<Link> {
    let config = snapshot.kubeadm_config();
    let is_silent = |node: &Node| {
        expiry(node).is_none() && snapshot.age(node.metadata.creation_timestamp.as_ref()) > FIRST_REPORT
    };
    let silent: Vec<&str> = nodes.iter().copied().filter(|node| is_silent(node)).map(Node::name).collect();
    if config.is_some() && !silent.is_empty() {
        snapshot.skip(
            &format!("the certificates of {}", abridged(silent)),
            "no kubeadm monitor reports them; on each host, run: kubeadm certs check-expiration",
        );
    }
    // The annotation has no lifetime, and short-lived certificates are always close to their expiry.
    let may_be_short_lived =
        entries(at!(config.data)).any(|(_, settings)| settings.contains("cluster-signing-duration"));
    let notice = if may_be_short_lived { 0 } else { NOTICE };
    nodes.iter().filter_map(|node| on_host(snapshot, node, notice)).collect()
}

/// An expired certificate, which may be why a kubelet has stopped posting its status.
pub(crate) fn expired_on_host(snapshot: &Snapshot, node: &Node) -> Option<Link> {
    on_host(snapshot, node, 0)
}

fn on_host(snapshot: &Snapshot, node: &Node, notice: i64) -> Option<Link> {
    let finding = fault(snapshot, "a certificate", expiry(node)?, notice)?;
    let remedy = if finding.reason == Reason::CertificateExpired {
        "on the host, run: kubeadm certs renew all. A worker needs --token TOKEN, from this command on a control \
         plane: kubeadm token create"
    } else {
        "check that kubeadm-monitor runs on the host, and run there: kubeadm certs renew all"
    };
    Some(
        finding
            .details(["to see which one: kubeadm certs check-expiration"])
            .remedy(remedy)
            .about(node.reference()),
    )
}

fn expiry(node: &Node) -> Option<Timestamp> {
    api::time::parse(lookup(at!(node.metadata.annotations), ANNOTATION)?)
}
