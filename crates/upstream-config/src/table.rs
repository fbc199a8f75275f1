//! The table of upstream's settings, read from the manual's page so that the two cannot disagree.

const PAGE: &str = include_str!("../../../docs/reference/upstream-settings.md");

pub(crate) enum Class {
    /// The flag that it becomes; one that ends in `=` takes the setting's value.
    Implemented(&'static str),
    /// The accepted values; empty for any.
    Accepted(Vec<&'static str>),
    /// Not honoured, which is harmless.
    Ignored,
    Refused,
}

pub(crate) struct Row {
    names: Vec<&'static str>,
    pub(crate) class: Class,
    pub(crate) reason: &'static str,
}

/// The rows that apply to a program.
pub(crate) struct Table(Vec<Row>);

impl Table {
    pub(crate) fn of(program: &str) -> Self {
        Self::sections(&["All programs", program])
    }

    pub(crate) fn feature_gates() -> Self {
        Self::sections(&["Feature gates"])
    }

    pub(crate) fn security_gates() -> Self {
        Self::sections(&["Feature gates that affect security"])
    }

    fn sections(titles: &[&str]) -> Self {
        let sections = PAGE.split("\n## ").filter_map(|section| section.split_once('\n'));
        let wanted = sections.filter(|(title, _)| title.split(", ").any(|title| titles.contains(&title)));
        Self(wanted.flat_map(|(_, body)| body.lines().filter_map(parse_row)).collect())
    }

    /// A program's own section comes later on the page than the shared ones, and takes precedence.
    pub(crate) fn find(&self, name: &str) -> Option<&Row> {
        self.0.iter().rev().find(|row| row.names.iter().any(|pattern| matches(pattern, name)))
    }

    pub(crate) fn has_prefix(&self, prefix: &str) -> bool {
        self.0.iter().flat_map(|row| &row.names).any(|name| name.starts_with(prefix))
    }
}

/// A pattern may end in `*`.
pub(crate) fn matches(pattern: &str, text: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == text, |prefix| text.starts_with(prefix))
}

fn parse_row(line: &'static str) -> Option<Row> {
    let code = |cell: &'static str| cell.split('`').skip(1).step_by(2).collect::<Vec<_>>();
    let [_, names, class, value, reason, _] = line.split('|').map(str::trim).collect::<Vec<_>>()[..] else {
        return None;
    };
    let class = match class {
        "implemented" => Class::Implemented(code(value).first()?),
        "accepted" => Class::Accepted(code(value)),
        "ignored" => Class::Ignored,
        "refused" => Class::Refused,
        _ => return None,
    };
    Some(Row { names: code(names), class, reason })
}
