//! Lists of indexes, such as `1,3-5`.

/// The indexes of a list, as ranges in their order.
///
/// # Errors
/// What is wrong with the list, in upstream's words.
pub(super) fn parse(text: &str, completions: i64) -> Result<Vec<(i64, i64)>, String> {
    let mut ranges: Vec<(i64, i64)> = Vec::new();
    for part in text.split(',').filter(|_| !text.is_empty()) {
        let (first, last) = range(part, completions)?;
        if let Some((_, previous)) = ranges.last().filter(|(_, previous)| *previous >= first) {
            return Err(format!("non-increasing order, previous: {previous}, current: {first}"));
        }
        ranges.push((first, last));
    }
    Ok(ranges)
}

fn range(text: &str, completions: i64) -> Result<(i64, i64), String> {
    let index = |text: &str| {
        let index: i64 =
            text.parse().map_err(|_| format!("cannot convert string to integer for index: {text:?}"))?;
        if index >= completions { Err(format!("too large index: {text:?}")) } else { Ok(index) }
    };
    let mut ends = text.split('-');
    let (first, last) = (ends.next().unwrap_or_default(), ends.next());
    if ends.next().is_some() {
        return Err(format!(
            "the fragment {text:?} violates the requirement that an index interval can have at most two parts separated by '-'"
        ));
    }
    let first = index(first)?;
    let last = last.map_or(Ok(first), |last| match index(last)? {
        last if first >= last => Err(format!("non-increasing order, previous: {first}, current: {last}")),
        last => Ok(last),
    })?;
    Ok((first, last))
}

/// The first index that is in both lists, as far as they can be read.
pub(super) fn overlap(one: &str, other: &str, completions: i64) -> Option<i64> {
    let readable = |text: &str| -> Vec<(i64, i64)> {
        text.split(',').filter_map(|part| range(part, completions).ok()).collect()
    };
    let mut others = readable(other);
    others.sort_unstable();
    // With each end raised to the largest so far, the ends are sorted too.
    let mut reach = i64::MIN;
    for (_, end) in &mut others {
        reach = reach.max(*end);
        *end = reach;
    }
    readable(one).into_iter().find_map(|(first, last)| {
        let (start, _) = others.get(others.partition_point(|(_, end)| *end < first))?;
        (*start <= last).then_some(first.max(*start))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_read() {
        assert_eq!(parse("", 9), Ok(vec![]));
        assert_eq!(parse("1,3-5,8", 9), Ok(vec![(1, 1), (3, 5), (8, 8)]));
        for (text, why) in [
            ("9", "too large index: \"9\""),
            ("x", "cannot convert string to integer for index: \"x\""),
            ("3,1", "non-increasing order, previous: 3, current: 1"),
            ("3-2", "non-increasing order, previous: 3, current: 2"),
            ("1-2-3", "the fragment \"1-2-3\" violates"),
        ] {
            let said = parse(text, 9).expect_err(text);
            assert!(said.starts_with(why), "{said}");
        }
    }

    #[test]
    fn lists_overlap() {
        assert_eq!(overlap("0-2,6", "3-5", 9), None);
        assert_eq!(overlap("0-2,6", "3-7", 9), Some(6));
        assert_eq!(overlap("6", "2,0-7", 9), Some(6));
        assert_eq!(overlap("x,4", "2-5", 9), Some(4));
    }
}
