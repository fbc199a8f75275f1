//! Expressions about requests: their variables, and conditions for being asked.

use std::cell::OnceCell;
use std::fmt;
use std::sync::Arc;

use api::names;
use cel::{Budget, Error, Foreign, Program, Variables, admission};
use resources::Descriptor;
use serde_json::{Value, json};

use super::Request;
use super::matching::verb;
use crate::filters::authn::User;
use crate::filters::authz::Authorizer;
use crate::request::RequestAttributes;
use crate::request::context::RequestContext;

/// What runs when all that may be spent is.
pub(super) const SPENT: &str =
    "validation failed due to running out of cost budget, no further validation rules will be run";

/// Upstream's `RuntimeCELCostBudgetMatchConditions`, for all conditions of one webhook or policy.
const MATCH_CONDITIONS_BUDGET: u64 = 2_500_000;

/// An expression and its program, or why it has none.
#[derive(Clone, Debug)]
pub(super) struct Compiled {
    pub(super) source: String,
    pub(super) program: Result<Arc<Program>, String>,
}

impl Compiled {
    pub(super) fn new(source: &Value, made: impl Fn(&str) -> Result<Program, String>) -> Self {
        let source = source.as_str().unwrap_or_default().trim().to_owned();
        Self { program: made(&source).map(Arc::new), source }
    }

    /// The value, or upstream's words for why there is none.
    pub(super) fn evaluate(&self, variables: &dyn Variables, budget: &Budget) -> Result<cel::Value, String> {
        let program = self.program.as_ref().map_err(|why| format!("compilation error: {why}"))?;
        program.evaluate(variables, budget).map_err(|error| match error {
            Error::CostExceeded if budget.is_spent() => SPENT.to_owned(),
            error => format!("expression '{}' resulted in error: {error}", self.source),
        })
    }
}

/// `matchConditions`: all must hold for a webhook or a policy to be asked.
#[derive(Clone, Debug, Default)]
pub(super) struct Conditions(Vec<Compiled>);

impl Conditions {
    pub(super) fn read(list: &Value, known: &dyn Fn(&str) -> Option<cel::Type>) -> Self {
        let list = list.as_array().into_iter().flatten();
        let compile = |source: &str| admission::compile_condition(source, known);
        Self(list.map(|one| Compiled::new(&one["expression"], compile)).collect())
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether all hold. One that does not hold decides, whatever is wrong with others.
    pub(super) fn hold(&self, variables: &dyn Variables) -> Result<bool, String> {
        let budget = Budget::new(MATCH_CONDITIONS_BUDGET);
        let mut errors: Vec<String> = Vec::new();
        for condition in &self.0 {
            match condition.evaluate(variables, &budget) {
                Ok(cel::Value::Bool(true)) => {}
                Ok(_) => return Ok(false),
                Err(why) if !errors.contains(&why) => errors.push(why),
                Err(_) => {}
            }
        }
        match errors.as_slice() {
            [] => Ok(true),
            [one] => Err(one.clone()),
            many => Err(format!("[{}]", many.join(", "))),
        }
    }
}

/// The variables that every expression about a request has. Objects are converted
/// when they are first looked at.
pub(super) struct About<'r> {
    request: &'r Request<'r>,
    authorizer: &'r Arc<Authorizer>,
    object: OnceCell<cel::Value>,
    old: OnceCell<cel::Value>,
    attributes: OnceCell<cel::Value>,
}

impl<'r> About<'r> {
    pub(super) fn new(request: &'r Request<'r>, authorizer: &'r Arc<Authorizer>) -> Self {
        let (object, old, attributes) = (OnceCell::new(), OnceCell::new(), OnceCell::new());
        Self { request, authorizer, object, old, attributes }
    }
}

