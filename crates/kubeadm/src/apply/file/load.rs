//! Reads and validates a cluster file, with everything that it names except the packages.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use anyhow::{Context as _, anyhow, bail, ensure};
use api::names;
use api::release::Version;
use clap::ValueEnum as _;
use sha2::{Digest as _, Sha256};

use super::{API_VERSION, Backup, Chart, ClusterFile, Flags, Host, KIND, Role, Source, State};
use crate::cluster::extra_args::{ExtraArg, ExtraArgs, THIS_KUBELET};
use crate::cluster::features::Feature;
use crate::cluster::network::{Backend, complete_cidrs};
use crate::commands::backup::Passphrase;
use crate::commands::join;
use crate::pki::{bundle, certificate};

const MAX_FILE_BYTES: u64 = 4 << 20;
const IMAGES_DIRECTORY: &str = "/var/lib/corten-images";
const DAEMONS: [&str; 6] =
    ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet", "kube-proxy", "kube-dns"];

/// A valid cluster file, with absolute paths.
pub(in crate::apply) struct Desired {
    pub(in crate::apply) file: ClusterFile,
    pub(in crate::apply) kubeconfig: PathBuf,
    pub(in crate::apply) version: Version,
    pub(in crate::apply) packages: Vec<Package>,
    pub(in crate::apply) disabled: Vec<Feature>,
    pub(in crate::apply) files: Vec<HostFile>,
    /// The certificate and the key.
    pub(in crate::apply) authority: Option<(String, String)>,
    /// The backup's secrets, by the flag that takes each as a file.
    pub(in crate::apply) backup_secrets: BTreeMap<&'static str, Vec<u8>>,
    /// Each with its path as the file spells it.
    pub(in crate::apply) manifests: Vec<(String, String)>,
    /// A digest of each chart's settings, values and local files.
    pub(in crate::apply) chart_digests: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::apply) struct Package {
    pub(in crate::apply) path: PathBuf,
    /// `deb` or `rpm`.
    pub(in crate::apply) format: &'static str,
    /// As `uname -m` prints it.
    pub(in crate::apply) machine: &'static str,
    pub(in crate::apply) version: Version,
}

#[derive(Clone)]
pub(in crate::apply) enum Content {
    Bytes(Vec<u8>),
    File(PathBuf),
}

pub(in crate::apply) struct HostFile {
    pub(in crate::apply) path: String,
    pub(in crate::apply) content: Content,
    pub(in crate::apply) digest: String,
    pub(in crate::apply) mode: &'static str,
    pub(in crate::apply) role: Option<Role>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::apply) struct Taint {
    pub(in crate::apply) key: String,
    pub(in crate::apply) value: String,
    pub(in crate::apply) effect: String,
}

impl Desired {
    pub(in crate::apply) fn load(path: &Path) -> anyhow::Result<Self> {
        let load = || {
            ensure!(fs::metadata(path)?.len() <= MAX_FILE_BYTES, "it is larger than 4 MiB");
            Self::parse(&api::yaml::read_text(path)?, &std::path::absolute(path)?)
        };
        load().with_context(|| format!("cannot use {}", path.display()))
    }

    pub(in crate::apply) fn parse(text: &str, path: &Path) -> anyhow::Result<Self> {
        let directory = path.parent().unwrap_or(Path::new("/"));
        let mut file = decode(text)?;
        check_hosts(&file.hosts)?;
        check_settings(&file)?;
        let release = &mut file.release;
        let lists = [&mut release.packages, &mut release.dependencies, &mut release.images];
        let values = file.charts.iter_mut().flat_map(|chart| &mut chart.values);
        for path in
            lists.into_iter().flatten().chain(values).chain(&mut file.ssh_config).chain(&mut file.kubeconfig)
        {
            *path = resolve(directory, path);
        }
        let packages = file.release.packages.iter().map(|path| Package::named(path));
        let packages = packages.collect::<anyhow::Result<Vec<_>>>()?;
        let version = packages.first().context("release.packages is empty")?.version.clone();
        ensure!(packages.iter().all(|one| one.version == version), "release.packages has several versions");
        let feature = |name: &String| {
            Feature::from_str(name, false)
                .map_err(|_| anyhow!("disable: {name:?} is no feature; see docs/hosts.md"))
        };
        let digests = file.charts.iter_mut().map(|chart| resolve_chart(chart, directory));
        Ok(Self {
            chart_digests: digests.collect::<anyhow::Result<_>>()?,
            kubeconfig: file.kubeconfig.clone().unwrap_or_else(|| path.with_extension("kubeconfig")),
            version,
            packages,
            disabled: file.disable.iter().map(feature).collect::<anyhow::Result<_>>()?,
            files: host_files(&file, directory)?,
            authority: authority(&file, directory).context("certificateAuthority")?,
            backup_secrets: file.backup.iter().try_fold(BTreeMap::new(), |_, one| secrets(one, directory))?,
            manifests: file
                .manifests
                .iter()
                .map(|path| manifest(path, directory))
                .collect::<anyhow::Result<_>>()?,
            file,
        })
    }

