//! `x-kubernetes-validations`: expressions of a schema, following
//! `k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel`.
//!
//! Rules are compiled with the schema and asked after the schema's other rules.
//! A rule that fails for a value that an update leaves as it was gives only a warning ("ratcheting"),
//! unless it is a transition rule.

use std::collections::BTreeMap;

use api::field::ErrorKind;
use api::{ErrorList, FieldError, Object, Path};
use serde_json::Value;

use super::correlate::{is_unchanged, key_of, olds_by_key};
use super::paths::field_path;
use api::json::Fields;
use api::schema::structural::Structural;
use cel::{Bounds, Budget, Error, Extent, ListTypes, Program, Type, Variables};

/// The longest message that an expression may make.
const MAX_MESSAGE: usize = 5 * 1024;
/// What is said when all that may be spent is.
const SPENT: &str =
    "validation failed due to running out of cost budget, no further validation rules will be run";
/// One rule.
#[derive(Debug)]
struct Rule {
    program: Program,
    message_program: Option<Program>,
    source: String,
    message: String,
    reason: String,
    /// Below the rule's own place: `a.b`.
    below: String,
    is_old_optional: bool,
    uses_old: bool,
}

/// The rules of a schema and of what is below it.
#[derive(Debug, Default)]
pub(super) struct Checks {
    rules: Vec<Rule>,
    /// The errors of stored rules that do not compile.
    compile_errors: Vec<String>,
    properties: BTreeMap<String, Checks>,
    additional: Option<Box<Checks>>,
    items: Option<Box<Checks>>,
    /// Rules of `allOf`, about values of the same schema.
    all_of: Vec<Checks>,
}

/// The rules that an object fails.
#[derive(Debug, Default)]
pub(super) struct Failures {
    pub(super) errors: ErrorList,
    /// Those about values that did not change.
    pub(super) ratcheted: ErrorList,
}

/// Asks the rules of a schema about its default, as that stays and as it is added.
pub(super) fn check_default(default: &Value, schema: &Structural, path: &Path<'_>) -> ErrorList {
    let Some(checks) = Checks::read(schema, schema, schema.is_embedded) else { return ErrorList::new() };
    let failures = |old| {
        let here =
            Here { schema, at: path.to_string(), old, is_unchanged: false, is_resource: schema.is_embedded };
        let Failures { errors, ratcheted } = checks.check_value(default, &here);
        [errors, ratcheted].concat()
    };
    let found = failures(Some(default));
    if found.is_empty() { failures(None) } else { found }
}

/// Whether an error is of the sort that keeps expressions from being asked.
pub(super) fn hides_the_rest(error: &FieldError) -> bool {
    matches!(
        error.kind,
        ErrorKind::NotSupported
            | ErrorKind::Required
            | ErrorKind::TooLong
            | ErrorKind::TooMany
            | ErrorKind::TypeInvalid
    )
}

/// What is known of a rule before it is ever asked.
#[derive(Debug, Default)]
pub(crate) struct Measured {
    /// Why it does not compile.
    pub(crate) error: Option<String>,
    /// What it costs at most.
    pub(crate) cost: u64,
    /// The same of the expression that makes its message, if it has one.
    pub(crate) message: Option<Result<u64, String>>,
    pub(crate) uses_old: bool,
}

/// The rules of one schema, without those of its parts.
#[derive(Debug)]
pub(crate) struct MeasuredRules {
    pub(crate) rules: Vec<Measured>,
    /// How many values of the schema fit into a request.
    pub(crate) most_in_a_request: u64,
}

/// Compiles the rules of a schema, and estimates them; `None` if no expression sees its
/// values.
pub(crate) fn measure(schema: &Structural, is_root: bool) -> Option<MeasuredRules> {
    let is_resource = is_root || schema.is_embedded;
    let extent = Extent::of(schema, is_resource)?;
    let own = cel::type_of(schema, is_resource)?;
    let bounds = Bounds { extent: &extent, variable: None };
    let measured = schema.expressions.iter().map(|rule| {
        let compiled = match compile(rule, &own, Some(bounds)) {
            Ok(compiled) => compiled,
            Err(Unfit::Rule(why)) => return Measured { error: Some(why), ..Measured::default() },
            Err(Unfit::Message(why, compiled)) => {
                return Measured { message: Some(Err(why)), ..compiled.measured() };
            }
        };
        Measured { message: compiled.message.as_ref().map(|(_, cost)| Ok(*cost)), ..compiled.measured() }
    });
    Some(MeasuredRules { rules: measured.collect(), most_in_a_request: extent.most_in_a_request() })
}

