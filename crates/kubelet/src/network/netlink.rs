//! A few requests to the kernel about network devices, made on the calling thread:
//! a socket belongs to the network namespace in which it was opened, and pods'
//! namespaces are entered by threads.

use std::net::IpAddr;
use std::os::fd::{AsRawFd as _, OwnedFd, RawFd};

use ipnet::IpNet;
use nix::errno::Errno;
use nix::libc;
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recv, sendto, socket,
};

/// The other end of a pair, among what a pair is told (`VETH_INFO_PEER`).
const PEER: u16 = 1;
/// A port of a bridge sends packets back where they came from (`IFLA_BRPORT_MODE`).
const HAIRPIN: u16 = 4;

/// A request about a device, an address or a route.
struct Message(Vec<u8>);

impl Message {
    fn new(kind: u16, flags: i32, body: &[u8]) -> Self {
        let flags = u16::try_from(flags | libc::NLM_F_REQUEST | libc::NLM_F_ACK).unwrap_or_default();
        let mut bytes = Vec::with_capacity(256);
        bytes.extend([0; 4]);
        bytes.extend(kind.to_ne_bytes());
        bytes.extend(flags.to_ne_bytes());
        bytes.extend([0; 8]);
        bytes.extend(body);
        Self(bytes)
    }

    fn with(mut self, kind: u16, value: &[u8]) -> Self {
        let length = u16::try_from(value.len() + 4).unwrap_or(u16::MAX);
        self.0.extend(length.to_ne_bytes());
        self.0.extend(kind.to_ne_bytes());
        self.0.extend(value);
        self.0.resize(self.0.len().next_multiple_of(4), 0);
        self
    }

    fn with_text(self, kind: u16, text: &str) -> Self {
        self.with(kind, &[text.as_bytes(), b"\0"].concat())
    }

    /// Adds an attribute that is made of others.
    fn with_nested(mut self, kind: u16, fill: impl FnOnce(Self) -> Self) -> Self {
        let begin = self.0.len();
        self = fill(self.with(kind, &[]));
        let length = u16::try_from(self.0.len() - begin).unwrap_or(u16::MAX);
        self.0[begin..begin + 2].copy_from_slice(&length.to_ne_bytes());
        self
    }

    fn with_bytes(mut self, bytes: &[u8]) -> Self {
        self.0.extend(bytes);
        self
    }
}

/// A device, in the form that the kernel has it (`ifinfomsg`).
fn device(index: u32, is_up: bool) -> Vec<u8> {
    let up = if is_up { libc::IFF_UP.cast_unsigned().to_ne_bytes() } else { [0; 4] };
    [[0; 4], index.to_ne_bytes(), up, up].concat()
}

const fn family(address: IpAddr) -> u8 {
    // Both are small numbers of the kernel's interface.
    if address.is_ipv4() { libc::AF_INET as u8 } else { libc::AF_INET6 as u8 }
}

fn bytes(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

/// A device that is to be made.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Device<'a> {
    /// Its name.
    pub(crate) name: &'a str,
    /// Its hardware address; the kernel's choice without one.
    pub(crate) hardware: Option<[u8; 6]>,
    /// Its largest packet; 0: the kernel's choice.
    pub(crate) mtu: u32,
}

impl Device<'_> {
    fn describe(&self, mut message: Message) -> Message {
        message = message.with_text(libc::IFLA_IFNAME, self.name);
        if let Some(hardware) = self.hardware {
            message = message.with(libc::IFLA_ADDRESS, &hardware);
        }
        if self.mtu > 0 {
            message = message.with(libc::IFLA_MTU, &self.mtu.to_ne_bytes());
        }
        message
    }
}

/// A connection to the kernel in the network namespace of the thread that opens it.
pub(crate) struct Netlink(OwnedFd);

