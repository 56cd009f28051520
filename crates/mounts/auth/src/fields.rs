//! Fields that the users and roles of several auth methods share.

use holdfast_contract::fields::{inert, map, refused};
use holdfast_contract::{
    Field, FieldKind, Fields, InertFields, Object, Refusal, Support, TOKEN_FIELDS, TokenSettings,
    join,
};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

/// Maximum number of key-value pairs in the `alias_metadata` of a role or user.
const PAIRS_MAX: usize = 64;
/// Maximum size of a key in `alias_metadata` in bytes.
const KEY_BYTES_MAX: usize = 128;
/// Maximum size of a value in `alias_metadata` in bytes.
const VALUE_BYTES_MAX: usize = 512;

const ALIAS_METADATA: Field = map(
    "alias_metadata",
    "Custom metadata of the entity alias that a first login creates. Existing aliases are not changed.",
);

const LOGIN_FIELDS_LEN: usize = TOKEN_FIELDS.len() + 1;
/// The settings of the token and of the alias of a login.
pub(crate) const LOGIN_FIELDS: [Field; LOGIN_FIELDS_LEN] = join(TOKEN_FIELDS, [ALIAS_METADATA]);

const NO_ROTATION: &str =
    "Credentials of auth methods are not rotated on a schedule. Call `rotate-root` regularly.";
/// Vault's schedule for rotating a method's own credentials.
pub(crate) const ROTATION_FIELDS: [Field; 5] = [
    refused("rotation_period", FieldKind::Duration, NO_ROTATION).public(),
    refused("rotation_schedule", FieldKind::Text, NO_ROTATION).public(),
    refused("rotation_window", FieldKind::Duration, NO_ROTATION).public(),
    refused("rotation_policy", FieldKind::Text, NO_ROTATION).public(),
    inert("disable_automated_rotation", FieldKind::Boolean, NO_ROTATION),
];

/// One of [`LOGIN_FIELDS`].
pub(crate) const fn token_field(name: &str) -> Field {
    LOGIN_FIELDS[position(name)]
}

/// [`LOGIN_FIELDS`] for a method in which one of them has other deprecated names.
pub(crate) const fn login_fields_with(
    name: &str,
    older: &'static [&'static str],
) -> [Field; LOGIN_FIELDS_LEN] {
    let mut fields = LOGIN_FIELDS;
    fields[position(name)].older = older;
    fields
}

/// Does not compile for an unknown name.
const fn position(name: &str) -> usize {
    let mut at = 0;
    while !LOGIN_FIELDS[at].name.as_bytes().eq_ignore_ascii_case(name.as_bytes()) {
        at += 1;
    }
    at
}

/// Declares a field that has an effect, but that earlier releases have stored as an inert one.
pub(crate) const fn enforced(stored: Field) -> Field {
    Field { support: Support::Enforced, ..stored }
}

/// The stored text of an inert field, or its default.
pub(crate) fn inert_text(inert: &InertFields, field: Field) -> String {
    let mut shown = Json::Null;
    inert.show(&[field], &mut shown);
    shown[field.name].as_str().unwrap_or_default().to_owned()
}

/// Changes the token settings of a user or role.
pub(crate) fn update_settings(
    settings: &mut TokenSettings,
    fields: &Fields,
) -> Result<(), Refusal> {
    // A login cannot ask for a type, so only token roles have `default-service` and `default-batch`.
    let kind = fields.text("token_type").unwrap_or_default();
    if !["", "default", "service", "batch"].contains(&kind) {
        let text = "must be default, service or batch (invalid 'token_type' value)";
        return Err(Refusal::field("token_type", text));
    }
    settings.update(fields)
}

/// Whether pairs are within the limits for the metadata of an alias.
pub(crate) fn fits_alias(pairs: &[(String, String)]) -> bool {
    let fits = |(key, value): &(String, String)| {
        key.len() <= KEY_BYTES_MAX && value.len() <= VALUE_BYTES_MAX
    };
    pairs.len() <= PAIRS_MAX && pairs.iter().all(fits)
}

/// The `alias_metadata` of a user or role, sorted.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct CustomMetadata(Vec<(String, String)>);

impl CustomMetadata {
    pub(crate) fn update(&mut self, fields: &Fields) -> Result<(), Refusal> {
        let Some(pairs) = fields.text_map(ALIAS_METADATA.name) else {
            return Ok(());
        };
        if !fits_alias(pairs) {
            let text = format!(
                "can have {PAIRS_MAX} members with keys of {KEY_BYTES_MAX} and values of {VALUE_BYTES_MAX} bytes"
            );
            return Err(Refusal::field(ALIAS_METADATA.name, &text));
        }
        self.0 = pairs.to_vec();
        self.0.sort();
        Ok(())
    }

    pub(crate) fn show(&self, data: &mut Object) {
        data.insert(ALIAS_METADATA.name.to_owned(), self.0.iter().cloned().collect());
    }

    pub(crate) fn pairs(&self) -> Vec<(String, String)> {
        self.0.clone()
    }
}
