//! `holdfast whoami`: the own token, identity and rights.

use crate::failure::Failure;
use crate::response::list;
use crate::session::Session;
use clap::Args;
use holdfast_client::Request;
use serde_json::{Map, Value as Json, json};

/// Show your token, identity, policies and capabilities.
#[derive(Args)]
pub(crate) struct Whoami {}

/// Fields of the token to print.
const FIELDS: [&str; 10] = [
    "display_name",
    "entity_id",
    "policies",
    "identity_policies",
    "ttl",
    "expire_time",
    "renewable",
    "num_uses",
    "type",
    "accessor",
];

impl Whoami {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let own = session.call(Request::get("auth/token/lookup-self")).await?;
        let mut own = own.data().cloned().unwrap_or_default();
        // The token itself does not belong in logs.
        own.remove("id");
        // A token without the default policy may not ask for its rights.
        let rights = Request::get("sys/internal/ui/resultant-acl");
        let rights = session
            .client
            .call(rights)
            .await
            .ok()
            .and_then(|response| response.data().cloned())
            .map_or(Json::Null, Json::Object);
        let out = session.out;
        if out.is_json() {
            return out.json(&json!({ "token": own, "access": rights }));
        }
        if own.get("ttl").is_some_and(|left| *left == 0) {
            own.insert("ttl".to_owned(), "never expires".into());
        }
        let is_set = |value: &&Json| !matches!(value, Json::Null) && **value != json!("");
        let field = |name: &str| {
            let value = own.get(name).filter(is_set)?;
            Some((name.to_owned(), value.clone()))
        };
        let shown: Map<String, Json> = FIELDS.into_iter().filter_map(field).collect();
        out.pairs(&shown)?;
        out.line("")?;
        if rights["root"] == true {
            return out.line("The root policy allows everything.");
        }
        if rights.is_null() {
            return out.line("Your policies do not allow listing the token's capabilities.");
        }
        let row =
            |(path, granted): (&String, &Json)| vec![path.clone(), list(&granted["capabilities"])];
        let patterns = rights["patterns"].as_object().into_iter().flatten();
        out.table(&["Path", "Capabilities"], &patterns.map(row).collect::<Vec<_>>())
    }
}
