//! Asks OCSP servers (RFC 6960) whether a client's certificate was revoked.
//!
//! An answer counts only if the certificate's issuer has signed it, or a responder that the issuer or the role's operator
//! trusts, and if it is current. Servers are asked only about certificates that a role has accepted, so that strangers cannot
//! choose where this node connects to.

use super::certificate::Certificate;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use der::asn1::GeneralizedTime;
use der::{Decode, Encode};
use holdfast_connectors::http::Request;
use holdfast_connectors::tls::has_signed;
use holdfast_contract::fields::{duration, flag, list, number, text};
use holdfast_contract::{
    BoxFuture, Context, Field, Fields, Lookup, LookupError, Object, Refusal, Work,
};
use holdfast_keys::ocsp::{BasicResponse, CertificateId, ResponseData, SingleResponse, Status};
use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};

/// Maximum number of OCSP servers that are queried per client certificate.
const SERVERS_MAX: usize = 8;
/// Maximum number of retries per OCSP server (`ocsp_max_retries`).
const RETRIES_MAX: u32 = 100;
/// Maximum size of an OCSP response in bytes.
const ANSWER_BYTES_MAX: usize = 64 * 1024;
/// Maximum time that a login waits for all OCSP servers of a certificate together.
const TIME_MAX: Duration = Duration::from_secs(15);
/// Maximum time per OCSP request. An unreachable server thus leaves time for the next one.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(4);
/// Maximum age in seconds of an OCSP response without `nextUpdate`, unless the role sets
/// `ocsp_this_update_max_age`.
const AGE_MAX_S: u64 = 3600;
/// How far a server's clock may be ahead.
const SKEW_S: u64 = 300;
/// Maximum number of responder certificates per OCSP response. Further ones are ignored.
const RESPONDERS_MAX: usize = 4;

pub(super) const FIELDS: [Field; 7] = [
    flag("ocsp_enabled", "Ask OCSP servers whether a certificate was revoked."),
    text(
        "ocsp_ca_certificates",
        "Certificates of additional trusted OCSP responders in PEM format, or one in base64.",
    ),
    list(
        "ocsp_servers_override",
        "URLs or host names of the OCSP servers; by default those in the certificate.",
    ),
    flag("ocsp_fail_open", "Accept a certificate if no server knows whether it was revoked."),
    flag(
        "ocsp_query_all_servers",
        "Accept a certificate only if all servers agree. By default, the first valid response decides.",
    ),
    duration(
        "ocsp_this_update_max_age",
        "Maximum age of an OCSP response. By default its `nextUpdate` applies, or one hour if it has none.",
    ),
    number("ocsp_max_retries", "Number of retries per OCSP server; 4 by default."),
];

/// The settings of a role.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Settings {
    pub(super) enabled: bool,
    pem: String,
    /// Trusted responders as DER.
    responders: Vec<Vec<u8>>,
    servers: Vec<String>,
    fail_open: bool,
    all: bool,
    /// 0 = the default.
    max_age_s: u64,
    retries: u32,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            enabled: false,
            pem: String::new(),
            responders: Vec::new(),
            servers: Vec::new(),
            fail_open: false,
            all: false,
            max_age_s: 0,
            retries: 4,
        }
    }
}

impl Settings {
    /// Changes what the call contains.
    pub(super) fn update(&mut self, fields: &Fields) -> Result<(), Refusal> {
        let flag = |name: &str, known: bool| fields.boolean(name).unwrap_or(known);
        self.enabled = flag("ocsp_enabled", self.enabled);
        self.fail_open = flag("ocsp_fail_open", self.fail_open);
        self.all = flag("ocsp_query_all_servers", self.all);
        if let Some(pem) = fields.text("ocsp_ca_certificates") {
            self.responders = responders(pem.trim())?;
            pem.clone_into(&mut self.pem);
        }
        if let Some(servers) = fields.texts("ocsp_servers_override") {
            if servers.len() > SERVERS_MAX || !servers.iter().all(|url| is_http(&with_scheme(url)))
            {
                let text =
                    format!("must be at most {SERVERS_MAX} addresses of the form http://HOST");
                return Err(Refusal::field("ocsp_servers_override", &text));
            }
            self.servers = servers.to_vec();
        }
        if let Some(age) = fields.duration("ocsp_this_update_max_age") {
            self.max_age_s = age.as_secs();
        }
        if let Some(retries) = fields.integer("ocsp_max_retries") {
            if retries < 0 {
                let text = format!(
                    "must be a number from 0 to {RETRIES_MAX} (ocsp_max_retries can not be a negative number)"
                );
                return Err(Refusal::field("ocsp_max_retries", &text));
            }
            let retries = u32::try_from(retries).ok();
            let retries = retries.filter(|retries| *retries <= RETRIES_MAX);
            self.retries = retries.ok_or_else(|| {
                let text = format!("must be a number from 0 to {RETRIES_MAX}");
                Refusal::field("ocsp_max_retries", &text)
            })?;
        }
        Ok(())
    }

