//! Stores JSON objects as text, so that numbers keep their exact digits.

use holdfast_barrier::{Name, Txn};
use holdfast_contract::{Object, Refusal};
use zeroize::Zeroizing;

/// Reads an object, if it exists.
pub(crate) fn read(txn: &mut Txn, name: &Name) -> Result<Option<Object>, Refusal> {
    let Some(text) = txn.get(name)? else {
        return Ok(None);
    };
    match serde_json::from_slice(&text) {
        Ok(object) => Ok(Some(object)),
        // The parser's error is discarded, because it may quote the secret.
        Err(_) => Err(Refusal::Internal("stored object is not valid JSON")),
    }
}

/// Creates or replaces an object.
pub(crate) fn write(txn: &mut Txn, name: &Name, object: &Object) -> Result<(), Refusal> {
    let text = serde_json::to_vec(object).expect("a JSON object can always be serialized");
    Ok(txn.put(name, Zeroizing::new(text))?)
}
