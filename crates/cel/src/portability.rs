//! Expressions that evaluate here, but that upstream refuses when they are written. Validation refuses
//! them too, so that policies stay portable; those that are already stored keep working.

use api::regexp::{self, RegexpError};

use super::Fault;
use super::ast::{Expr, Node};
use super::cost::Types;
use super::types::Type;
use super::value::Value;

/// The first construct in a type-checked expression that upstream refuses.
pub(super) fn check(node: &Node, types: &Types) -> Result<(), Fault> {
    let refuse = |message: &str| Err(Fault::new(node.at, message.to_owned()));
    match &node.expr {
        Expr::Bind { .. } => return refuse("undeclared reference to 'cel' (in container '')"),
        Expr::Select { field, .. } | Expr::Has { field, .. }
            if matches!(field.as_str(), "true" | "false" | "null" | "in") =>
        {
            return refuse(&format!("Syntax error: mismatched input '{field}' expecting IDENTIFIER"));
        }
        // The fields of an object and the arguments of `format` may differ in type.
        Expr::Made { of, .. } => return of.children().into_iter().try_for_each(|field| check(field, types)),
        Expr::Call { name, .. } if name == "format" => return Ok(()),
        Expr::Call { name, args, .. } => {
            if let Some(Expr::Literal(Value::Text(literal))) = args.last().map(|last| &last.expr)
                && !is_valid_literal(name, literal)
            {
                return refuse(&format!("invalid {name} argument"));
            }
        }
        Expr::List(items) => {
            homogeneous(items.iter().filter(|(is_optional, _)| !is_optional).map(|(_, item)| item), types)?
        }
        Expr::Map(entries) => {
            homogeneous(entries.iter().map(|(_, key, _)| key), types)?;
            homogeneous(
                entries.iter().filter(|(is_optional, ..)| !is_optional).map(|(.., value)| value),
                types,
            )?;
        }
        _ => {}
    }
    node.children().into_iter().try_for_each(|child| check(child, types))
}

fn is_valid_literal(function: &str, literal: &str) -> bool {
    match function {
        "duration" => api::duration::parse_signed(literal).is_some(),
        "timestamp" => api::time::parse(literal).is_some(),
        // A limit of 0 checks the syntax without building the matcher.
        "matches" | "find" | "findAll" => !matches!(regexp::compile(literal, 0), Err(RegexpError::Syntax(_))),
        _ => true,
    }
}

fn homogeneous<'a>(elements: impl Iterator<Item = &'a Node>, types: &Types) -> Result<(), Fault> {
    let mut typed = elements.filter_map(|node| Some((node.at, types.get(&std::ptr::from_ref(node))?)));
    let Some((_, expected)) = typed.next() else { return Ok(()) };
    match typed.find(|(_, found)| conflict(expected, found)) {
        Some((at, found)) => Err(Fault::new(at, format!("expected type '{expected}' but found '{found}'"))),
        None => Ok(()),
    }
}

/// `dyn` conflicts with nothing, because cel-go may have inferred a precise type for it.
fn conflict(left: &Type, right: &Type) -> bool {
    match (left, right) {
        (Type::Dyn | Type::Param(_), _) | (_, Type::Dyn | Type::Param(_)) => false,
        (Type::List(left), Type::List(right)) | (Type::Optional(left), Type::Optional(right)) => {
            conflict(left, right)
        }
        (Type::Map(left), Type::Map(right)) => conflict(&left.0, &right.0) || conflict(&left.1, &right.1),
        _ => left != right,
    }
}

#[cfg(test)]
mod tests {
    use crate::{Budget, Program, Type, Value};

    fn compile(source: &str) -> Program {
        Program::compile(source, &|name| (name == "oldObject").then_some(Type::Dyn)).expect(source)
    }

    #[test]
    fn stored_expressions_compile_but_new_ones_must_be_portable() {
        for (source, message) in [
            ("[1, 'a']", "expected type 'int' but found 'string'"),
            ("{'a': [1], 'b': [true]}", "expected type 'list(int)' but found 'list(bool)'"),
            ("cel.bind(x, 1, x)", "undeclared reference to 'cel'"),
            ("oldObject.true", "mismatched input 'true'"),
            ("duration('1d')", "invalid duration argument"),
            ("[1].all(x, 'a'.matches('(?x)a'))", "invalid matches argument"),
        ] {
            let error = compile(source).portable().expect_err(source);
            assert!(error.contains(message), "{error}");
        }
    }

    /// Each was checked against cel-go in the base environment of Kubernetes v1.36.
    #[test]
    fn expressions_evaluate_as_in_cel_go() {
        for source in [
            "!has(oldObject.data) && !oldObject.?data.hasValue()",
            "duration('1m2s3ms').getMilliseconds() == 62003",
            "!optional.ofNonZeroValue(timestamp('0001-01-01T00:00:00Z')).hasValue()",
            "dyn(1).orValue(2) == 1 && optional.of(1).orValue(1 / 0) == 1",
            "[1, 2].last().value() == 2 && ![].first().hasValue()",
            "[optional.of(1), optional.none()].unwrapOpt() == [1]",
            "sign(quantity('-1')) == -1 && type(ip('::1')) == net.IP",
            "!isCIDR('01.0.0.0/8') && !isCIDR('1:2:3:4::5:6:7:8/64') && !isURL('https://a.example/%zz')",
            "url('https://a/b c#d').getEscapedPath() == '/b%20c'",
            r#"'%s %d'.format([['a'], 1]) == '["a"] 1'"#,
            r"'a'.matches('^[\\w.-]{1,253}$') && 'a'.matches('^.{0,1000}$')",
        ] {
            let program = compile(source).portable().expect(source);
            assert_eq!(
                program.evaluate(&[("oldObject", Value::Null)], &Budget::default()),
                Ok(Value::Bool(true)),
                "{source}"
            );
        }
    }
}