/// Programs, and what each costs at most.
struct Compiled {
    program: (Program, u64),
    message: Option<(Program, u64)>,
}

impl Compiled {
    fn uses_old(&self) -> bool {
        self.program.0.mentions("oldSelf")
    }

    fn measured(&self) -> Measured {
        Measured { cost: self.program.1, uses_old: self.uses_old(), ..Measured::default() }
    }
}

/// What does not compile, and why.
enum Unfit {
    Rule(String),
    /// The rule itself does.
    Message(String, Box<Compiled>),
}

/// Compiles a rule about values of a type.
fn compile(rule: &Value, own: &Type, bounds: Option<Bounds<'_>>) -> Result<Compiled, Unfit> {
    let is_old_optional = rule.flag("optionalOldSelf");
    let known = |name: &str| match name {
        "self" => Some(own.clone()),
        "oldSelf" if is_old_optional => Some(Type::optional(own.clone())),
        "oldSelf" => Some(own.clone()),
        _ => None,
    };
    // Bounds are given only when a CRD is validated; a stored rule need not be portable.
    let build = |source: &str| {
        let (program, cost) = Program::compile_bounded(source, &known, bounds)?;
        Ok::<_, String>((if bounds.is_some() { program.portable()? } else { program }, cost))
    };
    let source = rule.text("rule");
    if source.trim().is_empty() {
        return Err(Unfit::Rule(String::new()));
    }
    let program = build(source).map_err(|why| Unfit::Rule(format!("compilation failed: {why}")))?;
    if *program.0.result() != Type::Bool {
        return Err(Unfit::Rule("cel expression must evaluate to a bool".to_owned()));
    }
    let mut compiled = Compiled { program, message: None };
    let source = rule.text("messageExpression");
    if source.is_empty() {
        return Ok(compiled);
    }
    match build(source) {
        Ok(message) if *message.0.result() == Type::Text => {
            compiled.message = Some(message);
            Ok(compiled)
        }
        Ok(_) => {
            Err(Unfit::Message("messageExpression must evaluate to a string".to_owned(), compiled.into()))
        }
        Err(why) => {
            Err(Unfit::Message(format!("messageExpression compilation failed: {why}"), compiled.into()))
        }
    }
}

/// A rule as it is asked.
fn ready(rule: &Value, own: &Type, of: &Structural) -> Result<Rule, String> {
    let compiled = match compile(rule, own, None) {
        Ok(compiled) => compiled,
        // It can be asked all the same.
        Err(Unfit::Message(_, compiled)) => *compiled,
        Err(Unfit::Rule(why)) => return Err(why),
    };
    let below = field_path(rule.text("fieldPath"), of, true);
    Ok(Rule {
        uses_old: compiled.uses_old(),
        program: compiled.program.0,
        message_program: compiled.message.map(|(program, _)| program),
        source: rule.text("rule").trim().to_owned(),
        message: rule.text("message").trim().to_owned(),
        reason: rule.text("reason").to_owned(),
        below: below.map(|path| path.shown).unwrap_or_default(),
        is_old_optional: rule.flag("optionalOldSelf"),
    })
}

impl Checks {
    /// The rules of a resource's schema; none if it has none anywhere.
    pub(super) fn of(schema: &Structural) -> Option<Self> {
        Self::read(schema, schema, true)
    }

    /// `rules` may be a part of `allOf`, which says nothing about types; `types` is
    /// the schema that does.
    fn read(rules: &Structural, types: &Structural, is_resource: bool) -> Option<Self> {
        // A definition whose rules do not compile is refused.
        let own = if rules.expressions.is_empty() { None } else { cel::type_of(types, is_resource) };
        let own = own.unwrap_or(Type::Dyn);
        let (mut compiled, mut compile_errors) = (Vec::new(), Vec::new());
        for rule in rules.expressions.iter().filter(|rule| !rule.text("rule").trim().is_empty()) {
            match ready(rule, &own, types) {
                Ok(rule) => compiled.push(rule),
                Err(why) => compile_errors.push(format!("rule compile error: {why}")),
            }
        }
        let below = |rules: &Structural, types: &Structural| Self::read(rules, types, types.is_embedded);
        let properties = rules.properties.iter();
        let pair = |one: &Option<Option<Box<Structural>>>, other: &Option<Option<Box<Structural>>>| {
            below(one.as_ref()?.as_ref()?, other.as_ref()?.as_ref()?).map(Box::new)
        };
        let found = Self {
            rules: compiled,
            compile_errors,
            properties: properties
                .filter_map(|(name, of)| Some((name.clone(), below(of, types.properties.get(name)?)?)))
                .collect(),
            additional: pair(&rules.additional, &types.additional),
            items: match (&rules.items, &types.items) {
                (Some(rules), Some(types)) => below(rules, types).map(Box::new),
                _ => None,
            },
            all_of: rules.rules.all_of.iter().filter_map(|of| Self::read(of, types, is_resource)).collect(),
        };
        let is_empty = found.rules.is_empty()
            && found.compile_errors.is_empty()
            && found.properties.is_empty()
            && found.additional.is_none()
            && found.items.is_none()
            && found.all_of.is_empty();
        (!is_empty).then_some(found)
    }

