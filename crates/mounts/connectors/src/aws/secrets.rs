//! AWS Secrets Manager.

use super::json::{Api, SECRETS_MANAGER};
use super::{Error, Key};
use crate::secret_store::{self, Content};
use data_encoding::HEXLOWER;
use serde_json::{Value as Json, json};
use zeroize::Zeroizing;

/// Maximum number of pages of 100 secrets per listing of AWS Secrets Manager. An account has at
/// most 500,000 secrets.
const PAGES_MAX: usize = 5000;

/// The secrets of an account in one region. Has no `Debug`, because it contains a secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Secrets {
    /// The key that reads them; empty for the identity of the process.
    pub key: Key,
    /// The region.
    pub region: String,
    /// The address; empty for that of the region.
    pub endpoint: String,
    /// Beginning of the names; empty for all secrets.
    pub prefix: String,
}

impl Secrets {
    async fn call(&self, action: &'static str, body: &Json) -> Result<Json, Error> {
        let api = Api {
            service: SECRETS_MANAGER,
            key: &self.key,
            region: &self.region,
            endpoint: &self.endpoint,
        };
        api.call(action, body).await
    }

    /// The names of all secrets with the prefix.
    pub async fn names(&self) -> Result<Vec<String>, Error> {
        let mut names = Vec::new();
        let mut request = json!({ "MaxResults": 100 });
        for _ in 0..PAGES_MAX {
            let answer = self.call("ListSecrets", &request).await?;
            let page = answer["SecretList"].as_array().ok_or(Error::Unexpected("ListSecrets"))?;
            let page = page.iter().filter_map(|secret| secret["Name"].as_str());
            names.extend(page.filter(|name| name.starts_with(&self.prefix)).map(str::to_owned));
            match answer["NextToken"].as_str() {
                Some(next) => request["NextToken"] = next.into(),
                None => return Ok(names),
            }
        }
        Err(Error::Unexpected("ListSecrets"))
    }

    /// The current value: `SecretString`, or `SecretBinary` in base64.
    pub async fn value(&self, name: &str) -> Result<Json, Error> {
        let request = json!({ "SecretId": name });
        let answer = self.call("GetSecretValue", &request).await?;
        if answer["SecretString"].is_string() || answer["SecretBinary"].is_string() {
            Ok(answer)
        } else {
            Err(Error::Unexpected("GetSecretValue"))
        }
    }
}

/// There is no such secret, or it has no value.
const MISSING: &str = "ResourceNotFoundException";
/// There is one already.
const EXISTS: &str = "ResourceExistsException";
/// The secret was deleted and can still be restored.
const DELETED: &str = "InvalidRequestException";

impl Secrets {
    /// Sends a new version. `of` is the name of the field that contains the secret's name.
    async fn send(
        &self,
        action: &'static str,
        of: &str,
        name: &str,
        value: &str,
    ) -> Result<(), Error> {
        let mut id = [0; 16];
        getrandom::fill(&mut id).map_err(|_| Error::Settings("no random numbers"))?;
        let id = HEXLOWER.encode(&id);
        let body = json!({ of: name, "SecretString": value, "ClientRequestToken": id });
        self.call(action, &body).await.map(drop)
    }
}

impl secret_store::Secrets for Secrets {
    async fn read(&self, name: &str) -> Result<Content, secret_store::Error> {
        let mut answer = match self.value(name).await {
            Err(why) if why.is(MISSING) || why.is(DELETED) => return Ok(Content::Absent),
            answer => answer?,
        };
        let text = match answer["SecretString"].take() {
            Json::String(text) => text,
            // Another one than a text was not written by us. It only has to differ from all texts.
            _ => format!("\0{}", answer["SecretBinary"]),
        };
        Ok(Content::Value(Zeroizing::new(text)))
    }

    async fn write(
        &self,
        name: &str,
        value: &Zeroizing<String>,
        is_new: bool,
    ) -> Result<Content, secret_store::Error> {
        if is_new {
            match self.send("CreateSecret", "Name", name, value).await {
                Err(why) if why.is(EXISTS) || why.is(DELETED) => {
                    let secret = json!({ "SecretId": name });
                    let found = self.call("DescribeSecret", &secret).await?;
                    if !found["DeletedDate"].is_null() {
                        self.call("RestoreSecret", &secret).await?;
                    } else if self.read(name).await? != Content::Absent {
                        // Only a secret without a value is filled, as Terraform creates it.
                        return Err(why.into());
                    }
                }
                created => {
                    created?;
                    return Ok(Content::Value(value.clone()));
                }
            }
        }
        self.send("PutSecretValue", "SecretId", name, value).await?;
        Ok(Content::Value(value.clone()))
    }

    /// AWS keeps it for 30 days, in which it can be restored.
    async fn delete(&self, name: &str) -> Result<(), secret_store::Error> {
        match self.call("DeleteSecret", &json!({ "SecretId": name })).await {
            Err(why) if why.is(MISSING) || why.is(DELETED) => Ok(()),
            deleted => Ok(deleted.map(drop)?),
        }
    }
}
