//! Limits on the warnings of one response, as in upstream's warning recorder.

use std::collections::HashSet;

/// The unknown and duplicate fields that a response names.
pub(crate) const MAX_FIELD_ERRORS: usize = 100;
/// The characters of all warnings, beyond which they are cut.
const MAX_TOTAL: usize = 4096;
/// The characters of one warning that is cut.
const MAX_EACH: usize = 256;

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