impl Netlink {
    pub(crate) fn open() -> nix::Result<Self> {
        let flags = SockFlag::SOCK_CLOEXEC;
        let socket = socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkRoute)?;
        bind(socket.as_raw_fd(), &NetlinkAddr::new(0, 0))?;
        Ok(Self(socket))
    }

    /// Sends a request; gives the first answer's body, which is nothing if the kernel
    /// only says yes.
    fn ask(&self, message: Message) -> nix::Result<Vec<u8>> {
        let mut bytes = message.0;
        let length = u32::try_from(bytes.len()).map_err(|_| Errno::EMSGSIZE)?;
        bytes[..4].copy_from_slice(&length.to_ne_bytes());
        sendto(self.0.as_raw_fd(), &bytes, &NetlinkAddr::new(0, 0), MsgFlags::empty())?;
        let mut buffer = vec![0; 32 << 10];
        let mut body = Vec::new();
        loop {
            let length = recv(self.0.as_raw_fd(), &mut buffer, MsgFlags::empty())?;
            let mut rest = buffer.get(..length).unwrap_or_default();
            while let Some((kind, part, after)) = next(rest) {
                if i32::from(kind) == libc::NLMSG_ERROR {
                    let code = part.first_chunk().map_or(0, |code| i32::from_ne_bytes(*code));
                    return if code == 0 { Ok(body) } else { Err(Errno::from_raw(-code)) };
                }
                body = part.to_vec();
                rest = after;
            }
        }
    }

    /// The number of a device.
    pub(crate) fn index(&self, name: &str) -> nix::Result<u32> {
        let message = Message::new(libc::RTM_GETLINK, 0, &device(0, false));
        let body = self.ask(message.with_text(libc::IFLA_IFNAME, name))?;
        let index = body.get(4..8).and_then(|part| part.first_chunk());
        index.map(|index| u32::from_ne_bytes(*index)).ok_or(Errno::EBADMSG)
    }

    /// The MTU of a device. sysfs may show the devices of another network namespace.
    pub(crate) fn mtu(&self, name: &str) -> Option<u32> {
        let header = device(0, false);
        let body =
            self.ask(Message::new(libc::RTM_GETLINK, 0, &header).with_text(libc::IFLA_IFNAME, name)).ok()?;
        let mut attributes = body.get(header.len()..)?;
        loop {
            let ([l0, l1, k0, k1], value) = attributes.split_first_chunk()?;
            if u16::from_ne_bytes([*k0, *k1]) == libc::IFLA_MTU {
                return value.first_chunk().copied().map(u32::from_ne_bytes);
            }
            let length = usize::from(u16::from_ne_bytes([*l0, *l1]));
            attributes = attributes.get(length.max(4).next_multiple_of(4)..)?;
        }
    }

    /// Makes a bridge, which is up.
    pub(crate) fn add_bridge(&self, bridge: Device<'_>) -> nix::Result<()> {
        let flags = libc::NLM_F_CREATE | libc::NLM_F_EXCL;
        let message = bridge.describe(Message::new(libc::RTM_NEWLINK, flags, &device(0, true)));
        let kind = |message: Message| message.with_text(libc::IFLA_INFO_KIND, "bridge");
        self.ask(message.with_nested(libc::IFLA_LINKINFO, kind)).map(drop)
    }

    /// Makes a pair of devices: one here, which is up and a port of a bridge, and one
    /// in another namespace.
    pub(crate) fn add_pair(
        &self,
        here: Device<'_>,
        bridge: u32,
        there: Device<'_>,
        namespace: RawFd,
    ) -> nix::Result<()> {
        let flags = libc::NLM_F_CREATE | libc::NLM_F_EXCL;
        let peer = |message: Message| {
            let message = there.describe(message.with_bytes(&device(0, false)));
            message.with(libc::IFLA_NET_NS_FD, &namespace.to_ne_bytes())
        };
        let pair = |message: Message| {
            let message = message.with_text(libc::IFLA_INFO_KIND, "veth");
            message.with_nested(libc::IFLA_INFO_DATA, |message| message.with_nested(PEER, peer))
        };
        let message = here.describe(Message::new(libc::RTM_NEWLINK, flags, &device(0, true)));
        let message = message.with(libc::IFLA_MASTER, &bridge.to_ne_bytes());
        self.ask(message.with_nested(libc::IFLA_LINKINFO, pair)).map(drop)
    }

    /// Lets a port of a bridge get back what it sent: a pod may reach itself by its
    /// service.
    pub(crate) fn reflect(&self, port: &str) -> nix::Result<()> {
        let message = Message::new(libc::RTM_NEWLINK, 0, &device(0, false));
        let mode = |message: Message| message.with(HAIRPIN, &[1]);
        let port_of = |message: Message| {
            let message = message.with_text(libc::IFLA_INFO_SLAVE_KIND, "bridge");
            message.with_nested(libc::IFLA_INFO_SLAVE_DATA, mode)
        };
        let message = message.with_text(libc::IFLA_IFNAME, port);
        self.ask(message.with_nested(libc::IFLA_LINKINFO, port_of)).map(drop)
    }

    /// Brings a device up.
    pub(crate) fn bring_up(&self, index: u32) -> nix::Result<()> {
        self.ask(Message::new(libc::RTM_NEWLINK, 0, &device(index, true))).map(drop)
    }

    /// Removes a device, and with it its other end.
    pub(crate) fn remove(&self, name: &str) -> nix::Result<()> {
        let message = Message::new(libc::RTM_DELLINK, 0, &device(0, false));
        self.ask(message.with_text(libc::IFLA_IFNAME, name)).map(drop)
    }

    /// Gives a device an address.
    pub(crate) fn add_address(&self, index: u32, address: IpNet) -> nix::Result<()> {
        let own = bytes(address.addr());
        let [a, b, c, d] = index.to_ne_bytes();
        let body = [family(address.addr()), address.prefix_len(), 0, 0, a, b, c, d];
        let flags = libc::NLM_F_CREATE | libc::NLM_F_EXCL;
        let message = Message::new(libc::RTM_NEWADDR, flags, &body);
        let message = message.with(libc::IFA_LOCAL, &own).with(libc::IFA_ADDRESS, &own);
        // Used at once: nobody is asked whether it is taken, because we gave it.
        self.ask(message.with(libc::IFA_FLAGS, &libc::IFA_F_NODAD.to_ne_bytes())).map(drop)
    }

    /// Sends everything of a gateway's family to it, if it is not for the link.
    pub(crate) fn add_default_route(&self, index: u32, gateway: IpAddr) -> nix::Result<()> {
        let (main, boot) = (libc::RT_TABLE_MAIN, libc::RTPROT_BOOT);
        let route = [family(gateway), 0, 0, 0, main, boot, libc::RT_SCOPE_UNIVERSE, libc::RTN_UNICAST];
        let flags = libc::NLM_F_CREATE | libc::NLM_F_EXCL;
        let message = Message::new(libc::RTM_NEWROUTE, flags, &[&route[..], &[0; 4]].concat());
        let message = message.with(libc::RTA_GATEWAY, &bytes(gateway));
        self.ask(message.with(libc::RTA_OIF, &index.to_ne_bytes())).map(drop)
    }
}

