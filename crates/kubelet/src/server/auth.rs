//! Delegated authentication and authorization of HTTP requests (TokenReview and SubjectAccessReview),
//! with cached results.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::types::authentication::v1::{TokenReview, TokenReviewSpec, UserInfo};
use api::types::authorization::v1::{ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec};
use container_runtime::time::monotonic;
use daemon::server::Peer;
use http::{HeaderMap, Method, StatusCode};
use parking_lot::Mutex;

use crate::cluster::{self, Cluster, ClusterError};

/// How long a yes is good, and who somebody is.
const YES: Duration = Duration::from_secs(120);
/// How long a no is good.
const NO: Duration = Duration::from_secs(30);
/// Answers that are remembered.
const MOST: usize = 1_000;

/// Why somebody is not let in.
pub(super) type Refusal = (StatusCode, String);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Question {
    user: String,
    groups: Vec<String>,
    verb: &'static str,
    subresource: &'static str,
}

/// What the API server said, and until when that counts.
struct Remembered<K, V>(Mutex<HashMap<K, (V, Instant)>>);

impl<K: std::hash::Hash + Eq, V: Clone> Remembered<K, V> {
    fn new() -> Self {
        Self(Mutex::default())
    }

    fn get(&self, key: &K) -> Option<V> {
        self.0.lock().get(key).filter(|(_, until)| monotonic() < *until).map(|(value, _)| value.clone())
    }

    fn put(&self, key: K, value: V, time: Duration) {
        let mut all = self.0.lock();
        if all.len() >= MOST {
            let now = monotonic();
            all.retain(|_, (_, until)| now < *until);
        }
        if all.len() < MOST {
            all.insert(key, (value, monotonic() + time));
        }
    }
}

/// Asks the API server about people.
pub(super) struct Access {
    cluster: Arc<dyn Cluster>,
    node: String,
    people: Remembered<String, UserInfo>,
    answers: Remembered<Question, bool>,
}

/// The subresources of this node under any of which a path may be read, the narrowest
/// first (upstream's fine-grained authorization).
fn subresources(path: &str) -> &'static [&'static str] {
    let part = path.trim_start_matches('/').split('/').next().unwrap_or_default();
    match part {
        "stats" => &["stats"],
        "metrics" => &["metrics"],
        "logs" => &["log"],
        "checkpoint" => &["checkpoint"],
        "statusz" => &["statusz"],
        "flagz" => &["configz"],
        "pods" | "runningpods" => &["pods", "proxy"],
        "healthz" => &["healthz", "proxy"],
        "configz" => &["configz", "proxy"],
        _ => &["proxy"],
    }
}

fn verb(method: &Method) -> &'static str {
    match method.as_str() {
        "POST" => "create",
        "PUT" => "update",
        "PATCH" => "patch",
        "DELETE" => "delete",
        _ => "get",
    }
}

impl Access {
    pub(super) fn new(cluster: Arc<dyn Cluster>, node: &str) -> Self {
        Self { cluster, node: node.to_owned(), people: Remembered::new(), answers: Remembered::new() }
    }

    /// Lets somebody in, or says why not.
    pub(super) async fn admit(
        &self,
        method: &Method,
        path: &str,
        headers: &HeaderMap,
        peer: &Peer,
    ) -> Result<(), Refusal> {
        let user = match certified(peer) {
            Some(user) => user,
            None => self.named(headers).await?,
        };
        for subresource in subresources(path) {
            let question = Question {
                user: user.username.clone().unwrap_or_default(),
                groups: user.groups.clone().unwrap_or_default(),
                verb: verb(method),
                subresource,
            };
            if self.ask(question).await.map_err(unanswered)? {
                return Ok(());
            }
        }
        let name = user.username.unwrap_or_default();
        let wanted = subresources(path).join(",");
        Err((
            StatusCode::FORBIDDEN,
            format!(
                "Forbidden (user={name}, verb={}, resource=nodes, subresource(s)=[{wanted}])",
                verb(method)
            ),
        ))
    }

