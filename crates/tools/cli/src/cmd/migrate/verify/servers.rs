//! Sends the same request to the source and to Holdfast, each with its own token.

use crate::failure::{CA_AS_SERVER, Failure};
use holdfast_client::{CallError, Client, Request, Token};
use holdfast_types::limits::LIST_KEYS_MAX;
use serde_json::{Map, Value as Json};
use std::collections::BTreeSet;

/// Maximum number of names in one list that `holdfast migrate verify` reads from Holdfast.
const NAMES_MAX: usize = 10_000_000;
/// Errors that mean that there is no such record, although their status is not 404.
const ABSENT: [&str; 4] =
    ["invalid accessor", "bad token", "invalid lease", "haven't been configured"];
const SIDES: [&str; 2] = ["the source", "Holdfast"];

pub(super) type Data = Map<String, Json>;

/// Why a path was not compared.
pub(super) enum Fault {
    /// The text has no words of a server, which can repeat values.
    Unread(String),
    /// The source is too old to have the route.
    NoRoute,
    /// A server does not answer, which ends the command.
    Fatal(Failure),
}

impl Fault {
    pub(super) fn lacks(field: &str) -> Self {
        Self::Unread(format!("a response has no valid `{field}`"))
    }
}

/// The source, then Holdfast.
pub(super) struct Servers(pub(super) [Client; 2]);

impl Servers {
    /// Finds out without a token that the source is no Holdfast and that the target is one. Otherwise a token would go to
    /// the wrong server, or a server would be compared with itself.
    pub(super) async fn check_roles(&self) -> Result<(), Failure> {
        let mut is_holdfast = Vec::new();
        for (client, side) in self.0.iter().zip(SIDES) {
            let anonymous = client.with_token(Token::new("")).with_namespace("");
            let answer = anonymous
                .call(Request::get("sys/seal-status"))
                .await
                .map_err(|error| at(side, error))?
                .body
                .unwrap_or_default();
            is_holdfast
                .push(answer["version"].as_str().is_some_and(|text| text.contains("+holdfast.")));
        }
        let text = match is_holdfast[..] {
            [false, true] => return Ok(()),
            [true, true] => {
                "--against names a Holdfast server, perhaps the same as --addr; give an address that still leads to Vault"
            }
            [true, false] => "--against names Holdfast and --addr does not; swap them",
            _ => "--addr or HOLDFAST_ADDR names no Holdfast server, perhaps the same as --against",
        };
        Err(Failure::local(text))
    }

    /// The data from the servers that are `asked`; `None` where there is none.
    pub(super) async fn read(
        &self,
        asked: [bool; 2],
        request: impl Fn() -> Request,
    ) -> Result<[Option<Data>; 2], Fault> {
        let (source, target) = futures::join!(
            self.ask(0, asked[0].then(&request)),
            self.ask(1, asked[1].then(&request))
        );
        Ok([source?, target?])
    }

    pub(super) async fn list(
        &self,
        asked: [bool; 2],
        path: &str,
    ) -> Result<[BTreeSet<String>; 2], Fault> {
        let [source, target] = self.read(asked, || Request::list(path)).await?.map(names);
        let (source, mut target) = (source?, target?);
        let mut added = target.len();
        // Holdfast returns long lists in pages.
        while added >= LIST_KEYS_MAX {
            let before = target.len();
            if before >= NAMES_MAX {
                return Err(Fault::Unread(format!("it has more than {NAMES_MAX} entries")));
            }
            let after = target.last().cloned().unwrap_or_default();
            let request = Request::list(path).query("after", after);
            target.extend(names(self.ask(1, Some(request)).await?)?);
            added = target.len() - before;
            if added == 0 && source.len() > before {
                return Err(Fault::Unread(format!("Holdfast lists only {before} entries")));
            }
        }
        Ok([source, target])
    }

    pub(super) async fn ask(
        &self,
        index: usize,
        request: Option<Request>,
    ) -> Result<Option<Data>, Fault> {
        let (Some(request), side) = (request, SIDES[index]) else {
            return Ok(None);
        };
        match Box::pin(self.0[index].call(request)).await {
            Ok(response) if response.is_wrapped() => {
                Err(Fault::Unread(format!("{side} requires approval")))
            }
            Ok(response) if response.status == 204 => Ok(None),
            Ok(response) => {
                let mut body = response.body.unwrap_or_default();
                // The routes of OIDC have no envelope.
                if body.get("request_id").is_some() {
                    body = body["data"].take();
                }
                match body {
                    Json::Object(data) => Ok(Some(data)),
                    _ => Err(Fault::Unread(format!("{side} answers without data"))),
                }
            }
            Err(CallError::Refused(refusal)) => {
                let says = |text: &str| refusal.errors.iter().any(|error| error.contains(text));
                match refusal.status {
                    404 if index == 0 && says("unsupported path") => Err(Fault::NoRoute),
                    404 => Ok(None),
                    400 | 403 if ABSENT.into_iter().any(says) => Ok(None),
                    403 => Err(Fault::Unread(format!("{side} denies the token access"))),
                    status => Err(Fault::Unread(format!("{side} answers with status {status}"))),
                }
            }
            Err(error @ (CallError::InvalidRequest(_) | CallError::Malformed(_))) => {
                Err(Fault::Unread(format!("at {side}: {error}")))
            }
            Err(error) => Err(Fault::Fatal(at(side, error))),
        }
    }
}

fn names(data: Option<Data>) -> Result<BTreeSet<String>, Fault> {
    let Some(mut data) = data else {
        return Ok(BTreeSet::new());
    };
    let keys = data.remove("keys").ok_or_else(|| Fault::lacks("keys"))?;
    // Go writes an empty list as null.
    let keys: Option<_> = serde_json::from_value(keys).map_err(|_| Fault::lacks("keys"))?;
    Ok(keys.unwrap_or_default())
}

/// A local failure, so that nothing explains an error of the source by asking Holdfast.
fn at(side: &str, error: CallError) -> Failure {
    let failure = Failure::caused_by(&format!("cannot read from {side}"), &error);
    match failure.first_line().contains("CaUsedAsEndEntity") {
        true => failure.with_hint(CA_AS_SERVER),
        false => failure,
    }
}
