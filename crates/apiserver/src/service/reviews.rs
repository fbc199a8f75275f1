//! TokenReview, SubjectAccessReview, the self-subject reviews and TokenRequest.

use std::collections::BTreeMap;

use api::{FieldError, Object, Path, Status};
use serde_json::{Value, json};

use crate::filters::authn::{Bindings, Bound, User};
use crate::filters::authz::{Decision, selectors};
use crate::json_strings::texts;
use crate::request::{Address, Caller, RequestAttributes};
use crate::service::ApiService;

/// The longest and the shortest life of a requested token, in seconds.
const TOKEN_SECONDS: std::ops::RangeInclusive<i64> = 600..=(1 << 32);

impl ApiService {
    /// Answers a review.
    ///
    /// # Errors
    /// A kind that this server does not answer, or a question that makes no sense.
    pub(crate) async fn answer_review(
        &self,
        caller: &Caller,
        address: &Address,
        review: Object,
        dry_run: bool,
    ) -> Result<Object, Status> {
        let mut review = Box::pin(self.admit_review(caller, address, review, dry_run)).await?;
        let status = match (address.kind.group.as_str(), address.kind.resource.as_str()) {
            ("authentication.k8s.io", "selfsubjectreviews") => {
                let now = api::time::format(self.registry().clock().now());
                review.set("metadata", json!({"creationTimestamp": now}));
                json!({"userInfo": user_info(&caller.user)})
            }
            ("authentication.k8s.io", "tokenreviews") => token_status(self, &review).await?,
            ("authorization.k8s.io", "selfsubjectaccessreviews") => {
                check_access(&review, false, None)?;
                access_status(self, &caller.user, &review).await?
            }
            ("authorization.k8s.io", "subjectaccessreviews") => {
                check_access(&review, true, None)?;
                access_status(self, &subject(&review), &review).await?
            }
            ("authorization.k8s.io", "localsubjectaccessreviews") => {
                check_access(&review, true, Some(&address.namespace))?;
                access_status(self, &subject(&review), &review).await?
            }
            ("authorization.k8s.io", "selfsubjectrulesreviews") => {
                let status = rules_status(self, &caller.user, &review)?;
                // The answer does not repeat the question.
                review.set("metadata", json!({}));
                review.set("spec", json!({}));
                status
            }
            ("", "bindings") => {
                let address = Address {
                    kind: self
                        .registry()
                        .kinds()
                        .find("", "v1", "pods")
                        .ok_or_else(Status::no_such_resource)?,
                    namespace: address.namespace.clone(),
                    name: review.name().to_owned(),
                };
                let written = self.assign_pod(caller, &address, &review, dry_run).await?;
                return Object::from_slice(&written.json).map_err(Status::internal);
            }
            (group, resource) => return Err(Status::method_not_supported(group, resource, "create")),
        };
        review.set("status", status);
        Ok(review)
    }

    /// Gives a review or a Binding the namespace of its request, and runs admission on it.
    async fn admit_review(
        &self,
        caller: &Caller,
        address: &Address,
        mut review: Object,
        dry_run: bool,
    ) -> Result<Object, Status> {
        crate::registry::check_namespace(address, &mut review)?;
        let address = Address { name: review.name().to_owned(), ..address.clone() };
        let (review, warnings) = self.registry().admit_part(caller, &address, "", review, dry_run).await?;
        crate::request::warnings::add(&warnings);
        Ok(review)
    }

    /// Answers a `TokenRequest` on a service account, and adds to `warnings`.
    ///
    /// # Errors
    /// The account or what the token shall be bound to does not exist.
    pub(crate) async fn issue_token(
        &self,
        address: &Address,
        mut request: Object,
        warnings: &mut Vec<String>,
    ) -> Result<Object, Status> {
        let account = self.registry().get(address, "").await?;
        let seconds = request.integer(&["spec", "expirationSeconds"]).unwrap_or(3600);
        let spec = Path::new("spec");
        if !TOKEN_SECONDS.contains(&seconds) {
            let why = if seconds < *TOKEN_SECONDS.start() {
                "may not specify a duration less than 10 minutes"
            } else {
                "may not specify a duration larger than 2^32 seconds"
            };
            let error = FieldError::invalid(&spec.child("expirationSeconds"), seconds, why);
            return Err(Status::invalid("authentication.k8s.io", "TokenRequest", "", &[error]));
        }
        let bound = bound_object(self, address, &request).await?;
        let audiences = texts(request.at(&["spec", "audiences"]));
        let tokens = self.authenticator().tokens();
        let (requested, seconds) = (seconds, tokens.lifetimes().limit(seconds));
        if seconds < requested {
            warnings
                .push(format!("requested expiration of {requested} seconds shortened to {seconds} seconds"));
        }
        let audiences = if audiences.is_empty() { tokens.audiences().to_vec() } else { audiences };
        let of = Bound { name: address.name.clone(), uid: account.uid().to_owned() };
        let issued = tokens
            .issue(&address.namespace, of, bound, audiences.clone(), seconds)
            .map_err(Status::internal)?;
        request.set_at(&["spec", "audiences"], audiences);
        request.set_at(&["spec", "expirationSeconds"], seconds);
        request.set_at(&["metadata", "name"], address.name.as_str());
        request.set_at(&["metadata", "namespace"], address.namespace.as_str());
        request.set(
            "status",
            json!({"token": issued.token, "expirationTimestamp": api::time::format(issued.expires)}),
        );
        Ok(request)
    }
}

