//! Resolves an image reference to a digest, trying mirrors and credentials in order.

use oci_client::Reference;
use oci_client::errors::OciDistributionError as Error;
use oci_client::secrets::RegistryAuth;

use super::credentials::Credentials;
use super::hosts::Host;
use super::registry_client::{RegistryClient, is_loopback, is_transient};

pub(super) struct Resolved {
    pub(super) digest: String,
    /// The credentials that were accepted.
    pub(super) login: RegistryAuth,
    /// The clients to fetch content from, in order.
    pub(super) sources: Vec<RegistryClient>,
}

/// The last of `hosts` is the registry's server; the others are mirrors. An error is the most
/// informative failure with its host's address, or `None` if no host may resolve.
pub(super) async fn resolve(
    hosts: &[Host],
    reference: &Reference,
    credentials: &Credentials,
) -> Result<Resolved, Option<(String, Error)>> {
    let (mut found, mut sources) = (None, Vec::new());
    let mut failures: Vec<(u8, (String, Error))> = Vec::new();
    for (position, host) in hosts.iter().enumerate() {
        let is_server = position + 1 == hosts.len();
        let logins = logins(host, is_server, reference, credentials);
        let may_resolve = host.resolves || (host.pulls && reference.digest().is_some());
        let client = if found.is_none() && may_resolve {
            resolve_at(host, &logins, reference).await.map(|(digest, client)| {
                found = Some((digest, client.login.clone()));
                client
            })
        } else {
            RegistryClient::new(host, logins.into_iter().next().unwrap_or(RegistryAuth::Anonymous), reference)
        };
        match client {
            Ok(client) => sources.extend(host.pulls.then_some(client)),
            Err(error) => {
                tracing::info!(image = %reference, host = host.address, error = api::text::chain(&error), "registry host failed");
                let rank = match &error {
                    Error::ServerError { code: 404, .. } if !is_server => 3,
                    error if is_transient(error) => 1 + u8::from(!is_server),
                    _ => 0,
                };
                // Without a route to the server, the operator must hear of the mirror that is down too.
                let mut address = host.address.clone();
                if let Some((_, (mirror, cause))) =
                    failures.iter().find(|(other, _)| rank == 1 && *other == 2)
                {
                    address
                        .push_str(&format!(" (its mirror {mirror} failed too: {})", api::text::chain(cause)));
                }
                failures.push((rank, (address, error)));
            }
        }
    }
    match found {
        Some((digest, login)) => Ok(Resolved { digest, login, sources }),
        None => Err(failures.into_iter().min_by_key(|(rank, _)| *rank).map(|(_, failure)| failure)),
    }
}

/// The credentials for a host's own address. The server also gets those for the image's registry.
fn logins(
    host: &Host,
    is_server: bool,
    reference: &Reference,
    credentials: &Credentials,
) -> Vec<RegistryAuth> {
    let own = credentials.matching(host.address.split('/').next().unwrap_or_default(), reference);
    let mut logins =
        if is_server { credentials.matching(reference.registry(), reference) } else { Vec::new() };
    logins.retain(|login| !own.contains(login));
    logins.extend(own);
    logins
}

async fn resolve_at(
    host: &Host,
    logins: &[RegistryAuth],
    reference: &Reference,
) -> Result<(String, RegistryClient), Error> {
    let mut denied = None;
    for login in logins {
        let client = RegistryClient::new(host, login.clone(), reference)?;
        match client.resolve().await {
            Ok(digest) => return Ok((digest, client)),
            Err(error @ Error::ServerError { code: 401 | 403, .. }) => denied = denied.or(Some(error)),
            // A registry on loopback may use TLS, with any certificate.
            Err(error @ Error::ServerError { code: 400, .. })
                if host.is_plain && is_loopback(&host.address) =>
            {
                let tls = Host { is_plain: false, skips_verification: true, ..host.clone() };
                let retried = Box::pin(resolve_at(&tls, logins, reference)).await;
                return retried.map_err(|second| if is_transient(&second) { error } else { second });
            }
            Err(error) => return Err(error),
        }
    }
    Err(denied.unwrap_or_else(|| Error::UnauthorizedError { url: host.address.clone() }))
}