    /// The daemon flags of a host.
    pub(in crate::apply) fn flags(&self, host: &Host) -> ExtraArgs {
        let scopes = self.file.flags.iter().map(|(daemon, flags)| (daemon.as_str(), flags));
        let mut all = ExtraArgs::default();
        for (scope, flags) in scopes.chain([(THIS_KUBELET, &host.kubelet_flags)]) {
            // Loading has checked them.
            all = all.with(scope, &extra_args(flags).unwrap_or_default());
        }
        let images = format!("image-archives={IMAGES_DIRECTORY}").parse().ok();
        let images = images.filter(|_| !self.file.release.images.is_empty());
        ExtraArgs::default().with(THIS_KUBELET, images.as_slice()).merged(&all)
    }

    pub(in crate::apply) fn files_of(&self, host: &Host) -> impl Iterator<Item = (usize, &HostFile)> {
        let role = host.role;
        self.files.iter().enumerate().filter(move |(_, file)| file.role.is_none_or(|only| only == role))
    }
}

fn resolve(directory: &Path, path: &Path) -> PathBuf {
    match (path.strip_prefix("~"), std::env::home_dir()) {
        (Ok(rest), Some(home)) => home.join(rest),
        _ => directory.join(path),
    }
}

fn decode(text: &str) -> anyhow::Result<ClusterFile> {
    if let Some(duplicate) = api::yaml::repeated(text) {
        bail!(duplicate);
    }
    let mut documents = api::yaml::parse_all(text)?;
    documents.retain(|document| !document.is_null());
    let Ok([document]) = <[serde_json::Value; 1]>::try_from(documents) else {
        bail!("it must have exactly one YAML document");
    };
    let (version, kind) = (&document["apiVersion"], &document["kind"]);
    ensure!(
        version == API_VERSION && kind == KIND,
        "its apiVersion is {version} and its kind {kind}; this kubeadm reads {API_VERSION} and {KIND}"
    );
    Ok(api::yaml::decode(document)?)
}

fn valid(field: &str, value: &str, errors: Vec<String>) -> anyhow::Result<()> {
    errors.first().map_or(Ok(()), |error| Err(anyhow!("{field} {value:?}: {error}")))
}

fn check_hosts(hosts: &[Host]) -> anyhow::Result<()> {
    let mut seen = BTreeSet::new();
    for host in hosts {
        check_host(host).with_context(|| format!("the host {:?}", host.name))?;
        let mut keys = vec![("name", host.name.clone())];
        // A new host may have the address of a lost one.
        if host.state != State::Lost {
            keys.extend(host.address.map(|address| ("address", address.to_string())));
            keys.push(("ssh destination", host.destination()));
        }
        for (field, value) in keys {
            ensure!(seen.insert((field, value.clone())), "two hosts have the {field} {value}");
        }
    }
    ensure!(
        hosts.iter().any(|host| host.is_control_plane() && host.state == State::Present),
        "no host with the role control-plane is present"
    );
    Ok(())
}

fn check_host(host: &Host) -> anyhow::Result<()> {
    valid("name", &host.name, names::subdomain(&host.name))?;
    ensure!(host.name != "localhost", "a node cannot be called localhost");
    crate::apply::ssh::check_destination(&host.destination())?;
    for (key, value) in &host.labels {
        valid("label", key, names::qualified(key))?;
        valid("label value", value, names::label_value(value))?;
    }
    let taints = host.taints.iter().map(|text| Taint::parse(text)).collect::<anyhow::Result<Vec<_>>>()?;
    ensure!(
        BTreeSet::from_iter(taints.iter().map(Taint::id)).len() == taints.len(),
        "two taints have one key and effect"
    );
    extra_args(&host.kubelet_flags).context("kubeletFlags")?;
    ensure!(
        host.is_control_plane() || host.store_directory.is_none(),
        "only a control plane has a storeDirectory"
    );
    let directories = Vec::from_iter(host.mounts().map(|(source, _)| Path::new(source)));
    if let [store, kubelet] = directories[..] {
        ensure!(
            !store.starts_with(kubelet) && !kubelet.starts_with(store),
            "storeDirectory and kubeletDirectory overlap"
        );
    }
    host.mounts().try_for_each(|(source, _)| check_path(source))
}

