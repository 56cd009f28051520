//! Temporary credentials.

use super::iam::key;
use super::{Account, Answer, Error, Parameters, Service, add_tags, is_word, parameters, xml};
use serde_json::Value as Json;
use std::time::Duration;
use zeroize::Zeroizing;

/// How often and at which interval a new key is tried.
const AWAIT_TRIES: u32 = 10;
const AWAIT_WAIT: Duration = Duration::from_secs(1);

/// Which temporary credentials to create.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionKind {
    /// Those of a role.
    AssumedRole,
    /// Those of the account's user with fewer rights, under another name.
    FederationToken,
    /// Those of the account's user.
    SessionToken,
}

/// Temporary credentials to create. Has no `Debug`, because it contains an MFA code.
#[derive(Clone, PartialEq, Eq)]
pub struct Session {
    /// The kind.
    pub kind: SessionKind,
    /// A name that AWS's logs contain. Not for [`SessionKind::SessionToken`].
    pub name: String,
    /// The validity in seconds.
    pub duration_s: u64,
    /// The ARN of the role.
    pub role: String,
    /// What the role's owner requires; empty for nothing.
    pub external_id: String,
    /// ARNs of policies that limit the credentials.
    pub policies: Vec<String>,
    /// A further policy as JSON; empty for none.
    pub own_policy: String,
    /// Names of IAM groups whose policies are added to those above.
    pub groups: Vec<String>,
    /// The MFA device of the account's user and its code; only for [`SessionKind::SessionToken`].
    pub mfa_serial: String,
    /// See [`Self::mfa_serial`].
    pub mfa_code: Zeroizing<String>,
    /// Tags.
    pub tags: Vec<(String, String)>,
}

/// The code in an error response of STS, which is JSON if the request accepts it, and otherwise
/// XML. `None` unless it is one word, which everyone may see.
#[must_use]
pub fn sts_error_code(body: &[u8]) -> Option<String> {
    let code = match serde_json::from_slice::<Json>(body) {
        Ok(answer) => answer["Error"]["Code"].as_str().map(str::to_owned),
        Err(_) => xml::first(&String::from_utf8_lossy(body), "Code"),
    };
    code.filter(|code| !code.is_empty() && is_word(code))
}

impl Account {
    /// The account of a role, with credentials for the shortest time that STS allows.
    pub async fn assume(&self, role: &str, external_id: &str) -> Result<Self, Error> {
        let given = parameters(&[
            ("RoleArn", role),
            ("ExternalId", external_id),
            ("RoleSessionName", "holdfast"),
            ("DurationSeconds", "900"),
        ]);
        let answer = self.call(Service::Sts, "AssumeRole", &given).await?;
        let key = key(&answer).ok_or(Error::Unexpected("AssumeRole"))?;
        Ok(Self { key, ..self.clone() })
    }

    /// Waits until AWS accepts the account's key.
    pub(super) async fn await_key(&self) -> Result<(), Error> {
        for _ in 0..AWAIT_TRIES {
            match self.try_key().await {
                Err(why) if why.is("InvalidClientTokenId") => tokio::time::sleep(AWAIT_WAIT).await,
                done => return done,
            }
        }
        self.try_key().await
    }

    /// Asks who owns the key. This needs no rights.
    async fn try_key(&self) -> Result<(), Error> {
        let nothing = Parameters::new();
        self.call_once(Service::Sts, "GetCallerIdentity", &nothing).await.map(drop)
    }

    pub(super) async fn open(&self, session: &Session) -> Result<Answer, Error> {
        let session = &self.with_group_policies(session).await?;
        let (action, name) = match session.kind {
            SessionKind::AssumedRole => ("AssumeRole", "RoleSessionName"),
            SessionKind::FederationToken => ("GetFederationToken", "Name"),
            SessionKind::SessionToken => ("GetSessionToken", ""),
        };
        let duration = session.duration_s.to_string();
        let mut given = parameters(&[("DurationSeconds", &duration)]);
        if session.kind == SessionKind::SessionToken {
            given.extend(parameters(&[
                ("SerialNumber", &session.mfa_serial),
                ("TokenCode", &session.mfa_code),
            ]));
        } else {
            given.extend(parameters(&[
                (name, &session.name),
                ("RoleArn", &session.role),
                ("ExternalId", &session.external_id),
                ("Policy", &session.own_policy),
            ]));
            for (number, arn) in (1..).zip(&session.policies) {
                given.push((format!("PolicyArns.member.{number}.arn"), arn.clone()));
            }
            add_tags(&mut given, &session.tags);
        }
        let mut answer = self.call(Service::Sts, action, &given).await;
        for other in self.fallbacks() {
            if answer.as_ref().is_err_and(Error::is_temporary) {
                answer = other.call(Service::Sts, action, &given).await;
            }
        }
        let answer = answer?;
        Ok(Answer {
            keys: vec![key(&answer).ok_or(Error::Unexpected(action))?],
            arn: xml::first(&answer, "Arn").unwrap_or_default(),
            removed: false,
        })
    }
}
