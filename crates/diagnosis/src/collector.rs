//! Fetches what the rules ask for. All IO of the crate is here.

use std::collections::BTreeSet;
use std::time::Duration;

use api::Status;
use api::types::core::v1::Node;
use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use jiff::Timestamp;

use crate::finding::Link;
use crate::object_list::ObjectList;
use crate::object_ref::ObjectRef;
use crate::problems::Subject;
use crate::reason::Reason;
use crate::report::{Cause, Report};
use crate::snapshot::{Read, Request, Response, Scope, Snapshot};
use crate::walk::Walk;
use crate::{history, ownership, problems, rules};

const JSON: &str = "application/json, */*";
const METADATA: &str = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io,application/json";
const CONCURRENT_REQUESTS: usize = 64;
/// Limit of the requests that one diagnosis sends to kubelets and schedulers.
const MAX_PROXIED_REQUESTS: usize = 1024;
const PROXY_TIMEOUT: Duration = Duration::from_secs(5);
/// The API server runs no more for one user.
const CONCURRENT_HISTORY_REQUESTS: usize = 2;

/// Access to an API server, with the user's credentials. A diagnosis changes no object.
pub trait Source: Send + Sync {
    /// The body of a REST GET request. `path` includes the query.
    fn get<'a>(&'a self, path: &'a str, accept: &'a str) -> BoxFuture<'a, Result<Bytes, Status>>;

    /// Creates a SubjectAccessReview, and returns the response.
    fn review_access<'a>(&'a self, _review: &'a str) -> BoxFuture<'a, Result<Bytes, Status>> {
        Box::pin(async { Err(Status::no_such_resource()) })
    }

    /// Opens and closes a forwarded TCP connection. `None` if the test was not possible.
    fn is_listening<'a>(&'a self, _pod: &'a ObjectRef, _port: u16) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async { None })
    }

    /// The flags that suggested commands need to reach the same cluster, such as `--context=prod`.
    fn kubectl_flags(&self) -> Vec<String> {
        Vec::new()
    }

    /// The user's client certificate in PEM, so that its expiry can be reported.
    fn client_certificate(&self) -> Option<Vec<u8>> {
        None
    }
}

/// Finds all problems in a namespace, or in the cluster.
///
/// # Errors
/// If Pods cannot be listed in that scope. Other failed reads are named in the report.
pub async fn scan(source: &dyn Source, namespace: Option<&str>, now: Timestamp) -> Result<Report, Status> {
    scan_including(source, namespace, &[], now).await
}

/// As [`scan`], and also examines `objects`, which may be of any kind.
///
/// # Errors
/// As for [`scan`].
pub async fn scan_including(
    source: &dyn Source,
    namespace: Option<&str>,
    objects: &[ObjectRef],
    now: Timestamp,
) -> Result<Report, Status> {
    let namespace = namespace.unwrap_or_default();
    let scope = if namespace.is_empty() { Scope::Cluster } else { Scope::Namespace };
    let mut collector = Collector::new(source, scope, now);
    collector.snapshot.client_certificate = source.client_certificate();
    let subjects = collector.settle(|snapshot| problems::subjects(snapshot, namespace, objects)).await?;
    let mut walk = Walk::default();
    let report = collector.settle(|snapshot| problems::report(snapshot, &mut walk, &subjects)).await;
    Ok(collector.settle(|snapshot| history::annotate_report(snapshot, report.clone())).await)
}

/// Finds out why the API server refuses all requests, from the endpoints that work without a quorum.
/// `None` if it is ready, or if the reason is not recognised.
pub async fn explain_outage(source: &dyn Source, now: Timestamp) -> Option<Report> {
    let mut collector = Collector::new(source, Scope::Cluster, now);
    collector.snapshot.client_certificate = source.client_certificate();
    let links = collector.settle(rules::cluster::outage).await;
    let subjects: Vec<Subject> = links.into_iter().map(Subject::from).collect();
    collector.snapshot.skip("any object", "the API server refuses requests");
    let report = problems::report(&collector.snapshot, &mut Walk::default(), &subjects);
    (!report.problems.is_empty()).then_some(report)
}

/// Follows an object to the root causes of its faults.
///
/// # Errors
/// If the object does not exist, and has left no evidence.
pub async fn explain(source: &dyn Source, object: &ObjectRef, now: Timestamp) -> Result<Cause, Status> {
    let mut collector = Collector::new(source, Scope::Object, now);
    let (mut walk, link) = (Walk::default(), Link::Object(object.clone()));
    let cause = collector.settle(|snapshot| walk.follow(snapshot, &link)).await;
    let Some(mut cause) = cause else {
        let finding = collector.settle(|snapshot| rules::evidence::gone(snapshot, object)).await;
        let finding = finding.ok_or_else(|| Status::not_found(object.group(), &object.kind, &object.name))?;
        let cause = walk.expand(&collector.snapshot, object, finding);
        return Ok(collector.finish(cause).await);
    };
    if !cause.health.is_problem() {
        cause.details.extend(collector.settle(|snapshot| rules::evidence::earlier(snapshot, object)).await);
    }
    // A list's scope, so that only what the list reports is mentioned.
    let mut wider = Collector::new(source, Scope::Namespace, now);
    cause.details.extend(wider.settle(|snapshot| companion_problems(snapshot, object)).await);
    collector.snapshot.gaps.get_mut().extend(wider.snapshot.gaps.take());
    if object.is::<Node>() {
        // Not in the Node's rule, because these faults explain nothing about its Pods.
        let faults = collector.settle(|snapshot| rules::cluster::host_faults(snapshot, &object.name)).await;
        for fault in faults.iter().filter_map(|link| walk.follow(&collector.snapshot, link)) {
            cause.health = cause.health.max(fault.health);
            if cause.because.iter().all(|known| known.key() != fault.key()) {
                cause.because.push(fault);
            }
        }
    }
    Ok(collector.finish(cause).await)
}

