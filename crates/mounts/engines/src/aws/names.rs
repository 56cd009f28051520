//! Names of users and sessions.

use crate::support::{incomplete, template};
use holdfast_contract::{Context, Refusal};

/// What a name is for. AWS has different limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Use {
    User,
    /// As in Vault, it is named like a user, so that AWS's logs show the caller.
    AssumedRole,
    Session,
}

/// What AWS accepts in names besides letters and digits.
const PUNCTUATION: &str = "+=,.@_-";

/// The beginning of a name, with `_` for each character that AWS refuses.
pub(super) fn normalized(name: &str, chars_max: usize) -> String {
    template::plain_chars(name, PUNCTUATION).take(chars_max).collect()
}

/// Vault's default. Long names of callers and roles leave only four random characters, which is
/// enough together with the time.
const USUAL: &str = r#"{{ if (eq .Type "STS") }}{{ printf "vault-%s-%s"  (unix_time) (random 20) | truncate 32 }}{{ else }}{{ printf "vault-%s-%s-%s" (printf "%s-%s" (.DisplayName) (.PolicyName) | truncate 42) (unix_time) (random 20) | truncate 64 }}{{ end }}"#;

/// The template in effect.
pub(super) fn or_usual(template: &str) -> &str {
    if template.trim().is_empty() { USUAL } else { template }
}

/// The part of a template for this use. Vault's templates have a condition for the two, and call the role a policy.
fn part(template: &str, name: Use) -> String {
    let template = or_usual(template).replace(".PolicyName", ".RoleName");
    let is_condition = |code: &str| code.replace(['(', ')', ' '], "") == "ifeq.Type\"STS\"";
    let (mut left, mut is_else) = match block(&template) {
        Some((_, code, rest)) if is_condition(code) => (rest, false),
        _ if name != Use::Session => return template.trim().replace(".Type", "\"IAM\""),
        _ => return template.trim().replace(".Type", "\"STS\""),
    };
    let mut found = String::new();
    while let Some((before, code, rest)) = block(left) {
        let is_wanted = is_else == (name != Use::Session);
        if is_wanted {
            found.push_str(before);
        }
        match code {
            "else" => is_else = true,
            "end" => break,
            code if is_wanted => found.push_str(&format!("{{{{ {code} }}}}")),
            _ => {}
        }
        left = rest;
    }
    found.trim().to_owned()
}

/// The text before the first `{{ … }}`, its code, and what follows.
fn block(template: &str) -> Option<(&str, &str, &str)> {
    let (before, rest) = template.split_once("{{")?;
    let (code, rest) = rest.split_once("}}")?;
    Some((before, code.trim(), rest))
}

/// Checks a template, and may return a warning. Empty stands for the usual names.
pub(super) fn check(ctx: &Context<'_>, template: &str) -> Result<Option<String>, Refusal> {
    if or_usual(template) == USUAL {
        return Ok(None);
    }
    // Sessions are never removed, so their names need not be unique.
    incomplete::check_template(ctx, &part(template, Use::Session))?;
    incomplete::check_template(ctx, &part(template, Use::User))
}

/// A name for new credentials of the caller.
pub(super) fn new(
    ctx: &Context<'_>,
    template: &str,
    role: &str,
    name: Use,
) -> Result<String, Refusal> {
    let part = part(template, name);
    if name == Use::User && or_usual(template) != USUAL {
        incomplete::check_unique(ctx, &part, role)?;
    }
    let made = template::new_name_with(ctx, &part, role, PUNCTUATION)?;
    let longest = match name {
        Use::User | Use::AssumedRole => 64,
        Use::Session => 32,
    };
    if made.len() > longest {
        let text = format!("gave a name of more than {longest} characters");
        return Err(Refusal::field("username_template", &text));
    }
    Ok(made)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documented_condition_selects_part() {
        let template = "{{ if (eq .Type \"STS\") }}\n  {{ printf \"s-%s\" (random 20) }}\n{{ else }}\n  u-{{ .PolicyName }}-{{ random 9 }}\n{{ end }}";
        let found = |name| part(template, name);
        assert_eq!(found(Use::Session), "{{ printf \"s-%s\" (random 20) }}");
        assert_eq!(found(Use::User), "u-{{ .RoleName }}-{{ random 9 }}");
    }
}
