//! Names of AWS principals (ARNs).

/// The principal behind a caller's ARN. For a session of a role, this is the role, whose path STS does not tell.
pub(super) fn canonical(arn: &str) -> Option<String> {
    let parts: Vec<&str> = arn.splitn(6, ':').collect();
    let ["arn", partition, service, "", account, resource] = parts[..] else {
        return None;
    };
    let resource = match (service, resource.split_once('/')) {
        ("sts", Some(("assumed-role", session))) => {
            let (role, _) = session.split_once('/')?;
            format!("role/{role}")
        }
        ("iam", Some(("user", _))) => resource.to_owned(),
        _ => return None,
    };
    Some(format!("arn:{partition}:iam::{account}:{resource}"))
}

/// The last part of a principal's name.
pub(super) fn short_name(arn: &str) -> &str {
    arn.rsplit('/').next().unwrap_or(arn)
}

/// Whether a role may be bound to this: the ARN of one principal or, with `*` at the end, of several of one account.
pub(super) fn is_bound(bound: &str) -> bool {
    let parts: Vec<&str> = bound.splitn(6, ':').collect();
    let ["arn", partition, "iam", "", account, resource] = parts[..] else {
        return false;
    };
    let (start, stars) = match resource.strip_suffix('*') {
        Some(start) => (start, true),
        None => (resource, false),
    };
    let kind = start.starts_with("user/") || start.starts_with("role/");
    !partition.contains('*')
        && account.len() == 12
        && account.bytes().all(|byte| byte.is_ascii_digit())
        && !start.contains('*')
        && (kind && !start.ends_with('/') || stars && (kind || start.is_empty()))
}

/// Whether a bound ARN covers the ARN of a principal with its path.
pub(super) fn covers(bound: &str, full: &str) -> bool {
    bound.strip_suffix('*').map_or(bound == full, |start| full.starts_with(start))
}

/// Whether [`covers`] depends on the path that the canonical ARN of a role lacks.
pub(super) fn needs_path(bound: &str, canonical: &str) -> bool {
    // The path of a user can contain `:role/` too, so the ARNs are split at their first slash.
    let (Some((kind, pattern)), Some((own_kind, name))) =
        (bound.split_once('/'), canonical.split_once('/'))
    else {
        return false;
    };
    kind == own_kind
        && kind.ends_with(":role")
        && match pattern.strip_suffix('*') {
            Some(start) => !start.is_empty(),
            None => pattern != name && short_name(pattern) == name,
        }
}

/// The ARN without its path if it is of this kind, `:role/` or `:user/`.
pub(super) fn without_path(arn: &str, kind: &str) -> String {
    match arn.split_once(kind) {
        Some((account, path)) => format!("{account}{kind}{}", short_name(path)),
        None => arn.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_belong_to_their_role() {
        let session = "arn:aws:sts::123456789012:assumed-role/Web/i-1";
        let role = "arn:aws:iam::123456789012:role/Web";
        assert_eq!(canonical(session).as_deref(), Some(role));
        let user = "arn:aws:iam::123456789012:user/dev/ann";
        assert_eq!(canonical(user).as_deref(), Some(user));
        for other in [
            "arn:aws:iam::123456789012:root",
            "arn:aws:sts::123456789012:federated-user/ann",
            "arn:aws:sts::123456789012:assumed-role/Web",
            "nonsense",
        ] {
            assert_eq!(canonical(other), None, "{other}");
        }
    }

    #[test]
    fn wildcards_are_allowed_only_at_the_end() {
        for (bound, allowed) in [
            ("arn:aws:iam::123456789012:role/Web", true),
            ("arn:aws:iam::123456789012:role/*", true),
            ("arn:aws:iam::123456789012:user/dev/a*", true),
            ("arn:aws:iam::123456789012:*", true),
            ("arn:aws:iam::*:role/Web", false),
            ("arn:aws:iam::12345678901*", false),
            ("arn:aws:iam::123456789012:role/*/Web", false),
            ("arn:aws:iam::123456789012:role/", false),
            ("arn:aws:sts::123456789012:assumed-role/Web/i", false),
            ("*", false),
        ] {
            assert_eq!(is_bound(bound), allowed, "{bound}");
        }
    }

    /// CVE-2025-59048 and CVE-2025-11621: the account was not compared.
    #[test]
    fn only_the_same_account_is_covered() {
        let role = "arn:aws:iam::123456789012:role/Web";
        assert!(covers(role, role));
        assert!(covers("arn:aws:iam::123456789012:role/W*", role));
        for other in [
            "arn:aws:iam::210987654321:role/Web",
            "arn:aws:iam::210987654321:*",
            "arn:aws:iam::210987654321:role/W*",
            "arn:aws:iam::123456789012:user/Web",
            "arn:aws:iam::123456789012:role/We",
        ] {
            assert!(!covers(other, role) && !needs_path(other, role), "{other}");
        }
    }
}
