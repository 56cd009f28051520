//! The token in use, as the parts of the agent see it.

use holdfast_client::{Client, Token};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// Maximum time that a request of the agent waits for a login.
const LOGIN_WAIT_MAX: Duration = Duration::from_secs(5);

/// The client whose token the SDK renews and replaces. It belongs to the keeper, so that this ends with the keeper.
type KeptClient = Arc<OnceLock<Weak<Client>>>;

/// Gives out the client with the current token. Clones share it.
#[derive(Clone)]
pub(crate) struct Login {
    current: watch::Receiver<Option<Client>>,
    kept: KeptClient,
}

/// The side that logs in.
#[derive(Clone)]
pub(crate) struct LoginSender {
    current: watch::Sender<Option<Client>>,
    kept: KeptClient,
}

impl Login {
    pub(crate) fn channel() -> (LoginSender, Self) {
        let (sender, current) = watch::channel(None);
        let kept = KeptClient::default();
        let login = Self { current, kept: Arc::clone(&kept) };
        let sender = LoginSender { current: sender, kept };
        (sender, login)
    }

    /// The client with the current token. Waits for the first login.
    pub(crate) async fn client(&self) -> Client {
        let mut current = self.current.clone();
        let client =
            { current.wait_for(Option::is_some).await.ok().and_then(|client| client.clone()) };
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

    pub(crate) fn kept(&self) -> Option<Arc<Client>> {
        self.kept.get()?.upgrade()
    }

    /// The current token, if there is one or the first login gives one soon.
    pub(crate) async fn token(&self) -> Option<Token> {
        let mut current = self.current.clone();
        let client = timeout(LOGIN_WAIT_MAX, current.wait_for(Option::is_some)).await;
        client.ok()?.ok()?.as_ref()?.current_token()
    }

    /// Reports that the server refused a token. Returns its successor if it is no longer valid.
    pub(crate) async fn replace_token(&self, refused: &Token) -> Option<Token> {
        timeout(LOGIN_WAIT_MAX, self.kept()?.replace_token(refused)).await.ok()?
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

    pub(crate) fn set_kept(&self, client: &Arc<Client>) {
        self.kept.get_or_init(|| Arc::downgrade(client));
    }
}
