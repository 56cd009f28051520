//! AWS: the credential chain, the host names of regions, and request signatures.

mod profile_files;
pub mod region;
pub mod signature;
mod sources;

use self::profile_files::ProfileFiles;
use crate::io;
use crate::{Cache, Call, Client, Error, Expiring, PAUSE};
use bytes::Bytes;
use http::{Method, Request, Response};
use reqsign_aws_core::SharedConfig;
use reqsign_core::{Context, HttpSend, StaticEnv};
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Once;
use zeroize::Zeroizing;

/// An access key. Has no `Debug`, because it contains a secret.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Key {
    /// Its id.
    pub id: String,
    /// The secret.
    pub secret: Zeroizing<String>,
    /// The token that belongs to temporary keys; empty for keys of users.
    pub token: Zeroizing<String>,
}

/// The sources of credentials. Has no `Debug`, because the variables contain secrets.
pub struct Chain {
    context: Context,
    keys: Cache<(), Key, Error>,
    logged: Once,
}

impl Chain {
    /// The chain that these environment variables describe. An empty one counts as not set.
    #[must_use]
    pub fn new(variables: impl IntoIterator<Item = (String, String)>) -> Self {
        let mut envs = HashMap::new();
        for (name, value) in variables {
            if (name.starts_with("AWS_") || name == holdfast_os::HOME) && !value.is_empty() {
                envs.insert(name, value);
            }
        }
        let home_dir = envs.get(holdfast_os::HOME).map(PathBuf::from);
        let context = Context::new()
            .with_env(StaticEnv { home_dir, envs })
            .with_http_send(Http(io::usual_client));
        let files = ProfileFiles::of(&context);
        Self {
            context: context.with_file_read(files),
            keys: Cache::new(PAUSE),
            logged: Once::new(),
        }
    }

    /// The chain of this process's environment.
    #[must_use]
    pub fn of_process() -> Self {
        Self::new(crate::variables())
    }

    /// Reaches STS with this client, instead of one that follows `HTTPS_PROXY`.
    #[must_use]
    pub fn with_client(mut self, client: Client) -> Self {
        self.context = self.context.with_http_send(Http(client));
        self
    }

    /// The region in `AWS_REGION`, `AWS_DEFAULT_REGION` or the profile.
    pub async fn region(&self) -> Result<Option<String>, Error> {
        let files = SharedConfig::new();
        files.resolve_region(&self.context).await.map_err(|why| Error(why.to_string()))
    }

    /// The current credentials.
    ///
    /// # Errors
    /// When the first source that is configured fails, and earlier credentials have expired.
    pub async fn key(&self) -> Result<Key, Error> {
        let key = self.keys.get((), self.load()).await?;
        Ok(Key::clone(&key))
    }

    async fn load(&self) -> Result<Expiring<Key>, Error> {
        let (source, key) = Box::pin(sources::load(&self.context)).await?;
        self.logged.call_once(|| tracing::info!(source, "aws credentials found"));
        Ok(key)
    }
}

#[derive(Debug)]
struct Http(Client);

impl HttpSend for Http {
    async fn http_send(&self, request: Request<Bytes>) -> reqsign_core::Result<Response<Bytes>> {
        let call = Call::of(request);
        // Metadata services get only GET and PUT.
        let answer = if call.method == Method::POST {
            io::ask_cloud(self.0, call).await
        } else {
            io::ask_metadata(call).await
        };
        let (status, body) = answer.map_err(reqsign_core::Error::unexpected)?;
        // The library uses the name of a role as it is, even with a final line break.
        let body = Bytes::copy_from_slice(body.trim_ascii());
        Ok(Response::builder().status(status).body(body)?)
    }
}

#[cfg(test)]
mod tests;
