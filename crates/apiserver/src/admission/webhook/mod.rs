//! Admission webhooks: servers that may change, or refuse, a write.
//!
//! Registrations are read from the watch cache and parsed again only when they
//! change. Mutating webhooks are called one after the other, in the order of
//! their registrations' names; validating ones all at once. Start reading in
//! [`Webhooks`], then [`registration`] for whom a webhook wants to see.

mod annotations;
pub(super) mod config;
mod registration;
mod review;

use std::sync::Arc;

use api::{Object, Reason, Status};
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use serde_json::Value;

use super::equivalents::{Equivalents, Seen};
use super::expressions::About;
use super::matching::namespace_labels;
use super::metrics::{Step, Timer};
use super::{Dependencies, Plugin, Request};
use crate::egress::credentials::Credentials;
use crate::egress::{Destination, EgressClient};
use crate::filters::authz::Authorizer;
use crate::filters::timeout::capped_by_deadline;
use crate::kinds::Kinds;
use crate::storage::watch_cache::{Selected, WatchCache};
use registration::{OnFailure, Webhook};

const GROUP: &str = "admissionregistration.k8s.io";
const MUTATING: &str = "mutatingwebhookconfigurations";
const VALIDATING: &str = "validatingwebhookconfigurations";

/// The webhooks of one sort of registration, as they are now.
struct Registered {
    resource: &'static str,
    /// The revision of the last change that was read, and what it gave.
    known: Mutex<(u64, Arc<Vec<Webhook>>)>,
}

impl Registered {
    fn new(resource: &'static str) -> Self {
        Self { resource, known: Mutex::new((0, Arc::default())) }
    }

    fn now(&self, cache: &WatchCache) -> Arc<Vec<Webhook>> {
        let resource = cache.resource(GROUP, self.resource);
        let last = resource.last_change();
        let mut known = self.known.lock();
        if known.0 != last {
            let (found, _) = resource.list(&Selected::default(), 0, None);
            let objects = found.iter().filter_map(|stored| stored.object().ok());
            // The cache lists by key: in the order of names.
            let all = objects.flat_map(|object| registration::read(&object)).collect();
            *known = (last, Arc::new(all));
        }
        Arc::clone(&known.1)
    }
}

/// The plugin.
pub(super) struct Webhooks {
    cache: Arc<WatchCache>,
    kinds: Arc<Kinds>,
    outward: Arc<EgressClient>,
    credentials: Credentials,
    authorizer: Arc<Authorizer>,
    equivalents: Equivalents,
    mutating: Registered,
    validating: Registered,
}

/// What one call gave.
type Verdict = Result<review::Answer, Status>;

impl Webhooks {
    pub(super) fn new(dependencies: &Dependencies, credentials: &Credentials) -> Self {
        Self {
            credentials: credentials.clone(),
            cache: Arc::clone(&dependencies.cache),
            kinds: Arc::clone(&dependencies.kinds),
            outward: Arc::clone(&dependencies.outward),
            authorizer: Arc::clone(&dependencies.authorizer),
            equivalents: Equivalents::new(Arc::clone(&dependencies.converter)),
            mutating: Registered::new(MUTATING),
            validating: Registered::new(VALIDATING),
        }
    }

    /// Whether a webhook's match conditions hold.
    fn meets_conditions(&self, webhook: &Webhook, request: &Request<'_>) -> Result<bool, Status> {
        if webhook.conditions.is_empty() {
            return Ok(true);
        }
        let about = About::new(request, &self.authorizer);
        match (webhook.conditions.hold(&about), webhook.on_failure) {
            (Ok(hold), _) => Ok(hold),
            (Err(error), OnFailure::Ignore) => {
                tracing::warn!(webhook = webhook.name, %error, "cannot evaluate matchConditions; skipping the webhook");
                Ok(false)
            }
            (Err(error), OnFailure::Fail) => Err(request.forbidden(&error)),
        }
    }