/// Paths go into `/etc/fstab` and into lines of output.
fn check_path(path: &str) -> anyhow::Result<()> {
    let is_plain = |part: &str| {
        !matches!(part, "" | "." | "..")
            && part.chars().all(|one| one.is_ascii_alphanumeric() || "._-+@".contains(one))
    };
    ensure!(
        path.strip_prefix('/').is_some_and(|path| path.split('/').all(is_plain)),
        "{path:?} must be an absolute path of letters, digits and ._-+@, without a final slash"
    );
    Ok(())
}

fn check_settings(file: &ClusterFile) -> anyhow::Result<()> {
    for (daemon, flags) in &file.flags {
        ensure!(DAEMONS.contains(&daemon.as_str()), "flags: {daemon:?} is none of {}", DAEMONS.join(", "));
        extra_args(flags).with_context(|| format!("flags.{daemon}"))?;
    }
    let cidrs = |texts: &[String]| {
        let parse = |text: &String| text.parse().with_context(|| format!("network: {text:?} is no CIDR"));
        texts.iter().map(parse).collect::<anyhow::Result<Vec<ipnet::IpNet>>>()
    };
    let network = &file.network;
    complete_cidrs(&cidrs(&network.pod_cidrs)?, &cidrs(&network.service_cidrs)?, None).map_err(|_| {
        anyhow!("network: podCIDRs and serviceCIDRs need one CIDR per IP family, in the same order")
    })?;
    if let Some(backend) = &network.backend {
        ensure!(
            Backend::from_str(backend, false).is_ok(),
            "network.backend must be vxlan, wireguard or host-gw"
        );
    }
    network
        .dns_domain
        .iter()
        .try_for_each(|name| valid("network.dnsDomain", name, names::subdomain(name)))?;
    if let Some(endpoint) = &file.api_server.endpoint {
        join::endpoint(endpoint).map_err(|error| anyhow!("apiServer.endpoint: {error}"))?;
    }
    for name in &file.api_server.cert_sans {
        let parsed = rustls::pki_types::ServerName::try_from(name.strip_prefix("*.").unwrap_or(name));
        ensure!(parsed.is_ok(), "apiServer.certSANs: {name:?} is neither a DNS name nor an IP address");
    }
    ensure!(file.ingress.as_deref().is_none_or(|name| name == "traefik"), "ingress must be traefik");
    if let Some(destination) = file.backup.as_ref().and_then(|backup| backup.destination.as_deref()) {
        let is_absolute = destination.starts_with('/') || destination.starts_with("s3://");
        ensure!(is_absolute, "backup.destination must be an absolute path or s3://BUCKET/PREFIX");
    }
    let charts = BTreeSet::from_iter(file.charts.iter().map(Chart::id));
    ensure!(charts.len() == file.charts.len(), "two charts have one name and namespace");
    let manifests = BTreeSet::from_iter(&file.manifests);
    ensure!(manifests.len() == file.manifests.len(), "a manifest is listed twice");
    Ok(())
}

fn extra_args(flags: &Flags) -> anyhow::Result<Vec<ExtraArg>> {
    let mut all = Vec::new();
    for (name, value) in flags {
        ensure!(
            !name.contains('=') && !value.values().is_empty(),
            "{name:?} must be a flag's name, with a value"
        );
        for value in value.values() {
            all.push(format!("{name}={value}").parse().map_err(|error| anyhow!("{name:?}: {error}"))?);
        }
    }
    Ok(all)
}

