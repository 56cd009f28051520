//! KV of both versions. Version 1 stores the JSON of each secret under its path.

mod protobuf;
mod v2;

use crate::Error;
use crate::item::Out;
use crate::source::Mount;
use serde_json::json;

const SECRETS: &str = "KV secrets";

pub(crate) fn convert(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    if mount.version == "2" {
        return v2::convert(mount, out);
    }
    for path in mount.view.names("") {
        out.attempt(path, |out| {
            let value = mount.view.bytes(path)?.unwrap_or_default();
            out.import(SECRETS, "object", path, json!({ "value": text(&value)? }))
        })?;
    }
    Ok(())
}

/// Values move as text, so that numbers and the order of members stay as they are.
fn text(value: &[u8]) -> Result<&str, Error> {
    str::from_utf8(value).map_err(|_| Error::Record("its value is not JSON".to_owned()))
}
