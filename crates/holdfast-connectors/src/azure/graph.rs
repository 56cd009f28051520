//! Microsoft Graph: applications with their secrets and principals, and groups.

use super::{Client, escape, text};
use crate::http::Error;
use crate::not_found;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use zeroize::Zeroizing;

/// An application.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Application {
    /// The object id.
    pub id: String,
    /// The client id.
    pub app_id: String,
}

/// A new secret of an application. Has no `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub struct NewSecret {
    /// Its id.
    pub key_id: String,
    /// The secret.
    pub text: Zeroizing<String>,
}

impl Client<'_> {
    /// The application with an object id.
    ///
    /// # Errors
    /// When it does not exist, or Microsoft does not answer. The latter applies to all functions.
    pub async fn application(&self, id: &str) -> Result<Application, Error> {
        let path = format!("/v1.0/applications/{}", escape(id));
        let answer = self.call(Method::GET, &path, None).await?;
        answer.accepted()?.json()
    }

    /// The application with a client id.
    ///
    /// # Errors
    /// As [`Self::application`].
    pub async fn application_of_client(&self, client_id: &str) -> Result<Application, Error> {
        let path = format!("/v1.0/applications(appId='{}')", escape(client_id));
        let answer = self.call(Method::GET, &path, None).await?;
        answer.accepted()?.json()
    }

    /// Creates an application with a principal, unless it exists. Returns it with the principal's id.
    ///
    /// # Errors
    /// When Microsoft refuses.
    pub async fn create_principal(
        &self,
        name: &str,
        audience: &str,
        tags: &[String],
    ) -> Result<(Application, String), Error> {
        let known = self.find("/v1.0/applications", "displayName", name).await?;
        let application = match known.into_iter().next() {
            Some(known) => known,
            None => {
                let audience = if audience.is_empty() {
                    "AzureADMyOrg"
                } else {
                    audience
                };
                let new = json!({ "displayName": name, "signInAudience": audience, "tags": tags });
                let answer = self
                    .call(Method::POST, "/v1.0/applications", Some(&new))
                    .await?;
                answer.accepted()?.json()?
            }
        };
        let application: Application =
            serde_json::from_value(application).map_err(|_| self.malformed())?;
        let new = json!({ "appId": application.app_id });
        let path = "/v1.0/servicePrincipals";
        let principal = self.call_until_known(&[400, 404], Method::POST, path, &new);
        let id = text(&principal.await?.json()?, "id");
        Ok((application, id))
    }

    /// Deletes the applications with this name and their principals. `for_good` also empties the recycle bin. Returns false
    /// if there are none.
    ///
    /// # Errors
    /// When Microsoft refuses.
    pub async fn delete_principal(&self, name: &str, for_good: bool) -> Result<bool, Error> {
        let found = self.find("/v1.0/applications", "displayName", name).await?;
        for application in &found {
            let app_id = text(application, "appId");
            let principals = self
                .find("/v1.0/servicePrincipals", "appId", &app_id)
                .await?;
            for principal in &principals {
                self.discard("servicePrincipals", principal, for_good)
                    .await?;
            }
            // The application last: it is needed to find the principals.
            self.discard("applications", application, for_good).await?;
        }
        Ok(!found.is_empty())
    }

    async fn discard(&self, collection: &str, object: &Json, for_good: bool) -> Result<(), Error> {
        let id = escape(&text(object, "id"));
        self.delete(&format!("/v1.0/{collection}/{id}")).await?;
        if for_good {
            let path = format!("/v1.0/directory/deletedItems/{id}");
            self.delete(&path).await?;
        }
        Ok(())
    }

    /// Adds a secret to an application, which may be new.
    ///
    /// # Errors
    /// When Microsoft refuses.
    pub async fn add_secret(&self, id: &str, name: &str, ends_s: u64) -> Result<NewSecret, Error> {
        let ends = holdfast_types::rfc3339(ends_s.saturating_mul(1000));
        let new = json!({ "passwordCredential": { "displayName": name, "endDateTime": ends } });
        let path = format!("/v1.0/applications/{}/addPassword", escape(id));
        let made = self.call_until_known(&[404], Method::POST, &path, &new);
        let made: Json = made.await?.json()?;
        let secret = Zeroizing::new(text(&made, "secretText"));
        if secret.is_empty() {
            return Err(self.malformed());
        }
        Ok(NewSecret {
            key_id: text(&made, "keyId"),
            text: secret,
        })
    }

    /// Removes the secrets of an application that have this name. Returns false if there are none.
    ///
    /// # Errors
    /// When Microsoft refuses.
    pub async fn remove_secret(&self, id: &str, name: &str) -> Result<bool, Error> {
        let is_meant = |secret: &Json| secret["displayName"] == name;
        let found = self.secrets(id, is_meant).await?;
        for key_id in &found {
            self.remove_secret_id(id, key_id).await?;
        }
        Ok(!found.is_empty())
    }

    /// The id of a secret, if Microsoft shows it for only one. It shows the first three characters.
    ///
    /// # Errors
    /// When Microsoft refuses.
    pub async fn secret_id(&self, id: &str, secret: &str) -> Result<Option<String>, Error> {
        let hint: String = secret.chars().take(3).collect();
        let mut found = self.secrets(id, |secret| secret["hint"] == hint).await?;
        Ok(found.pop().filter(|_| found.is_empty()))
    }

    async fn secrets(
        &self,
        id: &str,
        is_meant: impl Fn(&Json) -> bool,
    ) -> Result<Vec<String>, Error> {
        let path = format!("/v1.0/applications/{}", escape(id));
        let answer = self.call(Method::GET, &path, None).await?;
        if not_found::in_azure(&answer) {
            return Ok(Vec::new());
        }
        let application: Json = answer.accepted()?.json()?;
        let all = application["passwordCredentials"].as_array();
        let found = all.into_iter().flatten().filter(|secret| is_meant(secret));
        Ok(found.map(|secret| text(secret, "keyId")).collect())
    }

    /// Removes a secret by its id.
    ///
    /// # Errors
    /// When Microsoft refuses.
    pub async fn remove_secret_id(&self, id: &str, key_id: &str) -> Result<(), Error> {
        let path = format!("/v1.0/applications/{}/removePassword", escape(id));
        let body = json!({ "keyId": key_id });
        let answer = self.call(Method::POST, &path, Some(&body)).await?;
        answer.accepted().map(drop)
    }

    /// The ids and names of the groups with this name, or of the one with this id.
    ///
    /// # Errors
    /// When Microsoft refuses.
    pub async fn groups(&self, id: &str, name: &str) -> Result<Vec<(String, String)>, Error> {
        let found = if id.is_empty() {
            self.find("/v1.0/groups", "displayName", name).await?
        } else {
            vec![self.read(&format!("/v1.0/groups/{}", escape(id))).await?]
        };
        let pair = |group: &Json| (text(group, "id"), text(group, "displayName"));
        Ok(found.iter().map(pair).collect())
    }

    /// Adds a principal to a group.
    ///
    /// # Errors
    /// When Microsoft refuses.
    pub async fn add_member(&self, group: &str, principal: &str) -> Result<(), Error> {
        let path = format!("/v1.0/groups/{}/members/$ref", escape(group));
        let graph = self.tenant.cloud.graph;
        let body = json!({ "@odata.id": format!("{graph}/v1.0/directoryObjects/{principal}") });
        let added = self.call_until_known(&[400, 404], Method::POST, &path, &body);
        added.await.map(drop)
    }
}
