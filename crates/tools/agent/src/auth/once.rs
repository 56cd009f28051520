//! One login with an auto-auth method, for programs other than the agent.

use super::{Authenticator, LoggedIn};
use crate::config::{AutoAuth, method_alone};
use crate::connection::Connection;
use crate::error::Error;
use holdfast_client::Client;
use serde_json::Value as Json;

pub struct MachineLogin(AutoAuth);

impl MachineLogin {
    /// Reads the keys of `auto_auth.method`.
    pub fn parse(method: &Json) -> Result<Self, String> {
        // The line and the block are not those of the caller's file.
        let read = method_alone(method).map_err(|error| {
            let text = error.to_string();
            let own = text.split_once("auto_auth.method").map_or(&*text, |(_, rest)| rest);
            own.trim_start_matches(['.', ':', ' ']).to_owned()
        });
        read?.map(Self).ok_or_else(|| "has no method".to_owned())
    }

    /// Returns a client with the new token.
    pub async fn log_in(self, connection: &Connection) -> Result<Client, Error> {
        let mut authenticator = Authenticator::new(self.0, connection)?;
        match Box::pin(authenticator.log_in()).await? {
            LoggedIn::Token(auth) => Ok(authenticator.client().with_token(auth.client_token)),
            LoggedIn::Wrapped(_) => Err(Error::invalid("the response to the login is wrapped")),
        }
    }
}
