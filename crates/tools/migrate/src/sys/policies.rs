//! ACL policies and password policies.

use crate::Error;
use crate::item::Out;
use crate::view::View;
use data_encoding::HEXLOWER;
use serde_json::json;
use sha2::{Digest, Sha256};

/// Policies that nobody can write or assign.
const FIXED: [&str; 3] = ["root", "response-wrapping", "control-group"];
/// The [`fingerprint`]s of the texts with which Vault 2.0 and `OpenBao` begin. Holdfast keeps its own in their place.
const INITIAL: [(&str, &str); 3] = [
    ("default", "f38e1aa5884493681be69c54e58aee6c53f1ccc5ecde41519d3cece2329ae064"),
    ("default", "1e087b3ce0a5a2d305511d39f68335c0ecd4d19c65f1af67871442f0ffcfa827"),
    ("default-ceiling", "a7c0d30880ad0f5f4f02ab4303bb8c113f09d4c86b466e451b16a1e590a11796"),
];

/// The SHA-256 hash of a text without its comment lines and white space.
fn fingerprint(text: &str) -> String {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let rules: String = lines.flat_map(str::split_whitespace).collect();
    HEXLOWER.encode(&Sha256::digest(rules))
}

/// Whether a policy has the text with which the source began, so that it does not move.
#[must_use]
pub fn is_initial_policy(name: &str, text: &str) -> bool {
    INITIAL.contains(&(name, fingerprint(text).as_str()))
}

/// What is imported in place of a policy that cannot move, so that its restrictions do not vanish.
#[must_use]
pub fn stand_in_policy() -> serde_json::Value {
    json!({ "text": "", "expires_ms": 0, "cas_required": false, "stand_in": true })
}

pub(super) fn convert(namespace: &View<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    let acl = namespace.below("sys/policy/");
    for name in acl.names("") {
        let path = format!("policies/acl/{name}");
        let convert = |out: &mut Out<'_>| {
            let mut record = acl.record(name)?.unwrap_or_default();
            let mut text = record.text("Raw")?;
            if name == "default" && is_initial_policy(name, &text) {
                // As an item, it conflicts with a text that was changed in Holdfast, or overwrites it.
                holdfast_access::DEFAULT_POLICY.clone_into(&mut text);
            } else if FIXED.contains(&name) || is_initial_policy(name, &text) {
                return Ok(());
            }
            let rewritten = super::policy_text::rewritten(&text);
            if rewritten.is_some() {
                out.note(&path, "it was rewritten as Vault applies it: without rules with unknown templates, and with repeated attributes joined");
            }
            let data = json!({
                "text": rewritten.unwrap_or(text),
                "expires_ms": record.time_ms("Expiration")?,
                "cas_required": record.get::<bool>("CASRequired")?,
            });
            record.ignore(&["Name", "Version", "DataVersion", "Templated", "Modified"]);
            record.finish()?;
            out.import("policies", "policy", name, data)
        };
        match convert(out) {
            Err(Error::Record(why)) => {
                out.omit(&path, &format!("{why}; its tokens have no access until you write it"));
                out.import("policies", "policy", name, stand_in_policy())?;
            }
            result => result?,
        }
    }
    let passwords = namespace.below("sys/password_policy/");
    for name in passwords.names("") {
        let path = format!("policies/password/{name}");
        out.attempt(&path, |out| {
            let mut record = passwords.record(name)?.unwrap_or_default();
            let mut body = json!({});
            record.copy(&mut body, &["policy", "entropy_source"])?;
            record.report_rest(&path, out);
            out.write("password policies", &path, body)
        })?;
    }
    Ok(())
}
