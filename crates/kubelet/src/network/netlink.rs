//! Blocking rtnetlink requests. A socket belongs to the network namespace of the thread that opens
//! it, which is how a Pod's interfaces are configured.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsRawFd as _, OwnedFd, RawFd};

use ipnet::IpNet;
use nix::errno::Errno;
use nix::sys::socket::{self, MsgFlags, SockFlag, SockProtocol, SockType};
use rtnetlink::packet_core::{
    NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload,
};
use rtnetlink::packet_route::address::{AddressAttribute, AddressFlags, AddressMessage};
use rtnetlink::packet_route::link::{
    InfoBridgePort, InfoData, InfoKind, InfoPortData, InfoPortKind, InfoVeth, LinkAttribute, LinkMessage,
};
use rtnetlink::packet_route::route::{RouteAttribute, RouteProtocol};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage as Request};
use rtnetlink::{LinkMessageBuilder, LinkUnspec, RouteMessageBuilder};

const CREATE: u16 = NLM_F_CREATE | NLM_F_EXCL;

/// A link to create.
#[derive(Clone, Copy, Debug)]
pub(super) struct Link<'a> {
    pub(super) name: &'a str,
    /// Random if absent.
    pub(super) mac: Option<[u8; 6]>,
    /// 0 for the kernel's default.
    pub(super) mtu: u32,
}

impl Link<'_> {
    fn message(self, builder: LinkMessageBuilder<LinkUnspec>) -> LinkMessage {
        let mut message = builder.name(self.name).build();
        message.attributes.extend(self.mac.map(|mac| LinkAttribute::Address(mac.into())));
        message.attributes.extend((self.mtu > 0).then_some(LinkAttribute::Mtu(self.mtu)));
        message
    }
}

fn address_message(index: u32, address: IpNet) -> AddressMessage {
    let (mut message, ip) = (AddressMessage::default(), address.addr());
    message.header.family = if ip.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    (message.header.index, message.header.prefix_len) = (index, address.prefix_len());
    message.attributes = vec![
        AddressAttribute::Local(ip),
        AddressAttribute::Address(ip),
        AddressAttribute::Flags(AddressFlags::Nodad),
    ];
    message
}

pub(super) struct Netlink(OwnedFd);

impl Netlink {
    pub(super) fn open() -> nix::Result<Self> {
        socket::socket(
            socket::AddressFamily::Netlink,
            SockType::Raw,
            SockFlag::SOCK_CLOEXEC,
            SockProtocol::NetlinkRoute,
        )
        .map(Self)
    }

    /// The index of a link. It needs no reply to be parsed, which a newer kernel could break.
    pub(super) fn index(name: &str) -> nix::Result<u32> {
        nix::net::if_::if_nametoindex(name)
    }

    /// The MTU of a link. sysfs may show the links of another network namespace.
    pub(super) fn mtu(&self, name: &str) -> Option<u32> {
        let reply = self.exchange(Request::GetLink(LinkUnspec::new_with_name(name).build()), 0).ok()??;
        let Request::NewLink(link) = reply else { return None };
        link.attributes
            .into_iter()
            .find_map(|attribute| if let LinkAttribute::Mtu(mtu) = attribute { Some(mtu) } else { None })
    }

    /// Creates a bridge and brings it up.
    pub(super) fn add_bridge(&self, bridge: Link<'_>) -> nix::Result<()> {
        let builder = LinkMessageBuilder::new_with_info_kind(InfoKind::Bridge).up();
        self.execute(Request::NewLink(bridge.message(builder)), CREATE)
    }

    /// Creates a veth pair: `host` as a port of a bridge, and `peer` in another namespace.
    pub(super) fn add_veth(
        &self,
        host: Link<'_>,
        bridge: u32,
        peer: Link<'_>,
        namespace: RawFd,
    ) -> nix::Result<()> {
        let peer = peer.message(LinkMessageBuilder::<LinkUnspec>::new().setns_by_fd(namespace));
        let builder = LinkMessageBuilder::new_with_info_kind(InfoKind::Veth)
            .set_info_data(InfoData::Veth(InfoVeth::Peer(peer)));
        self.execute(Request::NewLink(host.message(builder.controller(bridge).up())), CREATE)
    }

    /// Lets a Pod reach itself through a Service.
    pub(super) fn enable_hairpin(&self, port: &str) -> nix::Result<()> {
        let mode = InfoPortData::BridgePort(vec![InfoBridgePort::HairpinMode(true)]);
        let link = LinkUnspec::new_with_name(port).set_port_kind(InfoPortKind::Bridge).set_port_data(mode);
        self.execute(Request::NewLink(link.build()), 0)
    }

    pub(super) fn bring_up(&self, index: u32) -> nix::Result<()> {
        self.execute(Request::NewLink(LinkUnspec::new_with_index(index).up().build()), 0)
    }

    pub(super) fn remove(&self, name: &str) -> nix::Result<()> {
        self.execute(Request::DelLink(LinkUnspec::new_with_name(name).build()), 0)
    }

    /// Adds an address without duplicate address detection, which IPAM makes unnecessary.
    pub(super) fn add_address(&self, index: u32, address: IpNet) -> nix::Result<()> {
        self.execute(Request::NewAddress(address_message(index, address)), CREATE)
    }

    pub(super) fn remove_address(&self, index: u32, address: IpNet) -> nix::Result<()> {
        self.execute(Request::DelAddress(address_message(index, address)), 0)
    }

    pub(super) fn add_default_route(&self, index: u32, gateway: IpAddr) -> nix::Result<()> {
        let mut route = match gateway {
            IpAddr::V4(gateway) => RouteMessageBuilder::<Ipv4Addr>::new().gateway(gateway).build(),
            IpAddr::V6(gateway) => RouteMessageBuilder::<Ipv6Addr>::new().gateway(gateway).build(),
        };
        route.header.protocol = RouteProtocol::Boot;
        route.attributes.push(RouteAttribute::Oif(index));
        self.execute(Request::NewRoute(route), CREATE)
    }

    fn execute(&self, request: Request, flags: u16) -> nix::Result<()> {
        self.exchange(request, flags | NLM_F_ACK).map(drop)
    }

    /// Sends a request that has exactly one reply; `None` is an acknowledgement.
    fn exchange(&self, request: Request, flags: u16) -> nix::Result<Option<Request>> {
        let mut message = NetlinkMessage::from(request);
        message.header.flags = flags | NLM_F_REQUEST;
        message.finalize();
        let mut buffer = vec![0; 32 << 10];
        message.serialize(&mut buffer);
        socket::send(self.0.as_raw_fd(), &buffer[..message.buffer_len()], MsgFlags::empty())?;
        let length = socket::recv(self.0.as_raw_fd(), &mut buffer, MsgFlags::empty())?;
        match NetlinkMessage::deserialize(&buffer[..length]).map_err(|_| Errno::EBADMSG)?.payload {
            NetlinkPayload::InnerMessage(reply) => Ok(Some(reply)),
            NetlinkPayload::Error(error) => {
                error.code.map_or(Ok(None), |code| Err(Errno::from_raw(-code.get())))
            }
            _ => Err(Errno::EBADMSG),
        }
    }
}
