//! What a call costs, beside its arguments, and how big its result can be: upstream's
//! figures, which decide what may be written into a definition.

use super::size::{Size, scaled};
use super::{Arg, Estimator};
use crate::ast::Expr;
use crate::signatures::Overload;
use crate::types::Type;
use crate::value::Value;

/// Going through one character.
const CHARACTER: f64 = 0.1;
/// One character of a regular expression, for each unit of the text.
const PATTERN: f64 = 0.25;
/// The longest regular expression of a named format.
const FORMAT_PATTERN: f64 = 128.0;
/// The longest name of a format.
const FORMAT: u64 = 64;
pub(super) const LIST: u64 = 10;
pub(super) const MAP: u64 = 30;
pub(super) const STRUCT: u64 = 40;

/// Cost, and the result's size where something is known of it.
type Found = (u64, Option<Size>);

/// One way to call a function, with what it is called with; a receiver stands apart.
pub(super) struct Call<'c> {
    pub(super) name: &'c str,
    pub(super) way: &'c Overload,
    pub(super) target: Option<&'c Arg<'c>>,
    pub(super) args: &'c [Arg<'c>],
}

impl Call<'_> {
    /// The size of an argument.
    fn size(&self, at: usize) -> Size {
        self.args.get(at).map_or(Size::ANY, Arg::size)
    }

    fn receiver(&self) -> Size {
        self.target.map_or(Size::ANY, Arg::size)
    }

    /// The type that this way takes at a place, the receiver counted.
    fn takes(&self, at: usize, wanted: &Type) -> bool {
        self.way.params.get(at) == Some(wanted)
    }

    pub(super) fn cost(&self, estimator: &Estimator<'_>) -> Found {
        self.lists()
            .or_else(|| self.kubernetes(estimator))
            .or_else(|| self.texts(estimator))
            .or_else(|| self.addresses())
            .unwrap_or_else(|| self.language())
    }

    /// The list and set extensions.
    fn lists(&self) -> Option<Found> {
        let making = |each: f64, size: Size| Some((size.at(each).saturating_add(1 + LIST), Some(size)));
        let squared = |size: Size| size.times(size);
        let in_order = |of: &Type| if matches!(of, Type::Text | Type::Bytes) { 2.0 + CHARACTER } else { 2.0 };
        let sorted = |at: usize| match &self.way.params[at] {
            Type::List(of) => in_order(of),
            _ => 2.0 + CHARACTER,
        };
        match self.name {
            "sets.contains" | "sets.intersects" => {
                Some((self.size(0).times(self.size(1)).most.saturating_add(1), None))
            }
            "sets.equivalent" => Some((self.size(0).times(self.size(1)).at(2.0).saturating_add(1), None)),
            "slice" => {
                let end = self.args[1].whole_or(self.receiver().most);
                making(1.0, Size::exactly(end.wrapping_sub(self.args[0].whole_or(0))))
            }
            "lists.range" => making(1.0, Size::exactly(self.args[0].whole_or(u64::MAX))),
            "reverse" => making(1.0, self.receiver()),
            #[expect(clippy::cast_precision_loss, reason = "it is a factor")]
            "flatten" => {
                let depth = self.args.first().map_or(1, |depth| depth.whole_or(u64::MAX));
                making(depth as f64, self.receiver())
            }
            "distinct" => making(2.0, squared(self.receiver())),
            "sort" => making(sorted(0), squared(self.receiver())),
            "@sortByAssociatedKeys" => making(sorted(1), squared(self.size(0))),
            _ => None,
        }
    }

    fn kubernetes(&self, estimator: &Estimator<'_>) -> Option<Found> {
        let fixed = |units: u64| Some((units, None));
        match self.name {
            "check" => fixed(350_000),
            "serviceAccount" | "path" | "group" | "resource" | "subresource" | "namespace" | "name"
            | "allowed" | "reason" | "error" | "errored" | "format.named" | "sign" | "asInteger"
            | "isInteger" | "asApproximateFloat" | "isGreaterThan" | "isLessThan" | "compareTo" | "add"
            | "sub" | "major" | "minor" | "patch" | "getScheme" | "getHostname" | "getHost" | "getPort"
            | "getEscapedPath" | "getQuery" => fixed(1),
            "fieldSelector" | "labelSelector" => {
                let selector = self.size(0);
                let needs = scaled(selector.at(0.5), 50.0);
                fixed(LIST.saturating_add(selector.at(CHARACTER)).saturating_add(needs))
            }
            "isSorted" | "sum" | "max" | "min" | "indexOf" | "lastIndexOf" => {
                let target = self.target?;
                let Some((of, size)) = estimator.element(target) else {
                    return fixed(target.size().at(CHARACTER));
                };
                let looked_at = matches!(of, Type::Text | Type::Bytes);
                let each = if looked_at { size.at(CHARACTER).saturating_add(1) } else { 1 };
                fixed(target.size().most.saturating_mul(each))
            }
            "quantity" | "isQuantity" | "semver" | "isSemver" => fixed(self.size(0).at(CHARACTER)),
            "validate" => fixed(scaled(self.size(0).at(CHARACTER), FORMAT_PATTERN * PATTERN)),
            "_==_" => match self.args {
                [one, other] if one.of == other.of => match one.of {
                    Type::Opaque("kubernetes.NamedFormat") => fixed(scaled(FORMAT, CHARACTER)),
                    Type::Opaque("kubernetes.URL") => {
                        fixed(other.seen.size.unwrap_or(Size::exactly(1)).at(CHARACTER))
                    }
                    Type::Opaque(_) => fixed(1),
                    _ => None,
                },
                _ => None,
            },
            _ => None,
        }
    }

    fn texts(&self, estimator: &Estimator<'_>) -> Option<Found> {
        let (size, first) = (self.receiver(), self.size(0));
        match self.name {
            "url" | "jsonpatch.escapeKey" => Some((first.at(CHARACTER), Some(first))),
            "lowerAscii" | "upperAscii" | "substring" | "trim" => Some((size.at(CHARACTER), Some(size))),
            "replace" => Some((size.at(2.0 * CHARACTER), Some(replaced(size, first, self.size(1))))),
            "split" => {
                let most = match self.args.get(1) {
                    Some(most) => most.literal_int().map_or(size.most, i64::cast_unsigned),
                    None => size.most,
                };
                Some((size.at(2.0 * CHARACTER), Some(Size::up_to(most))))
            }
            "join" => {
                let element = estimator.element(self.target?);
                let mut made = element.map_or(Size::exactly(0), |(_, each)| size.times(each));
                if !self.args.is_empty() {
                    let between =
                        Size { least: size.least.saturating_sub(1), most: size.most.saturating_sub(1) };
                    made = made.plus(first.times(between));
                }
                Some((made.at(CHARACTER), Some(made)))
            }
            "find" | "findAll" => Some((matching(size, first), Some(Size::up_to(size.most)))),
            _ => None,
        }
    }

    fn addresses(&self) -> Option<Found> {
        let first = self.size(0);
        // Two addresses of 16 bytes are compared; a text is read before.
        let read = if self.takes(1, &Type::Text) { first.at(CHARACTER) } else { 0 };
        let units = match self.name {
            "ip" if self.target.is_some() => 1,
            "ip" | "cidr" | "isIP" | "isCIDR" => first.at(CHARACTER),
            "ip.isCanonical" => first.at(2.0 * CHARACTER),
            "masked"
            | "prefixLength"
            | "family"
            | "isUnspecified"
            | "isLoopback"
            | "isLinkLocalMulticast"
            | "isLinkLocalUnicast"
            | "isGlobalUnicast" => 1,
            "containsIP" => read.saturating_add(4),
            "containsCIDR" => read.saturating_add(7),
            _ => return None,
        };
        Some((units, None))
    }

    /// Operators, and the functions that every CEL has.
    fn language(&self) -> Found {
        let (first, second) = (self.size(0), self.size(1));
        match self.name {
            "format" => (self.receiver().at(CHARACTER), None),
            "bytes" if self.takes(0, &Type::Text) => {
                (first.at(CHARACTER), Some(Size { most: first.most.wrapping_mul(4), ..first }))
            }
            "string" if self.takes(0, &Type::Bytes) => {
                (first.at(CHARACTER), Some(Size { least: first.least / 4, ..first }))
            }
            "startsWith" | "endsWith" => (first.at(CHARACTER), None),
            "@in" if matches!(self.way.params[1], Type::List(_)) => (second.most, None),
            "matches" if self.target.is_some() => (matching(self.receiver(), first), None),
            "contains" => (self.receiver().at(CHARACTER).saturating_mul(first.at(CHARACTER)), None),
            "_+_" => {
                let made = first.plus(second);
                match self.way.params[0] {
                    Type::Text | Type::Bytes => (made.at(CHARACTER), Some(made)),
                    Type::List(_) => (1, Some(made)),
                    _ => (1, None),
                }
            }
            "_==_" | "_!=_" => (scaled(first.most.min(second.most), CHARACTER), None),
            "_<_" | "_<=_" | "_>_" | "_>=_" if matches!(self.way.params[0], Type::Text | Type::Bytes) => {
                (scaled(first.most.min(second.most), CHARACTER), None)
            }
            _ => (1, None),
        }
    }
}

