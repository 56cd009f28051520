//! Groups and custom attributes of users in the directory of Google Workspace.

use crate::google::KeyFile;
use crate::http::{self, Request};
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json, json};
use std::collections::{BTreeSet, VecDeque};
use url::Url;
use zeroize::Zeroizing;

/// Maximum number of requests to the Google Workspace directory for the groups of one login.
const REQUESTS_MAX: usize = 200;
/// Lifetime of an assertion in seconds.
const ASSERTION_S: u64 = 10 * 60;
/// The same scopes as Vault's, so that an existing delegation works.
const SCOPES: &str = "https://www.googleapis.com/auth/admin.directory.group.readonly \
                      https://www.googleapis.com/auth/admin.directory.user.readonly";

/// A directory, and the service account that may read it. Has no `Debug`, because it contains a key.
#[derive(Clone, PartialEq, Eq)]
pub struct Directory {
    /// The JSON file of the account's key.
    pub key_file: Zeroizing<String>,
    /// The administrator whom the account impersonates by domain-wide delegation; empty for none.
    pub administrator: String,
    /// The base URL of the API; empty for Google's.
    pub endpoint: String,
    /// Trusted CA certificates; empty for those of the operating system.
    pub ca_pem: String,
}

/// Why a request to the directory failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No answer, or a refusal.
    #[error(transparent)]
    Http(#[from] http::Error),
    /// The key file is not usable.
    #[error("gsuite_service_account: {0}")]
    Key(&'static str),
    /// A login must not get only some of its groups.
    #[error(
        "the user's groups need more than {REQUESTS_MAX} requests; lower groups_recurse_max_depth"
    )]
    TooManyGroups,
}

/// An authenticated client of a directory. Has no `Debug`, because it contains a token.
pub struct Session<'a> {
    directory: &'a Directory,
    base_url: Url,
    token: Zeroizing<String>,
}

impl Directory {
    /// Gets an access token.
    ///
    /// # Errors
    /// When the key is invalid, or Google refuses it or the delegation.
    pub async fn open(&self) -> Result<Session<'_>, Error> {
        #[derive(Deserialize)]
        struct Granted {
            access_token: String,
        }
        let file = KeyFile::parse(&self.key_file).map_err(Error::Key)?;
        let base_url = match self.endpoint.trim_end_matches('/') {
            "" => format!("https://admin.{}", file.domain),
            endpoint => endpoint.to_owned(),
        };
        let base_url =
            Url::parse(&format!("{base_url}/admin/directory/v1")).map_err(|_| http::Error::Url)?;
        let assertion = self.assertion(&file).ok_or(Error::Key("cannot sign"))?;
        let request = Request::post(&file.token_uri).form(&[
            ("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer"),
            ("assertion", assertion.as_str()),
        ]);
        let answer = request.trust(&self.ca_pem).idempotent().send().await?;
        let granted: Granted = answer.accepted()?.json()?;
        Ok(Session { directory: self, base_url, token: Zeroizing::new(granted.access_token) })
    }

    fn assertion(&self, file: &KeyFile) -> Option<Zeroizing<String>> {
        let now_s = jsonwebtoken::get_current_timestamp();
        let mut claims = json!({
            "iss": file.email, "scope": SCOPES, "aud": file.token_uri,
            "iat": now_s, "exp": now_s + ASSERTION_S,
        });
        if !self.administrator.is_empty() {
            claims["sub"] = json!(self.administrator);
        }
        let mut header = Header::new(Algorithm::RS256);
        header.kid = Some(file.key_id.clone());
        let key = EncodingKey::from_rsa_der(&file.key.traditional_der().ok()?);
        encode(&header, &claims, &key).ok().map(Zeroizing::new)
    }
}

impl Session<'_> {
    /// The email addresses of a user's groups, and of their groups up to `depth` levels above them.
    /// A `domain` that is not empty restricts them.
    ///
    /// # Errors
    /// When Google refuses a request, or there are too many groups.
    pub async fn groups(&self, user: &str, domain: &str, depth: u64) -> Result<Vec<String>, Error> {
        #[derive(Deserialize)]
        struct Group {
            email: String,
        }
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        struct Page {
            groups: Vec<Group>,
            next_page_token: String,
        }
        let mut found = BTreeSet::new();
        // A member, its level and a page. Breadth first, so that a group is met at its lowest level.
        let mut open = VecDeque::from([(user.to_owned(), 0, String::new())]);
        let mut requests = 0;
        while let Some((member, level, token)) = open.pop_front() {
            requests += 1;
            if requests > REQUESTS_MAX {
                return Err(Error::TooManyGroups);
            }
            let query = [
                ("userKey", member.as_str()),
                ("domain", domain),
                ("pageToken", token.as_str()),
                ("fields", "nextPageToken,groups(email)"),
            ];
            let page: Page = self.get(&["groups"], &query).await?;
            for group in page.groups {
                if found.insert(group.email.clone()) && level < depth {
                    open.push_back((group.email, level + 1, String::new()));
                }
            }
            if !page.next_page_token.is_empty() {
                open.push_front((member, level, page.next_page_token));
            }
        }
        Ok(found.into_iter().collect())
    }

    /// A user's attributes by schema. `schemas` has their names, separated by commas.
    pub async fn attributes(&self, user: &str, schemas: &str) -> Result<Map<String, Json>, Error> {
        #[derive(Deserialize)]
        struct User {
            #[serde(default, rename = "customSchemas")]
            schemas: Map<String, Json>,
        }
        let query =
            [("projection", "custom"), ("customFieldMask", schemas), ("fields", "customSchemas")];
        let found: User = self.get(&["users", user], &query).await?;
        Ok(found.schemas)
    }

    /// Leaves out empty parameters.
    async fn get<T: DeserializeOwned>(
        &self,
        path: &[&str],
        query: &[(&str, &str)],
    ) -> Result<T, http::Error> {
        let mut url = self.base_url.clone();
        url.path_segments_mut().map_err(|()| http::Error::Url)?.extend(path);
        for (name, value) in query {
            if !value.is_empty() {
                url.query_pairs_mut().append_pair(name, value);
            }
        }
        let request = Request::get(url).trust(&self.directory.ca_pem);
        request.bearer(&self.token).send().await?.accepted()?.json()
    }
}
