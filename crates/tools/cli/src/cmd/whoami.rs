//! `holdfast whoami`: the own token, identity and rights.

use crate::failure::Failure;
use crate::response::{data_of, list, shown_ttl};
use crate::session::Session;
use clap::Args;
use holdfast_client::Request;
use holdfast_team::login_name;
use serde_json::{Map, Value as Json, json};

/// Show your token, identity, policies and capabilities.
#[derive(Args)]
pub(crate) struct Whoami {}

/// Fields of the token to print.
const FIELDS: [&str; 12] = [
    "name",
    "server",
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

/// The entity with the ID in the caller's token, which the policy `default` lets the caller read.
pub(super) async fn own_entity(session: &Session, id: &Json) -> Option<Json> {
    let id = id.as_str().filter(|id| !id.is_empty())?;
    let entity = session.client.call(Request::get(&format!("identity/entity/id/{id}"))).await;
    Some(data_of(&entity.ok()?))
}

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
        if let Some(left) = own.get_mut("ttl") {
            *left = shown_ttl(left).into();
        }
        if let Some(entity) = own_entity(session, own.get("entity_id").unwrap_or(&Json::Null)).await
        {
            own.insert("name".to_owned(), login_name(&entity).into());
        }
        own.insert("server".to_owned(), session.first_address().into());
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