fn user_info(user: &User) -> Value {
    let mut info = json!({"username": user.name, "groups": user.groups});
    if !user.uid.is_empty() {
        info["uid"] = user.uid.as_str().into();
    }
    if !user.extra.is_empty() {
        info["extra"] = json!(user.extra);
    }
    info
}

async fn token_status(api_service: &ApiService, review: &Object) -> Result<Value, Status> {
    if review.text(&["spec", "token"]).is_empty() {
        return Err(Status::bad_request("token is required for TokenReview in authentication"));
    }
    let audiences = texts(review.at(&["spec", "audiences"]));
    let authenticator = api_service.authenticator();
    Ok(match authenticator.token(review.text(&["spec", "token"]), &audiences).await {
        Ok(user) => {
            let own = authenticator.tokens().audiences();
            let audiences = if audiences.is_empty() { own.to_vec() } else { audiences };
            json!({"authenticated": true, "user": user_info(&user), "audiences": audiences})
        }
        Err(why) => {
            tracing::debug!(%why, "a token review failed");
            json!({"user": {}, "error": "invalid bearer token"})
        }
    })
}

fn extra_of(value: Option<&Value>) -> BTreeMap<String, Vec<String>> {
    let entries = value.and_then(Value::as_object).into_iter().flatten();
    entries.map(|(key, values)| (key.clone(), texts(values))).collect()
}

/// Whether a question about access can be answered: of somebody else's, if it
/// `names_user`, and only about resources of a namespace, if there is one.
fn check_access(review: &Object, names_user: bool, namespace: Option<&str>) -> Result<(), Status> {
    let (spec, mut errors) = (Path::new("spec"), Vec::new());
    let given = |field: &str| review.at(&["spec", field]).filter(|value| value.is_object());
    let shown = |path: &Value| {
        let text = |field: &str| Value::from(path[field].as_str().unwrap_or_default());
        format!("{{\"Path\":{},\"Verb\":{}}}", text("path"), text("verb"))
    };
    let paths = |detail: &str, given: &Value| FieldError {
        value: None,
        ..FieldError::invalid(
            &spec.child("nonResourceAttributes"),
            Value::Null,
            format!("{}: {detail}", shown(given)),
        )
    };
    match (given("resourceAttributes"), given("nonResourceAttributes")) {
        (Some(_), Some(path)) => {
            errors.push(paths("cannot be specified in combination with resourceAttributes", path));
        }
        (None, None) => {
            let detail = "exactly one of nonResourceAttributes or resourceAttributes must be specified";
            errors.push(FieldError::invalid(&spec.child("resourceAttributes"), Value::Null, detail));
        }
        _ => {}
    }
    let names = |field: &str| review.at(&["spec", field]).is_some_and(|value| !value.is_null());
    if names_user && !names("user") && !names("groups") {
        let detail = "at least one of user or group must be specified";
        errors.push(FieldError::invalid(&spec.child("user"), "", detail));
    }
    if let Some(attributes) = given("resourceAttributes") {
        errors.extend(selectors::validate(attributes));
    }
    let mut metadata = review.at(&["metadata"]).cloned().unwrap_or_default();
    if let Some(metadata) = metadata.as_object_mut() {
        // The path says it of those that are asked in a namespace.
        metadata.retain(|name, value| {
            !matches!(name.as_str(), "managedFields" | "namespace") && !value.is_null()
        });
        if !metadata.is_empty() {
            let except = if namespace.is_some() { " except for namespace" } else { "" };
            let detail = format!("must be empty{except}");
            errors.push(FieldError::invalid(&Path::new("metadata"), metadata.clone(), detail));
        }
    }
    if let Some(namespace) = namespace {
        let asked = review.text(&["spec", "resourceAttributes", "namespace"]);
        if given("resourceAttributes").is_some() && asked != namespace {
            let attributes = spec.child("resourceAttributes");
            let detail = "must match metadata.namespace";
            errors.push(FieldError::invalid(&attributes.child("namespace"), asked, detail));
        }
        if let Some(path) = given("nonResourceAttributes") {
            errors.push(paths("disallowed on this kind of request", path));
        }
    }
    // Such errors are of the group, not of a kind.
    if errors.is_empty() { Ok(()) } else { Err(Status::invalid("authorization.k8s.io", "", "", &errors)) }
}

fn subject(review: &Object) -> User {
    User {
        name: review.text(&["spec", "user"]).to_owned(),
        uid: review.text(&["spec", "uid"]).to_owned(),
        groups: texts(review.at(&["spec", "groups"])),
        extra: extra_of(review.at(&["spec", "extra"])),
    }
}

