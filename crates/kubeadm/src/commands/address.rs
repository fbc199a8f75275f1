//! Changes of a host's address, in its certificates and kubeconfigs.

use std::net::{IpAddr, SocketAddr};

use anyhow::ensure;
use ipnet::IpNet;
use jiff::Timestamp;

use crate::commands::certs;
use crate::host::Host;
use crate::host::installation::Installation;
use crate::pki::kubeconfigs;

/// Prepares the control plane, if the host has one, for a new address. The caller writes the units.
pub(crate) async fn move_control_plane(
    installation: &mut Installation,
    address: IpAddr,
    now: Timestamp,
) -> anyhow::Result<()> {
    let Some(old) = set_control_plane_address(installation, address)? else { return Ok(()) };
    replace(installation, old, now).await
}

/// Gives the control plane, if the host has one, a new address, and returns the old one. No file changes.
pub(crate) fn set_control_plane_address(
    installation: &mut Installation,
    address: IpAddr,
) -> anyhow::Result<Option<IpAddr>> {
    let Some(plane) = &mut installation.control_plane else { return Ok(None) };
    ensure!(
        address.is_ipv4() == plane.address.is_ipv4(),
        "{address} is of another IP family than {}",
        plane.address
    );
    for cidr in [&plane.pod_range, &plane.service_range] {
        ensure!(!cidr.parse::<IpNet>()?.contains(&address), "{address} is inside the cluster's CIDR {cidr}");
    }
    Ok(Some(std::mem::replace(&mut plane.address, address)))
}

/// Replaces `old` by the control plane's address, in its certificate and kubeconfigs.
pub(crate) async fn replace(installation: &Installation, old: IpAddr, now: Timestamp) -> anyhow::Result<()> {
    let Installation { host, control_plane: Some(plane), .. } = installation else { return Ok(()) };
    let (old, new) = (SocketAddr::new(old, plane.port), SocketAddr::new(plane.address, plane.port));
    change_server_names(host, &[old.ip().to_string()], &[new.ip().to_string()], now).await?;
    for file in ["admin.conf", "super-admin.conf"] {
        kubeconfigs::replace_server(&host.kubeconfig(file), Some(&old.to_string()), &new.to_string())?;
    }
    kubeconfigs::use_local_server(host, new)
}

/// Reissues the API server's certificate with other subject alternative names.
pub(crate) async fn change_server_names(
    host: &Host,
    removed: &[String],
    added: &[String],
    now: Timestamp,
) -> anyhow::Result<()> {
    let held = certs::named(host, "apiserver")?;
    let kept = held.hosts().iter().filter(|name| !removed.contains(name) && !added.contains(name));
    let names = kept.chain(added).cloned().collect();
    held.reissue_for(names, host, now).await
}

/// Reissues the kubelet's serving certificate if it lacks the node's address, and returns whether it did.
/// On a worker this waits for a CSR, which is approved once the Node reports that address.
pub(crate) async fn certify_kubelet(installation: &Installation, now: Timestamp) -> anyhow::Result<bool> {
    let Installation { host, node, .. } = installation;
    let held = certs::named(host, "kubelet-serving")?;
    if node.address.is_unspecified() || held.hosts().contains(&node.address.to_string()) {
        return Ok(false);
    }
    held.reissue_for(vec![node.name.clone(), node.address.to_string()], host, now).await.map(|()| true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{self, NOW};

    #[tokio::test]
    async fn the_old_address_is_left_nowhere() {
        let root = tempfile::tempdir().unwrap();
        let host = fixtures::host(root.path());
        let mut installation = fixtures::control_plane(&host);
        for refused in ["10.42.0.9", "10.43.0.9", "fd00::9"] {
            assert!(
                move_control_plane(&mut installation, refused.parse().unwrap(), NOW).await.is_err(),
                "{refused}"
            );
        }
        installation.node.address = [10, 0, 0, 2].into();
        move_control_plane(&mut installation, [10, 0, 0, 2].into(), NOW).await.unwrap();
        assert!(certify_kubelet(&installation, NOW).await.unwrap());
        assert!(!certify_kubelet(&installation, NOW).await.unwrap());

        let names = certs::named(&host, "apiserver").unwrap().hosts().join(" ");
        assert!(
            names.contains("10.0.0.2") && names.contains("api.example") && !names.contains("10.0.0.1"),
            "{names}"
        );
        assert_eq!(certs::named(&host, "kubelet-serving").unwrap().hosts(), ["one", "10.0.0.2"]);
        let server = |file| client::Session::from_file(&host.kubeconfig(file)).unwrap().server;
        assert_eq!(server("admin.conf"), "https://10.0.0.2:7443");
        assert_eq!(server("scheduler.conf"), "https://127.0.0.1:7443");
        assert!(installation.units().iter().all(|unit| !unit.text.contains("10.0.0.1")));
    }
}
