//! Settings from the fields of a request: a field that is not given leaves the stored value.

use holdfast_connectors::http::{is_ca_pem, is_protected};
use holdfast_contract::{Fields, Refusal};
use holdfast_keys::{PemError, check_ca_pem};

/// Maximum length of a text in bytes.
const TEXT_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of entries of a list.
const LIST_MAX: usize = 256;

/// Replaces a text if the field is given.
pub(crate) fn text(fields: &Fields, field: &str, target: &mut String) -> Result<(), Refusal> {
    match fields.text(field) {
        Some(text) if text.len() > TEXT_BYTES_MAX => Err(Refusal::field(
            field,
            &format!("is longer than {TEXT_BYTES_MAX} bytes"),
        )),
        Some(text) => {
            text.clone_into(target);
            Ok(())
        }
        None => Ok(()),
    }
}

/// Replaces a list if the field is given.
pub(crate) fn list(fields: &Fields, field: &str, target: &mut Vec<String>) -> Result<(), Refusal> {
    let Some(list) = fields.texts(field) else {
        return Ok(());
    };
    if list.len() > LIST_MAX || list.iter().map(String::len).sum::<usize>() > TEXT_BYTES_MAX {
        let text = format!("has more than {LIST_MAX} entries or {TEXT_BYTES_MAX} bytes");
        return Err(Refusal::field(field, &text));
    }
    *target = list.to_vec();
    Ok(())
}

/// Replaces the address of another system if the field is given. Credentials are sent there, so it must use TLS.
pub(crate) fn address(fields: &Fields, field: &str, target: &mut String) -> Result<(), Refusal> {
    text(fields, field, target)?;
    if !target.is_empty() && !is_protected(target) {
        let text =
            "must be a URL such as https://HOST; plain HTTP is allowed only for loopback addresses";
        return Err(Refusal::field(field, text));
    }
    Ok(())
}

/// Replaces trusted CA certificates if the field is given.
pub(crate) fn ca_pem(fields: &Fields, field: &str, target: &mut String) -> Result<(), Refusal> {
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

/// Replaces the times to live `ttl` and `max_ttl`, in seconds, as far as they are given.
pub(crate) fn ttls(fields: &Fields, ttl_s: &mut u64, max_ttl_s: &mut u64) -> Result<(), Refusal> {
    for (field, target) in [("ttl", &mut *ttl_s), ("max_ttl", &mut *max_ttl_s)] {
        *target = fields.duration(field).map_or(*target, |ttl| ttl.as_secs());
    }
    if *max_ttl_s > 0 && *ttl_s > *max_ttl_s {
        return Err(Refusal::field("ttl", "must not exceed max_ttl"));
    }
    Ok(())
}
