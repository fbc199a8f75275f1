//! `kubeadm certs`: certificate expiry and renewal.
//!
//! A certificate is renewed as what it is: its subject and names are read from
//! the old one. Where the authority's key is, it signs at once; a node asks the
//! cluster, as it did when it joined.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use base64::Engine as _;
use client::Kubeconfig;
use jiff::Timestamp;
use sha2::{Digest as _, Sha256};

use crate::commands::token;
use crate::host::{CONTROL_PLANE_KUBECONFIGS, Host, node, proxy_identity, systemd};
use crate::layout::WORKER_DNS_KUBECONFIG;
use crate::pki::certificate::{self, CertificateInfo};
use crate::pki::csr::{self, CertificateRequest};
use crate::pki::{
    Authority, FRONT_PROXY_AUTHORITY, FRONT_PROXY_CLIENT, Folder, Pair, STORE_CLIENT, write_secret,
};
use crate::pki::{bundle, kubeconfigs};

/// Daemons that read their kubeconfig only when they start.
const RESTARTED: [(&str, &str); 6] = [
    ("kubelet.conf", "kubelet.service"),
    ("kube-proxy.conf", "kube-proxy.service"),
    (WORKER_DNS_KUBECONFIG, "kube-dns.service"),
    ("controller-manager.conf", "kube-controller-manager.service"),
    ("scheduler.conf", "kube-scheduler.service"),
    ("kube-dns.conf", "kube-dns.service"),
];

/// Where a certificate is kept.
#[derive(Clone, Debug)]
enum Place {
    /// In a kubeconfig.
    Kubeconfig(PathBuf),
    /// As `NAME.crt` and `NAME.key` in a folder.
    Files(PathBuf, &'static str),
    /// With its key in one file: a node's client certificate.
    KubeletClient(PathBuf),
    /// Likewise: kube-proxy's client certificate.
    ProxyClient(PathBuf),
}

/// A certificate of this host.
#[derive(Clone, Debug)]
pub struct ManagedCertificate {
    name: &'static str,
    place: Place,
    facts: CertificateInfo,
    not_before: Timestamp,
    pem: String,
}

impl ManagedCertificate {
    /// Its name on the command line.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// Until when it is good.
    #[must_use]
    pub const fn expires(&self) -> Timestamp {
        self.facts.expires
    }

    /// Whether it expires within the given time, or is not valid yet because the clock was ahead.
    pub(crate) fn is_due(&self, now: Timestamp, within: Duration) -> bool {
        now < self.not_before || now.checked_add(within).map_or(true, |end| self.facts.expires < end)
    }

    /// When the monitor renews it: after 70 to 90% of its lifetime, as upstream's kubelet does. The jitter
    /// comes from the certificate, so that a restart does not draw it again.
    pub(crate) fn renewal_time(&self) -> Timestamp {
        let jitter = i64::from(Sha256::digest(&self.pem)[0]) * 200 / 255;
        let lifetime = self.facts.expires.as_second() - self.not_before.as_second();
        Timestamp::from_second(self.not_before.as_second() + lifetime * (700 + jitter) / 1000)
            .unwrap_or(self.facts.expires)
    }

    /// The certificate alone, PEM.
    pub(crate) fn pem(&self) -> &str {
        &self.pem
    }

    /// Its subject alternative names.
    pub(crate) fn hosts(&self) -> &[String] {
        &self.facts.subject.hosts
    }

    /// Replaces it with a certificate of the same subject for other subject alternative names.
    pub(crate) async fn reissue_for(
        mut self,
        hosts: Vec<String>,
        host: &Host,
        now: Timestamp,
    ) -> anyhow::Result<()> {
        self.facts.subject.hosts = hosts;
        self.reissue(host, now).await
    }

    /// Replaces it, and restarts nothing.
    pub(crate) async fn reissue(&self, host: &Host, now: Timestamp) -> anyhow::Result<()> {
        let pki = Folder::new(&host.pki);
        let pair = if !pki.path("ca.key").exists() {
            ask(host, self).await.map_err(|error| explain_refusal(host, now, error))?
        } else if self.name == FRONT_PROXY_CLIENT {
            sign(&pki.front_proxy_authority(now)?, self, now)?
        } else {
            sign(&pki.authority(now)?, self, now)?
        };
        self.place
            .replace(host, &pair)
            .with_context(|| format!("cannot replace the certificate of {}", self.name))
    }
}

fn read(path: &Path) -> anyhow::Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}

impl Place {
    fn exists(&self) -> bool {
        match self {
            Self::Kubeconfig(path) | Self::KubeletClient(path) | Self::ProxyClient(path) => path.exists(),
            Self::Files(folder, name) => folder.join(format!("{name}.crt")).exists(),
        }
    }

