//! Converts the cubbyhole of a token. That of a wrapping token contains the wrapped response.

use super::store::{Token, salted_sha1};
use crate::Error;
use crate::item::Out;
use crate::record::Record;
use crate::source::Namespace;
use crate::view::View;
use serde_json::{Map, Value as Json, json};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

pub(super) struct Cubbyhole<'a>(Option<View<'a>>);

impl<'a> Cubbyhole<'a> {
    pub(super) fn of(namespace: &Namespace<'a>, salted: &str, token: &Token) -> Self {
        let mut mounts = namespace.mounts.iter();
        Self(mounts.find(|mount| mount.kind == "cubbyhole").map(|mount| {
            // Only tokens whose ID a client chose, and very old ones, have none.
            let id = match token.cubbyhole_id.as_str() {
                "" => salted_sha1(mount.view.last_component().as_bytes(), salted),
                id => id.to_owned(),
            };
            mount.view.below(&format!("{id}/"))
        }))
    }

    pub(super) fn ignore(&self) {
        if let Some(view) = &self.0 {
            view.ignore("");
        }
    }

    pub(super) fn convert(
        &self,
        accessor: &str,
        until_ms: u64,
        out: &mut Out<'_>,
    ) -> Result<(), Error> {
        let Some(view) = &self.0 else {
            return Ok(());
        };
        for path in view.names("") {
            let key = format!("{accessor}/{path}");
            out.on("cubbyhole/").attempt(&key, |out| {
                let bytes = view.bytes(path)?.unwrap_or_default();
                let data: Map<String, Json> = serde_json::from_slice(&bytes)
                    .map_err(|_| Error::Record("it is not a JSON object".to_owned()))?;
                let data = json!({ "data": data, "valid_until_ms": until_ms });
                out.import("cubbyhole secrets", "secret", &key, data)
            })?;
        }
        Ok(())
    }

    /// Converts a wrapping token, given its description, and the response.
    pub(super) fn convert_wrapping(
        &self,
        accessor: &str,
        mut token: Json,
        out: &mut Out<'_>,
    ) -> Result<(), Error> {
        let (info, content) = match &self.0 {
            Some(view) => (view.record("wrapinfo")?, view.record("response")?),
            None => (None, None),
        };
        let missing = || Error::Record("it wraps no response".to_owned());
        let text = Zeroizing::new(content.ok_or_else(missing)?.text("response")?);
        let response = response(Record::parse(text.as_bytes())?)?;
        // After a rewrap, only this is the path of the original request.
        let path = info.unwrap_or_default().text("creation_path")?;
        if !path.is_empty() {
            token["path"] = json!(path);
        }
        // Holdfast revokes it when it is unwrapped.
        token["num_uses"] = json!(0);
        out.import("tokens", "token", accessor, token)?;
        out.on("sys/").import("wrapped responses", "wrapped response", accessor, response)
    }
}

fn response(mut stored: Record) -> Result<Json, Error> {
    let data = stored.take("data");
    if data.get("http_status_code").is_some() {
        let why = "it wraps a response with its own status or content type";
        return Err(Error::Record(why.to_owned()));
    }
    let mut response = json!({
        "data": data,
        "warnings": stored.get::<Vec<String>>("warnings")?,
        "mount_type": stored.get::<Option<String>>("mount_type")?,
    });
    let (id, duration_s) = (stored.text("lease_id")?, stored.get::<u64>("lease_duration")?);
    if !id.is_empty() || duration_s > 0 {
        let renewable: bool = stored.get("renewable")?;
        response["lease"] =
            json!({ "lease_id": id, "duration_s": duration_s, "renewable": renewable });
    }
    let auth = stored.take("auth");
    if !auth.is_null() {
        let mut auth = Record::of(auth)?;
        let metadata: Option<BTreeMap<String, String>> = auth.get("metadata")?;
        response["auth"] = json!({
            "client_token": auth.text("client_token")?,
            "accessor": auth.text("accessor")?,
            "policies": auth.get::<Vec<String>>("policies")?,
            "token_policies": auth.get::<Vec<String>>("token_policies")?,
            "identity_policies": auth.get::<Vec<String>>("identity_policies")?,
            "metadata": metadata.map(|pairs| pairs.into_iter().collect::<Vec<_>>()),
            "lease_duration_s": auth.get::<u64>("lease_duration")?,
            "renewable": auth.get::<bool>("renewable")?,
            "entity_id": auth.text("entity_id")?,
            "is_batch": auth.text("token_type")? == "batch",
            "orphan": auth.get::<bool>("orphan")?,
            "num_uses": auth.get::<u64>("num_uses")?,
        });
    }
    Ok(response)
}
