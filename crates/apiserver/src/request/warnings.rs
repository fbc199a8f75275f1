//! The warnings of one response and their limits, as in upstream's warning recorder.

use std::collections::HashSet;

use super::context::RequestContext;

/// The unknown and duplicate fields that a response names.
pub(crate) const MAX_FIELD_ERRORS: usize = 100;
/// The characters of all warnings, beyond which they are cut.
const MAX_TOTAL: usize = 4096;
/// The characters of one warning that is cut.
const MAX_EACH: usize = 256;

/// Adds warnings to the response of the request being served, whether it succeeds or fails.
pub(crate) fn add(warnings: &[String]) {
    if warnings.is_empty() {
        return;
    }
    // The server's own writes have no client to warn.
    RequestContext::with(|context| {
        let mut all = context.warnings.lock();
        all.extend_from_slice(warnings);
        limit(&mut all);
    });
}

/// Takes the warnings that were added.
pub(crate) fn take() -> Vec<String> {
    RequestContext::with(|context| std::mem::take(&mut *context.warnings.lock())).unwrap_or_default()
}

/// Removes repeated warnings. If the rest are too long together, cuts each and drops the last ones.
pub(crate) fn limit(warnings: &mut Vec<String>) {
    let mut seen = HashSet::new();
    warnings.retain(|text| seen.insert(text.clone()));
    if warnings.iter().map(|text| text.chars().count()).sum::<usize>() <= MAX_TOTAL {
        return;
    }
    let mut written = 0;
    warnings.retain_mut(|text| {
        if written >= MAX_TOTAL {
            return false;
        }
        *text = text.chars().take(MAX_EACH).collect();
        written += text.chars().count();
        true
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lengths(mut warnings: Vec<String>) -> Vec<usize> {
        limit(&mut warnings);
        warnings.iter().map(|text| text.chars().count()).collect()
    }

    #[test]
    fn warnings_are_cut_beyond_their_total() {
        assert_eq!(lengths(vec!["é".repeat(MAX_TOTAL); 2]), [MAX_TOTAL]);
        assert_eq!(lengths(vec!["é".repeat(MAX_TOTAL + 1)]), [MAX_EACH]);
        assert_eq!(lengths((0..100).map(|index| format!("{index:<300}")).collect()), [MAX_EACH; 16]);
    }
}
