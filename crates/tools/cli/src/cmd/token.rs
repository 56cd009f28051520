//! `holdfast token`: create, look up, renew and revoke tokens, and show their capabilities.

use super::lease::revoke_counting;
use super::paths::{self, print_response};
use crate::failure::Failure;
use crate::input;
use crate::output::plain_text;
use crate::response::{data_of, elements, without_nulls};
use crate::session::Session;
use clap::{Args, Subcommand, ValueEnum};
use holdfast_client::Request;
use serde_json::{Map, Value as Json, json};

#[derive(Subcommand)]
pub(crate) enum TokenCommand {
    Lookup(Lookup),
    Create(Box<Create>),
    Revoke(Revoke),
    Renew(Renew),
    Capabilities(Capabilities),
}

/// The token that a command applies to.
#[derive(Args)]
struct Target {
    /// Token, or `-` for standard input. Defaults to your own token.
    // An argument with the id `token` would also set the global flag `--token`.
    #[arg(id = "target", value_name = "TOKEN")]
    token: Option<String>,
    /// Identify the token by its accessor instead.
    #[arg(long, conflicts_with = "target", value_name = "ACCESSOR")]
    accessor: Option<String>,
}

/// Show a token's policies, TTL and other properties.
#[derive(Args)]
pub(crate) struct Lookup {
    #[command(flatten)]
    target: Target,
}

/// Create a token. It is a child of your own token, unless --orphan is set.
#[derive(Args)]
pub(crate) struct Create {
    /// Policy to attach. Can be repeated. Defaults to the parent's policies.
    #[arg(long = "policy", value_name = "NAME")]
    policies: Vec<String>,
    /// Token role to create the token against.
    #[arg(long, value_name = "NAME")]
    role: Option<String>,
    /// Entity alias in the token auth method to associate the token with. The role must allow it.
    #[arg(long, value_name = "NAME", requires = "role")]
    entity_alias: Option<String>,
    /// `service`, or `batch`, which is not stored and cannot be renewed or revoked individually.
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<String>,
    /// Initial TTL, such as 1h.
    #[arg(long, value_name = "DURATION")]
    ttl: Option<String>,
    /// Hard limit on the token's lifetime, including renewals.
    #[arg(long, value_name = "DURATION")]
    explicit_max_ttl: Option<String>,
    /// Create a periodic token: each renewal resets its TTL to this period, indefinitely.
    #[arg(long, value_name = "DURATION")]
    period: Option<String>,
    /// Value of the token, instead of a random one. Requires a root token.
    #[arg(long, value_name = "TOKEN")]
    id: Option<String>,
    /// Name shown in lookups and audit records.
    #[arg(long, value_name = "TEXT")]
    display_name: Option<String>,
    /// Maximum number of uses; 0 is unlimited.
    #[arg(long, alias = "use-limit", value_name = "COUNT")]
    num_uses: Option<u64>,
    /// Metadata, shown in lookups and audit records. Can be repeated.
    #[arg(long = "metadata", value_name = "KEY=VALUE")]
    metadata: Vec<String>,
    /// Create an orphan token, which is not revoked with your own token.
    #[arg(long)]
    orphan: bool,
    /// Do not add the default policy.
    #[arg(long)]
    no_default_policy: bool,
    /// Make the token non-renewable.
    #[arg(long)]
    no_renew: bool,
    /// Print only this field of the response, such as token, without formatting.
    #[arg(long, value_name = "NAME")]
    field: Option<String>,
}

/// Revoke a token and all its children.
#[derive(Args)]
pub(crate) struct Revoke {
    #[command(flatten)]
    target: Target,
    /// Revoke your own token.
    #[arg(long = "self", conflicts_with_all = ["target", "accessor"])]
    own: bool,
    /// Revoke something other than a token with its children.
    #[arg(long, value_enum, requires = "target", conflicts_with_all = ["own", "accessor"])]
    mode: Option<Mode>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Mode {
    /// Only the token; its children become orphans.
    Orphan,
    /// All tokens that were created below the path given as the argument, such as auth/userpass.
    Path,
}

/// Show what a token can do at an API path.
#[derive(Args)]
pub(crate) struct Capabilities {
    /// API path, optionally after a token or `-` for standard input. Defaults to your own token.
    #[arg(required = true, num_args = 1..=2, value_name = "[TOKEN] PATH")]
    args: Vec<String>,
    /// Identify the token by its accessor instead.
    #[arg(long, value_name = "ACCESSOR")]
    accessor: Option<String>,
}

/// Renew a token.
#[derive(Args)]
pub(crate) struct Renew {
    #[command(flatten)]
    target: Target,
    /// Requested TTL from now, such as 1h.
    #[arg(long, short, value_name = "DURATION")]
    increment: Option<String>,
}

impl Target {
    /// The route of an operation on this token, and the body that names it.
    fn request(&self, route: &str) -> Result<(String, Map<String, Json>), Failure> {
        let mut body = Map::new();
        if let Some(accessor) = &self.accessor {
            body.insert("accessor".to_owned(), Json::from(accessor.as_str()));
            return Ok((format!("{route}-accessor"), body));
        }
        let Some(given) = &self.token else {
            return Ok((format!("{route}-self"), body));
        };
        let token = input::secret(Some(given), "")?;
        body.insert("token".to_owned(), Json::from(token.as_str()));
        Ok((route.to_owned(), body))
    }
}

impl TokenCommand {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Lookup(Lookup { target }) => {
                let (path, body) = target.request("auth/token/lookup")?;
                let request = if body.is_empty() {
                    Request::get(&path)
                } else {
                    Request::post(&path, Json::Object(body))
                };
                paths::show(session, request).await
            }
            Self::Create(create) => create.run(session).await,
            Self::Revoke(revoke) => revoke.run(session).await,
            Self::Capabilities(command) => command.run(session).await,
            Self::Renew(Renew { target, increment }) => {
                let (path, mut body) = target.request("auth/token/renew")?;
                if let Some(increment) = increment {
                    body.insert("increment".to_owned(), Json::from(increment));
                }
                paths::show(session, Request::post(&path, Json::Object(body))).await
            }
        }
    }
}