/// A regular expression that goes through a text; an empty one costs something too.
fn matching(text: Size, pattern: Size) -> u64 {
    text.plus(Size::exactly(1)).at(CHARACTER).saturating_mul(pattern.at(PATTERN))
}

/// The size of a text in which one thing is replaced by another as often as it can be.
fn replaced(text: Size, old: Size, new: Size) -> Size {
    let often = |text: u64, by: u64| text.div_ceil(by);
    // An empty text is found around each character, and none is lost.
    let (most, kept_most) = match old.least {
        0 => (text.most.saturating_add(1), text.most),
        shortest if new.most <= shortest => (0, text.most),
        shortest => (often(text.most, shortest), 0),
    };
    let (least, kept_least) = match old.most {
        0 => (text.least.saturating_add(1), text.least),
        longest if longest <= new.least => (0, text.least),
        longest => (often(text.least, longest), 0),
    };
    let kept = Size { least: kept_least, most: kept_most };
    Size { least, most }.times(new).plus(kept)
}

impl Arg<'_> {
    pub(super) fn size(&self) -> Size {
        self.seen.size.unwrap_or(Size::ANY)
    }

    fn literal_int(&self) -> Option<i64> {
        match &self.node.expr {
            Expr::Literal(Value::Int(number)) => Some(*number),
            _ => None,
        }
    }

    /// A literal number, not below zero; else what is given.
    fn whole_or(&self, other: u64) -> u64 {
        self.literal_int().map_or(other, |number| u64::try_from(number).unwrap_or(0))
    }
}