    fn certificate(&self) -> anyhow::Result<String> {
        match self {
            Self::KubeletClient(path) | Self::ProxyClient(path) => read(path),
            Self::Files(folder, name) => read(&folder.join(format!("{name}.crt"))),
            Self::Kubeconfig(path) => {
                let config = Kubeconfig::load(path)?;
                let user = config.users.first().context("the kubeconfig has no user")?;
                let data = user
                    .user
                    .client_certificate_data
                    .as_ref()
                    .context("the kubeconfig has no certificate")?;
                let bytes = base64::engine::general_purpose::STANDARD.decode(data.trim())?;
                Ok(String::from_utf8(bytes)?)
            }
        }
    }

    fn replace(&self, host: &Host, pair: &Pair) -> anyhow::Result<()> {
        match self {
            Self::ProxyClient(_) => proxy_identity::install(host, pair),
            Self::KubeletClient(_) => node::write_client(host, pair),
            Self::Files(folder, name) => Folder::new(folder).write(name, pair),
            Self::Kubeconfig(path) => {
                let mut config = Kubeconfig::load(path)?;
                let encode = |text: &str| Some(base64::engine::general_purpose::STANDARD.encode(text));
                let user = &mut config.users.first_mut().context("the kubeconfig has no user")?.user;
                user.client_certificate_data = encode(&pair.certificate);
                user.client_key_data = encode(&pair.key);
                let value = serde_json::to_value(&config).context("cannot write a kubeconfig")?;
                write_secret(path, &api::yaml::format(&value).context("cannot write a kubeconfig")?)
            }
        }
    }
}