async fn access_status(api_service: &ApiService, user: &User, review: &Object) -> Result<Value, Status> {
    let text = |part: &str, field: &str| review.text(&["spec", part, field]).to_owned();
    let of_resource = review.at(&["spec", "resourceAttributes"]).filter(|given| given.is_object());
    let attributes = match of_resource {
        Some(given) => {
            let (labels, fields) = selectors::of_review(given);
            RequestAttributes {
                verb: text("resourceAttributes", "verb"),
                group: text("resourceAttributes", "group"),
                version: text("resourceAttributes", "version"),
                resource: text("resourceAttributes", "resource"),
                subresource: text("resourceAttributes", "subresource"),
                namespace: text("resourceAttributes", "namespace"),
                name: text("resourceAttributes", "name"),
                labels,
                fields,
                path: String::new(),
            }
        }
        None => RequestAttributes {
            verb: text("nonResourceAttributes", "verb"),
            path: text("nonResourceAttributes", "path"),
            ..RequestAttributes::default()
        },
    };
    let verdict = api_service.authorizer().decide(user, &attributes).await;
    let mut status = json!({"allowed": verdict.is_allowed()});
    if verdict.decision == Decision::Deny {
        status["denied"] = true.into();
    }
    if !verdict.reason.is_empty() {
        status["reason"] = verdict.reason.into();
    }
    let mut told = selectors::unreadable(of_resource.unwrap_or(&Value::Null));
    if !verdict.error.is_empty() {
        told.insert(0, verdict.error);
    }
    if !told.is_empty() {
        status["evaluationError"] = told.join("; ").into();
    }
    Ok(status)
}

fn rules_status(api_service: &ApiService, user: &User, review: &Object) -> Result<Value, Status> {
    let namespace = review.text(&["spec", "namespace"]);
    if namespace.is_empty() {
        return Err(Status::bad_request("no namespace on request"));
    }
    let mut resource_rules = Vec::new();
    let mut path_rules = Vec::new();
    if user.is_in(crate::filters::authn::MASTERS) {
        resource_rules.push(json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}));
        path_rules.push(json!({"verbs": ["*"], "nonResourceURLs": ["*"]}));
    }
    for rule in api_service.authorizer().rules(user, namespace) {
        let value = serde_json::to_value(&*rule).map_err(Status::internal)?;
        if rule.non_resource_urls.is_empty() { resource_rules.push(value) } else { path_rules.push(value) }
    }
    let mut status =
        json!({"resourceRules": resource_rules, "nonResourceRules": path_rules, "incomplete": false});
    if !api_service.authorizer().knows_all_rules() {
        status["incomplete"] = true.into();
        status["evaluationError"] = "webhook authorizer does not support user rule resolution".into();
    }
    Ok(status)
}

async fn bound_object(
    api_service: &ApiService,
    address: &Address,
    request: &Object,
) -> Result<Bindings, Status> {
    let Some(reference) = request.at(&["spec", "boundObjectRef"]).filter(|one| one.is_object()) else {
        return Ok(Bindings::default());
    };
    let text = |field: &str| reference[field].as_str().unwrap_or_default();
    let resource = match text("kind") {
        "Pod" => "pods",
        "Secret" => "secrets",
        "Node" => "nodes",
        other => {
            return Err(Status::bad_request(format!(
                "cannot bind token for serviceaccount to type {other:?}"
            )));
        }
    };
    let kind =
        api_service.registry().kinds().find("", "v1", resource).ok_or_else(Status::no_such_resource)?;
    let namespace = if kind.namespaced { address.namespace.clone() } else { String::new() };
    let target = Address { kind, namespace, name: text("name").to_owned() };
    let found = api_service.registry().get(&target, "").await?;
    if !text("uid").is_empty() && text("uid") != found.uid() {
        return Err(target.conflict(&format!(
            "the UID in the bound object reference ({}) does not match the UID in record. The object might have been deleted and then recreated",
            text("uid")
        )));
    }
    let bound = Bound { name: target.name.clone(), uid: found.uid().to_owned() };
    let mut bindings = Bindings::default();
    if resource == "pods" {
        let pod = found.object().map_err(Status::internal)?;
        if pod.text(&["spec", "serviceAccountName"]) != address.name {
            return Err(Status::bad_request(format!(
                "cannot bind token for serviceaccount {:?} to pod running with different serviceaccount name.",
                address.name
            )));
        }
        let node = pod.text(&["spec", "nodeName"]);
        if !node.is_empty() {
            let known = api_service.registry().cache().resource("", "nodes").get("", node);
            let uid = known.map(|node| node.uid().to_owned()).unwrap_or_default();
            bindings.node = Some(Bound { name: node.to_owned(), uid });
        }
    }
    match resource {
        "pods" => bindings.pod = Some(bound),
        "secrets" => bindings.secret = Some(bound),
        _ => bindings.node = Some(bound),
    }
    Ok(bindings)
}
