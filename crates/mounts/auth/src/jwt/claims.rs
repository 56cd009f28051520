//! Checks the claims of a token whose signature is valid.
//!
//! A [`Reason`] is for the log. Clients do not see it.

use super::role::Role;
use holdfast_connectors::jwt::Claims;
use holdfast_contract::{Refusal, scalar_text};
use serde_json::Value as Json;
use std::mem::discriminant;

/// Default leeway for clocks that differ, in seconds.
const SKEW_S: i64 = 60;
/// Default validity of tokens without `exp`, and of tokens with nothing else, in seconds.
const UNSTATED_S: i64 = 150;
/// Maximum number of groups in the groups claim of a JWT. Every login looks up all of them.
const GROUPS_MAX: usize = 10_000;
/// Maximum size of a user or group name in a JWT claim in bytes.
const NAME_BYTES_MAX: usize = 512;

/// The [`Reason`] for a token whose time is over.
pub(super) const EXPIRED: &str = "the token has expired";

/// Why a token is refused.
pub(super) type Reason = String;

/// A claim by its name, or by a JSON pointer if the name begins with `/`.
pub(super) fn find<'a>(claims: &'a Claims, name: &str) -> Option<&'a Json> {
    let Some(pointer) = name.strip_prefix('/') else {
        return claims.get(name);
    };
    let (first, rest) = pointer.find('/').map_or((pointer, ""), |at| pointer.split_at(at));
    let first = first.replace("~1", "/").replace("~0", "~");
    claims.get(&first)?.pointer(rest)
}

/// The elements of a list, or the value itself.
fn items(value: &Json) -> &[Json] {
    match value {
        Json::Array(list) => list,
        one => std::slice::from_ref(one),
    }
}

pub(super) fn text<'a>(claims: &'a Claims, name: &str) -> Option<&'a str> {
    claims.get(name).and_then(Json::as_str)
}

/// Whether the token is meant for one of these audiences.
pub(super) fn is_meant_for(claims: &Claims, audiences: &[String]) -> bool {
    let given = claims.get("aud").map(items).unwrap_or_default();
    let is_own = |given: &Json| audiences.iter().any(|own| given == own);
    given.iter().any(is_own)
}

/// A time in seconds since the Unix epoch. Anything but a number is an error, not an absent claim.
fn time(claims: &Claims, name: &str) -> Result<Option<i64>, Reason> {
    let Some(value) = claims.get(name) else {
        return Ok(None);
    };
    #[expect(clippy::cast_possible_truncation, reason = "a cast from f64 saturates")]
    let number = value.as_i64().or_else(|| value.as_f64().map(|time| time as i64));
    let number = number.filter(|time| (0..i64::MAX / 4).contains(time));
    number.map(Some).ok_or_else(|| format!("claim {name} is not a time"))
}

/// Checks `exp`, `nbf`, `iat` and, if the role limits it, the time since the user was asked to log in.
pub(super) fn check_times(claims: &Claims, role: &Role, now_s: i64) -> Result<(), Reason> {
    let leeway = |set: i64, default: i64| match set {
        0 => default,
        set => set.max(0),
    };
    let skew = leeway(role.clock_skew_leeway_s, SKEW_S);
    let (issued, not_before, expires) =
        (time(claims, "iat")?, time(claims, "nbf")?, time(claims, "exp")?);
    let from = not_before
        .or(issued)
        .or_else(|| expires.map(|end| end - leeway(role.not_before_leeway_s, UNSTATED_S)))
        .ok_or("the token has none of the claims exp, nbf and iat")?;
    let until = expires.unwrap_or(from + leeway(role.expiration_leeway_s, UNSTATED_S));
    if now_s > until + skew {
        return Err(EXPIRED.to_owned());
    }
    if now_s < from.max(issued.unwrap_or(from)) - skew {
        return Err("the token is not valid yet".to_owned());
    }
    let max_age_s = i64::try_from(role.max_age_s).unwrap_or(i64::MAX / 4);
    if max_age_s > 0 {
        let asked = time(claims, "auth_time")?.ok_or("claim auth_time is missing")?;
        if now_s > asked + max_age_s + skew {
            return Err("the user logged in at the provider too long ago".to_owned());
        }
    }
    Ok(())
}

