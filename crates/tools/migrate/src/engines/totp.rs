//! TOTP keys. Vault stores generated and provided keys alike, and both move as provided ones.

use crate::Error;
use crate::item::Out;
use crate::source::Mount;
use serde_json::json;

pub(crate) fn convert(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    for name in mount.view.names("key/") {
        let path = format!("keys/{name}");
        out.attempt(&path, |out| {
            let mut key = mount.view.record(&format!("key/{name}"))?.unwrap_or_default();
            let algorithm = ["SHA1", "SHA256", "SHA512"].get(key.get::<usize>("algorithm")?);
            let unknown = || Error::Record("Holdfast lacks its algorithm".to_owned());
            let mut body = json!({ "algorithm": algorithm.ok_or_else(unknown)? });
            let fields = ["key", "issuer", "account_name", "period", "digits", "skew"];
            key.copy(&mut body, &fields)?;
            key.report_rest(&path, out);
            out.write("TOTP keys", &path, body)
        })?;
    }
    Ok(())
}
