//! Microsoft Graph: applications with their secrets and principals, and groups.

use super::{Api, Client, Tenant, error_of, escape, is_unknown, text};
use crate::http::{Error, Response};
use crate::not_found;
use holdfast_types::Date;
use parking_lot::Mutex;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use zeroize::Zeroizing;

type Lock = tokio::sync::Mutex<()>;

/// The applications whose secrets this node is changing. Graph refuses concurrent changes of one application.
static CHANGING: Mutex<BTreeMap<String, Weak<Lock>>> = Mutex::new(BTreeMap::new());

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

impl Tenant {
    /// Adds a secret to the tenant's own application. Also returns the id of the current one, if it can be identified.
    pub async fn add_own_secret(
        &self,
        name: &str,
        ends_s: u64,
    ) -> Result<(NewSecret, Option<String>), Error> {
        let client = self.client(Api::Graph).await?;
        let own = client.application_of_client(&self.client_id).await?.id;
        // An interrupted rotation may have added one that nobody knows.
        client.remove_secret(&own, name).await?;
        let current = client.secret_id(&own, &self.client_secret).await?;
        let new = client.add_secret(&own, name, ends_s).await?;
        Ok((new, current))
    }

    /// Removes the secret with this id from the tenant's own application.
    pub async fn remove_own_secret(&self, key_id: &str) -> Result<(), Error> {
        let client = self.client(Api::Graph).await?;
        let own = client.application_of_client(&self.client_id).await?.id;
        client.remove_secret_id(&own, key_id).await
    }
}

/// Whether Graph refuses a principal because it has not replicated its application yet. Other responses with 403 are
/// about missing permissions.
fn lacks_application(answer: &Response) -> bool {
    let message = text(&error_of(answer), "message");
    is_unknown(answer) || answer.status == 403 && message.contains("local tenant")
}

