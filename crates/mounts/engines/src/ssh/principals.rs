//! The users and hosts that a role allows.

use super::role::Role;
use crate::support::identity_template;
use crate::support::input::texts;
use holdfast_contract::{Fields, Identity, Refusal};

/// Characters of identity values that could name more users or hosts than one.
const FORBIDDEN: &[char] = &['*', '?', '!', ','];
const FORBIDDEN_IN_LIST: &[char] = &['*', '?', '!'];

/// The entries of a setting, with the caller's values if it contains templates. Entries without a value are left out.
fn filled(entries: &[String], is_template: bool, identity: Option<&Identity>) -> Vec<String> {
    if !is_template {
        return entries.to_vec();
    }
    let mut names = Vec::new();
    for entry in entries {
        // Beside other text, a list would escape it: `ops-` and `a,root` give `root`.
        if identity_template::is_administered_value(entry) {
            let list =
                identity_template::fill(entry, identity, FORBIDDEN_IN_LIST).unwrap_or_default();
            let listed = list.split(',').map(str::trim);
            names.extend(listed.filter(|name| !name.is_empty()).map(str::to_owned));
        } else {
            names.extend(identity_template::fill(entry, identity, FORBIDDEN));
        }
    }
    names
}

/// The user of requests that name none.
pub(super) fn default_users(role: &Role, identity: Option<&Identity>) -> Vec<String> {
    let entries: Vec<String> = role
        .default_user
        .split(',')
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
        .map(str::to_owned)
        .collect();
    filled(&entries, role.default_user_template, identity)
}

/// Whether `allowed_users` contains a user.
pub(super) fn allows_user(role: &Role, identity: Option<&Identity>, user: &str) -> bool {
    let allowed = filled(&role.allowed_users, role.allowed_users_template, identity);
    role.allowed_users == ["*"] || allowed.iter().any(|allowed| allowed == user)
}

fn allows_host(role: &Role, identity: Option<&Identity>, host: &str) -> bool {
    let domains = &role.allowed_domains;
    let allowed = filled(domains, role.allowed_domains_template, identity);
    let within = |domain: &String| {
        let start = host.strip_suffix(domain.as_str());
        match start {
            Some("") => role.allow_bare_domains,
            Some(start) => role.allow_subdomains && start.len() > 1 && start.ends_with('.'),
            None => false,
        }
    };
    *domains == ["*"] || allowed.iter().any(within)
}

/// The users or hosts for which a requested certificate is valid.
pub(super) fn principals(
    fields: &Fields,
    role: &Role,
    identity: Option<&Identity>,
    is_host: bool,
) -> Result<Vec<String>, Refusal> {
    let refuse = |what: &str| Refusal::field("valid_principals", what);
    let mut wanted = texts(fields, "valid_principals")?.to_vec();
    if wanted.is_empty() && !is_host {
        wanted = default_users(role, identity);
    }
    wanted.sort_unstable();
    wanted.dedup();
    // Such a certificate is valid for everybody, even if the role allows every name.
    if wanted.is_empty() && !role.allow_empty_principals {
        return Err(refuse(
            "is required, unless the role has a default_user or allow_empty_principals (empty valid principals not allowed by role)",
        ));
    }
    for name in &wanted {
        if name.is_empty() || name.contains(char::is_control) {
            return Err(refuse("contains an empty name or a control character"));
        }
        let allowed = if is_host {
            allows_host(role, identity, name)
        } else {
            allows_user(role, identity, name)
        };
        if !allowed {
            return Err(refuse(
                "contains a name that the role does not allow: it is not a valid value for valid_principals",
            ));
        }
    }
    Ok(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_contract::Value;
    use serde_json::Map;

    fn allowed(role: &Role, is_host: bool, names: &[&str]) -> bool {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        let fields = Fields::new(vec![("valid_principals", Value::TextList(names))], Map::new());
        let ann = Identity {
            name: "ann".to_owned(),
            metadata: vec![("team".to_owned(), "*".to_owned())],
            ..Identity::default()
        };
        principals(&fields, role, Some(&ann), is_host).is_ok()
    }

    fn list(text: &str) -> Vec<String> {
        text.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn users_must_be_listed() {
        let mut role = Role {
            allowed_users: list(
                "deploy ops-{{identity.entity.name}} {{identity.entity.metadata.team}}",
            ),
            allowed_users_template: true,
            ..Role::default()
        };
        for (names, expected) in [
            (&["deploy"][..], true),
            (&["deploy", "ops-ann"], true),
            (&["deploy", "root"], false),
            (&["ops-bob"], false),
            (&["*"], false),
            (&[""], false),
            (&[], false),
        ] {
            assert_eq!(allowed(&role, false, names), expected, "{names:?}");
        }
        role.allowed_users = list("*");
        assert!(allowed(&role, false, &["root"]) && !allowed(&role, false, &[]));
        assert!(!allowed(&role, false, &["a\nb"]));
        role.allow_empty_principals = true;
        assert!(allowed(&role, false, &[]));
    }

    #[test]
    fn only_a_whole_entry_from_an_administrator_can_be_a_list() {
        let identity = Identity {
            name: "ann,root".to_owned(),
            metadata: vec![("ssh".to_owned(), "web, deploy,".to_owned())],
            ..Identity::default()
        };
        let entries = "{{identity.entity.metadata.ssh}} x{{identity.entity.metadata.ssh}} {{identity.entity.name}}";
        let names = filled(&list(entries), true, Some(&identity));
        assert_eq!(names, ["web", "deploy"]);
    }

    #[test]
    fn hosts_must_be_in_allowed_domains() {
        let domains = Role { allowed_domains: list("example.com"), ..Role::default() };
        for (bare, sub, host, expected) in [
            (true, false, "example.com", true),
            (false, true, "example.com", false),
            (false, true, "a.example.com", true),
            (true, false, "a.example.com", false),
            (true, true, "badexample.com", false),
            (true, true, ".example.com", false),
            (true, true, "example.com.evil", false),
        ] {
            let role = Role { allow_bare_domains: bare, allow_subdomains: sub, ..domains.clone() };
            assert_eq!(allowed(&role, true, &[host]), expected, "{host}");
        }
    }
}
