//! JSON objects. They are stored as text, so that numbers keep their exact digits.

use holdfast_contract::{Call, MountName, MountTxn, Object, Refusal, Reply};
use serde_json::Value as Json;
use zeroize::Zeroizing;

/// An object with these members, for the data of a response.
pub fn of<const N: usize>(members: [(&str, Json); N]) -> Object {
    Object::from_iter(members.map(|(name, value)| (name.to_owned(), value)))
}

/// Reads an object, if it exists.
pub(crate) fn read(txn: &mut MountTxn<'_>, name: &MountName) -> Result<Option<Object>, Refusal> {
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
pub(crate) fn write(
    txn: &mut MountTxn<'_>,
    name: &MountName,
    object: &Object,
) -> Result<(), Refusal> {
    let text = serde_json::to_vec(object).expect("a JSON object can always be serialized");
    Ok(txn.put(name, Zeroizing::new(text))?)
}

/// Handles a write whose payload replaces the whole object.
pub(crate) fn replace(
    txn: &mut MountTxn<'_>,
    name: &MountName,
    call: &Call,
) -> Result<Reply, Refusal> {
    if call.fields.payload().is_empty() {
        return Err(Refusal::Invalid("missing data fields".to_owned()));
    }
    write(txn, name, call.fields.payload())?;
    Ok(Reply::none())
}