/// The first message of an answer: its kind and body, and what follows.
fn next(answer: &[u8]) -> Option<(u16, &[u8], &[u8])> {
    let length = usize::try_from(u32::from_ne_bytes(*answer.first_chunk()?)).ok()?;
    let kind = u16::from_ne_bytes(*answer.get(4..)?.first_chunk()?);
    let after = answer.get(length.next_multiple_of(4)..).unwrap_or_default();
    Some((kind, answer.get(16..length)?, after))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_are_aligned_and_nested() {
        let message = Message::new(16, 0, &[]).with_nested(18, |message| message.with_text(1, "ab"));
        let attribute = |length: u16, kind: u16| [length.to_ne_bytes(), kind.to_ne_bytes()].concat();
        let expected = [attribute(12, 18), attribute(7, 1), b"ab\0\0".to_vec()].concat();
        assert_eq!(message.0[16..], expected);
    }

    #[test]
    fn answers_are_cut_into_messages() {
        let one = |length: u32, kind: u16, body: &[u8]| {
            [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &[0; 10], body].concat()
        };
        let both = [one(18, 16, &[1, 2]), vec![0, 0], one(20, 2, &[0; 4])].concat();
        let (kind, body, rest) = next(&both).expect("one");
        assert_eq!((kind, body), (16, &[1, 2][..]));
        assert_eq!(next(rest), Some((2, &[0; 4][..], &[][..])));
        assert_eq!(next(&both[..10]), None, "cut off");
    }
}