    /// Calls one webhook; a failure that it lets pass gives an empty answer.
    async fn call(&self, step: Step, webhook: &Webhook, request: &Request<'_>) -> Verdict {
        if request.dry_run && !webhook.allows_dry_run {
            return Err(Status::bad_request(format!(
                "admission webhook {:?} does not support dry run",
                webhook.name
            )));
        }
        let timer = Timer::start(step, request.operation);
        let answered = match &webhook.destination {
            Err(why) => Err(why.clone()),
            Ok(to) => {
                let (uid, body) = review::request(request, webhook.version);
                let seconds = capped_by_deadline(webhook.timeout).as_millis().div_ceil(1000);
                let path = format!("{}?timeout={seconds}s", to.path);
                let to =
                    Destination { path, credential: self.credentials.find(&to.authority()), ..to.clone() };
                self.outward
                    .post(&to, body, webhook.timeout)
                    .await
                    .map_err(|error| format!("failed to call webhook: {error}"))
                    .and_then(|answer| review::answer(&answer, &uid, webhook.version, step))
            }
        };
        let fails_closed = matches!(webhook.on_failure, OnFailure::Fail);
        timer.record_webhook(
            &webhook.name,
            answered.as_ref().map_or(fails_closed, |answer| answer.denied.is_some()),
        );
        match (answered, webhook.on_failure) {
            (Ok(answer), _) => Ok(answer),
            (Err(error), OnFailure::Ignore) => {
                tracing::warn!(webhook = webhook.name, %error, "ignoring a failed admission webhook");
                Ok(review::Answer { has_failed: true, ..review::Answer::default() })
            }
            (Err(error), OnFailure::Fail) => {
                Err(Status::internal(format!("failed calling webhook {:?}: {error}", webhook.name)))
            }
        }
    }

    /// Calls the mutating webhooks. When the chain runs again, only those with `reinvocationPolicy: IfNeeded`
    /// are called, and only if the object changed after their call.
    async fn mutate_all(&self, request: &mut Request<'_>) -> Result<(), Status> {
        let all = self.mutating.now(&self.cache);
        if is_exempt(&all, request) {
            return Ok(());
        }
        let round = usize::from(request.late.is_again);
        let mut labels = namespace_labels(&self.cache, request);
        for (index, webhook) in all.iter().enumerate() {
            let left = request.late.webhooks.get(&webhook.id);
            if request.late.is_again && left.is_none_or(|left| *left == request.object) {
                continue;
            }
            // An earlier webhook may have changed the labels that the selectors look at.
            if request.is("", "namespaces", "") {
                labels = namespace_labels(&self.cache, request);
            }
            let Some(seen) = webhook.wants(request, labels.as_ref(), &self.kinds) else { continue };
            let place = format!("round_{round}_index_{index}");
            let is_called = match seen {
                Seen::Own => self.mutate_with(webhook, &place, request).await?,
                Seen::Other(kind) => {
                    let mut turned = self.equivalents.request(request, &kind).await?;
                    let called = self.mutate_with(webhook, &place, &mut turned).await;
                    if turned.late.is_changed {
                        self.equivalents.take_back(request, turned).await?;
                    } else {
                        request.warnings.append(&mut turned.warnings);
                    }
                    called?
                }
            };
            if is_called && webhook.is_reinvoked {
                request.late.webhooks.insert(webhook.id.clone(), request.object.clone());
            }
        }
        Ok(())
    }

    /// Lets one mutating webhook change a request; false if its match conditions do not hold.
    async fn mutate_with(
        &self,
        webhook: &Webhook,
        place: &str,
        request: &mut Request<'_>,
    ) -> Result<bool, Status> {
        if !self.meets_conditions(webhook, request)? {
            return Ok(false);
        }
        let verdict = self.call(Step::Mutate, webhook, request).await;
        let changed = verdict.and_then(|answer| {
            annotations::record_response(webhook, &answer, "mutation", place);
            request.warnings.extend(answer.warnings);
            if let Some(denied) = &answer.denied {
                return Err(denied_by(&webhook.name, denied));
            }
            let Some(patch) = &answer.patch else { return Ok(false) };
            let is_changed = apply_patch(webhook, patch, request)?;
            annotations::record_patch(webhook, place, patch);
            Ok(is_changed)
        });
        annotations::record_mutation(webhook, place, matches!(changed, Ok(true)));
        request.late.is_changed |= changed?;
        Ok(true)
    }

    async fn validate_all(&self, request: &mut Request<'_>) -> Result<(), Status> {
        let all = self.validating.now(&self.cache);
        if is_exempt(&all, request) {
            return Ok(());
        }
        let verdicts = self.call_validating(&all, request).await?;
        let mut refusal = None;
        for (index, (webhook, verdict)) in verdicts.into_iter().enumerate() {
            let refused = match verdict {
                Ok(answer) => {
                    annotations::record_response(
                        webhook,
                        &answer,
                        "validating",
                        &format!("round_0_index_{index}"),
                    );
                    request.warnings.extend(answer.warnings);
                    answer.denied.map(|denied| denied_by(&webhook.name, &denied))
                }
                Err(status) => Some(status),
            };
            refusal = refusal.or(refused);
        }
        refusal.map_or(Ok(()), Err)
    }

