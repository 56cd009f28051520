//! Limits of search filters. The LDAP library parses a filter recursively, so deep nesting would overflow the stack and
//! abort the process.

/// Maximum size of an LDAP filter in bytes, after its placeholders are replaced.
pub const FILTER_BYTES_MAX: usize = 256 * 1024;
/// Maximum nesting depth of the parentheses in an LDAP filter.
const DEPTH_MAX: usize = 64;

/// Whether a filter is nested at most 64 levels deep. Parentheses in values are escaped, so all others count.
#[must_use]
pub fn is_shallow_filter(filter: &str) -> bool {
    let mut depth = 0_usize;
    filter.bytes().all(|byte| {
        match byte {
            b'(' => depth += 1,
            b')' => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth <= DEPTH_MAX
    })
}

/// Whether a search can use the filter.
#[must_use]
pub fn is_valid_filter(filter: &str) -> bool {
    is_shallow_filter(filter) && ldap3::parse_filter(filter).is_ok()
}

/// Removes the parentheses that enclose only another pair. RFC 4515 forbids them, but Vault accepts them.
#[must_use]
pub fn without_double_parentheses(filter: &str) -> String {
    let mut is_kept = vec![true; filter.len()];
    let (mut open, mut last_pair) = (Vec::new(), None);
    for (at, byte) in filter.bytes().enumerate() {
        if byte == b'(' {
            open.push(at);
        } else if byte == b')'
            && let Some(start) = open.pop()
        {
            if last_pair == Some((start + 1, at - 1)) {
                (is_kept[start], is_kept[at]) = (false, false);
            }
            last_pair = Some((start, at));
        }
    }
    filter.char_indices().filter(|(at, _)| is_kept[*at]).map(|(_, c)| c).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_redundant_parentheses_are_removed() {
        for (filter, expected) in [
            ("(((a=é)))", "(a=é)"),
            ("((&((a=b))(!((c=d)))))", "(&(a=b)(!(c=d)))"),
            ("(|((a=b)(c=d)))", "(|((a=b)(c=d)))"),
            (")((a=b)", ")((a=b)"),
        ] {
            assert_eq!(without_double_parentheses(filter), expected);
        }
    }

    #[test]
    fn deepest_accepted_filter_can_be_parsed() {
        let nested = |depth| format!("{}(a=b){}", "(!".repeat(depth), ")".repeat(depth));
        let deepest = nested(DEPTH_MAX - 1);
        assert!(is_shallow_filter(&deepest) && ldap3::parse_filter(&deepest).is_ok());
        assert!(is_shallow_filter(&format!("(|{})", "(a=b)".repeat(1000))));
        assert!(!is_shallow_filter(&nested(DEPTH_MAX)));
        assert!(!is_shallow_filter(&(")".repeat(100) + &nested(DEPTH_MAX))));
    }
}