    pub(super) fn show(&self, data: &mut Object) {
        let mut put = |name: &str, value| data.insert(name.to_owned(), value);
        put("ocsp_enabled", self.enabled.into());
        put("ocsp_ca_certificates", self.pem.clone().into());
        put("ocsp_servers_override", self.servers.clone().into());
        put("ocsp_fail_open", self.fail_open.into());
        put("ocsp_query_all_servers", self.all.into());
        put("ocsp_this_update_max_age", self.max_age_s.into());
        put("ocsp_max_retries", self.retries.into());
    }
}

fn responders(text: &str) -> Result<Vec<Vec<u8>>, Refusal> {
    match STANDARD.decode(text) {
        Ok(der) if der.is_empty() => Ok(Vec::new()),
        Ok(der) if Certificate::parse(&der).is_some() => Ok(vec![der]),
        _ => super::role::parse_certificates("ocsp_ca_certificates", text),
    }
}

/// OCSP responses are signed, so servers usually offer plain HTTP.
fn with_scheme(server: &str) -> String {
    if server.contains("://") { server.to_owned() } else { format!("http://{server}") }
}

fn is_http(text: &str) -> bool {
    url::Url::parse(text)
        .is_ok_and(|url| matches!(url.scheme(), "http" | "https") && url.has_host())
}

/// Whether the servers permit the login with a certificate that a role has accepted.
pub(super) fn permits(
    ctx: &mut Context<'_>,
    settings: &Settings,
    trusted: &[Vec<u8>],
) -> Result<bool, Refusal> {
    let chain = std::sync::Arc::clone(&ctx.client.certificates);
    let known = chain.iter().skip(1).chain(trusted).chain(&settings.responders);
    let status =
        match question(&chain, known, settings, ctx.txn.checked_date(ctx.now_ms())?.unix_s()) {
            Some(Question::SelfSigned) => return Ok(true),
            Some(Question::Ask(ask)) => match ctx.lookup(&*ask) {
                Ok(status) => *status,
                Err(Refusal::Upstream(_)) => Status::Unknown,
                Err(other) => return Err(other),
            },
            None => Status::Unknown,
        };
    if status == Status::Unknown && !settings.fail_open {
        let text = "no OCSP server confirms that the certificate is still valid";
        return Err(Refusal::Upstream(text.to_owned()));
    }
    Ok(status != Status::Revoked)
}

enum Question {
    /// Nobody could revoke it.
    SelfSigned,
    Ask(Box<Ask>),
}

/// `None` if the certificate's issuer is not among the known certificates, or there is no server.
fn question<'a>(
    chain: &'a [Vec<u8>],
    mut known: impl Iterator<Item = &'a Vec<u8>>,
    settings: &Settings,
    now_s: u64,
) -> Option<Question> {
    let der = chain.first()?;
    let client = Certificate::parse(der)?;
    let (content, signature) = client.signed();
    if has_signed(der, content, signature) {
        return Some(Question::SelfSigned);
    }
    let issuer = known.find(|issuer| {
        let parsed = Certificate::parse(issuer);
        parsed.is_some_and(|parsed| parsed.subject_der() == client.issuer_der())
            && has_signed(issuer, content, signature)
    })?;
    let mut servers: Vec<String> = settings.servers.iter().map(|url| with_scheme(url)).collect();
    if servers.is_empty() {
        let own = client.ocsp_servers().into_iter();
        servers.extend(own.filter(|url| is_http(url)).take(SERVERS_MAX));
    }
    if servers.is_empty() {
        return None;
    }
    Some(Question::Ask(Box::new(Ask {
        certificate: der.clone(),
        issuer: issuer.clone(),
        responders: settings.responders.clone(),
        servers,
        all: settings.all,
        retries: settings.retries,
        max_age_s: settings.max_age_s,
        // All evaluations of a request must ask the same.
        now_s: now_s / 60 * 60,
    })))
}

/// Asks the servers about a certificate.
#[derive(Clone, PartialEq)]
struct Ask {
    certificate: Vec<u8>,
    issuer: Vec<u8>,
    responders: Vec<Vec<u8>>,
    servers: Vec<String>,
    all: bool,
    retries: u32,
    max_age_s: u64,
    now_s: u64,
}