fn host_files(file: &ClusterFile, directory: &Path) -> anyhow::Result<Vec<HostFile>> {
    let mut all = Vec::new();
    for one in &file.files {
        let bytes = one.content.read(directory).with_context(|| format!("the file {:?}", one.path))?;
        let (digest, mode) = (digest(&bytes), if one.world_readable { "644" } else { "600" });
        all.push(HostFile {
            path: one.path.clone(),
            content: Content::Bytes(bytes),
            digest,
            mode,
            role: one.role,
        });
    }
    for image in &file.release.images {
        let path = format!("{IMAGES_DIRECTORY}/{}", image.file_name().unwrap_or_default().display());
        let mut hash = Sha256::new();
        hash_tree(image, &mut hash)?;
        let (content, digest) = (Content::File(image.clone()), hex::encode(hash.finalize()));
        all.push(HostFile { path, content, digest, mode: "600", role: None });
    }
    let mut seen = BTreeSet::new();
    for HostFile { path, .. } in &all {
        check_path(path)?;
        ensure!(seen.insert(path), "two files have the path {path}");
        ensure!(!is_kubeadms(path), "{path} belongs to kubeadm or to the daemons; choose another path");
    }
    Ok(all)
}

/// Whether a file holds keys, settings or data that would be lost.
fn is_kubeadms(path: &str) -> bool {
    let is_own = |name: &str| {
        let keys =
            ["pki/ca.", "pki/sa.", "pki/apiserver", "pki/front-proxy-", "pki/encryption.yaml", "backup-"];
        let settings = crate::host::installation::FILES.iter().chain(&crate::host::journal::FILES);
        let kubeconfigs =
            crate::layout::CONTROL_PLANE_KUBECONFIGS.iter().chain(&crate::layout::NODE_KUBECONFIGS);
        keys.iter().any(|start| name.starts_with(start))
            || settings.chain(kubeconfigs).any(|own| *own == name)
    };
    let directories =
        ["/var/lib/corten/", "/var/lib/kubelet/pki/", "/var/lib/kubelet/pods/", "/usr/lib/corten/"];
    path.strip_prefix("/etc/kubernetes/").is_some_and(is_own)
        || directories.iter().any(|own| path.starts_with(own))
}

fn authority(file: &ClusterFile, directory: &Path) -> anyhow::Result<Option<(String, String)>> {
    let Some(authority) = &file.certificate_authority else { return Ok(None) };
    let text =
        |source: &Source| anyhow::Ok(api::yaml::decode_text(&source.read(directory)?).replace("\r\n", "\n"));
    let (pem, key) = (text(&authority.certificate)?, text(&authority.key)?);
    ensure!(certificate::read(&pem)?.is_authority, "the certificate is not that of a CA");
    let pair =
        rcgen::KeyPair::from_pem(&key).context("cannot read the key; it must be PEM, and not encrypted")?;
    let first = bundle::certificates(&pem).next().unwrap_or_default();
    ensure!(bundle::has_public_half(first, &pair), "the key does not belong to the certificate");
    Ok(Some((pem, key)))
}

fn secrets(backup: &Backup, directory: &Path) -> anyhow::Result<BTreeMap<&'static str, Vec<u8>>> {
    let s3 = backup.s3.as_ref();
    let sources = [
        ("passphrase-file", backup.passphrase.as_ref()),
        ("s3-credentials-file", s3.map(|s3| &s3.credentials)),
        ("s3-ca-file", s3.and_then(|s3| s3.ca.as_ref())),
    ];
    let given = sources.into_iter().filter_map(|(flag, source)| Some((flag, source?)));
    let read = |flag: &str, source: &Source| {
        let bytes = source.read(directory)?;
        if flag == "passphrase-file" {
            Passphrase::parse(bytes).map(Passphrase::into_bytes)
        } else {
            Ok(bytes)
        }
    };
    given.map(|(flag, source)| Ok((flag, read(flag, source).context("backup")?))).collect()
}

fn manifest(path: &Path, directory: &Path) -> anyhow::Result<(String, String)> {
    let read = || {
        let text = api::yaml::read_text(directory.join(path))?;
        ensure!(api::yaml::parse_all(&text)?.iter().any(|document| !document.is_null()), "it has no object");
        Ok((path.display().to_string(), text))
    };
    read().with_context(|| format!("cannot read the manifest {}", path.display()))
}

