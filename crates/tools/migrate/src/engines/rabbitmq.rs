//! The RabbitMQ secrets engine.

use super::dynamic::{CONFIGS, ROLES, body, each, required, role_of};
use crate::Error;
use crate::item::Out;
use crate::record::Record;
use crate::source::Mount;
use serde_json::{Value as Json, json};

pub(crate) fn convert(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    let connection =
        ["connection_uri", "username", "password", "password_policy", "username_template"];
    for (import, names) in
        [("connection", &connection[..]), ("lease", &["ttl/ns", "max_ttl/ns"][..])]
    {
        let key = format!("config/{import}");
        out.with_record(&mount.view, &key, |mut record, out| {
            let settings = body(&mut record, json!({}), names)?;
            record.report_rest(&key, out);
            out.import(CONFIGS, import, &key, settings)
        })?;
    }
    each(mount, out, "role/", |name, mut record, out| {
        let settings = body(&mut record, json!({}), &["tags", "vhosts", "vhost_topics"])?;
        record.finish()?;
        out.write(ROLES, &format!("roles/{name}"), settings)
    })
}

pub(super) fn lease(mut internal: Record, lease: &Json) -> Result<Json, Error> {
    Ok(json!({ "name": required(&mut internal, "username")?, "role": role_of(lease) }))
}
