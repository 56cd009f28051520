//! Reads settings from the fields of a request. A field that is not given leaves the stored value.

mod bulk;

pub(crate) use bulk::{text_map, texts, updated};

use holdfast_connectors::http::{is_ca_pem, is_protected};
use holdfast_contract::{Fields, Refusal, check_length};
use holdfast_keys::{PemError, check_ca_pem};

/// The usual field names for [`ttls`].
pub(crate) const TTLS: [&str; 2] = ["ttl", "max_ttl"];

/// Maximum size of a string setting of the database, LDAP, RabbitMQ and cloud engines and
/// of rotations in bytes.
pub(crate) const TEXT_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of entries per list setting of the database, LDAP and cloud engines.
const LIST_MAX: usize = 2048;
/// Maximum total size of a list setting of the database, LDAP and cloud engines in bytes.
const LIST_BYTES_MAX: usize = 256 * 1024;

/// Replaces a text if the field is given.
pub(crate) fn text(fields: &Fields, field: &str, target: &mut String) -> Result<(), Refusal> {
    if let Some(text) = fields.text(field) {
        check_length(field, text, TEXT_BYTES_MAX)?;
        text.clone_into(target);
    }
    Ok(())
}

/// Replaces a boolean if the field is given.
pub(crate) fn flag(fields: &Fields, field: &str, target: &mut bool) {
    *target = fields.boolean(field).unwrap_or(*target);
}

/// Replaces a list if the field is given.
pub(crate) fn list(fields: &Fields, field: &str, target: &mut Vec<String>) -> Result<(), Refusal> {
    let Some(list) = fields.texts(field) else {
        return Ok(());
    };
    if list.len() > LIST_MAX || list.iter().map(String::len).sum::<usize>() > LIST_BYTES_MAX {
        let text = format!("has more than {LIST_MAX} entries or {LIST_BYTES_MAX} bytes");
        return Err(Refusal::field(field, &text));
    }
    *target = list.to_vec();
    Ok(())
}

/// Replaces the address of another system if the field is given. Credentials are sent there, so it must use TLS.
pub(crate) fn address(fields: &Fields, field: &str, target: &mut String) -> Result<(), Refusal> {
    text(fields, field, target)?;
    if !target.is_empty() && !is_protected(target) {
        let text = "must be a URL such as https://HOST; in Holdfast, plain HTTP is allowed only for loopback addresses";
        return Err(Refusal::field(field, text));
    }
    Ok(())
}

/// Replaces trusted CA certificates if the field is given.
pub fn ca_pem(fields: &Fields, field: &str, target: &mut String) -> Result<(), Refusal> {
    text(fields, field, target)?;
    check_ca_pem(fields.text(field).unwrap_or_default()).map_err(pem_error(field))?;
    if !target.is_empty() && !is_ca_pem(target) {
        return Err(Refusal::field(field, "must contain certificates in PEM"));
    }
    Ok(())
}

/// Names the field in an error of the PEM reader.
pub(crate) fn pem_error(field: &str) -> impl Fn(PemError) -> Refusal {
    move |why| Refusal::field(field, &why.to_string())
}

/// Replaces a duration in seconds if the field is given.
pub(crate) fn seconds(fields: &Fields, field: &str, target: &mut u64) {
    *target = fields.seconds(field).unwrap_or(*target);
}

/// Replaces a TTL and its maximum, in seconds, as far as their fields are given.
pub(crate) fn ttls(
    fields: &Fields,
    [ttl, max_ttl]: [&str; 2],
    ttl_s: &mut u64,
    max_ttl_s: &mut u64,
) -> Result<(), Refusal> {
    seconds(fields, ttl, ttl_s);
    seconds(fields, max_ttl, max_ttl_s);
    if *max_ttl_s > 0 && *ttl_s > *max_ttl_s {
        return Err(Refusal::field(ttl, &format!("must not exceed {max_ttl}")));
    }
    Ok(())
}