    /// Asks all rules about an object.
    pub(super) fn check(&self, new: &Object, old: Option<&Object>, schema: &Structural) -> Failures {
        let whole = |object: &Object| Value::Object(object.as_map().clone());
        let old = old.map(whole);
        let here =
            Here { schema, at: String::new(), old: old.as_ref(), is_unchanged: false, is_resource: true };
        self.check_value(&whole(new), &here)
    }

    fn check_value(&self, value: &Value, here: &Here<'_>) -> Failures {
        let mut walk = Walk { budget: Budget::default(), failures: Failures::default(), is_over: false };
        walk.node(self, value, here);
        walk.failures
    }
}

/// A value's surroundings.
struct Here<'h> {
    schema: &'h Structural,
    at: String,
    /// What it was, if that can be told.
    old: Option<&'h Value>,
    /// Whether something that it is a part of is as it was.
    is_unchanged: bool,
    is_resource: bool,
}

/// The variables of a rule.
struct Activation<'a> {
    own: &'a cel::Value,
    old: Option<cel::Value>,
    lists: &'a ListTypes,
}

impl Variables for Activation<'_> {
    fn get(&self, name: &str) -> Option<Result<cel::Value, Error>> {
        match name {
            "self" => Some(Ok(self.own.clone())),
            "oldSelf" => self.old.clone().map(Ok),
            _ => None,
        }
    }

    fn list_types(&self) -> Option<&ListTypes> {
        Some(self.lists)
    }
}

struct Walk {
    budget: Budget,
    failures: Failures,
    /// Whether no further rules are asked.
    is_over: bool,
}

impl Walk {
    fn node(&mut self, checks: &Checks, value: &Value, here: &Here<'_>) {
        if value.is_null() || self.is_over {
            return;
        }
        // Conversion has changed `apiVersion` in the old object.
        let is_unchanged = !matches!(here.at.as_str(), "apiVersion" | "kind")
            && here.old.map_or(here.is_unchanged, |old| is_unchanged(value, old, here.schema));
        for why in &checks.compile_errors {
            // It is ratcheted like a rule that fails.
            let failures =
                if is_unchanged { &mut self.failures.ratcheted } else { &mut self.failures.errors };
            let kind = here.schema.kind.map_or("", api::schema::structural::JsonType::name);
            failures.push(FieldError::invalid(&path_of(&here.at), kind, why.as_str()));
        }
        if !checks.rules.is_empty() {
            self.rules(&checks.rules, value, here, is_unchanged);
        }
        for part in &checks.all_of {
            self.node(part, value, &Here { at: here.at.clone(), ..*here });
        }
        match value {
            Value::Object(map) => {
                for (name, value) in map {
                    let old = here.old.and_then(|old| old.get(name));
                    let of =
                        |schema, at| Here { schema, at, old, is_unchanged, is_resource: schema.is_embedded };
                    if let (Some(checks), Some(schema)) =
                        (checks.properties.get(name), here.schema.properties.get(name))
                    {
                        let at =
                            if here.at.is_empty() { name.clone() } else { format!("{}.{name}", here.at) };
                        self.node(checks, value, &of(schema, at));
                    } else if let (Some(checks), Some(Some(schema))) =
                        (&checks.additional, &here.schema.additional)
                    {
                        let name = api::field::shortened(name);
                        self.node(checks, value, &of(schema, format!("{}[{name}]", here.at)));
                    }
                }
            }
            Value::Array(items) => {
                let (Some(checks), Some(schema)) = (&checks.items, &here.schema.items) else { return };
                let olds = olds_by_key(here.schema, here.old);
                for (index, item) in items.iter().enumerate() {
                    let old = key_of(here.schema, item).and_then(|key| olds.get(&key).copied());
                    let at = format!("{}[{index}]", here.at);
                    let is_resource = schema.is_embedded;
                    self.node(checks, item, &Here { schema, at, old, is_unchanged, is_resource });
                }
            }
            _ => {}
        }
    }

