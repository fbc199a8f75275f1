//! The expressions of a policy, against the types of one kind after the other.

use api::types::admissionregistration::v1::ValidatingAdmissionPolicySpec;
use cel::Type;
use cel::admission::{PolicyTypes, compile};
use serde_json::{Value, json};

/// A kind, as warnings name it, and the type of its objects.
pub(super) type Checked = (String, Type);

/// A warning for each expression that does not fit a kind.
pub(super) fn warnings(
    spec: &ValidatingAdmissionPolicySpec,
    kinds: &[Checked],
    params: Option<&Type>,
) -> Vec<Value> {
    let kinds: Vec<(&str, PolicyTypes)> =
        kinds.iter().map(|(name, of)| (name.as_str(), types(spec, of, params))).collect();
    let told = |place: String, source: &str| {
        let faults: Vec<String> = kinds
            .iter()
            .filter_map(|(kind, types)| {
                let why = compile(source, &|name| types.known(name)).err()?;
                Some(format!("{kind}: {why}\n"))
            })
            .collect();
        (!faults.is_empty()).then(|| json!({"fieldRef": place, "warning": faults.join("\n")}))
    };
    let mut warnings = Vec::new();
    for (at, validation) in spec.validations.iter().flatten().enumerate() {
        let place = |field: &str| format!("spec.validations[{at}].{field}");
        warnings.extend(told(place("expression"), &validation.expression));
        let message = validation.message_expression.as_deref().filter(|source| !source.is_empty());
        warnings.extend(message.and_then(|source| told(place("messageExpression"), source)));
    }
    warnings
}

/// The types of a policy's variables, for objects of one kind.
fn types(spec: &ValidatingAdmissionPolicySpec, objects: &Type, params: Option<&Type>) -> PolicyTypes {
    let mut types = PolicyTypes::new(spec.param_kind.is_some()).of_kinds(objects.clone(), params.cloned());
    for variable in spec.variables.iter().flatten() {
        // What cannot be read is a fault of the variable, not of those who use it.
        let of = compile(&variable.expression, &|name| types.known(name))
            .map_or(Type::Dyn, |program| program.result().clone());
        types.declare(&variable.name, of);
    }
    types
}
