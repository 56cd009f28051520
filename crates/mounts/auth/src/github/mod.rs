//! GitHub: members of an organization log in with a personal access token.
//!
//! ```text
//! config                  Config
//! teams/<name or slug>    Mapping
//! users/<name>            Mapping
//! ```
//! The organization is identified by its ID, because another owner can take over its name. The
//! user's GitHub token is stored with the issued token, so that each renewal asks GitHub again.

mod config;
mod mapping;

use crate::requests::{display_name, invalid};
use config::Config;
use holdfast_connectors::github_users::{Api, Member, Membership};
use holdfast_contract::fields::secret;
use holdfast_contract::{
    BoxFuture, Call, Class, Context, FormatGate, Guard, Issuer, Kind, Login, Lookup, LookupError,
    Method, Refusal, Reply, Route, TokenSettings, Work,
};
use std::collections::BTreeSet;
use std::sync::Arc;
use zeroize::Zeroizing;

/// The kind.
pub(crate) static GITHUB: Kind = Kind::new(
    "github",
    Class::Auth,
    "Log in with a GitHub personal access token.",
    &[config::ROUTES, mapping::ROUTES, ROUTES],
)
.held(&[])
.since_format(FormatGate::GITHUB_AUTH)
.imports(&[&[crate::import::record(config::put)]])
.renew_login(renew)
.without_lockout();

/// Maximum size of a GitHub token in bytes.
const TOKEN_BYTES_MAX: usize = 4096;
/// Maximum number of teams that a user who logs in with GitHub has in the organization. Every login
/// looks up the name and the slug of each.
const TEAMS_MAX: usize = 750;

static ROUTES: &[Route] = &[Route::new(
    "login",
    "Logs in with a GitHub token.",
    &[secret("token", "A personal access token with the scope `read:org`.")],
    &[Method::write(login)],
)
.guard(Guard::Open)];

/// Asks GitHub about the owner of a token.
#[derive(Clone, PartialEq)]
struct Ask {
    api: Api,
    organization_id: i64,
    token: Zeroizing<String>,
}

impl Lookup for Ask {
    type Answer = Membership;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Membership, LookupError>> {
        Box::pin(async {
            let found = self.api.membership(&self.token, self.organization_id).await;
            // Only the log says why: anyone can ask for a login.
            found.map_err(|error| {
                tracing::warn!(%error, "request to GitHub failed");
                LookupError::Failed("GitHub does not answer as expected".to_owned())
            })
        })
    }
}

/// A member with the rights that the mount gives.
struct Verified {
    member: Member,
    /// The names and slugs of the member's teams.
    groups: Vec<String>,
    settings: TokenSettings,
}

fn configured(ctx: &mut Context<'_>) -> Result<Arc<Config>, Refusal> {
    let config = config::CONFIG.require(ctx, "configuration has not been set")?;
    config::with_id(ctx, config)
}

fn verify(ctx: &mut Context<'_>, config: &Config, token: &str) -> Result<Verified, Refusal> {
    let found = ctx.lookup(&Ask {
        api: config.api(),
        organization_id: config.organization_id,
        token: Zeroizing::new(token.to_owned()),
    })?;
    let member = match &*found {
        Membership::Member(member) => member.clone(),
        Membership::BadToken => {
            return Err(invalid("GitHub does not accept the token: Bad credentials"));
        }
        Membership::Outsider => {
            let text = "user is not part of required org, or the token lacks the scope read:org";
            return Err(invalid(text));
        }
    };
    if member.teams.len() > TEAMS_MAX {
        return Err(invalid(&format!("the user has more than {TEAMS_MAX} teams")));
    }
    let teams = member.teams.iter();
    let groups: BTreeSet<&String> = teams.flat_map(|team| [&team.name, &team.slug]).collect();
    let groups: Vec<String> = groups.into_iter().cloned().collect();
    let mut policies = mapping::policies(ctx, &member.login, &groups)?;
    policies.extend(config.settings.policies.iter().cloned());
    let settings =
        TokenSettings { policies: policies.into_iter().collect(), ..config.settings.clone() };
    Ok(Verified { member, groups, settings })
}

fn login(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let token = call.fields.text("token").unwrap_or_default().trim();
    if token.is_empty() {
        return Err(invalid("missing token"));
    }
    if token.len() > TOKEN_BYTES_MAX || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        let text = format!("must be at most {TOKEN_BYTES_MAX} ASCII characters without spaces");
        return Err(Refusal::field("token", &text));
    }
    let config = configured(ctx)?;
    if !config.settings.admits(ctx.client.ip()) {
        return Err(Refusal::Denied);
    }
    let Verified { member, groups, settings } = verify(ctx, &config, token)?;
    let is_renamed = !member.organization.eq_ignore_ascii_case(&config.organization);
    let warning = is_renamed.then(|| {
        format!(
            "the organization name has changed to {:?}; update organization in the method's configuration",
            member.organization
        )
    });
    let mut reply = Reply::login(Login {
        display_name: display_name(ctx, &member.login),
        metadata: vec![
            ("org".to_owned(), member.organization),
            ("username".to_owned(), member.login.clone()),
        ],
        alias: member.login,
        groups,
        proof: format!("{token} {}", config.api().base_url),
        settings,
        custom_metadata: config.alias_metadata.pairs(),
        ..Login::default()
    });
    reply.warnings.extend(warning);
    Ok(reply)
}

/// A token is renewed only while its GitHub token belongs to a member with the same policies.
fn renew(ctx: &mut Context<'_>, issuer: &Issuer) -> Result<TokenSettings, Refusal> {
    let config = configured(ctx)?;
    let (token, base_url) = issuer.proof.split_once(' ').unwrap_or_default();
    // An attacker who can change the address must not get the tokens of earlier logins.
    if base_url != config.api().base_url {
        return Err(invalid(
            "base_url has changed since the login, not renewing; unlike Vault, Holdfast sends no stored token to a new address: log in again",
        ));
    }
    let verified = verify(ctx, &config, token)?;
    if !verified.member.login.eq_ignore_ascii_case(&issuer.alias) {
        return Err(invalid("the GitHub user was renamed, not renewing"));
    }
    if verified.settings.policies != issuer.policies {
        return Err(invalid("policies do not match those of the login, not renewing"));
    }
    ctx.host().update_groups(&issuer.alias, &verified.groups)?;
    Ok(verified.settings)
}
