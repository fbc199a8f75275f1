//! The query pipeline: access control, rewrites, hosts, the cluster zone, Node names, forwarding.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use daemon::Clock;
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{DNSClass, Name, Record};

use crate::config_map::DnsConfig;
use crate::forwarder::Forwarder;
use crate::metrics::{Exchange, Metrics, Outcome, ServerMetrics};
use crate::nodes::NodeIndex;
use crate::records::{self, Question};
use crate::zone::Zone;

/// The UDP size limit without EDNS.
const CLASSIC_UDP_SIZE: u16 = 512;
/// The UDP size limit with EDNS, which avoids fragmentation.
const MAX_UDP_SIZE: u16 = 1232;
const MAX_CNAME_CHAIN: usize = 8;

/// The sources of a handler that has no ConfigMap and serves any client.
#[derive(Clone)]
pub struct Responder {
    /// The cluster zone.
    pub zone: Arc<Zone>,
    /// The upstream servers.
    pub forwarder: Arc<Forwarder>,
    /// Response counters.
    pub metrics: Metrics,
}

/// The transport of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// UDP.
    Udp,
    /// TCP.
    Tcp,
}

/// Answers queries. Its settings can be replaced while it runs.
pub struct QueryHandler {
    pub(crate) zone: Arc<Zone>,
    settings: ArcSwap<Settings>,
    nodes: ArcSwapOption<NodeIndex>,
    metrics: ServerMetrics,
    clock: Arc<dyn Clock>,
}

/// Each reload makes new forwarders, so no cached response outlives its configuration.
struct Settings {
    config: DnsConfig,
    stub_domains: Vec<(Name, Forwarder)>,
    upstream: Arc<Forwarder>,
}

impl Responder {
    /// Answers one message, as [`QueryHandler::respond`] does for a local client.
    pub async fn respond(&self, bytes: &[u8], transport: Transport) -> Option<Vec<u8>> {
        Arc::<QueryHandler>::from(self.clone()).respond(bytes, Ipv4Addr::LOCALHOST.into(), transport).await
    }
}

impl From<Responder> for Arc<QueryHandler> {
    fn from(Responder { zone, forwarder, metrics }: Responder) -> Self {
        let metrics = ServerMetrics::new(metrics, forwarder.metrics.clone());
        let clock = Arc::clone(&forwarder.clock);
        let settings =
            Settings { config: DnsConfig::default(), stub_domains: Vec::new(), upstream: forwarder };
        Self::new(QueryHandler {
            zone,
            settings: ArcSwap::from_pointee(settings),
            nodes: ArcSwapOption::empty(),
            clock,
            metrics,
        })
    }
}

impl QueryHandler {
    /// Replaces the settings. `upstreams` are used unless the ConfigMap names others.
    pub fn configure(&self, config: DnsConfig, upstreams: &[SocketAddr]) {
        self.metrics.forwarding.healthy.clear();
        let forwarder = |servers: &[SocketAddr]| {
            Forwarder::with_metrics(servers, Arc::clone(&self.clock), self.metrics.forwarding.clone())
        };
        let upstream =
            Arc::new(forwarder(if config.upstreams.is_empty() { upstreams } else { &config.upstreams }));
        let stub_domains = config
            .stub_domains
            .iter()
            .map(|(domain, servers)| (domain.clone(), forwarder(servers)))
            .collect();
        self.settings.store(Arc::new(Settings { config, stub_domains, upstream }));
    }

    /// Replaces the Node names, and refuses the clients that `nodes` does not allow.
    pub fn set_nodes(&self, nodes: NodeIndex) {
        self.nodes.store(Some(Arc::new(nodes)));
    }

    /// The response to a message; `None` if it is not a query.
    pub async fn respond(&self, bytes: &[u8], client: IpAddr, transport: Transport) -> Option<Vec<u8>> {
        let began = self.clock.monotonic();
        let Ok(request) = Message::from_vec(bytes) else { return malformed(bytes) };
        if request.metadata.message_type != MessageType::Query {
            return None;
        }
        let mut response = Message::response(request.metadata.id, request.metadata.op_code);
        response.metadata.recursion_desired = request.metadata.recursion_desired;
        response.metadata.recursion_available = self.admit(client);
        response.add_queries(request.queries.first().cloned());
        if let Some(offered) = &request.edns {
            let mut edns = Edns::new();
            edns.set_max_payload(MAX_UDP_SIZE).set_dnssec_ok(offered.flags().dnssec_ok);
            response.set_edns(edns);
        }
        response.metadata.response_code = match (request.metadata.op_code, request.queries.as_slice()) {
            _ if !response.metadata.recursion_available => ResponseCode::Refused,
            _ if request.edns.as_ref().is_some_and(|edns| edns.version() > 0) => ResponseCode::BADVERS,
            (OpCode::Query, [query]) if matches!(query.query_class(), DNSClass::IN | DNSClass::ANY) => {
                self.answer(&mut response, query, client).await
            }
            (OpCode::Query, [_]) => ResponseCode::Refused,
            // kube-proxy's readiness probe is a query without a question.
            (OpCode::Query, []) if !self.zone.is_filled() => ResponseCode::ServFail,
            (OpCode::Query, _) => ResponseCode::FormErr,
            _ => ResponseCode::NotImp,
        };
        let udp_size =
            request.edns.as_ref().map_or(0, Edns::max_payload).clamp(CLASSIC_UDP_SIZE, MAX_UDP_SIZE);
        let (code, is_tcp) = (response.metadata.response_code, transport == Transport::Tcp);
        let response = fit(response, if is_tcp { u16::MAX } else { udp_size }.into())?;
        self.metrics.observe(&Exchange {
            request: &request,
            code,
            is_tcp,
            is_ipv6: client.to_canonical().is_ipv6(),
            request_size: bytes.len(),
            response_size: response.len(),
            duration: self.clock.monotonic().duration_since(began),
        });
        Some(response)
    }

