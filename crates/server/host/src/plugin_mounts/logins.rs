//! The logins of auth plugins, and the renewal of their tokens.

use super::PluginMounts;
use super::calls::{self, CallAnswer, CallFault, CallPurpose, PluginCall};
use super::kinds::own_request;
use super::response::{self, AnsweredRequest, LeaseTerms, forbidden, seconds};
use data_encoding::BASE64;
use holdfast_contract::{
    AliasMetadata, BoxFuture, Context, Issuer, Login, Lookup, LookupError, MountEntry, Refusal,
    TokenSettings, TokenType, Work, check_networks, normal_name,
};
use holdfast_proto::backendplugin::{BackendAuth, BackendRequest, Number, RequestReply};
use prost::Message as _;

/// The proof of a renewable token: the request that renews it. It can contain the user's password.
fn proof(request: &BackendRequest) -> String {
    BASE64.encode(&request.encode_to_vec())
}

fn settings(mount: &MountEntry, auth: &BackendAuth) -> Result<TokenSettings, Refusal> {
    let mut policies: Vec<String> = auth.policies.iter().map(|name| normal_name(name)).collect();
    policies.retain(|name| !name.is_empty());
    policies.sort_unstable();
    policies.dedup();
    if policies.iter().any(|name| ["root", "response-wrapping"].contains(&name.as_str())) {
        return Err(forbidden(mount, "has a login with the policy root or response-wrapping"));
    }
    let invalid = |what: &str| forbidden(mount, &format!("has a login with invalid {what}"));
    check_networks("bound_cidrs", &auth.bound_cidrs).map_err(|_| invalid("bound CIDRs"))?;
    let terms = LeaseTerms::of(auth.lease_options.as_ref());
    Ok(TokenSettings {
        policies,
        ttl_s: terms.ttl_s,
        max_ttl_s: terms.max_ttl_s,
        explicit_max_ttl_s: seconds(auth.explicit_max_ttl),
        period_s: seconds(auth.period),
        num_uses: u64::try_from(auth.num_uses).map_err(|_| invalid("uses"))?,
        no_default_policy: auth.no_default_policy,
        bound_cidrs: auth.bound_cidrs.clone(),
        token_type: match auth.token_type {
            0 => TokenType::Default,
            1 | 3 => TokenType::Service,
            2 | 4 => TokenType::Batch,
            _ => return Err(invalid("token type")),
        },
    })
}

fn group_names(auth: &BackendAuth) -> Vec<String> {
    auth.group_aliases
        .iter()
        .map(|group| group.name.clone())
        .filter(|name| !name.is_empty())
        .collect()
}

pub(super) fn login(request: AnsweredRequest<'_>, mut auth: BackendAuth) -> Result<Login, Refusal> {
    let mount = request.mount;
    // The entity is the one that has the alias on this mount.
    if !auth.entity_id.is_empty() {
        return Err(forbidden(mount, "has a login that chooses its entity"));
    }
    if auth.alias.as_ref().is_some_and(|alias| alias.name.is_empty()) {
        return Err(forbidden(mount, "has a login whose alias has no name"));
    }
    let alias = auth.alias.clone().unwrap_or_default();
    let source = mount.path.strip_prefix("auth/").unwrap_or_default().replace('/', "-");
    let mut login = Login {
        alias: alias.name,
        groups: group_names(&auth),
        display_name: format!("{source}{}", auth.display_name).trim_end_matches('-').to_owned(),
        metadata: auth.metadata.clone().into_iter().collect(),
        settings: settings(mount, &auth)?,
        alias_metadata: AliasMetadata::Own(alias.metadata.into_iter().collect()),
        custom_metadata: alias.custom_metadata.into_iter().collect(),
        ..Login::default()
    };
    // Without the policy `default`, which the plugin has not given.
    auth.token_policies.clone_from(&login.settings.policies);
    if let Some(options) = auth.lease_options.as_mut().filter(|options| options.renewable) {
        options.issue_time = Some(Number { number: request.date_s });
        login.proof = proof(&BackendRequest {
            operation: "renew".to_owned(),
            path: request.path.to_owned(),
            data: "null".to_owned(),
            auth: Some(auth),
            ..BackendRequest::default()
        });
    }
    Ok(login)
}

/// The renewal of a token. It gives the token the plugin's new internal data and groups.
#[derive(Clone, PartialEq)]
struct TokenRenewal(PluginCall);

impl Lookup for TokenRenewal {
    type Answer = Result<CallAnswer, CallFault>;
    const WORK: Work = Work::Network;

    fn lease_data(&self, answer: &Self::Answer) -> Option<String> {
        let reply: RequestReply = calls::decode(&answer.as_ref().ok()?.reply).ok()?;
        let mut request: BackendRequest = calls::decode(&self.0.request).ok()?;
        let (stored, renewed) = (request.auth.as_mut()?, reply.response?.auth?);
        (stored.internal_data, stored.group_aliases) =
            (renewed.internal_data, renewed.group_aliases);
        Some(proof(&request))
    }

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        let call = async { PluginMounts::current()?.call(self.0.clone()).await };
        Box::pin(async { Ok(call.await) })
    }
}

pub(super) fn renew(ctx: &mut Context<'_>, issuer: &Issuer) -> Result<TokenSettings, Refusal> {
    if issuer.proof.is_empty() {
        return Err(Refusal::Invalid("lease is not renewable".to_owned()));
    }
    let stored = BASE64
        .decode(issuer.proof.as_bytes())
        .map_err(|_| Refusal::Internal("proof of a token"))?;
    let request = own_request(ctx, calls::decode(&stored)?).encode_to_vec();
    let call = PluginCall { mount: ctx.mount.id, purpose: CallPurpose::Other, request };
    let answer =
        Result::clone(&*ctx.lookup(&TokenRenewal(call))?).map_err(CallFault::without_effect)?;
    let (response, _) =
        response::check(ctx.mount, calls::decode(&answer.reply)?)?.unwrap_or_default();
    let auth = response.auth.ok_or_else(|| forbidden(ctx.mount, "renews no token"))?;
    if !issuer.alias.is_empty() {
        ctx.host().update_groups(&issuer.alias, &group_names(&auth))?;
    }
    settings(ctx.mount, &auth)
}
