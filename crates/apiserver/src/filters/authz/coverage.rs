//! Whether the RBAC rules that a user holds cover the rules that they want to grant.
//!
//! A rule grants the product of its verbs, groups, resources and names, which can be billions of
//! permissions. Values that match the same held rules are equivalent, so only the distinct sets
//! of matching rules are combined.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::rbac::{Rule, has};

/// Comparisons for one role. A role that needs more counts as not covered.
const MAX_STEPS: usize = 50_000_000;
/// The most sets of matching rules that are kept at once.
const MAX_COMBINATIONS: usize = 4096;

/// For each class of permissions, the indexes of the held rules that match it so far.
type Candidates = BTreeSet<Vec<usize>>;

/// The first of `wanted` that `held` does not cover.
#[must_use]
pub fn escalation<'a>(held: &[Arc<Rule>], wanted: &'a [Rule]) -> Option<&'a Rule> {
    let mut coverage = Coverage { held, steps_left: MAX_STEPS };
    wanted.iter().find(|rule| coverage.check(rule).is_none())
}

struct Coverage<'a> {
    held: &'a [Arc<Rule>],
    steps_left: usize,
}

impl Coverage<'_> {
    /// `None` if some permission of the rule is not held.
    fn check(&mut self, wanted: &Rule) -> Option<()> {
        let has_verb = |rule: &Rule, verb: &str| has(&rule.verbs, verb);
        self.steps_left = self.steps_left.checked_sub(self.held.len())?;
        let all = Candidates::from([(0..self.held.len()).collect()]);
        let by_path = self.narrow(&all, &wanted.non_resource_urls, Rule::covers_path)?;
        self.narrow(&by_path, &wanted.verbs, has_verb)?;

        let by_group = self.narrow(&all, &wanted.api_groups, |rule, group| has(&rule.api_groups, group))?;
        let by_resource = self.narrow(&by_group, &wanted.resources, |rule, resource| {
            let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
            rule.covers(resource, subresource)
        })?;
        let by_verb = self.narrow(&by_resource, &wanted.verbs, has_verb)?;
        if wanted.resource_names.is_empty() {
            return self
                .narrow(&by_verb, &[String::new()], |rule, _| rule.resource_names.is_empty())
                .map(drop);
        }
        let has_name = |rule: &Rule, name: &str| {
            rule.resource_names.is_empty() || rule.resource_names.iter().any(|held| held == name)
        };
        self.narrow(&by_verb, &wanted.resource_names, has_name).map(drop)
    }

    fn narrow(
        &mut self,
        candidates: &Candidates,
        values: &[String],
        matches: impl Fn(&Rule, &str) -> bool,
    ) -> Option<Candidates> {
        let mut narrowed = Candidates::new();
        for rules in candidates {
            let steps: usize = rules.iter().map(|index| size(&self.held[*index])).sum();
            for value in values {
                self.steps_left = self.steps_left.checked_sub(steps)?;
                let left: Vec<usize> =
                    rules.iter().copied().filter(|index| matches(&self.held[*index], value)).collect();
                if left.is_empty() || narrowed.len() == MAX_COMBINATIONS {
                    return None;
                }
                narrowed.insert(left);
            }
        }
        Some(narrowed)
    }
}

fn size(rule: &Rule) -> usize {
    let lists =
        [&rule.verbs, &rule.api_groups, &rule.resources, &rule.resource_names, &rule.non_resource_urls];
    lists.iter().map(|list| list.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(verbs: &[&str], resources: &[&str], names: &[&str]) -> Rule {
        let list = |values: &[&str]| values.iter().map(ToString::to_string).collect();
        Rule {
            verbs: list(verbs),
            api_groups: list(&[""]),
            resources: list(resources),
            resource_names: list(names),
            ..Rule::default()
        }
    }

    #[test]
    fn every_permission_must_be_held() {
        let held = [
            rule(&["get"], &["pods", "*/scale"], &[]),
            rule(&["list"], &["pods"], &[]),
            rule(&["get"], &["secrets"], &["a", ""]),
        ]
        .map(Arc::new);
        let path =
            Rule { verbs: vec!["get".into()], non_resource_urls: vec!["/metrics".into()], ..Rule::default() };
        for (wanted, is_covered) in [
            (rule(&["get", "list"], &["pods"], &[]), true),
            (rule(&["get"], &["pods", "secrets", "sets/scale"], &["a"]), true),
            (rule(&["get", "list"], &["pods", "secrets"], &["a"]), false),
            (rule(&["get"], &["secrets"], &[]), false),
            (rule(&["get"], &["pods/exec"], &[]), false),
            (rule(&["*"], &["pods"], &[]), false),
            (rule(&["get"], &["*"], &[]), false),
            (path, false),
        ] {
            assert_eq!(escalation(&held, std::slice::from_ref(&wanted)).is_none(), is_covered, "{wanted:?}");
        }
    }

    #[test]
    fn a_role_that_needs_too_many_comparisons_is_not_covered() {
        // Each wanted rule costs one step, and four times the held rule's size: 49,997.
        let held = [Arc::new(rule(&["*"].repeat(12_497), &["*"], &[]))];
        for (rules, is_covered) in [(1000, true), (1001, false)] {
            let wanted: Vec<Rule> = (0..rules).map(|_| rule(&["get"], &["pods"], &[])).collect();
            assert_eq!(escalation(&held, &wanted).is_none(), is_covered, "{rules}");
        }
    }

    #[test]
    fn a_billion_permissions_are_not_enumerated() {
        let values: Vec<String> = (0..1000).map(|number| format!("v{number}")).collect();
        let values: Vec<&str> = values.iter().map(String::as_str).collect();
        let wanted = [rule(&values, &values, &values)];
        assert!(escalation(&[Arc::new(rule(&["*"], &["*"], &[]))], &wanted).is_none());
        assert!(escalation(&[Arc::new(rule(&["*"], &["*"], &values[1..]))], &wanted).is_some());
    }
}
