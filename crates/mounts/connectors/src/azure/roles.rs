//! Azure Resource Manager: assignments of roles.

use super::{Client, is_unknown, text};
use crate::http::Error;
use reqwest::Method;
use serde_json::{Value as Json, json};

const VERSION: &str = "api-version=2022-04-01";

impl Client<'_> {
    /// The ids and names of the role definitions with this name in a scope, or of the one with this id.
    pub async fn roles(
        &self,
        scope: &str,
        id: &str,
        name: &str,
    ) -> Result<Vec<(String, String)>, Error> {
        let found = if id.is_empty() {
            let all = format!("{scope}/providers/Microsoft.Authorization/roleDefinitions");
            let all = format!("{all}?{VERSION}");
            self.find(&all, "roleName", name).await?
        } else {
            vec![self.read(&format!("{id}?{VERSION}")).await?]
        };
        let pair = |role: &Json| (text(role, "id"), text(&role["properties"], "roleName"));
        Ok(found.iter().map(pair).collect())
    }

    /// Assigns a role to a principal. The assignment's id is a UUID that the caller chooses.
    pub async fn assign(
        &self,
        scope: &str,
        id: &str,
        role: &str,
        principal: &str,
    ) -> Result<(), Error> {
        let body = json!({ "properties": {
            "roleDefinitionId": role, "principalId": principal, "principalType": "ServicePrincipal",
        } });
        let path = assignment(scope, id);
        self.call_while(is_unknown, Method::PUT, &path, Some(&body)).await?.accepted().map(drop)
    }

    /// Removes an assignment of a role.
    pub async fn remove_assignment(&self, scope: &str, id: &str) -> Result<(), Error> {
        self.delete(&assignment(scope, id)).await
    }
}

fn assignment(scope: &str, id: &str) -> String {
    format!("{scope}/providers/Microsoft.Authorization/roleAssignments/{id}?{VERSION}")
}