impl Variables for About<'_> {
    fn get(&self, name: &str) -> Option<Result<cel::Value, Error>> {
        let of = |object: &Option<api::Object>| {
            object.as_ref().map_or(cel::Value::Null, |object| cel::Value::from_map(object.as_map()))
        };
        Some(Ok(match name {
            "object" => self.object.get_or_init(|| of(&self.request.object)).clone(),
            "oldObject" => self.old.get_or_init(|| of(&self.request.old)).clone(),
            "request" => {
                let attributes = || cel::Value::from_json(&attributes(self.request));
                self.attributes.get_or_init(attributes).clone()
            }
            "authorizer" => Asking::new(self.authorizer, &self.request.caller.user).value(),
            "authorizer.requestResource" => {
                let mut asking = Asking::new(self.authorizer, &self.request.caller.user);
                asking.stage = Stage::Resource;
                asking.attributes = RequestAttributes {
                    group: self.request.kind.group.clone(),
                    version: "*".to_owned(),
                    resource: self.request.kind.resource.clone(),
                    subresource: self.request.subresource.to_owned(),
                    namespace: reported_namespace(self.request).to_owned(),
                    name: self.request.name.to_owned(),
                    ..RequestAttributes::default()
                };
                asking.value()
            }
            _ => return None,
        }))
    }
}

/// What a request is, as a review has it, without its objects.
pub(super) fn attributes(of: &Request<'_>) -> Value {
    let requested = of.requested.unwrap_or(of.kind);
    let gvk = |kind: &Descriptor| match kind.subresource(of.subresource) {
        // The kind of what is written through it, or of the options with which it is asked.
        Some(part) => {
            let (group, version) =
                part.group_version.clone().unwrap_or_else(|| (kind.group.clone(), kind.version.clone()));
            json!({"group": group, "version": version, "kind": part.kind})
        }
        None => json!({"group": kind.group, "version": kind.version, "kind": kind.kind}),
    };
    let gvr =
        |kind: &Descriptor| json!({"group": kind.group, "version": kind.version, "resource": kind.resource});
    let user = &of.caller.user;
    let mut info = json!({"groups": user.groups});
    for (name, value) in [("username", &user.name), ("uid", &user.uid)] {
        if !value.is_empty() {
            info[name] = value.as_str().into();
        }
    }
    if !user.extra.is_empty() {
        info["extra"] = json!(user.extra);
    }
    let options = match of.operation {
        super::Operation::Create => "CreateOptions",
        super::Operation::Update => "UpdateOptions",
        super::Operation::Delete => "DeleteOptions",
        super::Operation::Connect => "",
    };
    let mut asked = json!({
        "kind": gvk(of.kind), "resource": gvr(of.kind),
        "requestKind": gvk(requested), "requestResource": gvr(requested),
        "operation": verb(of.operation), "userInfo": info, "dryRun": of.dry_run, "options": null,
    });
    if !options.is_empty() {
        asked["options"] = crate::request::options::to_json(options, of.dry_run);
    }
    for (name, value) in [
        ("subResource", of.subresource),
        ("requestSubResource", of.subresource),
        ("name", reported_name(of)),
        ("namespace", reported_namespace(of)),
    ] {
        if !value.is_empty() {
            asked[name] = value.into();
        }
    }
    asked
}

/// The deletions of a `deletecollection` have no name, as its URL has none.
fn reported_name<'r>(of: &Request<'r>) -> &'r str {
    let is_collection = |context: &RequestContext| {
        context.allowed.lock().as_ref().is_some_and(|(_, asked)| asked.verb == "deletecollection")
    };
    if of.operation == super::Operation::Delete && RequestContext::with(is_collection) == Some(true) {
        ""
    } else {
        of.name
    }
}

/// A request for a Namespace is inside that namespace.
fn reported_namespace<'r>(of: &Request<'r>) -> &'r str {
    if of.kind.group.is_empty() && of.kind.resource == "namespaces" { of.name } else { of.namespace }
}

/// How far a question to the authorizer has come.
#[derive(Clone, Debug)]
enum Stage {
    Authorizer,
    Path,
    Group,
    Resource,
    /// Answered: allowed for a reason, or not.
    Decision(Result<String, String>),
}

/// A question to the authorizer, as expressions build it.
#[derive(Clone)]
struct Asking {
    authorizer: Arc<Authorizer>,
    user: Arc<User>,
    stage: Stage,
    attributes: RequestAttributes,
}

impl Asking {
    fn new(authorizer: &Arc<Authorizer>, user: &Arc<User>) -> Self {
        Self {
            authorizer: Arc::clone(authorizer),
            user: Arc::clone(user),
            stage: Stage::Authorizer,
            attributes: RequestAttributes { version: "*".to_owned(), ..RequestAttributes::default() },
        }
    }

    fn value(self) -> cel::Value {
        cel::Value::Foreign(Arc::new(self))
    }

