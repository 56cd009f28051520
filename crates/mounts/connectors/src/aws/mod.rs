//! Manages users and temporary credentials of AWS.

mod groups;
mod iam;
pub(crate) mod identity;
pub(crate) mod json;
mod secrets;
mod sts;
pub(crate) mod xml;

pub use holdfast_cloud::aws::{Key, region};
pub use iam::{IamRole, NewUser};
pub use identity::enable_identity;
pub use secrets::Secrets;
pub use sts::{Session, SessionKind, sts_error_code};

use crate::http::{self, Request};
use crate::outbound;
use holdfast_cloud::aws::signature;
use reqwest::header::{ACCEPT, HeaderName};
use std::time::{Duration, SystemTime};
use time::OffsetDateTime;
use url::{Url, form_urlencoded};
use zeroize::Zeroizing;

/// Wait before the first repetition of a request. It doubles each time.
const RETRY_WAIT: Duration = Duration::from_millis(200);
/// Maximum length of an AWS error message in characters. Longer ones are truncated.
const MESSAGE_MAX: usize = 300;
/// Maximum length of an AWS error code in bytes that is shown to every caller.
const CODE_MAX: usize = 60;

/// An AWS account, and the key with which it is managed. Has no `Debug`, because it contains a secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Account {
    /// The key; empty for the identity of the process.
    pub key: Key,
    /// The region; empty for `us-east-1`.
    pub region: String,
    /// The region of STS; empty for the same.
    pub sts_region: String,
    /// The address of IAM; empty for the usual one.
    pub iam_endpoint: String,
    /// The address of STS; empty for that of the region.
    pub sts_endpoint: String,
    /// Addresses and regions of STS that are tried in order when the first one is unavailable.
    pub sts_fallbacks: Vec<(String, String)>,
    /// How often a request is repeated after a temporary error.
    pub retries_max: u32,
}

/// What to ask or to change. All changes can be repeated.
#[derive(Clone, PartialEq, Eq)]
pub enum Task {
    /// Lists the ids of a user's access keys, oldest first. An empty name stands for the owner of the account's key.
    Keys(String),
    /// Waits until AWS accepts the account's key, which takes some seconds after its creation.
    AwaitKey,
    /// Checks that there are credentials for IAM, without a request to it.
    FindCredentials,
    /// Creates an access key for a user, after deleting those that are not in `keep`. If there are still two, the most
    /// that AWS allows, the older one is deleted too.
    ReplaceKey {
        /// The user; empty for the owner of the account's key.
        user: String,
        /// Ids of keys that remain.
        keep: Vec<String>,
    },
    /// Deletes an access key. Succeeds if it does not exist.
    DeleteKey {
        /// The user; empty for the owner of the account's key.
        user: String,
        /// The id of the key.
        id: String,
    },
    /// Creates a user with an access key.
    CreateUser(NewUser),
    /// Deletes a user with its keys, policies and memberships. Succeeds if there is none.
    RemoveUser(String),
    /// Creates temporary credentials.
    Open(Session),
}

/// The result of a task. Has no `Debug`, because it may contain secrets.
#[derive(Default)]
pub struct Answer {
    /// The listed keys without their secrets, or the new one.
    pub keys: Vec<Key>,
    /// Who has the temporary credentials; empty if AWS does not say.
    pub arn: String,
    /// Whether there was a user to remove.
    pub removed: bool,
}

