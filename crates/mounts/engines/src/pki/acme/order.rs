//! Orders: the names for which a client wants a certificate, and how it has proven that it controls them.
//!
//! One record contains an order with its authorizations, so that they change together.

use super::account::{self, Account};
use super::jws::{Message, Signer};
use super::problem::{Failure, Problem};
use super::{Directory, document, limits, records};
use crate::pki::authority::{Ca, ISSUE, new_id};
use crate::pki::catalog;
use crate::pki::certify::{CERTIFICATES, Content, Validity, certify, role_extensions};
use crate::pki::csr::Csr;
use crate::pki::issue::check_key;
use crate::pki::names::{Names, Rules, alternative_names, host};
use crate::pki::request_ms;
use crate::pki::revoke::revoke_certificate;
use crate::pki::subject::subject;
use crate::pki::x509::{encoded, pem, serial_of};
use data_encoding::BASE64URL_NOPAD;
use der::Decode;
use holdfast_contract::{Calendar, Context, Fields, Refusal, Reply, ScanGuard, Stored};
use holdfast_types::{Date, rfc3339, rfc3339_sortable};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::net::IpAddr;
use x509_cert::Certificate;

/// Maximum number of identifiers per ACME order.
const NAMES_MAX: usize = 100;
/// How long a client has to complete an order, in milliseconds.
const ORDER_MS: u64 = 24 * 3600 * 1000;
/// Maximum number of records that one step of cleaning reads.
const STEP: usize = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Status {
    Pending,
    Valid,
    Invalid,
}

impl Status {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Valid => "valid",
            Self::Invalid => "invalid",
        }
    }
}

/// A name, and whether the client controls it.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Authorization {
    /// `dns` or `ip`.
    pub(super) kind: String,
    /// Without the `*.` of a wildcard.
    pub(super) value: String,
    pub(super) wildcard: bool,
    pub(super) token: String,
    pub(super) status: Status,
    /// The type of the challenge that was tried, empty before.
    pub(super) challenge: String,
    pub(super) error: String,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Order {
    pub(super) id: String,
    pub(super) account: String,
    pub(super) authorizations: Vec<Authorization>,
    /// Milliseconds since the Unix epoch. After it, the record can be deleted.
    expires_ms: u64,
    /// Serial number of the certificate, empty before.
    serial: String,
}

impl Stored for Order {
    const VERSION: u8 = 1;
}

/// Which order led to a certificate.
#[derive(Serialize, Deserialize)]
pub(super) struct IssuedTo {
    pub(super) account: String,
    pub(super) expires_ms: u64,
}

impl Stored for IssuedTo {
    const VERSION: u8 = 1;
}

impl Authorization {
    /// The name in the certificate.
    fn name(&self) -> String {
        let start = if self.wildcard { "*." } else { "" };
        format!("{start}{}", self.value)
    }

    fn identifier(&self) -> Json {
        json!({ "type": self.kind, "value": self.name() })
    }
}

impl Order {
    fn status(&self) -> &'static str {
        let all = |status| self.authorizations.iter().all(|it| it.status == status);
        if !self.serial.is_empty() {
            "valid"
        } else if self.authorizations.iter().any(|it| it.status == Status::Invalid) {
            "invalid"
        } else if all(Status::Valid) {
            "ready"
        } else {
            "pending"
        }
    }

    fn names(&self) -> Result<Names, Refusal> {
        let mut names = Names::default();
        for authorization in &self.authorizations {
            if authorization.kind == "ip" {
                names.add_ip(&authorization.value)?;
            } else {
                names.add_text("identifiers", &authorization.name(), true)?;
            }
        }
        Ok(names)
    }

    fn shown(&self, calendar: &Calendar, directory: &Directory) -> Json {
        let url = directory.at(&format!("order/{}", self.id));
        let authorization = |at| directory.at(&format!("authorization/{}.{at}", self.id));
        let mut shown = json!({
            "status": self.status(),
            "expires": rfc3339_sortable(calendar.date(self.expires_ms)),
            "identifiers": self.authorizations.iter().map(Authorization::identifier).collect::<Vec<_>>(),
            "authorizations": (0..self.authorizations.len()).map(authorization).collect::<Vec<_>>(),
            "finalize": format!("{url}/finalize"),
        });
        if !self.serial.is_empty() {
            shown["certificate"] = format!("{url}/cert").into();
        }
        shown
    }

    /// The order as operators see it.
    pub(super) fn summary(&self, ctx: &mut Context<'_>) -> Result<Json, Refusal> {
        let mut expiry = String::new();
        if !self.serial.is_empty()
            && let Some(stored) = CERTIFICATES.load(ctx, &self.serial)?
        {
            expiry = rfc3339(Date::from_unix_s(stored.not_after_s));
        }
        Ok(json!({
            "order_id": self.id,
            "status": self.status(),
            "identifiers": self.authorizations.iter().map(Authorization::name).collect::<Vec<_>>(),
            "cert_serial_number": self.serial,
            "cert_expiry": expiry,
            "order_expiry": rfc3339(ctx.txn.date(self.expires_ms).truncated()),
        }))
    }

    fn reply(&self, calendar: &Calendar, directory: &Directory, status: u16) -> Reply {
        let mut reply = document(&self.shown(calendar, directory));
        reply.status = Some(status);
        reply.headers.push(("location".into(), directory.at(&format!("order/{}", self.id))));
        reply
    }
}