/// Checks what the role demands of `aud`, `sub` and other claims.
pub(super) fn check_bounds(claims: &Claims, role: &Role) -> Result<(), Reason> {
    if !role.bound_audiences.is_empty() && !is_meant_for(claims, &role.bound_audiences) {
        return Err("the token has none of the bound audiences".to_owned());
    }
    if !role.bound_subject.is_empty() && text(claims, "sub") != Some(&role.bound_subject) {
        return Err("claim sub does not match".to_owned());
    }
    for bound in &role.bound_claims {
        let found = find(claims, &bound.claim)
            .ok_or_else(|| format!("claim {} is missing", bound.claim))?;
        let mut given = items(found).iter().filter_map(scalar_text);
        if !given.any(|text| bound.values.iter().any(|value| role.allows(value, &text))) {
            return Err(format!("claim {} does not match", bound.claim));
        }
    }
    Ok(())
}

/// The checks of Vault that a role can turn off. They come after all others, because their errors name the setting.
pub(super) fn check_strictly(claims: &Claims, role: &Role) -> Result<(), Refusal> {
    let written = role.typed_claims().filter(|_| !role.bound_claims_as_text);
    for (claim, bound) in written.iter().flatten() {
        let given = find(claims, claim).map(items).unwrap_or_default();
        let matches = |bound: &Json, given: &Json| {
            let texts = scalar_text(bound).zip(scalar_text(given));
            discriminant(bound) == discriminant(given)
                && texts.is_some_and(|(bound, given)| role.allows(&bound, &given))
        };
        if !items(bound).iter().any(|bound| given.iter().any(|given| matches(bound, given))) {
            return Err(Refusal::Invalid(format!(
                "error validating claims: claim {claim:?} does not match any associated bound claim values, because \
                 its JSON type differs; correct bound_claims, or set bound_claims_as_text=true on the role"
            )));
        }
    }
    let claim = &role.groups_claim;
    if !claim.is_empty()
        && !role.groups_claim_optional
        && find(claims, claim).is_none_or(Json::is_null)
    {
        return Err(Refusal::Invalid(format!(
            "failed to fetch groups: {claim:?} claim not found in token; to admit users without groups, set \
             groups_claim_optional=true on the role"
        )));
    }
    Ok(())
}

/// A user, as the claims describe it.
pub(super) struct User {
    pub(super) name: String,
    pub(super) groups: Vec<String>,
    pub(super) metadata: Vec<(String, String)>,
}

