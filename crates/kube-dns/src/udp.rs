//! UDP on a wildcard address. A response must come from the address that the query went to, or
//! conntrack does not translate it back to the Service IP.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::SocketAddr;
use std::os::fd::AsRawFd as _;

use nix::libc::{in_pktinfo, in6_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// Both ends of a received datagram.
pub(crate) struct ReturnPath {
    pub(crate) client: SocketAddr,
    ipv4: Option<in_pktinfo>,
    ipv6: Option<in6_pktinfo>,
}

/// Binds a socket that reports the destination of each datagram.
pub(crate) async fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind(address).await?;
    match address {
        SocketAddr::V4(_) => setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?,
        SocketAddr::V6(_) => setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?,
    }
    Ok(socket)
}

pub(crate) async fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<(usize, ReturnPath)> {
    let receive = || {
        let (mut control, mut buffers) = (nix::cmsg_space!(in6_pktinfo), [IoSliceMut::new(buffer)]);
        let message = recvmsg(socket.as_raw_fd(), &mut buffers, Some(&mut control), MsgFlags::empty())?;
        let client = message.address.as_ref().and_then(socket_address).ok_or(io::ErrorKind::InvalidData)?;
        let mut path = ReturnPath { client, ipv4: None, ipv6: None };
        // Without an interface, the response follows the routing table.
        match message.cmsgs()?.next() {
            Some(ControlMessageOwned::Ipv4PacketInfo(info)) => {
                path.ipv4 = Some(in_pktinfo { ipi_ifindex: 0, ..info })
            }
            Some(ControlMessageOwned::Ipv6PacketInfo(info)) => {
                path.ipv6 = Some(in6_pktinfo { ipi6_ifindex: 0, ..info })
            }
            _ => {}
        }
        Ok((message.bytes, path))
    };
    socket.async_io(Interest::READABLE, receive).await
}

pub(crate) async fn send(socket: &UdpSocket, bytes: &[u8], path: &ReturnPath) -> io::Result<usize> {
    let send = || {
        let source = path
            .ipv4
            .as_ref()
            .map(ControlMessage::Ipv4PacketInfo)
            .or(path.ipv6.as_ref().map(ControlMessage::Ipv6PacketInfo));
        let client = SockaddrStorage::from(path.client);
        Ok(sendmsg(
            socket.as_raw_fd(),
            &[IoSlice::new(bytes)],
            source.as_slice(),
            MsgFlags::empty(),
            Some(&client),
        )?)
    };
    socket.async_io(Interest::WRITABLE, send).await
}

pub(crate) fn socket_address(address: &SockaddrStorage) -> Option<SocketAddr> {
    address
        .as_sockaddr_in()
        .map(|ipv4| (*ipv4).into())
        .or_else(|| address.as_sockaddr_in6().map(|ipv6| (*ipv6).into()))
}
