//! The token in use, as the parts of the agent see it.

use holdfast_client::Client;
use std::sync::Arc;
use tokio::sync::{Notify, watch};

/// Gives out the client with the current token. Clones share it.
#[derive(Clone)]
pub(crate) struct Login {
    current: watch::Receiver<Option<Client>>,
    doubts: Arc<Notify>,
}

/// The side that logs in.
#[derive(Clone)]
pub(crate) struct LoginSender {
    current: watch::Sender<Option<Client>>,
    doubts: Arc<Notify>,
}

impl Login {
    pub(crate) fn channel() -> (LoginSender, Self) {
        let (sender, current) = watch::channel(None);
        let doubts = Arc::new(Notify::new());
        let login = Self {
            current,
            doubts: Arc::clone(&doubts),
        };
        let sender = LoginSender {
            current: sender,
            doubts,
        };
        (sender, login)
    }

    /// The client with the current token. Waits for the first login.
    pub(crate) async fn client(&self) -> Client {
        let mut current = self.current.clone();
        let client = {
            let found = current.wait_for(Option::is_some).await;
            found.ok().and_then(|client| client.clone())
        };
        match client {
            Some(client) => client,
            // The process is ending.
            None => std::future::pending().await,
        }
    }

    /// The client with the current token, if there is one.
    pub(crate) fn client_now(&self) -> Option<Client> {
        self.current.borrow().clone()
    }

    /// Waits for the first login, which [`Self::replaced`] then does not report.
    pub(crate) async fn wait_for_first(&mut self) {
        self.client().await;
        self.current.mark_unchanged();
    }

    /// Completes when there is another token.
    pub(crate) async fn replaced(&mut self) {
        if self.current.changed().await.is_err() {
            std::future::pending().await
        }
    }

    /// Reports that the server refused the token. It is checked, and replaced if it is no longer valid.
    pub(crate) fn doubt(&self) {
        self.doubts.notify_one();
    }
}

impl LoginSender {
    /// Gives out another client, unless it has the same token.
    pub(crate) fn replace(&self, client: &Client) {
        let token = |client: &Client| client.token_in_use().map(|token| token.expose().to_owned());
        self.current.send_if_modified(|current| {
            let is_new = current.as_ref().and_then(token) != token(client);
            if is_new || current.is_none() {
                *current = Some(client.clone());
            }
            is_new
        });
    }

    /// Completes when somebody doubts the token.
    pub(crate) async fn doubted(&self) {
        self.doubts.notified().await;
    }
}
