//! The static part of the table, which is the same on every node.
//!
//! Services are map elements, so the number of chains does not grow with them. Maps keyed by
//! `nf_proto` are extension points: an element attaches a generated chain for one IP family.

/// Family and name of the table.
pub const TABLE: &str = "inet corten";

/// The chain that marks packets for masquerading.
pub const MASQUERADE: &str = "mark-masquerade";
/// The chain that rejects connections.
pub const REFUSE: &str = "refuse";

/// The body of the table. NAT chains cannot reject packets, so Services without endpoints have
/// separate maps, which filter chains look up. nft 1.0.6 needs one endpoint map per protocol.
pub const BASE: &str = "
  map services4 { type inet_proto . ipv4_addr . inet_service : verdict; }
  map services6 { type inet_proto . ipv6_addr . inet_service : verdict; }
  map nodeports4 { type inet_proto . inet_service : verdict; }
  map nodeports6 { type inet_proto . inet_service : verdict; }
  map empty4 { type inet_proto . ipv4_addr . inet_service : verdict; }
  map empty6 { type inet_proto . ipv6_addr . inet_service : verdict; }
  map emptyports4 { type inet_proto . inet_service : verdict; }
  map emptyports6 { type inet_proto . inet_service : verdict; }
  map endpoints-tcp4 { typeof ip daddr . tcp dport . numgen random mod 2 : ip daddr . tcp dport; }
  map nodeport-endpoints-tcp4 { typeof tcp dport . numgen random mod 2 : ip daddr . tcp dport; }
  map endpoints-tcp6 { typeof ip6 daddr . tcp dport . numgen random mod 2 : ip6 daddr . tcp dport; }
  map nodeport-endpoints-tcp6 { typeof tcp dport . numgen random mod 2 : ip6 daddr . tcp dport; }
  map endpoints-udp4 { typeof ip daddr . udp dport . numgen random mod 2 : ip daddr . udp dport; }
  map nodeport-endpoints-udp4 { typeof udp dport . numgen random mod 2 : ip daddr . udp dport; }
  map endpoints-udp6 { typeof ip6 daddr . udp dport . numgen random mod 2 : ip6 daddr . udp dport; }
  map nodeport-endpoints-udp6 { typeof udp dport . numgen random mod 2 : ip6 daddr . udp dport; }
  map endpoints-sctp4 { typeof ip daddr . sctp dport . numgen random mod 2 : ip daddr . sctp dport; }
  map nodeport-endpoints-sctp4 { typeof sctp dport . numgen random mod 2 : ip daddr . sctp dport; }
  map endpoints-sctp6 { typeof ip6 daddr . sctp dport . numgen random mod 2 : ip6 daddr . sctp dport; }
  map nodeport-endpoints-sctp6 { typeof sctp dport . numgen random mod 2 : ip6 daddr . sctp dport; }
  set cluster-ips4 { type ipv4_addr; }
  set cluster-ips6 { type ipv6_addr; }
  set hairpin4 { type ipv4_addr . ipv4_addr; }
  set hairpin6 { type ipv6_addr . ipv6_addr; }
  set nodes4 { type ipv4_addr; }
  set nodes6 { type ipv6_addr; }
  map ingress4 { type ipv4_addr : verdict; }
  map ingress6 { type ipv6_addr : verdict; }
  map egress4 { type ipv4_addr : verdict; }
  map egress6 { type ipv6_addr : verdict; }
  map nodeport-addresses { type nf_proto : verdict; }
  map emptyport-addresses { type nf_proto : verdict; }
  map hostports { type nf_proto : verdict; }
  map firewall { type nf_proto : verdict; }
  map link-input { type nf_proto : verdict; }
  map link-forward { type nf_proto : verdict; }
  map pod-snat { type nf_proto : verdict; }

  chain mark-masquerade {
    meta mark set meta mark or 0x4000
  }
  chain refuse {
    meta l4proto tcp reject with tcp reset
    reject
  }
  chain nodeport-lookup {
    ip daddr != 127.0.0.0/8 meta l4proto . th dport vmap @nodeports4
    ip6 daddr != ::1 meta l4proto . th dport vmap @nodeports6
  }
  chain emptyport-lookup {
    ip daddr != 127.0.0.0/8 meta l4proto . th dport vmap @emptyports4
    ip6 daddr != ::1 meta l4proto . th dport vmap @emptyports6
  }
  chain services {
    meta l4proto . ip daddr . th dport vmap @services4
    meta l4proto . ip6 daddr . th dport vmap @services6
    fib daddr type != local return
    meta nfproto vmap @hostports
    meta nfproto vmap @nodeport-addresses
    goto nodeport-lookup
  }
  chain empty {
    meta l4proto . ip daddr . th dport vmap @empty4
    meta l4proto . ip6 daddr . th dport vmap @empty6
    ip daddr @cluster-ips4 goto refuse
    ip6 daddr @cluster-ips6 goto refuse
    fib daddr type != local return
    meta nfproto vmap @emptyport-addresses
    goto emptyport-lookup
  }
  chain nat-prerouting {
    type nat hook prerouting priority -100; policy accept;
    jump services
  }
  chain nat-output {
    type nat hook output priority -100; policy accept;
    jump services
  }
  chain nat-postrouting {
    type nat hook postrouting priority 100; policy accept;
    ct status dnat ip saddr . ip daddr @hairpin4 jump mark-masquerade
    ct status dnat ip6 saddr . ip6 daddr @hairpin6 jump mark-masquerade
    meta mark and 0x4000 == 0 meta nfproto vmap @pod-snat
    meta mark and 0x4000 == 0 return
    meta mark set meta mark xor 0x4000
    masquerade fully-random
  }

  chain filter-received {
    icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert, mld-listener-query, mld2-listener-report } accept
    meta nfproto vmap @firewall
    ct state new jump empty
    ip saddr vmap @egress4
    ip6 saddr vmap @egress6
  }
  chain filter-input {
    type filter hook input priority -10; policy accept;
    ct state established,related accept
    jump filter-received
    meta nfproto vmap @link-input
  }
  chain filter-forward {
    type filter hook forward priority -10; policy accept;
    ct state established,related accept
    jump filter-received
    ip daddr vmap @ingress4
    ip6 daddr vmap @ingress6
    meta nfproto vmap @link-forward
  }
  chain filter-output {
    type filter hook output priority -10; policy accept;
    ct state new jump empty
  }
";
