//! The two kinds that serve the mounts of plugins. Their handlers only build the plugin's request.

use super::calls::{self, CallPurpose};
use super::{imports, leases, logins, response, storage};
use data_encoding::HEXLOWER;
use holdfast_barrier::FormatGate;
use holdfast_connectors::plugin::backend::MESSAGE_BYTES_MAX;
use holdfast_contract::fields::in_path;
use holdfast_contract::{
    Call, Class, Client, Context, Field, FollowUp, Guard, Job, JobFn, Kind, Method, MountPlugin,
    Operation, PluginGuard, RecordTopic, Refusal, Reply, Route,
};
use holdfast_proto::backendplugin::{
    BackendRequest, ClientConnection, ExistenceReply, Number, PeerCertificate, PeerChain,
    RequestReply, Texts, TlsState,
};
use holdfast_types::{CanonPath, uuid_v4};
use prost::Message as _;
use std::collections::BTreeMap;
use std::time::Duration;

pub static KINDS: &[&Kind] = &[
    &kind(Class::Secret).topics(&[(storage::DATA, RecordTopic::PluginRecords)]),
    &kind(Class::Auth).topics(&[]).renew_login(logins::renew).without_lockout(),
];

const fn kind(class: Class) -> Kind {
    const JOBS: &[Job] = &[Job {
        name: "rollback",
        every: Duration::from_secs(60),
        run: JobFn::Confined(roll_back),
    }];
    Kind::new(Kind::PLUGIN, class, "An external plugin.", TOKEN)
        .since_format(FormatGate::PLUGIN_MOUNTS)
        .leases(&leases::HANDLERS)
        .jobs(JOBS)
        .imports(&[imports::IMPORTS])
}

const PATH: &[Field] = &[in_path("path", "Path within the mount.")];
const METHODS: &[Method] = &[
    Method::read(forward),
    Method::list(forward),
    Method::write(forward),
    Method::patch(forward),
    Method::delete(forward),
];

const fn route(guard: Guard) -> Route {
    let route = Route::new("{path*}", "A path of the plugin.", PATH, METHODS);
    Route { takes_any_query: true, ..route.payload().exists(exists).guard(guard) }
}

type Tables = &'static [&'static [Route]];
const OPEN: Tables = &[&[route(Guard::Open)]];
const TOKEN: Tables = &[&[route(Guard::Token)]];
const SUDO: Tables = &[&[route(Guard::Sudo)]];
const HELP: Tables =
    &[&[Route::new("{path*}", "The plugin's help.", PATH, &[Method::read(help)])
        .guard(Guard::AnyToken)]];

/// The routes that serve a path of a plugin.
#[must_use]
pub fn routes(
    plugin: &MountPlugin,
    client: &Client,
    operation: Operation,
    path: &CanonPath,
) -> Tables {
    match plugin.guard(&plugin_path(operation, path)) {
        _ if client.wants_help => HELP,
        PluginGuard::Open => OPEN,
        PluginGuard::Token => TOKEN,
        PluginGuard::Sudo => SUDO,
    }
}

/// The path within the mount, exactly as policies see it.
fn plugin_path(operation: Operation, path: &CanonPath) -> String {
    let is_directory = path.is_directory() || operation == Operation::List;
    let slash = if is_directory && !path.as_str().is_empty() { "/" } else { "" };
    format!("{}{slash}", path.as_str())
}

/// A request that has no client.
pub(super) fn own_request(ctx: &Context<'_>, request: BackendRequest) -> BackendRequest {
    BackendRequest {
        mount_point: ctx.mount.path.clone(),
        mount_type: ctx.mount.kind.clone(),
        mount_accessor: ctx.mount.accessor.clone(),
        // Some plugins panic without it.
        connection: Some(ClientConnection::default()),
        ..request
    }
}

fn client_request(
    ctx: &mut Context<'_>,
    call: &Call,
    operation: &str,
) -> Result<BackendRequest, Refusal> {
    let id = ctx.once("request ID", |txn| {
        let mut random = [0; 16];
        txn.fill_random(&mut random);
        uuid_v4(random)
    });
    let payload = Some(call.fields.payload()).filter(|payload| !payload.is_empty());
    let nanoseconds =
        |ttl: Duration| Number { number: i64::try_from(ttl.as_nanos()).unwrap_or(i64::MAX) };
    let mut request = BackendRequest {
        id: String::clone(&id),
        operation: operation.to_owned(),
        path: plugin_path(call.operation, &call.path),
        data: serde_json::to_string(&payload)
            .map_err(|_| Refusal::Internal("body of a request"))?,
        headers: headers(ctx),
        wrap_ttl: ctx.client.wrap_ttl.map(nanoseconds),
        unauthenticated: ctx.caller.is_none(),
        connection: Some(connection(ctx.client)),
        ..own_request(ctx, BackendRequest::default())
    };
    if let Some(caller) = ctx.caller {
        request.client_token = HEXLOWER.encode(&caller.token.salted(&ctx.txn));
        request.client_token_accessor.clone_from(&caller.accessor);
        request.display_name.clone_from(&caller.display_name);
        request.entity_id.clone_from(&caller.entity_id);
    }
    if request.encoded_len() > MESSAGE_BYTES_MAX {
        let text = format!("a request to a plugin can have at most {MESSAGE_BYTES_MAX} bytes");
        return Err(Refusal::TooLarge(text));
    }
    Ok(request)
}