/// Why a task failed. The text contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A region or an address is not valid.
    #[error("{0}")]
    Settings(&'static str),
    /// There is no access key, and the identity of the process is not available.
    #[error(transparent)]
    Credentials(#[from] holdfast_cloud::Error),
    /// No answer.
    #[error(transparent)]
    Http(#[from] http::Error),
    /// AWS refused.
    #[error("AWS refused {action} ({code}): {message}")]
    Refused {
        /// The name of the request.
        action: &'static str,
        /// The status.
        status: u16,
        /// AWS's name of the error.
        code: String,
        /// The first line of the explanation.
        message: String,
    },
    /// Something is larger than a limit.
    #[error("{0}")]
    Limit(&'static str),
    /// An answer without an expected element.
    #[error("AWS answered {0} with unexpected data")]
    Unexpected(&'static str),
}

impl Error {
    /// A code that is one word is shown to everyone: callers decide by it.
    fn refused(action: &'static str, status: u16, code: &str, message: &str) -> Self {
        let short = |text: &str| {
            text.chars().filter(|c| !c.is_control()).take(MESSAGE_MAX).collect::<String>()
        };
        Self::Refused {
            action,
            status,
            code: match code {
                "" => format!("status {status}"),
                code if is_word(code) => code.to_owned(),
                code => outbound::quote(short(code)),
            },
            message: outbound::quote(short(message)),
        }
    }

    fn is(&self, expected: &str) -> bool {
        matches!(self, Self::Refused { code, .. } if code == expected)
    }

    /// Whether the same request may succeed later.
    fn is_temporary(&self) -> bool {
        match self {
            Self::Http(http::Error::Failed { .. }) => true,
            Self::Refused { status, code, .. } => {
                *status >= 500
                    || *status == 429
                    || code.starts_with("Throttling")
                    || code == "EntityTemporarilyUnmodifiable"
                    || code == "ConcurrentModification"
            }
            _ => false,
        }
    }
}

fn is_word(code: &str) -> bool {
    code.len() <= CODE_MAX && code.chars().all(char::is_alphabetic)
}

#[derive(Clone, Copy)]
enum Service {
    Iam,
    Sts,
}

/// A request's parameters, in AWS's names.
type Parameters = Vec<(String, String)>;

/// Parameters from fixed names.
fn parameters(given: &[(&str, &str)]) -> Parameters {
    let given = given.iter().filter(|(_, value)| !value.is_empty());
    given.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

/// Adds tags.
fn add_tags(parameters: &mut Parameters, tags: &[(String, String)]) {
    for (number, (key, value)) in (1..).zip(tags) {
        parameters.push((format!("Tags.member.{number}.Key"), key.clone()));
        parameters.push((format!("Tags.member.{number}.Value"), value.clone()));
    }
}

impl Account {
    /// Checks regions and addresses.
    pub fn check(&self) -> Result<(), Error> {
        for service in [Service::Iam, Service::Sts] {
            self.endpoint(service)?;
        }
        self.fallbacks().try_for_each(|other| other.endpoint(Service::Sts).map(drop))
    }

    /// The account with each further address of STS.
    fn fallbacks(&self) -> impl Iterator<Item = Self> {
        self.sts_fallbacks.iter().map(|(endpoint, region)| Self {
            sts_endpoint: endpoint.clone(),
            sts_region: region.clone(),
            ..self.clone()
        })
    }

    /// Does a task.
    pub async fn run(&self, task: &Task) -> Result<Answer, Error> {
        let keys = match task {
            Task::Keys(user) => {
                let ids = self.keys(user).await?.into_iter();
                let with_id = |id| Key { id, ..Key::default() };
                ids.map(with_id).collect()
            }
            Task::AwaitKey => {
                self.await_key().await?;
                Vec::new()
            }
            Task::FindCredentials => {
                let (url, _) = self.endpoint(Service::Iam)?;
                identity::signing_key(&self.key, "iam", &url).await?;
                Vec::new()
            }
            Task::ReplaceKey { user, keep } => vec![self.replace_key(user, keep).await?],
            Task::DeleteKey { user, id } => {
                self.delete_key(user, id).await?;
                Vec::new()
            }
            Task::CreateUser(user) => vec![self.create_user(user).await?],
            Task::RemoveUser(name) => {
                return Ok(Answer { removed: self.remove_user(name).await?, ..Answer::default() });
            }
            Task::Open(session) => return self.open(session).await,
        };
        Ok(Answer { keys, ..Answer::default() })
    }

    /// The address of a service, and the region that its requests are signed for.
    fn endpoint(&self, service: Service) -> Result<(Url, &str), Error> {
        let region: &str = match service {
            Service::Sts if !self.sts_region.is_empty() => &self.sts_region,
            _ if self.region.is_empty() => region::DEFAULT,
            _ => &self.region,
        };
        let is_letter =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        if region.len() > 32 || !region.bytes().all(is_letter) {
            return Err(Error::Settings("the region must be one such as eu-west-1"));
        }
        let given = match service {
            Service::Iam => &self.iam_endpoint,
            Service::Sts => &self.sts_endpoint,
        };
        let (host, region) = match service {
            // Other clouds that offer this API have regions of their own.
            Service::Iam if !given.is_empty() && !region::is_valid(region) => {
                (String::new(), region)
            }
            Service::Iam => region::iam(region),
            Service::Sts => (region::host("sts", region), region),
        };
        let url = match given.as_str() {
            "" => Url::parse(&format!("https://{host}")),
            given if given.contains("://") => Url::parse(given),
            host => Url::parse(&format!("https://{host}")),
        };
        let url = url.ok().filter(|url| http::is_protected(url.as_str()) && url.path() == "/");
        let text = "endpoints must be URLs such as https://sts.eu-west-1.amazonaws.com";
        Ok((url.ok_or(Error::Settings(text))?, region))
    }

    /// Sends a request, again after temporary errors.
    async fn call(
        &self,
        service: Service,
        action: &'static str,
        parameters: &Parameters,
    ) -> Result<Zeroizing<String>, Error> {
        let mut wait = RETRY_WAIT;
        for _ in 0..self.retries_max {
            match self.call_once(service, action, parameters).await {
                Err(why) if why.is_temporary() => tokio::time::sleep(wait).await,
                done => return done,
            }
            wait *= 2;
        }
        self.call_once(service, action, parameters).await
    }

    async fn call_once(
        &self,
        service: Service,
        action: &'static str,
        parameters: &Parameters,
    ) -> Result<Zeroizing<String>, Error> {
        let (url, region) = self.endpoint(service)?;
        let (name, version) = match service {
            Service::Iam => ("iam", "2010-05-08"),
            Service::Sts => ("sts", "2011-06-15"),
        };
        let key = identity::signing_key(&self.key, name, &url).await?;
        let body = form(action, version, parameters);
        let host = match (url.host_str().unwrap_or_default(), url.port()) {
            (host, None) => host.to_owned(),
            (host, Some(port)) => format!("{host}:{port}"),
        };
        let scope = signature::Scope {
            region,
            service: name,
            host: &host,
            target: "",
            time: OffsetDateTime::from(SystemTime::now()),
        };
        // The usual header of this crate would ask for JSON.
        let mut request = Request::post(url).header(ACCEPT, "*/*");
        for (name, value) in signature::headers(&key, &scope, &body) {
            request = request.header(HeaderName::from_static(name), value);
        }
        let kind = "application/x-www-form-urlencoded; charset=utf-8";
        // `max_retries` is the only limit.
        let answer = request.without_retries().body(kind, body.into_bytes()).send().await?;
        let text = String::from_utf8_lossy(&answer.body).into_owned();
        let text = Zeroizing::new(text);
        match answer.status {
            200..300 => Ok(text),
            status => Err(refused(action, status, &text)),
        }
    }
}

fn form(action: &str, version: &str, parameters: &Parameters) -> String {
    let mut form = form_urlencoded::Serializer::new(String::new());
    form.append_pair("Action", action);
    form.append_pair("Version", version);
    form.extend_pairs(parameters);
    // Like AWS's own clients.
    form.finish().replace('*', "%2A")
}

fn refused(action: &'static str, status: u16, text: &str) -> Error {
    let code = xml::first(text, "Code").unwrap_or_default();
    let message = match code.as_str() {
        // This explanation repeats the signed headers, which may contain a token.
        "SignatureDoesNotMatch" => "the secret key is wrong".to_owned(),
        _ => xml::first(text, "Message").unwrap_or_default(),
    };
    let line = message.lines().next().unwrap_or_default();
    Error::refused(action, status, &code, line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_follow_region_and_partition() {
        let account = |region: &str, endpoint: &str| Account {
            key: Key::default(),
            region: region.to_owned(),
            sts_region: String::new(),
            iam_endpoint: endpoint.to_owned(),
            sts_endpoint: String::new(),
            sts_fallbacks: Vec::new(),
            retries_max: 0,
        };
        for (region, iam, sts) in [
            ("", "iam.amazonaws.com", "sts.us-east-1.amazonaws.com"),
            ("eu-west-1", "iam.amazonaws.com", "sts.eu-west-1.amazonaws.com"),
            ("cn-north-1", "iam.cn-north-1.amazonaws.com.cn", "sts.cn-north-1.amazonaws.com.cn"),
        ] {
            let account = account(region, "");
            for (service, expected) in [(Service::Iam, iam), (Service::Sts, sts)] {
                let (url, _) = account.endpoint(service).unwrap();
                assert_eq!(url.as_str(), format!("https://{expected}/"));
            }
        }
        for (region, endpoint, signed) in [
            ("eusc-de-east-1", "", "eusc-de-east-1"),
            ("eu-west-1", "https://iam.example", "us-east-1"),
            ("zone1", "https://iam.example", "zone1"),
        ] {
            let account = account(region, endpoint);
            assert_eq!(account.endpoint(Service::Iam).unwrap().1, signed);
        }
        for (region, endpoint) in
            [("evil.example/", ""), ("", "http://iam.example"), ("", "https://iam.example/x")]
        {
            assert!(account(region, endpoint).check().is_err());
        }
    }

    #[test]
    fn errors_do_not_repeat_signed_headers() {
        let text = "<ErrorResponse><Error><Code>SignatureDoesNotMatch</Code><Message>canary</Message></Error></ErrorResponse>";
        let text = refused("CreateUser", 403, text).to_string();
        assert!(!text.contains("canary"), "{text}");
    }
}