pub(super) fn load(ctx: &mut Context<'_>, account: &Account, id: &str) -> Result<Order, Failure> {
    let order = ctx.txn.load::<Order>(&records(ctx, "order").with(id))?;
    let own = order.filter(|order| order.account == account.id && order.expires_ms > ctx.now_ms());
    let missing = || Problem::new(404, "malformed", "the order does not exist or has expired");
    Ok((*own.ok_or_else(missing)?).clone())
}

pub(super) fn store(ctx: &mut Context<'_>, order: &Order) -> Result<(), Refusal> {
    let name = records(ctx, "order").with(&order.id);
    Ok(ctx.txn.store(&name, order)?)
}

/// Reads a name that a client wants.
fn wanted(ctx: &Context<'_>, identifier: &Json) -> Result<Authorization, Failure> {
    let text = |name: &str| identifier.get(name).and_then(Json::as_str).unwrap_or_default();
    let wrong = || Problem::new(400, "rejectedIdentifier", "an identifier is not a valid name");
    let (value, wildcard) = match text("type") {
        "dns" => {
            let name = host(text("value"), true).ok_or_else(wrong)?;
            match name.strip_prefix("*.") {
                Some(parent) => (parent.to_owned(), true),
                None if name.contains('*') => return Err(wrong().into()),
                None => (name, false),
            }
        }
        "ip" => {
            let ip: IpAddr = text("value").parse().map_err(|_| wrong())?;
            (ip.to_string(), false)
        }
        _ => {
            let text = "the type of an identifier must be dns or ip";
            return Err(Problem::new(400, "unsupportedIdentifier", text).into());
        }
    };
    let mut token = [0; 32];
    ctx.txn.fill_random(&mut token);
    Ok(Authorization {
        kind: text("type").to_owned(),
        value,
        wildcard,
        token: BASE64URL_NOPAD.encode(&token),
        status: Status::Pending,
        challenge: String::new(),
        error: String::new(),
    })
}

pub(super) fn create(
    ctx: &mut Context<'_>,
    directory: &Directory,
    account: &Account,
    message: &Message,
) -> Result<Reply, Failure> {
    let payload = message.content()?;
    let identifiers = payload.get("identifiers").and_then(Json::as_array);
    let valid = identifiers.filter(|list| (1..=NAMES_MAX).contains(&list.len()));
    let text = || Problem::malformed(format!("an order has 1 to {NAMES_MAX} identifiers"));
    let identifiers = valid.ok_or_else(text)?;
    if payload.contains_key("notBefore") || payload.contains_key("notAfter") {
        return Err(Problem::malformed("the validity cannot be chosen").into());
    }
    let authorizations: Result<Vec<Authorization>, Failure> =
        identifiers.iter().map(|identifier| wanted(ctx, identifier)).collect();
    let order = Order {
        id: new_id(ctx),
        account: account.id.clone(),
        authorizations: authorizations?,
        expires_ms: ctx.stamp_ms() + ORDER_MS,
        serial: String::new(),
    };
    if Rules::new(ctx, &directory.role).check(&order.names()?).is_err() {
        let text = "the role does not allow one of the identifiers";
        return Err(Problem::new(400, "rejectedIdentifier", text).into());
    }
    store(ctx, &order)?;
    let names = order.authorizations.len();
    limits::add_order(ctx, &account.id, &order.id, names)?;
    account::touch(ctx, account)?;
    Ok(order.reply(ctx.txn.calendar(), directory, 201))
}

pub(super) fn show(
    ctx: &mut Context<'_>,
    directory: &Directory,
    account: &Account,
    id: &str,
) -> Result<Reply, Failure> {
    Ok(load(ctx, account, id)?.reply(ctx.txn.calendar(), directory, 200))
}

/// Clients remember their orders, so none are listed.
pub(super) fn list(_: &mut Context<'_>, _: &Directory, _: &Account) -> Result<Reply, Failure> {
    Ok(document(&json!({ "orders": [] })))
}

/// Splits the id of an authorization into that of the order and a position.
pub(super) fn split(id: &str) -> Option<(&str, usize)> {
    let (order, at) = id.rsplit_once('.')?;
    Some((order, at.parse().ok()?))
}