/// Lines about the problems of a workload's autoscalers and NetworkPolicies. They are not its own.
fn companion_problems(snapshot: &Snapshot, workload: &ObjectRef) -> Vec<String> {
    let (mut walk, mut seen, mut lines) = (Walk::default(), BTreeSet::new(), Vec::new());
    for link in rules::companions::of(snapshot, workload) {
        if let Some(cause) = walk.follow(snapshot, &link)
            && cause.health.is_problem()
            && cause.typed_reason != Reason::Unreadable
            && !ownership::is_intended(snapshot, &cause)
            && seen.insert(cause.key())
        {
            lines.push(format!("related problem: {} ({})", cause.headline(), cause.reason));
            lines.extend(cause.details.into_iter().chain(cause.remedy).map(|line| format!("  {line}")));
        }
    }
    lines
}

/// Checks a connection from a Pod to a Service or Pod. `port` is a number or name, optionally
/// followed by `/PROTOCOL`; it may be left out if the destination has only one.
///
/// # Errors
/// If the source does not exist, or the arguments do not identify a connection.
pub async fn trace(
    source: &dyn Source,
    from: &ObjectRef,
    to: &ObjectRef,
    port: Option<&str>,
    now: Timestamp,
) -> Result<Cause, Status> {
    let mut collector = Collector::new(source, Scope::Object, now);
    let finding = collector.settle(|snapshot| rules::connection::trace(snapshot, from, to, port)).await?;
    let mut walk = Walk::default();
    let cause = collector.settle(|snapshot| walk.expand(snapshot, from, finding.clone())).await;
    Ok(collector.finish(cause).await)
}

struct Collector<'a> {
    source: &'a dyn Source,
    snapshot: Snapshot,
    proxied_requests: usize,
}

impl<'a> Collector<'a> {
    fn new(source: &'a dyn Source, scope: Scope, now: Timestamp) -> Self {
        Self { source, snapshot: Snapshot::new(scope, now, source.kubectl_flags()), proxied_requests: 0 }
    }

    /// Runs `evaluate` until it finds everything that it reads in the snapshot.
    async fn settle<T>(&mut self, mut evaluate: impl FnMut(&Snapshot) -> T) -> T {
        loop {
            let result = evaluate(&self.snapshot);
            let requests = BTreeSet::from_iter(self.snapshot.misses.take());
            if requests.is_empty() {
                return result;
            }
            let (mut fetches, mut queries) = (Vec::new(), Vec::new());
            for request in requests {
                let is_query =
                    matches!(&request, Request::Document(path) if path.starts_with("/corten/history/"));
                let queue = if is_query { &mut queries } else { &mut fetches };
                queue.push(self.start(request));
            }
            let fetches = futures::stream::iter(fetches).buffer_unordered(CONCURRENT_REQUESTS);
            let queries = futures::stream::iter(queries).buffer_unordered(CONCURRENT_HISTORY_REQUESTS);
            let responses: Vec<_> = futures::stream::select(fetches, queries).collect().await;
            self.snapshot.responses.extend(responses);
        }
    }

    fn start(&mut self, request: Request) -> BoxFuture<'a, (Request, Read<Response>)> {
        let is_proxied = matches!(request, Request::Proxied(_) | Request::Connect(..));
        self.proxied_requests += usize::from(is_proxied);
        let (source, is_over_limit) = (self.source, self.proxied_requests > MAX_PROXIED_REQUESTS);
        Box::pin(async move {
            let response = match (is_proxied, is_over_limit) {
                (false, _) => fetch(source, &request).await,
                (true, true) => Err(Status::unavailable("too many objects; diagnose this one by name")),
                (true, false) => tokio::time::timeout(PROXY_TIMEOUT, fetch(source, &request))
                    .await
                    .unwrap_or_else(|_| Err(Status::unavailable("timed out"))),
            };
            (request, response)
        })
    }

    async fn finish(&mut self, mut cause: Cause) -> Cause {
        let gaps = self
            .snapshot
            .gaps
            .take()
            .into_iter()
            .filter(|gap| cause.typed_reason != Reason::Unreadable || cause.evidence.message != *gap);
        cause.details.extend(gaps.map(|gap| format!("incomplete: {gap}")));
        self.settle(|snapshot| history::annotate(snapshot, cause.clone())).await
    }
}

async fn fetch(source: &dyn Source, request: &Request) -> Read<Response> {
    let objects = match request {
        Request::List(path) => ObjectList::parse(&source.get(path, JSON).await?),
        Request::MetadataList(path) => ObjectList::parse(&source.get(path, METADATA).await?),
        Request::Object(path) => ObjectList::of_object(source.get(path, JSON).await?),
        Request::Document(path) | Request::Proxied(path) => {
            return source.get(path, JSON).await.map(Response::Body);
        }
        Request::AccessReview(review) => return source.review_access(review).await.map(Response::Body),
        Request::Connect(pod, port) => return Ok(Response::Listening(source.is_listening(pod, *port).await)),
    };
    objects.map(Response::Objects).map_err(|error| Status::unavailable(format!("invalid response: {error}")))
}
