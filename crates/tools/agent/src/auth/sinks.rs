//! Writes each new token to the files of the sinks.

use super::envelope::Recipient;
use crate::config::Sink;
use crate::error::{Error, chain};
use crate::file::Written;
use holdfast_client::{Client, Request};
use serde_json::{Value as Json, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::task::JoinSet;
use zeroize::Zeroizing;

/// Pause between the attempts to write an encrypted sink.
const PAUSE: Duration = Duration::from_secs(1);

/// The result of a login.
#[derive(Clone)]
pub(super) enum Issued {
    /// A client with the token.
    Token(Client),
    /// The wrapped response.
    Wrapped(Json),
}

pub(crate) struct Sinks {
    all: Vec<Arc<Open>>,
    /// The encrypted sinks that do not have the current token yet.
    pending: JoinSet<()>,
}

struct Open {
    sink: Sink,
    /// Read once: the application may remove the file with its key.
    recipient: OnceCell<Recipient>,
}

impl Sinks {
    pub(crate) fn new(sinks: Vec<Sink>) -> Self {
        let open = |sink| Open { sink, recipient: OnceCell::new() };
        Self { all: sinks.into_iter().map(open).map(Arc::new).collect(), pending: JoinSet::new() }
    }

    /// Encrypted sinks are written in the background, because the application may provide its key
    /// only after the templates are rendered.
    pub(super) async fn write(&mut self, issued: Issued) -> Result<(), Error> {
        self.pending.shutdown().await;
        for open in &self.all {
            if open.sink.encryption.is_none() {
                open.write(&issued).await?;
                continue;
            }
            let (open, issued) = (Arc::clone(open), issued.clone());
            self.pending.spawn(async move {
                let mut reported = String::new();
                while let Err(error) = open.write(&issued).await {
                    let error = chain(&error);
                    if error != reported {
                        tracing::warn!(error, "cannot write an encrypted sink, will retry");
                    }
                    reported = error;
                    tokio::time::sleep(PAUSE).await;
                }
            });
        }
        Ok(())
    }

    /// Waits until all sinks have the current token.
    pub(crate) async fn written(&mut self) {
        while self.pending.join_next().await.is_some() {}
    }
}

impl Open {
    async fn write(&self, issued: &Issued) -> Result<(), Error> {
        let sink = &self.sink;
        let content = match &sink.encryption {
            None => content(issued, sink.wrap_ttl).await?,
            Some(encryption) => {
                let recipient = self
                    .recipient
                    .get_or_try_init(|| async { Recipient::read(encryption) })
                    .await?;
                let plain = content(issued, sink.wrap_ttl).await?;
                Zeroizing::new(recipient.encrypt(plain.as_bytes(), encryption.aad.as_bytes())?)
            }
        };
        let file = Written {
            path: &sink.path,
            mode: sink.mode,
            owner: sink.owner,
            creates_directories: false,
            keeps_backup: false,
        };
        let failed = Error::io(format!("write the token to {}", sink.path.display()));
        file.replace(content.as_bytes()).map(drop).map_err(failed)
    }
}

async fn content(issued: &Issued, wrap_ttl: Option<Duration>) -> Result<Zeroizing<String>, Error> {
    let client = match issued {
        Issued::Token(client) => client,
        Issued::Wrapped(info) => return Ok(Zeroizing::new(info.to_string())),
    };
    let token = client.token_in_use().map_or("", |token| token.expose());
    let Some(ttl) = wrap_ttl else {
        return Ok(Zeroizing::new(token.to_owned()));
    };
    let client = client.with_wrap_ttl(format!("{}s", ttl.as_secs().max(1)));
    let response = client
        .call(Request::post("sys/wrapping/wrap", json!({ "token": token })))
        .await
        .map_err(Error::call("wrap the token"))?;
    let body = response.body.unwrap_or_default();
    let info = Some(&body["wrap_info"]).filter(|info| info.is_object());
    let missing = || Error::invalid("cannot wrap the token: the response has no wrapping token");
    Ok(Zeroizing::new(info.ok_or_else(missing)?.to_string()))
}