impl Lookup for Ask {
    type Answer = Status;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Status, LookupError>> {
        Box::pin(async { Ok(self.ask_all().await) })
    }
}

impl Ask {
    async fn ask_all(&self) -> Status {
        let deadline = Instant::now() + TIME_MAX;
        let mut good = 0;
        for server in &self.servers {
            match self.ask(server, deadline).await {
                Ok(Status::Revoked) => return Status::Revoked,
                Ok(Status::Good) if !self.all => return Status::Good,
                Ok(Status::Good) => good += 1,
                Ok(Status::Unknown) => {
                    tracing::warn!(server, "OCSP status of certificate is unknown");
                }
                Err(error) => tracing::warn!(server, error, "OCSP request failed"),
            }
        }
        if good == self.servers.len() { Status::Good } else { Status::Unknown }
    }

    async fn ask(&self, server: &str, deadline: Instant) -> Result<Status, String> {
        let issuer = Certificate::parse(&self.issuer).ok_or("invalid issuer")?;
        let client = Certificate::parse(&self.certificate).ok_or("invalid certificate")?;
        let id = CertificateId::new(issuer.subject_der(), issuer.key(), client.serial())
            .ok_or("unusual serial number")?;
        let body = id.request().ok_or("unusual serial number")?;
        let mut failure = "no time left".to_owned();
        for _ in 0..=self.retries {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }
            let request = Request::post(server)
                .body("application/ocsp-request", body.clone())
                .without_retries()
                .timeout(left.min(REQUEST_TIME_MAX))
                .answer_bytes_max(ANSWER_BYTES_MAX);
            match request.send().await.and_then(|answer| answer.successful()) {
                // The same server would give the same answer again.
                Ok(answer) => return self.judge(&id, &answer.body).map_err(str::to_owned),
                Err(error) => failure = error.to_string(),
            }
        }
        Err(failure)
    }

    /// The certificate's status, if the answer is authentic and current.
    fn judge(&self, id: &CertificateId, answer: &[u8]) -> Result<Status, &'static str> {
        let response = BasicResponse::parse(answer).ok_or("malformed answer")?;
        let data = response.data.to_der().map_err(|_| "malformed answer")?;
        let signature = response.signature.as_bytes().ok_or("malformed answer")?;
        if !self.is_authentic(&response, &data, signature) {
            return Err("the answer has no valid signature of the issuer or a trusted responder");
        }
        let data = ResponseData::from_der(&data).map_err(|_| "malformed answer")?;
        let mut answers = data.responses.iter();
        let found = answers
            .find(|found| found.certificate.is_same(id))
            .ok_or("the answer is about another certificate")?;
        if !self.is_current(found) {
            return Err("the answer is outdated");
        }
        Ok(found.status())
    }

    fn is_authentic(&self, response: &BasicResponse, data: &[u8], signature: &[u8]) -> bool {
        let trusted = std::iter::once(&self.issuer).chain(&self.responders);
        if trusted.into_iter().any(|der| has_signed(der, data, signature)) {
            return true;
        }
        let delegates = response.certificates.iter().flatten().take(RESPONDERS_MAX);
        delegates
            .filter_map(|certificate| certificate.to_der().ok())
            .any(|der| self.is_delegate(&der) && has_signed(&der, data, signature))
    }

    /// Whether the issuer of the client's certificate, or the role's operator, lets this certificate sign answers.
    fn is_delegate(&self, der: &[u8]) -> bool {
        let Some(delegate) = Certificate::parse(der) else {
            return false;
        };
        let (content, signature) = delegate.signed();
        delegate.may_sign_ocsp()
            && delegate.is_valid_at(self.now_s * 1000)
            && std::iter::once(&self.issuer)
                .chain(&self.responders)
                .any(|issuer| has_signed(issuer, content, signature))
    }

    fn is_current(&self, answer: &SingleResponse) -> bool {
        let seconds = |time: &GeneralizedTime| time.to_unix_duration().as_secs();
        let age_s = self.now_s.saturating_sub(seconds(&answer.this_update));
        let max_age_s = match (self.max_age_s, &answer.next_update) {
            (0, None) => AGE_MAX_S,
            (0, Some(_)) => u64::MAX,
            (limit, _) => limit,
        };
        let next = answer.next_update.as_ref();
        seconds(&answer.this_update) <= self.now_s + SKEW_S
            && age_s <= max_age_s
            && next.is_none_or(|next| seconds(next) >= self.now_s)
    }
}