pub(super) fn authorization(
    ctx: &mut Context<'_>,
    directory: &Directory,
    account: &Account,
    id: &str,
    message: &Message,
) -> Result<Reply, Failure> {
    let missing = || Problem::new(404, "malformed", "the authorization does not exist");
    let (order, at) = split(id).ok_or_else(missing)?;
    let mut order = load(ctx, account, order)?;
    let expires_ms = order.expires_ms;
    let found = order.authorizations.get_mut(at).ok_or_else(missing)?;
    let payload = message.payload.as_ref();
    if payload.and_then(|it| it.get("status")).and_then(Json::as_str) == Some("deactivated") {
        found.status = Status::Invalid;
        store(ctx, &order)?;
    }
    let found = &order.authorizations[at];
    let challenges = super::challenge::shown(directory, id, found);
    Ok(document(&json!({
        "identifier": { "type": found.kind, "value": found.value },
        "status": found.status.name(),
        "expires": rfc3339_sortable(ctx.txn.date(expires_ms)),
        "wildcard": found.wildcard,
        "challenges": challenges,
    })))
}

/// Issues the certificate of an order.
pub(super) fn finalize(
    ctx: &mut Context<'_>,
    directory: &Directory,
    account: &Account,
    id: &str,
    message: &Message,
) -> Result<Reply, Failure> {
    let mut order = load(ctx, account, id)?;
    if order.status() != "ready" {
        let text = "the client has not yet proven control of all names, or has its certificate";
        return Err(Problem::new(403, "orderNotReady", text).into());
    }
    let bad = |text: String| Problem::new(400, "badCSR", text);
    let csr = message
        .content()?
        .get("csr")
        .and_then(Json::as_str)
        .and_then(|text| BASE64URL_NOPAD.decode(text.as_bytes()).ok())
        .ok_or_else(|| bad("the payload must contain a CSR in base 64".to_owned()))?;
    let csr = Csr::from_der(&csr).map_err(|why| bad(why.to_string()))?;
    let role = directory.role.clone();
    check_key(&role, &csr.public_key).map_err(|why| bad(why.to_string()))?;
    if csr.public_key == account.public_key()? {
        return Err(bad("the key of the account cannot be that of a certificate".to_owned()).into());
    }
    let names = order.names()?;
    let common_name = requested_name(&csr, &names).map_err(|why| bad(why.to_string()))?;
    let mut role = role;
    if !directory.config.allow_role_ext_key_usage {
        role.server_flag = true;
        role.client_flag = false;
        role.code_signing_flag = false;
        role.email_protection_flag = false;
        role.ext_key_usage.clear();
        role.ext_key_usage_oids.clear();
    }
    let ca = Ca::load(ctx, &directory.issuer, ISSUE)?;
    let mut validity = Validity::choose(ctx, &Fields::default(), &role)?;
    let latest_s = (request_ms(ctx)? / 1000).saturating_add(directory.config.max_ttl_s());
    validity.not_after_s = validity.not_after_s.min(latest_s);
    validity.truncate(&ca)?;
    let content = Content {
        subject: subject(&role, &common_name, "", &[])?,
        extensions: role_extensions(&role, &names)?,
        public_key: csr.public_key,
    };
    let issued = certify(ctx, &role, &ca, content, &validity)?;
    order.expires_ms =
        order.expires_ms.max(ctx.txn.calendar().time_ms(Date::from_unix_s(issued.not_after_s)));
    order.serial.clone_from(&issued.serial);
    store(ctx, &order)?;
    limits::complete_order(ctx, &account.id, &order.id)?;
    let name = records(ctx, "issued").with(&issued.serial);
    let issued_to = IssuedTo { account: account.id.clone(), expires_ms: order.expires_ms };
    ctx.txn.store(&name, &issued_to)?;
    Ok(order.reply(ctx.txn.calendar(), directory, 200))
}

/// Checks that a CSR asks for exactly the names of the order. Returns its common name, which must be one of them.
fn requested_name(csr: &Csr, names: &Names) -> Result<String, Refusal> {
    let mut requested = Names::default();
    if let Some(list) = alternative_names(&csr.extensions)? {
        requested.add_requested(&list, true)?;
    }
    let common_name = csr.common_name()?;
    if !common_name.is_empty() {
        if common_name.parse::<IpAddr>().is_ok() {
            requested.add_ip(&common_name)?;
        } else {
            requested.add_text("csr", &common_name, true)?;
        }
    }
    let sorted = |names: &Names| {
        let mut names = names.clone();
        for name in &mut names.dns {
            name.make_ascii_lowercase();
        }
        names.dns.sort_unstable();
        names.dns.dedup();
        names.ips.sort_unstable();
        names
    };
    if sorted(&requested) != sorted(names) {
        return Err(Refusal::field("csr", "must contain exactly the names of the order"));
    }
    Ok(common_name)
}