    /// The question with one more part.
    fn with(&self, stage: Stage, change: impl FnOnce(&mut Self)) -> cel::Value {
        let mut next = self.clone();
        next.stage = stage;
        change(&mut next);
        next.value()
    }

    /// A question about resources with one more part.
    fn narrowed(&self, part: &str, text: String) -> Option<cel::Value> {
        let mut next = self.clone();
        let of = &mut next.attributes;
        match part {
            "subresource" => of.subresource = text,
            "namespace" => of.namespace = text,
            "name" => of.name = text,
            // A selector that cannot be read selects everything.
            "fieldSelector" => of.fields = api::FieldSelector::parse(&text).unwrap_or_default(),
            "labelSelector" => of.labels = api::LabelSelector::parse(&text).unwrap_or_default(),
            _ => return None,
        }
        Some(next.value())
    }
}

impl fmt::Debug for Asking {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_struct("Asking").field("stage", &self.stage).field("attributes", &self.attributes).finish()
    }
}

impl Foreign for Asking {
    fn type_name(&self) -> &'static str {
        match self.stage {
            Stage::Authorizer => "kubernetes.authorization.Authorizer",
            Stage::Path => "kubernetes.authorization.PathCheck",
            Stage::Group => "kubernetes.authorization.GroupCheck",
            Stage::Resource => "kubernetes.authorization.ResourceCheck",
            Stage::Decision(_) => "kubernetes.authorization.Decision",
        }
    }

    fn call(&self, method: &str, args: &[cel::Value]) -> Option<Result<cel::Value, String>> {
        let text = |at: usize| match args.get(at) {
            Some(cel::Value::Text(text)) => Some(text.to_string()),
            _ => None,
        };
        let is_blank = |at: usize| text(at).is_some_and(|text| text.trim().is_empty());
        Some(Ok(match (&self.stage, method, args.len()) {
            (Stage::Authorizer, "path", 1) if is_blank(0) => {
                return Some(Err("path must not be empty".to_owned()));
            }
            (Stage::Authorizer, "path", 1) => {
                let path = text(0)?;
                self.with(Stage::Path, |next| next.attributes.path = path)
            }
            (Stage::Authorizer, "group", 1) => {
                let group = text(0)?;
                self.with(Stage::Group, |next| next.attributes.group = group)
            }
            (Stage::Authorizer, "serviceAccount", 2) => {
                let (namespace, name) = (text(0)?, text(1)?);
                if !names::dns_subdomain(&name, false).is_empty() {
                    return Some(Err("Invalid service account name".to_owned()));
                }
                if !names::dns_label(&namespace, false).is_empty() {
                    return Some(Err("Invalid service account namespace".to_owned()));
                }
                self.with(Stage::Authorizer, |next| next.user = Arc::new(service_account(&namespace, &name)))
            }
            (Stage::Group, "resource", 1) if is_blank(0) => {
                return Some(Err("resource must not be empty".to_owned()));
            }
            (Stage::Group, "resource", 1) => {
                let resource = text(0)?;
                self.with(Stage::Resource, |next| next.attributes.resource = resource)
            }
            (Stage::Resource | Stage::Path, "check", 1) => {
                let asked = RequestAttributes { verb: text(0)?, ..self.attributes.clone() };
                let answer = self.authorizer.allows(&self.user, &asked);
                self.with(Stage::Decision(answer), |_| ())
            }
            (Stage::Resource, part, 1) => self.narrowed(part, text(0)?)?,
            (Stage::Decision(answer), "allowed", 0) => cel::Value::Bool(answer.is_ok()),
            (Stage::Decision(Ok(reason) | Err(reason)), "reason", 0) => cel::Value::text(reason),
            // Whether somebody may do something is always known here.
            (Stage::Decision(_), "errored", 0) => cel::Value::Bool(false),
            (Stage::Decision(_), "error", 0) => cel::Value::text(""),
            _ => return None,
        }))
    }
}

fn service_account(namespace: &str, name: &str) -> User {
    User {
        name: format!("system:serviceaccount:{namespace}:{name}"),
        groups: vec![
            "system:serviceaccounts".to_owned(),
            format!("system:serviceaccounts:{namespace}"),
            "system:authenticated".to_owned(),
        ],
        ..User::default()
    }
}
