//! The methods for people: userpass, LDAP and GitHub.

use super::settings::token_fields;
use super::{config, each, finished, refused, rotation};
use crate::Error;
use crate::item::Out;
use crate::record::Record;
use crate::source::Mount;
use data_encoding::BASE64;
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

const USERS: &str = "auth users";
const GROUPS: &str = "auth groups";

/// Maximum size in bytes of a userpass password that Vault has stored as plaintext. bcrypt ignores further bytes.
const PLAINTEXT_BYTES_MAX: usize = 72;
/// Vault's cost.
const BCRYPT_COST: u32 = 10;

const LDAP: &[&str] = &[
    "url",
    "binddn",
    "bindpass",
    "userdn",
    "userattr",
    "userfilter",
    "groupdn",
    "groupfilter",
    "groupattr",
    "upndomain",
    "certificate",
    "ClientTLSCert:client_tls_cert",
    "ClientTLSKey:client_tls_key",
    "tls_min_version",
    "tls_max_version",
    "dereference_aliases",
    "starttls",
    "insecure_tls",
    "discoverdn",
    "deny_null_bind",
    "EnableSamaccountnameLogin:enable_samaccountname_login",
    "anonymous_group_search",
    "use_token_groups",
    "username_as_alias",
    "max_page_size",
    "CaseSensitiveNames:case_sensitive_names",
    "use_pre111_group_cn_behavior",
    "password_policy",
    "rotation_url",
    "schema",
];

pub(super) fn userpass(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    each(mount, out, USERS, ("user/", "users/"), |key, mut record, _| {
        let mut fields = token_fields(&mut record)?;
        let user = format!("{}/{key}", mount.accessor);
        fields["password_hash"] = password_hash(&mut record, &user)?.into();
        record.finish()?;
        Ok(json!({ "fields": fields }))
    })
}

/// `user` is unique. It gives a plaintext password its salt, so that every run produces the same hash.
fn password_hash(record: &mut Record, user: &str) -> Result<String, Error> {
    let password = Zeroizing::new(record.text("Password")?);
    let hash = record.text("PasswordHash")?;
    if !hash.is_empty() {
        let hash =
            BASE64.decode(hash.as_bytes()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        return hash.ok_or_else(|| refused("its password hash is malformed"));
    }
    if password.is_empty() || password.len() > PLAINTEXT_BYTES_MAX {
        return Err(Error::Record(format!(
            "its password is missing, or plaintext of more than {PLAINTEXT_BYTES_MAX} bytes; set a new one in Vault"
        )));
    }
    let mut salt = [0; 16];
    salt.copy_from_slice(&Sha256::digest(user.as_bytes())[..16]);
    let hash = bcrypt::hash_with_salt(password.as_bytes(), BCRYPT_COST, salt)
        .map_err(|_| refused("its password cannot be hashed"))?;
    Ok(hash.to_string())
}

pub(super) fn ldap(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    config(mount, out, |mut record, out| {
        let mut fields = token_fields(&mut record)?;
        rotation(&mut record, &mut fields, out)?;
        // Vault's values for a configuration that is older than these fields.
        fields["case_sensitive_names"] = true.into();
        fields["use_pre111_group_cn_behavior"] = true.into();
        for name in ["request_timeout", "connection_timeout"] {
            let seconds: u64 = record.get(name)?;
            if seconds > 0 {
                fields[name] = seconds.into();
            }
        }
        finished(record, fields, LDAP)
    })?;
    let grant = |_: &str, record: Record, _: &mut Out<'_>| -> Result<Json, Error> {
        let names = ["Policies:policies", "Groups:groups"];
        Ok(json!({ "fields": finished(record, json!({}), &names)? }))
    };
    each(mount, out, GROUPS, ("group/", "groups/"), grant)?;
    each(mount, out, USERS, ("user/", "users/"), grant)
}

pub(super) fn github(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    config(mount, out, |mut record, _| {
        let fields = token_fields(&mut record)?;
        finished(record, fields, &["organization", "organization_id", "base_url"])
    })?;
    let map = |key: &str, mut record: Record, out: &mut Out<'_>| -> Result<Json, Error> {
        record.ignore(&["key"]);
        let value = record.text("value")?;
        // Vault stores every field of the request, but only `value` has an effect.
        record.report_rest(key, out);
        Ok(json!({ "fields": { "value": value } }))
    };
    each(mount, out, GROUPS, ("struct/map/teams/", "map/teams/"), map)?;
    each(mount, out, USERS, ("struct/map/users/", "map/users/"), map)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plaintext_password_gets_one_hash_per_user() {
        let hash = |user: &str, password: &str| {
            password_hash(&mut Record::of(json!({ "Password": password })).unwrap(), user)
        };
        let first = hash("ann", "correct").unwrap();
        assert!(bcrypt::verify("correct", &first).unwrap());
        assert_eq!(first, hash("ann", "correct").unwrap());
        assert_ne!(first, hash("bob", "correct").unwrap());
        assert!(hash("ann", "").is_err() && hash("ann", &"x".repeat(73)).is_err());
    }
}