/// The certificate of an order with its chain.
pub(super) fn certificate(
    ctx: &mut Context<'_>,
    account: &Account,
    id: &str,
) -> Result<Reply, Failure> {
    let order = load(ctx, account, id)?;
    let missing = || Problem::new(404, "malformed", "the order has no certificate");
    let stored = CERTIFICATES.load(ctx, &order.serial)?.ok_or_else(missing)?;
    let authority = catalog::load(ctx)?;
    let parsed = encoded(Certificate::from_der(&stored.der))?;
    let issuer = authority.issuer_of(ctx, &stored.der, &parsed)?;
    let mut text = pem("CERTIFICATE", &stored.der) + "\n";
    let chain = issuer.map(|issuer| authority.chain(ctx, &issuer));
    for issuer in chain.transpose()?.unwrap_or_default() {
        text += &(pem("CERTIFICATE", &issuer.certificate) + "\n");
    }
    Ok(Reply::text("application/pem-certificate-chain", text))
}

/// Revokes a certificate for the account that got it, or for a client that has its private key.
pub(super) fn revoke(
    ctx: &mut Context<'_>,
    directory: &Directory,
    message: &Message,
) -> Result<Reply, Failure> {
    let text = message.content()?.get("certificate").and_then(Json::as_str);
    let der = text.and_then(|text| BASE64URL_NOPAD.decode(text.as_bytes()).ok());
    let parsed = der.and_then(|der| Some((Certificate::from_der(&der).ok()?, der)));
    let wrong = || Problem::malformed("the payload must contain a certificate in base 64");
    let (certificate, der) = parsed.ok_or_else(wrong)?;
    let allowed = match &message.signer {
        Signer::Key(key) => {
            let own = certificate.tbs_certificate().subject_public_key_info();
            encoded(der::Encode::to_der(own))? == key.key.spki_der()
        }
        Signer::Account(_) => {
            let account = account::of(ctx, directory, message)?;
            let name = records(ctx, "issued").with(serial_of(&certificate));
            let issued = ctx.txn.load::<IssuedTo>(&name)?;
            issued.is_some_and(|issued| issued.account == account.id)
        }
    };
    if !allowed {
        return Err(Problem::unauthorized("the certificate belongs to another account").into());
    }
    let done = revoke_certificate(ctx, &der, &certificate)?;
    // A repeated request succeeds if the first one has not reached the CRL.
    if done.follow_up.is_none() && done.warnings.iter().any(|text| text.contains("already revoked"))
    {
        return Err(
            Problem::new(400, "alreadyRevoked", "the certificate is already revoked").into()
        );
    }
    let mut reply = Reply::none();
    reply.follow_up = done.follow_up;
    reply.status = Some(200);
    reply.form = holdfast_contract::Form::Bare;
    Ok(reply)
}

/// Where the last step of cleaning ended.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Sweep {
    cursor: Vec<u8>,
    next_ms: u64,
}

impl Stored for Sweep {
    const VERSION: u8 = 1;
}

/// Deletes expired orders, some at a time. Returns whether more may be left.
pub(in crate::pki) fn maintain(ctx: &mut Context<'_>) -> Result<bool, Refusal> {
    if !super::config::load(ctx)?.enabled {
        return Ok(false);
    }
    let name = records(ctx, "sweep");
    let mut sweep = ctx.txn.load::<Sweep>(&name)?.map_or_else(Sweep::default, |it| (*it).clone());
    let now_ms = ctx.now_ms();
    if sweep.next_ms > now_ms {
        return Ok(false);
    }
    let below = records(ctx, "order");
    let orders =
        ctx.txn.read_below::<Order>(&below, &mut sweep.cursor, STEP, ScanGuard::Repeated)?;
    for (id, order) in orders.iter().filter(|(_, order)| order.expires_ms < now_ms) {
        // After a start with a wrong clock, its account may still need to revoke the certificate.
        if !order.serial.is_empty()
            && CERTIFICATES
                .load(ctx, &order.serial)?
                .is_some_and(|it| it.not_after_s > ctx.txn.date(now_ms).unix_s())
        {
            continue;
        }
        ctx.txn.delete(&below.clone().with(id))?;
        if !order.serial.is_empty() {
            let issued = records(ctx, "issued").with(&order.serial);
            ctx.txn.delete(&issued)?;
        }
    }
    let more = orders.len() == STEP;
    if !more {
        sweep = Sweep { cursor: Vec::new(), next_ms: now_ms + 3600 * 1000 };
    }
    ctx.txn.store(&name, &sweep)?;
    Ok(more)
}
