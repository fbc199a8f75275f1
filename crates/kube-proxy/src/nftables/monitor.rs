//! Watches nftables notifications for changes that other programs make to our table, such as
//! `nft flush ruleset` in a firewall reload.

use std::io;
use std::os::fd::AsRawFd as _;

use nix::libc::{NFNLGRP_NFTABLES, NFPROTO_BRIDGE, NFPROTO_INET};
use nix::sys::socket::{
    self, AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, sockopt,
};
use rtnetlink::packet_core::{NetlinkBuffer, NlasIterator};
use tokio::net::UdpSocket;

use super::base::TABLE;
use super::command::Nft;

/// Holds the notifications of a full sync of a large cluster. Memory is used only while they queue.
const RECEIVE_BUFFER: usize = 64 << 20;
/// The attribute with the table's name, in messages about any kind of object.
const TABLE_ATTRIBUTE: u16 = 1;

pub(crate) struct TableMonitor {
    /// A netlink socket, which is read like any datagram socket.
    socket: UdpSocket,
    nft: Nft,
}

impl TableMonitor {
    /// Subscribes to notifications. Changes made through `nft` are ignored.
    pub(crate) fn open(nft: Nft) -> io::Result<Self> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let socket =
            socket::socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkNetFilter)?;
        socket::setsockopt(&socket, sockopt::RcvBufForce, &RECEIVE_BUFFER)
            .or_else(|_| socket::setsockopt(&socket, sockopt::RcvBuf, &RECEIVE_BUFFER))?;
        socket::bind(socket.as_raw_fd(), &NetlinkAddr::new(0, 1 << (NFNLGRP_NFTABLES - 1)))?;
        Ok(Self { socket: UdpSocket::from_std(socket.into())?, nft })
    }

    /// Waits until another program has changed the table, or notifications were lost.
    pub(crate) async fn changed(&self) {
        let mut buffer = vec![0; 64 << 10];
        while self
            .socket
            .recv(&mut buffer)
            .await
            .is_ok_and(|length| !self.has_foreign_change(&buffer[..length]))
        {}
        // The comparison that follows covers everything that is queued.
        while socket::recv(self.socket.as_raw_fd(), &mut buffer, MsgFlags::empty()).is_ok() {}
    }

    fn has_foreign_change(&self, mut datagram: &[u8]) -> bool {
        while let Ok(message) = NetlinkBuffer::new_checked(datagram) {
            if !self.nft.is_own_process(message.port_number()) && names_our_table(message.payload()) {
                return true;
            }
            datagram = datagram.get((message.length() as usize).next_multiple_of(4)..).unwrap_or_default();
        }
        false
    }
}

fn names_our_table(payload: &[u8]) -> bool {
    let [family, _, _, _, attributes @ ..] = payload else { return false };
    let name = TABLE.strip_prefix("inet ").map(str::as_bytes);
    // The table of the source address check has the same name.
    matches!(i32::from(*family), NFPROTO_INET | NFPROTO_BRIDGE)
        && NlasIterator::new(attributes).map_while(Result::ok).any(|attribute| {
            attribute.kind() == TABLE_ATTRIBUTE && attribute.value().strip_suffix(b"\0") == name
        })
}