/// The certificates that this host has, the authority's own apart.
///
/// # Errors
/// One of them cannot be read.
pub fn held(host: &Host) -> anyhow::Result<Vec<ManagedCertificate>> {
    let mut places: Vec<(&'static str, Place)> = CONTROL_PLANE_KUBECONFIGS
        .into_iter()
        .map(|name| (name, Place::Kubeconfig(host.kubeconfig(name))))
        .collect();
    places.push(("apiserver", Place::Files(host.pki.clone(), "apiserver")));
    places.push(("apiserver-kubelet-client", Place::Files(host.pki.clone(), "apiserver-kubelet-client")));
    places.push((STORE_CLIENT, Place::Files(host.pki.clone(), STORE_CLIENT)));
    places.push((FRONT_PROXY_CLIENT, Place::Files(host.pki.clone(), FRONT_PROXY_CLIENT)));
    places.push(("kubelet-client", Place::KubeletClient(host.kubelet_client())));
    places.push(("kubelet-serving", Place::Files(host.kubelet_pki(), "kubelet")));
    places.push(("kube-proxy-client", Place::ProxyClient(proxy_identity::file(host))));
    let present = places.into_iter().filter(|(_, place)| place.exists());
    present
        .map(|(name, place)| {
            let parsed = place
                .certificate()
                .and_then(|pem| Ok((certificate::read(&pem)?, certificate::not_before(&pem)?, pem)));
            let (facts, not_before, pem) =
                parsed.with_context(|| format!("cannot read the certificate of {name}"))?;
            let pem = bundle::certificates(&pem).next().unwrap_or_default().to_owned();
            Ok(ManagedCertificate { name, place, facts, not_before, pem })
        })
        .collect()
}

/// One certificate of this host, by the name that `check-expiration` shows.
pub(crate) fn named(host: &Host, name: &str) -> anyhow::Result<ManagedCertificate> {
    let found = held(host)?.into_iter().find(|held| held.name == name);
    found.with_context(|| format!("this host has no certificate {name:?}"))
}

/// The tables of certificates and authorities.
///
/// # Errors
/// A certificate cannot be read.
pub fn report(host: &Host, now: Timestamp) -> anyhow::Result<String> {
    let held = held(host)?;
    if held.is_empty() {
        bail!("this host has no certificates of a cluster");
    }
    let cells = |name: &str, expires: Timestamp| {
        let date = expires.strftime("%b %d, %Y %H:%M UTC").to_string();
        let left = if expires > now {
            crate::cluster::bootstrap_token::remaining(expires, now)
        } else {
            "<invalid>".to_owned()
        };
        [name.to_owned(), date, left]
    };
    let mut rows = vec![["CERTIFICATE", "EXPIRES", "RESIDUAL TIME"].map(str::to_owned)];
    rows.extend(held.iter().map(|one| {
        let [name, date, left] = cells(one.name, one.facts.expires);
        [name, date, if now < one.not_before { "<not yet valid>".to_owned() } else { left }]
    }));
    let authority = certificate::read(&read(&host.pki.join("ca.crt"))?)?;
    let mut authorities = vec![["CERTIFICATE AUTHORITY", "EXPIRES", "RESIDUAL TIME"].map(str::to_owned)];
    authorities.push(cells("ca", authority.expires));
    let front_proxy = host.pki.join(format!("{FRONT_PROXY_AUTHORITY}.crt"));
    if front_proxy.exists() {
        authorities.push(cells(FRONT_PROXY_AUTHORITY, certificate::read(&read(&front_proxy)?)?.expires));
    }
    Ok(format!("{}\n\n{}", token::table(&rows), token::table(&authorities)))
}

/// Renews certificates: one by its name, or all that expire within a time.
///
/// # Errors
/// There is no such certificate, or it cannot be signed.
pub async fn renew(
    host: &Host,
    name: &str,
    within: Option<Duration>,
    now: Timestamp,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    let held = held(host)?;
    let mut chosen: Vec<&ManagedCertificate> =
        held.iter().filter(|one| name == "all" || one.name == name).collect();
    if chosen.is_empty() {
        let known: Vec<_> = held.iter().map(ManagedCertificate::name).collect();
        bail!("this host has no certificate {name:?}; it has: all {}", known.join(" "));
    }
    let founded = certificate::not_before(&read(&host.pki.join("ca.crt"))?)?;
    if within.is_some() && now < founded {
        bail!(
            "this host's clock says {now:.0}, before the cluster's CA was issued ({founded}); set the clock"
        );
    }
    chosen.retain(|one| within.is_none_or(|within| one.is_due(now, within)));
    if chosen.is_empty() {
        say("no certificate needs renewal");
        return Ok(());
    }
    // All kubeconfigs, because they must trust the CA that signs now.
    let mut renewed = kubeconfigs::update_authority(host)?;
    renewed.iter().for_each(|file| say(&format!("CA of {file} replaced")));
    for one in chosen {
        one.reissue(host, now).await?;
        say(&format!("certificate of {} renewed", one.name));
        renewed.push(one.name);
    }
    if renewed.contains(&"kube-proxy-client") && host.kubeconfig(WORKER_DNS_KUBECONFIG).exists() {
        proxy_identity::share_with_dns(host)?;
        renewed.push(WORKER_DNS_KUBECONFIG);
    }
    for (file, unit) in
        RESTARTED.iter().filter(|(file, unit)| renewed.contains(file) && host.units.join(unit).exists())
    {
        systemd::systemctl(&["try-restart", unit])
            .with_context(|| format!("cannot restart {unit} with the new {file}"))?;
    }
    Ok(())
}

fn sign(authority: &Authority, held: &ManagedCertificate, now: Timestamp) -> anyhow::Result<Pair> {
    authority
        .issue(&held.facts.subject, now)
        .with_context(|| format!("cannot sign a certificate for {}", held.name))
}

/// Says why the API server answers a worker with 401, and what to do.
fn explain_refusal(host: &Host, now: Timestamp, error: anyhow::Error) -> anyhow::Error {
    if error.downcast_ref::<api::Status>().is_none_or(|status| status.reason != api::Reason::Unauthorized) {
        return error;
    }
    let mut expired = held(host).unwrap_or_default();
    expired.retain(|one| one.name.ends_with("-client") && one.expires() < now);
    let cause = expired.first().map_or_else(
        || "the cluster refuses this host's certificate, which was revoked or is of an earlier CA".to_owned(),
        |one| format!("the certificate of {} expired at {}", one.name, one.expires()),
    );
    error.context(format!(
        "{cause}. Run `kubeadm token create --print-join-command` on a control plane, and then here, with its \
         values: kubeadm certs renew all --token TOKEN --discovery-token-ca-cert-hash HASH"
    ))
}

async fn ask(host: &Host, held: &ManagedCertificate) -> anyhow::Result<Pair> {
    let subject = &held.facts.subject;
    if matches!(held.place, Place::ProxyClient(_)) {
        return proxy_identity::request(&proxy_identity::client(host)?, subject).await;
    }
    let node = subject.name.strip_prefix("system:node:").context("the certificate is not that of a node")?;
    let wanted = match held.place {
        Place::KubeletClient(_) => CertificateRequest::Client,
        _ => CertificateRequest::Serving(
            subject.hosts.iter().filter_map(|host| host.parse::<IpAddr>().ok()).collect(),
        ),
    };
    csr::obtain(&node::own_client(host)?, node, &wanted).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::Subject;

    const NOW: Timestamp = Timestamp::constant(1_790_000_000, 0);

    #[tokio::test]
    async fn a_certificate_from_the_future_is_due_unless_the_clock_is_unset() {
        let root = tempfile::tempdir().expect("temp dir");
        let host = crate::fixtures::host(root.path());
        crate::fixtures::control_plane(&host);
        renew(&host, "apiserver", None, NOW + Duration::from_hours(2400), &|_| {}).await.expect("renews");
        assert!(report(&host, NOW).expect("reads").contains("<not yet valid>"));
        renew(&host, "all", Some(Duration::ZERO), NOW, &|_| {}).await.expect("renews");
        assert!(named(&host, "apiserver").expect("reads").not_before <= NOW);
        let unset = renew(&host, "all", Some(Duration::ZERO), Timestamp::UNIX_EPOCH, &|_| {}).await;
        assert!(unset.expect_err("refused").to_string().contains("set the clock"));
    }

    #[tokio::test]
    async fn renewal_under_a_new_ca_rewrites_every_kubeconfig() {
        let root = tempfile::tempdir().expect("temp dir");
        let host = crate::fixtures::host(root.path());
        crate::fixtures::control_plane(&host);
        let (_, ca) = Authority::generate("new", NOW).expect("a CA");
        Folder::new(&host.pki).write("ca", &ca).expect("writes");
        renew(&host, "all", None, NOW, &|_| {}).await.expect("renews");
        for name in CONTROL_PLANE_KUBECONFIGS.into_iter().chain(crate::host::NODE_KUBECONFIGS) {
            let session = client::Session::from_file(&host.kubeconfig(name)).expect("a kubeconfig");
            let trusted = session.trust.authority().expect("a CA").read().expect("reads");
            assert_eq!(trusted, ca.certificate.as_bytes(), "{name}");
        }
    }

    #[test]
    fn renewal_is_late_in_the_lifetime_and_an_expiry_is_named() {
        let root = tempfile::tempdir().expect("temp dir");
        let host = crate::fixtures::host(root.path());
        crate::fixtures::control_plane(&host);
        for one in held(&host).expect("reads") {
            let days = one.renewal_time().duration_since(one.not_before).as_hours() / 24;
            assert!((255..=329).contains(&days), "{}: {days} of 365 days", one.name);
        }
        let refusal = |now| {
            let error = anyhow::Error::from(api::Status::unauthorized()).context("cannot create a CSR");
            explain_refusal(&host, now, error).to_string()
        };
        assert!(refusal(NOW + Duration::from_hours(400 * 24)).contains(" expired at 2027-"));
        assert!(refusal(NOW).contains("--token") && !refusal(NOW).contains("expired"));
    }

    #[tokio::test]
    async fn what_is_renewed_is_the_same_but_for_its_time() {
        daemon::tls::install_crypto();
        let dir = tempfile::tempdir().expect("temp dir");
        let mut host = Host::new(Some(dir.path().join("pki")), "/run/none").expect("a host");
        host.configuration = dir.path().to_owned();
        host.kubelet = dir.path().join("kubelet");
        let pki = Folder::new(&host.pki);
        let authority = pki.authority(NOW).expect("authority");
        let names = vec!["kubernetes".to_owned(), "10.0.0.1".to_owned()];
        pki.ensure("apiserver", &authority, &Subject::server("kube-apiserver", names.clone()), NOW)
            .expect("signs");
        let admin = Subject::client("kubernetes-admin", &["kubeadm:cluster-admins"]);
        let path = host.kubeconfig("admin.conf");
        let file = host.api_servers();
        let server = crate::pki::kubeconfigs::Server {
            cluster: "kubernetes",
            url: "https://10.0.0.1:6443",
            others: Some(&file),
        };
        crate::pki::kubeconfigs::ensure(&path, server, &authority, &admin, NOW).expect("writes");
        let before = held(&host).expect("reads");
        assert_eq!(
            before.iter().map(ManagedCertificate::name).collect::<Vec<_>>(),
            ["admin.conf", "apiserver"]
        );
        let later = NOW + Duration::from_hours(100 * 24);
        let week = Some(Duration::from_hours(7 * 24));
        renew(&host, "all", week, later, &|_| {}).await.expect("nothing to do");
        assert_eq!(held(&host).expect("reads")[0].expires(), before[0].expires(), "not due");
        renew(&host, "all", None, later, &|_| {}).await.expect("renews");
        let after = held(&host).expect("reads");
        for (old, new) in before.iter().zip(&after) {
            assert!(new.expires() > old.expires(), "{}", old.name);
            assert_eq!(new.facts.subject, old.facts.subject);
        }
        assert_eq!(after[1].facts.subject.hosts, names);
        let session = client::Session::from_file(&path).expect("still a kubeconfig");
        assert_eq!(session.server, "https://10.0.0.1:6443");
        assert_eq!(session.servers_file, Some(file), "what is not renewed stays");
        assert!(report(&host, later).expect("reads").contains("admin.conf"));
        let error = renew(&host, "other", None, later, &|_| {}).await.expect_err("unknown");
        assert!(error.to_string().contains("apiserver"), "{error}");
    }
}