/// Makes the path of a local chart absolute, and returns a digest that is the same in every checkout.
fn resolve_chart(chart: &mut Chart, directory: &Path) -> anyhow::Result<String> {
    for (field, name) in [("chart name", Some(&chart.name)), ("chart namespace", chart.namespace.as_ref())] {
        name.map_or(Ok(()), |name| valid(field, name, names::subdomain(name)))?;
    }
    let mut hash = Sha256::new();
    hash.update(serde_json::to_vec(&(&chart.chart, &chart.repository, &chart.version))?);
    let local = directory.join(&chart.chart);
    if chart.repository.is_none() && (chart.chart.starts_with(['.', '/']) || local.exists()) {
        hash_tree(&local, &mut hash)?;
        chart.chart = local.display().to_string();
    }
    chart.values.iter().try_for_each(|path| hash_tree(path, &mut hash))?;
    Ok(hex::encode(hash.finalize()))
}

fn hash_tree(path: &Path, hash: &mut Sha256) -> anyhow::Result<()> {
    let failed = || format!("cannot read {}", path.display());
    if path.is_dir() {
        let entries = fs::read_dir(path).and_then(|all| all.map(|one| Ok(one?.file_name())).collect());
        let entries: BTreeSet<_> = entries.with_context(failed)?;
        return entries.iter().try_for_each(|name| {
            hash.update(name.as_encoded_bytes());
            hash_tree(&path.join(name), hash)
        });
    }
    let (mut file, mut buffer) = (fs::File::open(path).with_context(failed)?, vec![0; 1 << 16]);
    loop {
        match io::Read::read(&mut file, &mut buffer).with_context(failed)? {
            0 => return Ok(()),
            length => hash.update(&buffer[..length]),
        }
    }
}

pub(in crate::apply) fn digest(bytes: impl AsRef<[u8]>) -> String {
    hex::encode(Sha256::digest(bytes))
}

impl Source {
    fn read(&self, directory: &Path) -> anyhow::Result<Vec<u8>> {
        match (&self.file, &self.env) {
            (Some(path), None) => {
                fs::read(resolve(directory, path)).with_context(|| format!("cannot read {}", path.display()))
            }
            (None, Some(name)) => {
                let value = std::env::var_os(name).filter(|value| !value.is_empty());
                Ok(value.with_context(|| format!("the variable {name:?} is not set"))?.into_encoded_bytes())
            }
            _ => bail!("give either file or env"),
        }
    }
}

impl Chart {
    pub(in crate::apply) fn id(&self) -> String {
        format!("{}/{}", self.namespace.as_deref().unwrap_or("default"), self.name)
    }
}

impl Package {
    /// Reads the names that `deploy/package` gives. The file is needed only when a host lacks the release.
    fn named(path: &Path) -> anyhow::Result<Self> {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let kinds = [
            ("corten_", "_amd64.deb", "deb", "x86_64"),
            ("corten_", "_arm64.deb", "deb", "aarch64"),
            ("corten-", "-1.x86_64.rpm", "rpm", "x86_64"),
            ("corten-", "-1.aarch64.rpm", "rpm", "aarch64"),
        ];
        let found = kinds.into_iter().find_map(|(start, end, format, machine)| {
            let version = name.strip_prefix(start)?.strip_suffix(end)?.replace('~', "-").parse().ok()?;
            Some(Self { path: path.to_owned(), format, machine, version })
        });
        found.with_context(|| format!("release.packages: {name:?} is not named like corten_0.3.0_amd64.deb or corten-0.3.0-1.x86_64.rpm"))
    }
}

impl Taint {
    pub(in crate::apply) fn parse(text: &str) -> anyhow::Result<Self> {
        let (pair, effect) = text.rsplit_once(':').unwrap_or_default();
        ensure!(
            ["NoSchedule", "PreferNoSchedule", "NoExecute"].contains(&effect),
            "the taint {text:?} must end in :NoSchedule, :PreferNoSchedule or :NoExecute"
        );
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        valid("taint key", key, names::qualified(key))?;
        valid("taint value", value, names::label_value(value))?;
        Ok(Self { key: key.to_owned(), value: value.to_owned(), effect: effect.to_owned() })
    }

    pub(in crate::apply) fn of(node: &api::types::core::v1::Node) -> impl Iterator<Item = Self> {
        let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten()).cloned();
        taints.map(|one| Self { key: one.key, value: one.value.unwrap_or_default(), effect: one.effect })
    }

    /// A Node has at most one taint with this key and effect.
    pub(in crate::apply) fn id(&self) -> String {
        format!("{}:{}", self.key, self.effect)
    }
}

impl fmt::Display for Taint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let equals = if self.value.is_empty() { "" } else { "=" };
        write!(f, "{}{equals}{}:{}", self.key, self.value, self.effect)
    }
}