    fn rules(&mut self, rules: &[Rule], value: &Value, here: &Here<'_>, is_unchanged: bool) {
        let lists = ListTypes::default();
        let own = lists.value_of(value, here.schema, here.is_resource);
        if !self.budget.pays_for(&own) {
            self.is_over = true;
            return self.trouble(here, SPENT.to_owned());
        }
        let old = here.old.filter(|old| !old.is_null() && rules.iter().any(|rule| rule.uses_old));
        let old = old.map(|old| lists.value_of(old, here.schema, here.is_resource));
        for rule in rules {
            if self.is_over || rule.uses_old && old.is_none() && !rule.is_old_optional {
                continue;
            }
            let old =
                if rule.is_old_optional { Some(cel::Value::optional(old.clone())) } else { old.clone() };
            let variables = Activation { own: &own, old, lists: &lists };
            match self.rule(rule, &variables, value, here) {
                Some(failure) if is_unchanged && !rule.uses_old => self.failures.ratcheted.push(failure),
                failure => self.failures.errors.extend(failure),
            }
        }
    }

    /// An error of an evaluation, not of the value.
    fn trouble(&mut self, here: &Here<'_>, why: String) {
        let kind = here.schema.kind.map_or("", api::schema::structural::JsonType::name);
        self.failures.errors.push(FieldError::invalid(&path_of(&here.at), kind, why));
    }

    /// The failure of a rule that is false. An error of its evaluation is reported here, and never ratcheted.
    fn rule(
        &mut self,
        rule: &Rule,
        variables: &Activation<'_>,
        value: &Value,
        here: &Here<'_>,
    ) -> Option<FieldError> {
        let named = if rule.message.is_empty() { &rule.source } else { &rule.message };
        match rule.program.evaluate(variables, &self.budget) {
            Ok(cel::Value::Bool(true)) => {}
            Ok(_) => return self.broken(rule, variables, value, here),
            Err(Error::CostExceeded) => {
                self.is_over = true;
                let why = if self.budget.is_spent() {
                    SPENT.to_owned()
                } else {
                    format!(
                        "'{}': no further validation rules will be run due to call cost exceeds limit for rule: {named}",
                        Error::CostExceeded
                    )
                };
                self.trouble(here, why);
            }
            Err(Error::Failed(why)) if why.starts_with("no such overload") => {
                self.trouble(
                    here,
                    format!("'{why}': call arguments did not match a supported operator, function or macro signature for rule: {named}"),
                );
            }
            Err(Error::Failed(why)) => self.trouble(here, format!("{why} evaluating rule: {named}")),
        }
        None
    }

    fn broken(
        &mut self,
        rule: &Rule,
        variables: &Activation<'_>,
        value: &Value,
        here: &Here<'_>,
    ) -> Option<FieldError> {
        let made = rule.message_program.as_ref().map(|program| program.evaluate(variables, &self.budget));
        let made = match made {
            Some(Ok(cel::Value::Text(text))) => Some(text.trim().to_owned()),
            Some(Err(Error::CostExceeded)) => {
                self.is_over = true;
                let why = "messageExpression evaluation failed due to running out of cost budget, no further validation rules will be run";
                self.trouble(here, why.to_owned());
                return None;
            }
            // It is not worth refusing the whole answer for.
            _ => None,
        };
        let made = made.filter(|text| !text.is_empty() && text.len() <= MAX_MESSAGE && !text.contains('\n'));
        let detail = made.unwrap_or_else(|| match rule.message.as_str() {
            "" => format!("failed rule: {}", rule.source),
            message => message.to_owned(),
        });
        let below = &rule.below;
        let at = match here.at.as_str() {
            "" => below.clone(),
            at if below.is_empty() || below.starts_with('[') => format!("{at}{below}"),
            at => format!("{at}.{below}"),
        };
        // Structured values are not shown.
        let shown = Some(value).filter(|value| !(value.is_object() || value.is_array())).cloned();
        let path = &path_of(&at);
        Some(match rule.reason.as_str() {
            "FieldValueForbidden" => FieldError::forbidden(path, detail),
            "FieldValueRequired" => FieldError::required(path, detail),
            "FieldValueDuplicate" => FieldError { value: shown, ..FieldError::duplicate(path, Value::Null) },
            _ => FieldError { value: shown, ..FieldError::invalid(path, Value::Null, detail) },
        })
    }
}

const fn path_of(rendered: &str) -> Path<'_> {
    if rendered.is_empty() { Path::ROOT } else { Path::new(rendered) }
}

#[cfg(test)]
mod tests;
