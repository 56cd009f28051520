//! The import of records, which takes a CRL as a list of serial numbers.

use super::trust::Crl;
use super::{CRL_ENTRIES_MAX, store_crl};
use crate::import::{self, check_case, stored_name};
use holdfast_contract::{Context, Refusal, described};
use serde::Deserialize;
use serde_json::Value as Json;
use x509_parser::num_bigint::BigInt;

/// Maximum number of decimal digits in a serial number of an imported CRL.
const SERIAL_DIGITS_MAX: usize = 160;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CrlDescription {
    /// Decimal. They are revoked for every issuer.
    serials: Vec<String>,
}

pub(super) fn put(ctx: &mut Context<'_>, key: &str, data: &Json) -> Result<(), Refusal> {
    let Some(name) = key.strip_prefix("crls/") else {
        return import::put(ctx, key, data);
    };
    check_case(key)?;
    stored_name(ctx, key)?;
    let given: CrlDescription = described(data)?;
    let encoded = |text: &String| {
        let number = (text.len() <= SERIAL_DIGITS_MAX).then(|| text.parse::<BigInt>().ok())??;
        Some(number.to_signed_bytes_be())
    };
    let serials: Option<Vec<Vec<u8>>> = given.serials.iter().map(encoded).collect();
    let mut serials =
        serials.filter(|serials| serials.len() <= CRL_ENTRIES_MAX).ok_or_else(|| {
            let text = format!("must be at most {CRL_ENTRIES_MAX} decimal numbers");
            Refusal::field("serials", &text)
        })?;
    serials.sort_unstable();
    let issuer = String::new();
    store_crl(ctx, name, &Crl { issuer, serials })
}