impl User {
    /// The value of the role's `user_claim`, if it is a valid name.
    pub(super) fn name_in<'a>(claims: &'a Claims, role: &Role) -> Option<&'a str> {
        let found = if role.user_claim_json_pointer {
            find(claims, &role.user_claim)
        } else {
            claims.get(&role.user_claim)
        };
        let name = found?.as_str()?;
        (1..=NAME_BYTES_MAX).contains(&name.len()).then_some(name)
    }

    /// `separator` is for providers that send all groups in one string.
    pub(super) fn of(
        claims: &Claims,
        role: &Role,
        separator: Option<char>,
    ) -> Result<Self, Reason> {
        let claim = role.user_claim.as_str();
        let is_name = |name: &&str| !name.is_empty() && name.len() <= NAME_BYTES_MAX;
        let name = Self::name_in(claims, role)
            .ok_or_else(|| format!("claim {claim} is no name of a user"))?;
        // `check_strictly` decides whether the claim may be missing.
        let groups = match role.groups_claim.as_str() {
            "" => None,
            claim => find(claims, claim).filter(|groups| !groups.is_null()),
        };
        let groups: Option<Vec<&str>> = match (groups, separator) {
            (Some(Json::String(all)), Some(separator)) => Some(all.split(separator).collect()),
            _ => groups.map(items).unwrap_or_default().iter().map(Json::as_str).collect(),
        };
        let mut groups = groups.ok_or("the claim with the groups is no list of names")?;
        groups.retain(|group| !group.is_empty());
        if !groups.iter().all(is_name) {
            return Err(format!("the name of a group is longer than {NAME_BYTES_MAX} bytes"));
        }
        let mapped = |(claim, key): &(String, String)| {
            Some((key.clone(), scalar_text(find(claims, claim)?)?))
        };
        Ok(Self {
            name: name.to_owned(),
            groups: groups.into_iter().map(str::to_owned).collect(),
            metadata: role.claim_mappings.iter().filter_map(mapped).collect(),
        })
    }

    /// Only a user whom the role admits gets this error, so it can name the limit.
    pub(super) fn check_size(&self) -> Result<(), Refusal> {
        if self.groups.len() > GROUPS_MAX {
            return Err(Refusal::Invalid(format!(
                "the user has more than {GROUPS_MAX} groups; have the identity provider send fewer"
            )));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jwt::role::Bound;
    use serde_json::json;

    fn claims(json: Json) -> Claims {
        serde_json::from_value(json).unwrap()
    }

    fn at(now_s: i64, json: Json) -> bool {
        check_times(&claims(json), &Role::default(), now_s).is_ok()
    }

    #[test]
    fn times_are_checked_with_leeway() {
        let token = json!({ "iat": 1000, "exp": 2000 });
        assert!(at(941, token.clone()) && at(2060, token.clone()));
        assert!(!at(939, token.clone()) && !at(2061, token));
        assert!(!at(1000, json!({})) && !at(1000, json!({ "exp": "9999" })));
        assert!(!at(1000, json!({ "iat": 1000, "exp": -1 })));
        // Without `exp`, a token is valid for a short time.
        assert!(at(1210, json!({ "iat": 1000 })) && !at(1211, json!({ "iat": 1000 })));
        let role = Role { max_age_s: 100, clock_skew_leeway_s: -1, ..Role::default() };
        let check = |json: Json| check_times(&claims(json), &role, 1500);
        assert!(check(json!({ "iat": 1000, "exp": 2000, "auth_time": 1400 })).is_ok());
        assert!(check(json!({ "iat": 1000, "exp": 2000, "auth_time": 1399 })).is_err());
        assert!(check(json!({ "iat": 1000, "exp": 2000 })).is_err());
    }

    #[test]
    fn all_bounds_must_match() {
        let role = Role {
            bound_audiences: vec!["vault".to_owned()],
            bound_claims: vec![
                Bound::new("/project/name", &["a", "b-*"]),
                Bound::new("ci", &["true"]),
            ],
            glob: true,
            ..Role::default()
        };
        let check = |json: Json| check_bounds(&claims(json), &role).is_ok();
        let good = json!({ "aud": ["x", "vault"], "project": { "name": "b-1" }, "ci": true });
        assert!(check(good.clone()));
        for (name, value) in [
            ("aud", json!("vault2")),
            ("aud", json!(null)),
            ("project", json!({ "name": "b" })),
            ("project", json!("a")),
            ("ci", json!([])),
        ] {
            let mut bad = good.clone();
            bad[name] = value;
            assert!(!check(bad.clone()), "{bad}");
        }
        let literal = Role { glob: false, ..role };
        assert!(check_bounds(&claims(good), &literal).is_err());
    }

    #[test]
    fn roles_stored_without_types_compare_bound_claims_as_text() {
        let role =
            Role { bound_claims: vec![Bound::new("verified", &["true"])], ..Role::default() };
        let token = claims(json!({ "verified": true }));
        assert!(check_bounds(&token, &role).is_ok() && check_strictly(&token, &role).is_ok());
    }

    #[test]
    fn users_need_a_name_but_no_groups() {
        let role = Role {
            user_claim: "sub".to_owned(),
            groups_claim: "/realm/groups".to_owned(),
            claim_mappings: vec![("mail".to_owned(), "email".to_owned())],
            ..Role::default()
        };
        let user = |json: Json| User::of(&claims(json), &role, None);
        let alice = json!({ "sub": "alice", "realm": { "groups": ["a", "b"] }, "mail": "a@b" });
        let alice = user(alice).unwrap();
        assert_eq!((alice.name.as_str(), alice.groups.len()), ("alice", 2));
        assert_eq!(alice.metadata, [("email".to_owned(), "a@b".to_owned())]);
        assert!(user(json!({ "sub": "bob" })).unwrap().groups.is_empty());
        for bad in [
            json!({}),
            json!({ "sub": 7 }),
            json!({ "sub": "" }),
            json!({ "sub": "a", "realm": { "groups": [7] } }),
        ] {
            assert!(user(bad).is_err());
        }
    }
}
