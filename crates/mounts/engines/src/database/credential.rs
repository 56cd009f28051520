//! `credential_type` and `credential_config`, which dynamic and static roles share.

use crate::support::fields::map;
use holdfast_contract::{Field, FieldKind, Fields, Object};

const POLICY: &str = "password_policy";

pub(super) const TYPE: Field = Field::refused(
    "credential_type",
    FieldKind::Text,
    "\"password\"",
    "Accounts get passwords; keys and client certificates are not generated.",
)
.public();

pub(super) const CONFIG: Field = map(
    "credential_config",
    "Its `password_policy` replaces that of the connection for this role.",
);

/// Replaces a role's password policy if `credential_config` is given. Returns a warning if that has
/// other members, which Vault ignores for passwords too.
pub(super) fn update(fields: &Fields, policy: &mut String) -> Option<String> {
    let pairs = fields.text_map(CONFIG.name)?;
    let given = pairs.iter().find(|(key, _)| key == POLICY);
    *policy = given.map(|(_, value)| value.clone()).unwrap_or_default();
    let has_unused = pairs.iter().any(|(key, _)| key != POLICY);
    let text =
        "only password_policy in credential_config applies to passwords; the rest is ignored";
    has_unused.then(|| text.to_owned())
}

pub(super) fn show(policy: &str, data: &mut Object) {
    data.insert(TYPE.name.to_owned(), "password".into());
    if !policy.is_empty() {
        let config = Object::from_iter([(POLICY.to_owned(), policy.into())]);
        data.insert(CONFIG.name.to_owned(), config.into());
    }
}
