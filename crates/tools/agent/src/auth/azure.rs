//! Logs in with an identity of Azure: an access token, and the names of the resource on which the agent runs.

use crate::error::Error;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_cloud::azure::{Chain, Source, Wanted};
use serde_json::{Value as Json, json};

/// The fields of a login with the identity of this process.
pub(super) async fn login(role: &str, wanted: &Wanted) -> Result<Json, Error> {
    fields(&Chain::of_process(), role, wanted).await
}

async fn fields(chain: &Chain, role: &str, wanted: &Wanted) -> Result<Json, Error> {
    let invalid = |why: holdfast_cloud::Error| Error::invalid(why.to_string());
    let token = chain.token(wanted).await.map_err(invalid)?;
    let mut body = match (token.source, resource_of(&token.text)) {
        (Source::Machine, _) => {
            let machine = chain.instance().await.map_err(invalid)?;
            json!({
                "subscription_id": machine.subscription,
                "resource_group_name": machine.group,
                "vm_name": machine.name,
                "vmss_name": machine.scale_set,
            })
        }
        (_, Some(named)) => named,
        // The server looks for the identity in the node's subscription. Many clusters hide the metadata service from
        // pods, and only roles that restrict resources need it.
        (Source::Workload, None) => match chain.instance().await {
            Ok(node) => {
                json!({ "subscription_id": node.subscription, "resource_group_name": node.group })
            }
            Err(error) => {
                tracing::info!(%error, "logging in without a subscription and a resource group");
                json!({})
            }
        },
        (_, None) => json!({}),
    };
    body["role"] = Json::from(role);
    body["jwt"] = Json::from(token.text.as_str());
    Ok(body)
}

/// The fields for the resource, or else the managed identity, that a token names.
fn resource_of(token: &str) -> Option<Json> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let claims: Json = serde_json::from_slice(&claims).ok()?;
    let id = claims["xms_az_rid"].as_str().or(claims["xms_mirid"].as_str())?;
    let mut components = id.split('/');
    let (subscription, group) = (components.nth(2)?, components.nth(1)?);
    Some(
        json!({ "subscription_id": subscription, "resource_group_name": group, "resource_id": id }),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_doubles::{azure, entra};

    const APP: &str = "/subscriptions/other/resourcegroups/apps/providers/Microsoft.Web/sites/shop";

    #[tokio::test]
    async fn login_names_the_place_of_its_identity() {
        let azure = azure::start().await;
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("token");
        std::fs::write(&file, azure::FEDERATED_TOKEN).unwrap();
        let endpoint = format!("{}/msi/token", azure.url);
        let variables = [
            ("AZURE_POD_IDENTITY_AUTHORITY_HOST", azure.url.as_str()),
            ("IDENTITY_ENDPOINT", endpoint.as_str()),
            ("AZURE_AUTHORITY_HOST", azure.url.as_str()),
            ("AZURE_TENANT_ID", "tenant"),
            ("AZURE_CLIENT_ID", "client"),
            ("AZURE_FEDERATED_TOKEN_FILE", file.to_str().unwrap()),
            ("IDENTITY_HEADER", azure::IDENTITY_HEADER),
        ];
        let machine = json!({ "subscription_id": "sub", "resource_group_name": "web", "vm_name": "web-1", "vmss_name": "" });
        let pod = json!({ "subscription_id": "sub", "resource_group_name": "web" });
        let app = json!({ "subscription_id": "other", "resource_group_name": "apps", "resource_id": APP });
        for (is_app, only_managed, claims, mut expected) in [
            (false, true, json!({}), machine),
            (false, false, json!({}), pod),
            (true, true, json!({ "xms_mirid": APP }), app),
        ] {
            let token = entra::sign(&claims);
            azure.set_token(&token);
            let set = variables.iter().filter(|(name, _)| is_app || !name.starts_with("IDENTITY_"));
            let chain = Chain::new(set.map(|&(name, value)| (name.to_owned(), value.to_owned())));
            let wanted =
                Wanted { resource: entra::AUDIENCE.to_owned(), only_managed, ..Wanted::default() };
            expected["role"] = json!("web");
            expected["jwt"] = json!(token);
            assert_eq!(fields(&chain, "web", &wanted).await.unwrap(), expected);
        }
    }
}