impl Create {
    async fn run(self, session: &Session) -> Result<(), Failure> {
        let meta = input::text_pairs(&self.metadata, "--metadata")?;
        let body = without_nulls(&json!({
            "policies": (!self.policies.is_empty()).then_some(self.policies),
            "id": self.id,
            "ttl": self.ttl,
            "explicit_max_ttl": self.explicit_max_ttl,
            "period": self.period,
            "display_name": self.display_name,
            "type": self.kind,
            "entity_alias": self.entity_alias,
            "num_uses": self.num_uses,
            "meta": (!meta.is_empty()).then_some(meta),
            "no_parent": self.orphan.then_some(true),
            "no_default_policy": self.no_default_policy.then_some(true),
            "renewable": self.no_renew.then_some(false),
        }));
        let path = match (self.orphan, &self.role) {
            (_, Some(role)) => format!("auth/token/create/{role}"),
            // Policies that were written for Vault's CLI allow only the other route.
            (true, None) if !session.is_vault() => "auth/token/create-orphan".to_owned(),
            (_, None) => "auth/token/create".to_owned(),
        };
        let request = Request::post(&path, Json::Object(body));
        print_response(session, &session.call(request).await?, self.field.as_deref())
    }
}

impl Revoke {
    async fn run(self, session: &Session) -> Result<(), Failure> {
        if !self.own && self.target.token.is_none() && self.target.accessor.is_none() {
            return Err(Failure::local(
                "no token given: pass a token, --accessor, or --self for your own token",
            ));
        }
        let ((path, body), text) = match self.mode {
            None => (self.target.request("auth/token/revoke")?, "the token and all its children"),
            Some(Mode::Orphan) => (
                self.target.request("auth/token/revoke-orphan")?,
                "the token; its children are orphans now",
            ),
            Some(Mode::Path) => {
                let prefix = self.target.token.as_deref().unwrap_or_default();
                let path = format!("sys/leases/revoke-prefix/{}", prefix.trim_matches('/'));
                ((path, Map::new()), "all tokens below the path")
            }
        };
        // These two fail unless the token is valid.
        let count = if self.own || self.mode == Some(Mode::Orphan) {
            session.call(Request::post(&path, body.into())).await.map(|_| Some(1))?
        } else {
            revoke_counting(session, &path, body.into()).await?
        };
        let text = match count {
            Some(0) => {
                "Nothing was revoked: this namespace has no such token. It may have expired."
                    .to_owned()
            }
            Some(_) => format!("Revoked {text}."),
            None => format!("Revoked {text}, if there were any."),
        };
        session.out.success(&text, "Revoked token (if it existed)")
    }
}

impl Capabilities {
    async fn run(mut self, session: &Session) -> Result<(), Failure> {
        let (path, token) = (self.args.pop(), self.args.pop());
        if self.args.len() + usize::from(token.is_some() && self.accessor.is_some()) > 0 {
            return Err(Failure::local("pass one path, and at most one token or accessor"));
        }
        let accessor = self.accessor;
        let (route, mut body) = Target { token, accessor }.request("sys/capabilities")?;
        if let Some(path) = path.as_ref().filter(|_| !session.is_vault() && !session.prints_curl())
            && let Ok(mount) = session.client.sys().mount_of(path.trim_matches('/')).await
            && let Some(meant) = super::kv::data_path(&mount, path, session)
        {
            crate::output::print_stderr(&format!(
                "note: requests for this secret have the path {meant}"
            ));
        }
        body.insert("path".to_owned(), path.into());
        let response = session.call(Request::post(&route, body.into())).await?;
        let capabilities = &data_of(&response)["capabilities"];
        match (session.out.is_json(), session.is_vault()) {
            (true, true) => session.out.json(capabilities),
            (true, false) => session.out.body(response.body.as_ref()),
            (false, _) => {
                let mut names: Vec<_> = elements(capabilities).iter().map(plain_text).collect();
                names.sort();
                session.out.line(&names.join(", "))
            }
        }
    }
}