    /// Drops expired cache entries, and updates their gauge.
    pub(crate) fn sweep_caches(&self) {
        let (settings, now) = (self.settings.load(), self.clock.monotonic());
        for kind in ["success", "denial"] {
            let forwarders = settings.stub_domains.iter().map(|(_, stub)| stub).chain([&*settings.upstream]);
            let count: usize = forwarders.map(|forwarder| forwarder.cache.count(kind, now)).sum();
            self.metrics
                .cache_entries
                .get_or_create(&[("type", kind)])
                .set(count.try_into().unwrap_or(i64::MAX));
        }
    }

    /// Whether a client may send queries. Counts refusals.
    pub(crate) fn admit(&self, client: IpAddr) -> bool {
        let is_allowed = self.nodes.load().as_ref().is_none_or(|nodes| nodes.allows(client.to_canonical()));
        if !is_allowed && self.metrics.refused.inc() == 0 {
            tracing::warn!(%client, "refusing a client that is neither a Pod nor a Node; see --allowed-cidrs (logged once)");
        }
        is_allowed
    }

    pub(crate) const fn metrics(&self) -> &ServerMetrics {
        &self.metrics
    }

    async fn answer(&self, response: &mut Message, query: &Query, client: IpAddr) -> ResponseCode {
        let (settings, name, kind) = (self.settings.load_full(), query.name(), query.query_type());
        let rewritten = settings.config.rewrite(name);
        let question = Question { name: rewritten.as_ref().unwrap_or(name).clone(), kind };
        let code = self.resolve(response, question, &settings).await;
        // Resolvers discard records of another name than the one in their question.
        for record in response.answers.iter_mut().filter(|record| Some(&record.name) == rewritten.as_ref()) {
            record.name = name.clone();
        }
        let source = if response.metadata.authoritative { "cluster" } else { "forwarded" };
        self.metrics.totals.responses.get_or_create(&Outcome { rcode: code.into(), source }).inc();
        if settings.config.logs_queries {
            tracing::info!(client = %client.to_canonical(), name = name.to_ascii(), r#type = %kind, rcode = ?code, source, "query");
        }
        code
    }

    async fn resolve(
        &self,
        response: &mut Message,
        mut question: Question,
        settings: &Settings,
    ) -> ResponseCode {
        for _ in 0..MAX_CNAME_CHAIN {
            let mut local = records::from_hosts(&question, &settings.config.hosts);
            if local.is_none() {
                local = records::answer(&question, &self.zone);
                if local.is_some() && !self.zone.is_filled() {
                    // Clients would cache a false NXDOMAIN.
                    return ResponseCode::ServFail;
                }
            }
            let from_nodes = || records::from_hosts(&question, &self.nodes.load().as_ref()?.names);
            let Some(mut found) = local.or_else(from_nodes) else {
                return Box::pin(forward(response, &question, settings)).await;
            };
            response.metadata.authoritative = true;
            rotate(&mut found.answers);
            response.answers.extend(found.answers);
            response.authorities.extend(found.authorities);
            response.additionals.extend(found.additionals);
            match found.chase {
                Some(name) => question.name = name,
                None => return found.code,
            }
        }
        ResponseCode::ServFail
    }
}

async fn forward(response: &mut Message, question: &Question, settings: &Settings) -> ResponseCode {
    let stubs = settings.stub_domains.iter().filter(|(domain, _)| domain.zone_of(&question.name));
    let forwarder =
        stubs.max_by_key(|(domain, _)| domain.num_labels()).map_or(&*settings.upstream, |(_, stub)| stub);
    let dnssec_ok = response.edns.as_ref().is_some_and(|edns| edns.flags().dnssec_ok);
    match forwarder.ask(&question.name, question.kind, dnssec_ok).await {
        Ok(found) => {
            response.answers.extend(found.answers);
            response.authorities.extend(found.authorities);
            response.additionals.extend(found.additionals);
            response.metadata.authentic_data =
                found.metadata.authentic_data && !response.metadata.authoritative;
            found.metadata.response_code
        }
        Err(error) => {
            tracing::debug!(name = %question.name, %error, "cannot forward a query");
            ResponseCode::ServFail
        }
    }
}

/// Spreads the load of clients that always take the first address.
fn rotate(records: &mut [Record]) {
    if records.len() > 1 {
        records.rotate_left(rand::random_range(0..records.len()));
    }
}

/// FORMERR for a query that cannot be parsed.
fn malformed(bytes: &[u8]) -> Option<Vec<u8>> {
    let header = bytes.get(..12)?;
    if header[2] & 0x80 != 0 {
        return None;
    }
    let id = u16::from_be_bytes([header[0], header[1]]);
    let mut response = Message::response(id, OpCode::Query);
    response.metadata.response_code = ResponseCode::FormErr;
    response.to_vec().ok()
}

/// Encodes a message within a size limit. Additional records are dropped first; dropping others sets TC.
fn fit(mut message: Message, limit: usize) -> Option<Vec<u8>> {
    loop {
        let bytes = message.to_vec().ok()?;
        if bytes.len() <= limit {
            return Some(bytes);
        }
        if !message.additionals.is_empty() {
            message.additionals.clear();
        } else if !message.answers.is_empty() {
            message.metadata.truncation = true;
            let half = message.answers.len() / 2;
            message.answers.truncate(half);
        } else if !message.authorities.is_empty() {
            message.metadata.truncation = true;
            message.authorities.clear();
        } else {
            return Some(bytes);
        }
    }
}