    /// Who a bearer token belongs to.
    async fn named(&self, headers: &HeaderMap) -> Result<UserInfo, Refusal> {
        let nobody = || (StatusCode::UNAUTHORIZED, "Unauthorized".to_owned());
        let header = headers.get(http::header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        let token =
            header.and_then(|value| value.strip_prefix("Bearer ")).ok_or_else(nobody)?.trim().to_owned();
        if let Some(user) = self.people.get(&token) {
            return Ok(user);
        }
        let spec = TokenReviewSpec { token: token.clone(), ..TokenReviewSpec::default() };
        let review = TokenReview { spec, ..TokenReview::default() };
        let answer = cluster::create(self.cluster.as_ref(), "", &review).await.map_err(unanswered)?;
        let status = answer.status.unwrap_or_default();
        let user = status.user.filter(|_| status.authenticated == Some(true)).ok_or_else(nobody)?;
        self.people.put(token, user.clone(), YES);
        Ok(user)
    }

    async fn ask(&self, question: Question) -> Result<bool, ClusterError> {
        if let Some(answer) = self.answers.get(&question) {
            return Ok(answer);
        }
        let attributes = ResourceAttributes {
            verb: Some(question.verb.to_owned()),
            version: Some("v1".to_owned()),
            resource: Some("nodes".to_owned()),
            subresource: Some(question.subresource.to_owned()),
            name: Some(self.node.clone()),
            ..ResourceAttributes::default()
        };
        let review = SubjectAccessReview {
            spec: SubjectAccessReviewSpec {
                user: Some(question.user.clone()),
                groups: Some(question.groups.clone()),
                resource_attributes: Some(attributes),
                ..SubjectAccessReviewSpec::default()
            },
            ..SubjectAccessReview::default()
        };
        let answer = cluster::create(self.cluster.as_ref(), "", &review).await?;
        let is_allowed = answer.status.is_some_and(|status| status.allowed);
        self.answers.put(question, is_allowed, if is_allowed { YES } else { NO });
        Ok(is_allowed)
    }
}

fn unanswered(error: ClusterError) -> Refusal {
    (StatusCode::INTERNAL_SERVER_ERROR, format!("Authorization error: {error}"))
}

/// Who a client certificate belongs to: its common name, in its organizations.
pub(super) fn certified(peer: &Peer) -> Option<UserInfo> {
    let certificate = peer.certificates.as_deref()?.first()?;
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let subject = parsed.subject();
    let name = subject.iter_common_name().next()?.as_str().ok()?.to_owned();
    let groups = subject.iter_organization().filter_map(|group| group.as_str().ok()).map(str::to_owned);
    let groups = groups.chain(["system:authenticated".to_owned()]).collect();
    Some(UserInfo { username: Some(name), groups: Some(groups), ..UserInfo::default() })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cluster::fake::Objects;

    #[tokio::test]
    async fn only_who_may_is_let_in() {
        let knowing = Arc::new(Objects::default());
        knowing.answer(|mut review| {
            let may = review["spec"]["user"] == "prometheus"
                && review["spec"]["resourceAttributes"]["subresource"] == "metrics";
            review["status"] = match review["kind"].as_str() {
                Some("TokenReview") => {
                    json!({"authenticated": review["spec"]["token"] == "good", "user": {"username": "prometheus"}})
                }
                _ => json!({"allowed": may}),
            };
            review
        });
        let access = Access::new(Arc::<Objects>::clone(&knowing), "node");
        let peer = Peer::new(([127, 0, 0, 1], 1).into(), None);
        let ask = async |token: &str, path: &str| {
            let mut headers = HeaderMap::new();
            if !token.is_empty() {
                headers.insert("authorization", format!("Bearer {token}").parse().expect("a header"));
            }
            access.admit(&Method::GET, path, &headers, &peer).await.map_err(|(status, _)| status.as_u16())
        };
        assert_eq!(ask("", "/metrics").await, Err(401));
        assert_eq!(ask("bad", "/metrics").await, Err(401));
        assert_eq!(ask("good", "/metrics/resource").await, Ok(()));
        assert_eq!(ask("good", "/pods").await, Err(403));
        let asked = *knowing.created.lock();
        assert_eq!(ask("good", "/metrics").await, Ok(()));
        assert_eq!(*knowing.created.lock(), asked, "it is remembered");
    }

    #[test]
    fn paths_have_subresources() {
        for (path, expected) in [
            ("/stats/summary", &["stats"][..]),
            ("/metrics/cadvisor", &["metrics"]),
            ("/logs/pods", &["log"]),
            ("/checkpoint/a/b/c", &["checkpoint"]),
            ("/statusz", &["statusz"]),
            ("/flagz", &["configz"]),
            ("/pods", &["pods", "proxy"]),
            ("/runningpods/", &["pods", "proxy"]),
            ("/healthz/ping", &["healthz", "proxy"]),
            ("/configz", &["configz", "proxy"]),
            ("/containerLogs/a/b/c", &["proxy"]),
            ("/statsy", &["proxy"]),
            ("/", &["proxy"]),
        ] {
            assert_eq!(subresources(path), expected, "{path}");
        }
        assert_eq!((verb(&Method::POST), verb(&Method::HEAD)), ("create", "get"));
    }
}