fn connection(client: &Client) -> ClientConnection {
    let certificates = client.certificates.iter().map(|der| PeerCertificate { der: der.clone() });
    let chain = PeerChain { certificates: certificates.collect() };
    ClientConnection {
        remote_addr: client
            .ip()
            .map(|address| address.to_canonical().to_string())
            .unwrap_or_default(),
        remote_port: client.address.map_or(0, |address| address.port().into()),
        connection_state: (!chain.certificates.is_empty())
            .then_some(TlsState { handshake_complete: true, peer_certificates: Some(chain) }),
    }
}

/// The headers that the mount passes through, in Go's spelling. The client has none with a token.
fn headers(ctx: &Context<'_>) -> BTreeMap<String, Texts> {
    let mut passed = BTreeMap::new();
    for name in &ctx.mount.passthrough_request_headers {
        let name = name.to_ascii_lowercase();
        let values: Vec<_> = match name.as_str() {
            "authorization" => ctx.client.authorization.iter().collect(),
            "x-vault-mfa" => continue,
            name => ctx.client.headers.get_all(name).iter().collect(),
        };
        let texts =
            values.iter().map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
        if !values.is_empty() {
            // The client has sent it, so it is ASCII.
            let capitalized = |word: &str| word[..1].to_ascii_uppercase() + &word[1..];
            let name = name.split_inclusive('-').map(capitalized).collect();
            passed.insert(name, Texts { texts: texts.collect() });
        }
    }
    passed
}

fn check_path(client: &Client, call: &Call) -> Result<(), Refusal> {
    // A plugin would get the normalized path, and miss what it has stored in Vault under this one.
    if client.has_unnormalized_path {
        return Err(Refusal::Invalid("the path of a plugin must be in Unicode NFC".to_owned()));
    }
    // Policies cannot know whether a plugin takes `a/` for `a` or for a directory.
    if call.operation != Operation::List
        && call.path.is_directory()
        && !call.path.as_str().is_empty()
    {
        return Err(Refusal::Invalid(
            "cannot write to a path ending in '/', or read or delete it".to_owned(),
        ));
    }
    Ok(())
}

/// Only `create` needs a plugin that has such a check. It is asked once, so policies and the plugin see the same operation.
fn exists(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
    check_path(ctx.client, call)?;
    let request = client_request(ctx, call, "create")?;
    let reply: ExistenceReply = calls::look_up::<false, _>(ctx, CallPurpose::Existence, &request)?;
    match &reply.err {
        // The request itself gets that error.
        Some(error) if response::is_unsupported(error) => Ok(true),
        Some(error) => Err(response::failed_check(ctx.mount, error)),
        None => Ok(!reply.check_found || reply.exists),
    }
}

fn forward(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    check_path(ctx.client, call)?;
    let operation = match call.operation {
        Operation::Read if ctx.client.is_head => "header",
        Operation::Read => "read",
        Operation::List => "list",
        Operation::Write if exists(ctx, call)? => "update",
        Operation::Write => "create",
        Operation::Patch => "patch",
        Operation::Delete => "delete",
        Operation::Scan => return Err(Refusal::Unsupported),
    };
    let request = client_request(ctx, call, operation)?.encode_to_vec();
    Ok(Reply { follow_up: Some(FollowUp::CallPlugin(request)), ..Reply::none() })
}

fn help(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let request = client_request(ctx, call, "help")?;
    let reply: RequestReply = calls::look_up::<false, _>(ctx, CallPurpose::Other, &request)?;
    let (_, data) = response::check(ctx.mount, reply)?.ok_or(Refusal::NotFound)?;
    Ok(Reply::bare(data.unwrap_or_default().into()))
}

/// Plugins do their periodic work in this request, and undo changes that a crash has interrupted.
fn roll_back(ctx: &mut Context<'_>) -> Result<Option<Duration>, Refusal> {
    let (operation, data) = ("rollback".to_owned(), "null".to_owned());
    let request = own_request(ctx, BackendRequest { operation, data, ..BackendRequest::default() });
    let reply: RequestReply = calls::look_up::<true, _>(ctx, CallPurpose::Other, &request)?;
    if !reply.err.as_ref().is_some_and(response::is_unsupported) {
        response::check(ctx.mount, reply)
            .map_err(|refusal| response::for_operators(refusal, &[]))?;
    }
    Ok(None)
}
