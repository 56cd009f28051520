//! `credential_type` and `credential_config`, which dynamic and static roles share.

use holdfast_contract::{Field, FieldKind, Fields, Object, Reply};

const POLICY: &str = "password_policy";

pub(super) const TYPE: Field = Field::refused(
    "credential_type",
    FieldKind::Text,
    "\"password\"",
    "Accounts get passwords; keys and client certificates are not generated.",
)
.public();

pub(super) const CONFIG: Field = Field::new(
    "credential_config",
    FieldKind::TextMap,
    "Its `password_policy` replaces that of the connection for this role.",
)
.public();

/// Replaces a role's password policy if `credential_config` is given.
pub(super) fn update(fields: &Fields, policy: &mut String) {
    if let Some(pairs) = fields.text_map(CONFIG.name) {
        let given = pairs.iter().find(|(key, _)| key == POLICY);
        *policy = given.map(|(_, value)| value.clone()).unwrap_or_default();
    }
}

/// Warns about other members of `credential_config`, which Vault ignores for passwords too.
pub(super) fn warn_of_unused(fields: &Fields, reply: Reply) -> Reply {
    let pairs = fields.text_map(CONFIG.name).unwrap_or_default();
    if pairs.iter().all(|(key, _)| key == POLICY) {
        return reply;
    }
    reply
        .warn("only password_policy in credential_config applies to passwords; the rest is ignored")
}

pub(super) fn show(policy: &str, data: &mut Object) {
    data.insert(TYPE.name.to_owned(), "password".into());
    if !policy.is_empty() {
        let config = Object::from_iter([(POLICY.to_owned(), policy.into())]);
        data.insert(CONFIG.name.to_owned(), config.into());
    }
}
