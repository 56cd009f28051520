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

#[cfg(test)]
mod tests {
    use super::*;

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
