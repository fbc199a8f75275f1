//! Node-local DNS: the cluster DNS Service leads to this node's kube-dns while that is healthy,
//! and to the Service's published endpoints otherwise.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use api::ObjectKey;
use api::types::core::v1::Service;
use api::types::discovery::v1::{Endpoint, EndpointPort, EndpointSlice};
use tokio::net::UdpSocket;

use crate::ip_family::IpFamily;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// kube-dns answers a query without a question with this code once its caches are synced.
const FORMERR: u8 = 1;

/// The key of the cluster DNS Service.
pub(crate) fn service_key() -> ObjectKey {
    ObjectKey::new("kube-system", "kube-dns")
}

/// Whether the built-in kube-dns serves the Service. With a selector, an add-on such as CoreDNS does.
pub(crate) fn is_built_in(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| spec.selector.iter().flatten().next().is_none())
}

/// An EndpointSlice with only this node's kube-dns.
pub(crate) fn slice(service: &Service, node: &str, address: IpAddr, port: u16) -> EndpointSlice {
    let ports =
        service.spec.iter().flat_map(|spec| spec.ports.iter().flatten()).map(|service_port| EndpointPort {
            name: service_port.name.clone(),
            protocol: service_port.protocol.clone(),
            port: Some(port.into()),
            app_protocol: None,
        });
    let endpoint = Endpoint {
        addresses: vec![address.to_string()],
        node_name: Some(node.to_owned()),
        ..Endpoint::default()
    };
    EndpointSlice {
        address_type: IpFamily::of(address).name("IPv"),
        endpoints: Some(vec![endpoint]),
        ports: Some(ports.collect()),
        ..EndpointSlice::default()
    }
}

/// Whether the local kube-dns is ready.
pub(crate) async fn probe(port: u16) -> bool {
    let exchange = async {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        socket.connect((Ipv4Addr::LOCALHOST, port)).await?;
        let mut header = [0; 12];
        socket.send(&header).await?;
        socket.recv(&mut header).await.map(|_| header[3] & 0xf)
    };
    matches!(tokio::time::timeout(PROBE_TIMEOUT, exchange).await, Ok(Ok(FORMERR)))
}