    /// Calls the matching webhooks at once. None is called if a match condition fails closed.
    async fn call_validating<'w>(
        &self,
        all: &'w [Webhook],
        request: &Request<'_>,
    ) -> Result<Vec<(&'w Webhook, Verdict)>, Status> {
        let labels = namespace_labels(&self.cache, request);
        let mut wanted: Vec<(&Webhook, Seen)> = Vec::new();
        for webhook in all {
            wanted.extend(webhook.wants(request, labels.as_ref(), &self.kinds).map(|seen| (webhook, seen)));
        }
        let mut matching = Vec::new();
        for (webhook, seen) in &wanted {
            let turned = match seen {
                Seen::Own => None,
                Seen::Other(kind) => Some(self.equivalents.request(request, kind).await?),
            };
            if self.meets_conditions(webhook, turned.as_ref().unwrap_or(request))? {
                matching.push((*webhook, turned));
            }
        }
        let mut calls = Vec::new();
        for (webhook, turned) in &matching {
            calls.push(self.call(Step::Validate, webhook, turned.as_ref().unwrap_or(request)));
        }
        let verdicts = join_all(calls).await;
        Ok(matching.iter().map(|(webhook, _)| *webhook).zip(verdicts).collect())
    }
}

/// Nobody can lock themselves out by a webhook on webhook configurations.
fn is_exempt(all: &[Webhook], request: &Request<'_>) -> bool {
    all.is_empty() || request.kind.group == GROUP || super::startup::is_starting()
}

/// Applies a webhook's patch, and returns whether it changed the object.
fn apply_patch(webhook: &Webhook, patch: &[u8], request: &mut Request<'_>) -> Result<bool, Status> {
    let Some(before) = &request.object else {
        return Err(Status::internal(format!(
            "admission webhook {:?} attempted to modify the object, which is not supported for this operation",
            webhook.name
        )));
    };
    let failed = |error: String| {
        Status::internal(format!(
            "failed calling webhook {:?}: received an invalid patch: {error}",
            webhook.name
        ))
    };
    let mut value = before.clone().into_value();
    api::patch::json_patch(&mut value, patch).map_err(|error| failed(error.to_string()))?;
    let mut object = Object::from_value(value).map_err(|error| failed(error.to_string()))?;
    request.normalize(&mut object).map_err(failed)?;
    let is_changed = object != *before;
    request.object = Some(object);
    Ok(is_changed)
}

/// The status for a refusal, made of the one that the webhook gave.
fn denied_by(name: &str, given: &Value) -> Status {
    let text = |field: &str| given[field].as_str().unwrap_or_default();
    let by = format!("admission webhook {name:?} denied the request");
    let message = match (text("message"), text("reason")) {
        ("", "") => format!("{by} without explanation"),
        ("", reason) => format!("{by}: {reason}"),
        (message, _) => format!("{by}: {message}"),
    };
    let code = given["code"].as_u64().and_then(|code| u16::try_from(code).ok()).unwrap_or(0);
    // A Status inside a review needs no `kind`, and controller-runtime sends none.
    let typed = serde_json::json!({"kind": "Status", "reason": given["reason"], "details": given["details"]});
    let mut status = Status::from_json(&typed).unwrap_or_else(|| Status::new(Reason::Unknown, ""));
    // A refusal is never a success.
    status.code = if code < 400 { 400 } else { code };
    status.message = message;
    status
}

impl Plugin for Webhooks {
    fn mutate<'a>(&'a self, request: &'a mut Request<'_>) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(self.mutate_all(request))
    }

    fn validate<'a>(&'a self, request: &'a mut Request<'_>) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(self.validate_all(request))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn refusals_say_who_refused() {
        for (given, code, message) in [
            (json!({"message": "no", "code": 403, "reason": "Forbidden"}), 403, ": no"),
            (json!({"reason": "Because", "code": 200}), 400, ": Because"),
            (json!({}), 400, " without explanation"),
        ] {
            let status = denied_by("h.x.io", &given);
            assert_eq!(status.code, code, "{given}");
            assert_eq!(
                status.message,
                format!("admission webhook \"h.x.io\" denied the request{message}"),
                "{given}"
            );
        }
    }

    #[test]
    fn a_denial_keeps_its_reason_and_details() {
        let cause = json!({"reason": "FieldValueRequired", "message": "Required value", "field": "spec.a"});
        let details = json!({"name": "n", "kind": "Widget", "causes": [cause], "retryAfterSeconds": 3});
        let status = denied_by("h.x.io", &json!({"code": 422, "reason": "Invalid", "details": details}));
        assert_eq!((status.code, status.reason), (422, Reason::Invalid));
        assert_eq!(status.to_json()["details"], details);
        assert_eq!(denied_by("h.x.io", &json!({"reason": "Forbidden"})).details, None);
    }
}
