//! Obtains a certificate through a CertificateSigningRequest.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context as _, bail};
use api::metav1::ObjectMeta;
use api::openapi::ByteString;
use api::types::certificates::v1::{CertificateSigningRequest, CertificateSigningRequestSpec};
use client::Client;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

use crate::pki::{Pair, Subject};

const POLL: Duration = Duration::from_millis(100);
const PATIENCE: Duration = Duration::from_mins(2);

/// What is asked for.
#[derive(Clone, Debug)]
pub enum CertificateRequest {
    /// A node's certificate for talking to the API server.
    Client,
    /// A node's certificate for being called, at these addresses.
    Serving(Vec<IpAddr>),
}

impl CertificateRequest {
    const fn signer(&self) -> &'static str {
        match self {
            Self::Client => "kubernetes.io/kube-apiserver-client-kubelet",
            Self::Serving(_) => "kubernetes.io/kubelet-serving",
        }
    }

    const fn usage(&self) -> &'static str {
        match self {
            Self::Client => "client auth",
            Self::Serving(_) => "server auth",
        }
    }
}

/// The name under which a node is a user.
#[must_use]
pub fn node_user(node: &str) -> String {
    format!("system:node:{node}")
}

/// Has the cluster sign a certificate of a node.
///
/// # Errors
/// The request is refused, denied, or not answered in time.
pub async fn obtain(client: &Client, node: &str, wanted: &CertificateRequest) -> anyhow::Result<Pair> {
    let mut subject = Subject::client(node_user(node), &["system:nodes"]);
    if let CertificateRequest::Serving(addresses) = wanted {
        subject.hosts.push(node.to_owned());
        subject.hosts.extend(addresses.iter().map(ToString::to_string));
    }
    obtain_for(client, &subject, wanted.signer(), wanted.usage()).await
}

/// Creates a CertificateSigningRequest with a new key, and waits for the certificate.
pub(crate) async fn obtain_for(
    client: &Client,
    subject: &Subject,
    signer: &str,
    usage: &str,
) -> anyhow::Result<Pair> {
    let key = KeyPair::generate().context("cannot generate a key")?;
    let created = client
        .create(&request(&key, subject, signer, usage)?)
        .await
        .with_context(|| format!("cannot create a CertificateSigningRequest for {signer}"))?;
    let name = created.metadata.name.unwrap_or_default();
    let answered = async {
        loop {
            let request = client.get::<CertificateSigningRequest>("", &name).await?;
            let status = request.status.unwrap_or_default();
            if let Some(certificate) = status.certificate.filter(|bytes| !bytes.0.is_empty()) {
                let certificate = String::from_utf8(certificate.0).context("cannot read the certificate")?;
                return Ok(Pair { certificate, key: key.serialize_pem() });
            }
            let conditions = status.conditions.unwrap_or_default();
            if let Some(no) = conditions.iter().find(|one| matches!(one.type_.as_str(), "Denied" | "Failed"))
            {
                bail!("the certificate was not signed: {}", no.message.clone().unwrap_or_default());
            }
            tokio::time::sleep(POLL).await;
        }
    };
    match tokio::time::timeout(PATIENCE, answered).await {
        Ok(outcome) => outcome,
        Err(_) => bail!(
            "the request {name} of {signer} was not approved in {} seconds; look at it on the control plane: \
             kubectl describe csr {name}",
            PATIENCE.as_secs()
        ),
    }
}

fn request(
    key: &KeyPair,
    subject: &Subject,
    signer: &str,
    usage: &str,
) -> anyhow::Result<CertificateSigningRequest> {
    let mut params = CertificateParams::new(subject.hosts.clone()).context("invalid SANs")?;
    params.distinguished_name = DistinguishedName::new();
    for group in &subject.groups {
        params.distinguished_name.push(DnType::OrganizationName, group.as_str());
    }
    params.distinguished_name.push(DnType::CommonName, subject.name.as_str());
    let request = params.serialize_request(key).context("cannot create a CSR")?;
    let pem = request.pem().context("cannot encode a CSR")?;
    let usages = ["digital signature", usage].map(str::to_owned).into();
    Ok(CertificateSigningRequest {
        metadata: ObjectMeta { generate_name: Some("node-csr-".to_owned()), ..ObjectMeta::default() },
        spec: CertificateSigningRequestSpec {
            request: ByteString(pem.into_bytes()),
            signer_name: signer.to_owned(),
            usages: Some(usages),
            ..CertificateSigningRequestSpec::default()
        },
        ..CertificateSigningRequest::default()
    })
}