impl Client<'_> {
    /// The application with an object id.
    ///
    /// # Errors
    /// When it does not exist, or Microsoft does not answer. The latter applies to all functions.
    pub async fn application(&self, id: &str) -> Result<Application, Error> {
        let path = format!("/v1.0/applications/{}", escape(id));
        self.call(Method::GET, &path, None).await?.accepted()?.json()
    }

    /// The application with a client id.
    async fn application_of_client(&self, client_id: &str) -> Result<Application, Error> {
        let path = format!("/v1.0/applications(appId='{}')", escape(client_id));
        self.call(Method::GET, &path, None).await?.accepted()?.json()
    }

    /// Creates an application, unless it exists.
    pub async fn create_application(
        &self,
        name: &str,
        audience: &str,
        tags: &[String],
    ) -> Result<Application, Error> {
        let known = self.find("/v1.0/applications", "displayName", name).await?;
        let application = match known.into_iter().next() {
            Some(known) => known,
            None => {
                let audience = if audience.is_empty() { "AzureADMyOrg" } else { audience };
                let new = json!({ "displayName": name, "signInAudience": audience, "tags": tags });
                self.call(Method::POST, "/v1.0/applications", Some(&new))
                    .await?
                    .accepted()?
                    .json()?
            }
        };
        serde_json::from_value(application).map_err(|_| self.malformed())
    }

    /// Creates the principal of an application, and returns its id. The inner error means that Graph does not know the
    /// application yet, and that another call may succeed.
    pub async fn create_principal(&self, app_id: &str) -> Result<Result<String, Error>, Error> {
        let new = json!({ "appId": app_id });
        let path = "/v1.0/servicePrincipals";
        let answer = self.call_while(lacks_application, Method::POST, path, Some(&new)).await?;
        let is_early = lacks_application(&answer);
        match answer.accepted() {
            Err(why) if is_early => Ok(Err(why)),
            answer => Ok(Ok(text(&answer?.json()?, "id"))),
        }
    }

    /// Deletes the applications with this name and their principals. `for_good` also empties the recycle bin. Returns false
    /// if there are none.
    pub async fn delete_principal(&self, name: &str, for_good: bool) -> Result<bool, Error> {
        let found = self.find("/v1.0/applications", "displayName", name).await?;
        for application in &found {
            let app_id = text(application, "appId");
            let principals = self.find("/v1.0/servicePrincipals", "appId", &app_id).await?;
            for principal in &principals {
                self.discard("servicePrincipals", principal, for_good).await?;
            }
            // The application last: it is needed to find the principals.
            self.discard("applications", application, for_good).await?;
        }
        Ok(!found.is_empty())
    }

    /// Deletes an application and its principal by their object ids, as far as they exist.
    pub async fn delete_by_id(
        &self,
        application: &str,
        principal: &str,
        for_good: bool,
    ) -> Result<(), Error> {
        for (collection, id) in [("servicePrincipals", principal), ("applications", application)] {
            if !id.is_empty() {
                let object = json!({ "id": id });
                self.discard(collection, &object, for_good).await?;
            }
        }
        Ok(())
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

    /// The lock for changes of an application's secrets. Clients with other credentials cannot hold it.
    fn lock_of(&self, id: &str) -> Arc<Lock> {
        let key = json!([self.base_url, self.tenant.id, self.tenant.client_id, id]).to_string();
        let mut changing = CHANGING.lock();
        changing.retain(|_, lock| lock.strong_count() > 0);
        let lock = changing.get(&key).and_then(Weak::upgrade).unwrap_or_default();
        changing.insert(key, Arc::downgrade(&lock));
        lock
    }

    /// Adds a secret to an application, which may be new.
    pub async fn add_secret(&self, id: &str, name: &str, ends_s: u64) -> Result<NewSecret, Error> {
        let ends = holdfast_types::rfc3339(Date::from_unix_s(ends_s));
        let new = json!({ "passwordCredential": { "displayName": name, "endDateTime": ends } });
        let path = format!("/v1.0/applications/{}/addPassword", escape(id));
        let lock = self.lock_of(id);
        let _changing = lock.lock().await;
        let made: Json = self
            .call_while(|answer| answer.status == 404, Method::POST, &path, Some(&new))
            .await?
            .accepted()?
            .json()?;
        let secret = Zeroizing::new(text(&made, "secretText"));
        if secret.is_empty() {
            return Err(self.malformed());
        }
        Ok(NewSecret { key_id: text(&made, "keyId"), text: secret })
    }

    /// Removes the secrets of an application that have this name. Returns false if there are none.
    pub async fn remove_secret(&self, id: &str, name: &str) -> Result<bool, Error> {
        let is_meant = |secret: &Json| secret["displayName"] == name;
        let found = self.secrets(id, is_meant).await?;
        for key_id in &found {
            self.remove_secret_id(id, key_id).await?;
        }
        Ok(!found.is_empty())
    }

    /// Removes the secret with this key id, if the application has it.
    pub async fn remove_secret_by_id(&self, id: &str, key_id: &str) -> Result<(), Error> {
        let found = self.secrets(id, |secret| secret["keyId"] == key_id).await?;
        if found.is_empty() {
            return Ok(());
        }
        self.remove_secret_id(id, key_id).await
    }

    /// The id of a secret, if Microsoft shows it for only one. It shows the first three characters.
    async fn secret_id(&self, id: &str, secret: &str) -> Result<Option<String>, Error> {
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
    async fn remove_secret_id(&self, id: &str, key_id: &str) -> Result<(), Error> {
        let path = format!("/v1.0/applications/{}/removePassword", escape(id));
        let body = json!({ "keyId": key_id });
        let lock = self.lock_of(id);
        let _changing = lock.lock().await;
        self.call(Method::POST, &path, Some(&body)).await?.accepted().map(drop)
    }

    /// The ids and names of the groups with this name, or of the one with this id.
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
    pub async fn add_member(&self, group: &str, principal: &str) -> Result<(), Error> {
        let path = format!("/v1.0/groups/{}/members/$ref", escape(group));
        let graph = self.tenant.cloud.graph;
        let body = json!({ "@odata.id": format!("{graph}/v1.0/directoryObjects/{principal}") });
        self.call_while(is_unknown, Method::POST, &path, Some(&body)).await?.accepted().map(drop)
    }
}
