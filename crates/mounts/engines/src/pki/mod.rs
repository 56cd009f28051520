//! PKI: certificate authorities that issue, revoke and publish certificates, compatible with Vault.
//!
//! Records below the mount:
//!
//! | name | content |
//! |---|---|
//! | `authority` | the defaults, and the issuers and keys that earlier versions have added |
//! | `issuer/{id}` | an issuer |
//! | `key-info/{id}` | what is public about a key |
//! | `index/{kind}/{term}` | the IDs of the issuers or keys with a name, subject or hash |
//! | `key/{id}` | a private key |
//! | `managed/{id}` | the name of a key in a hardware security module |
//! | `config`, `auto-tidy`, `acme` | settings |
//! | `role/{name}` | a role |
//! | `cert/{serial}` | an issued certificate |
//! | `revoked/{signer}/{serial}` | a revocation |
//! | `unpublished/{signer}/{serial}` | marks a revocation that waits for its CRL |
//! | `crl/{signer}`, `delta/{signer}` | a revocation list, with its parts below |
//! | `imported-crl/{issuer}` | marks that the issuer's CRL numbers continue those of another server |
//! | `imported-revocation/{serial}` | the signer of an imported revocation |
//! | `rebuild/{kind}` | the CRLs that a request has left to the job |
//! | `tidy` | progress of a run that deletes expired records |
//!
//! A signer is the name and key of an issuer, see [`authority::signer_id`].

mod acme;
mod authority;
mod ca_extensions;
mod catalog;
mod certify;
mod config;
mod constraints;
mod crl;
mod crl_rebuild;
mod crl_signing;
mod csr;
mod fetch;
mod import;
mod issue;
mod issuers;
mod keys;
mod names;
mod ocsp;
mod policies;
mod revoke;
mod role;
mod root;
mod signing;
mod subject;
mod tidy;
mod x509;

pub(crate) use authority::new_id;
pub(crate) use x509::{LAST_S, envelope};

use holdfast_contract::{Class, Context, Job, JobFn, Kind, RecordTopic, Refusal};
use std::time::Duration;

/// The PKI engine.
pub(crate) static PKI: Kind = Kind::new(
    "pki",
    Class::Secret,
    "X.509 certificate authorities (CAs): issue and revoke certificates.",
    &[
        issue::ROUTES,
        fetch::ROUTES,
        revoke::ROUTES,
        crl_signing::ROUTES,
        ocsp::ROUTES,
        role::ROUTES,
        root::ROUTES,
        config::ROUTES,
        issuers::ROUTES,
        keys::ROUTES,
        tidy::ROUTES,
        acme::ROUTES,
    ],
)
.held(&[signing::HELD])
.topics(&[
    ("key", RecordTopic::Keys),
    ("managed", RecordTopic::Keys),
    ("revoked", RecordTopic::Revocations),
    ("cert", RecordTopic::Certificates),
    ("crl", RecordTopic::Bookkeeping),
    ("delta", RecordTopic::Bookkeeping),
    ("unpublished", RecordTopic::Bookkeeping),
    ("index", RecordTopic::Bookkeeping),
    ("rebuild", RecordTopic::Bookkeeping),
    ("imported-revocation", RecordTopic::Bookkeeping),
    ("tidy", RecordTopic::Bookkeeping),
])
.meanings(&[("authority", authority::undone), ("issuer", authority::issuer_undone)])
.leases(&revoke::LEASES)
.imports(&[import::IMPORTS, acme::IMPORTS])
.jobs(&[Job { name: JOB, every: INTERVAL, run: JobFn::Confined(maintain) }]);

const JOB: &str = "maintain";
/// Time between looks at what is due. Revocation lists are valid for much longer.
const INTERVAL: Duration = Duration::from_secs(10 * 60);
/// Time until the next part of unfinished work.
const SOON: Duration = Duration::from_secs(1);

/// The date of a request, in milliseconds since the Unix epoch. All its evaluations get the same, because certificates,
/// revocation lists and OCSP responses contain it, and a lookup may sign them.
fn request_ms(ctx: &mut Context<'_>) -> Result<u64, Refusal> {
    let stamp_ms = request_stamp_ms(ctx);
    Ok(ctx.txn.checked_date(stamp_ms)?.unix_ms())
}

fn request_stamp_ms(ctx: &mut Context<'_>) -> u64 {
    *ctx.once("time", |txn| txn.stamp_ms())
}

/// The date of a revocation, which is recorded also while the date is unknown.
fn revocation_ms(ctx: &mut Context<'_>) -> u64 {
    request_ms(ctx).unwrap_or_else(|_| ctx.txn.date(ctx.stamp_ms()).unix_ms())
}

/// Whether a certificate that seems to have expired certainly has.
fn is_date_certain(ctx: &Context<'_>) -> bool {
    ctx.txn.unconfirmed_jump().is_none() && ctx.txn.checked_date(ctx.now_ms()).is_ok()
}

/// Vault's form of a list that it leaves unset: `null` if it is empty.
fn list_or_null(list: &[String]) -> serde_json::Value {
    (!list.is_empty()).then_some(list).into()
}

/// Replaces revocation lists before they end, and deletes what has expired.
fn maintain(ctx: &mut Context<'_>) -> Result<Option<Duration>, Refusal> {
    let config = config::load(ctx)?;
    let built = crl_rebuild::maintain(ctx, &config.crl)?;
    // In a large mount, some delta CRL can always be due.
    let is_tidying = built != Some(crl::Kind::Complete)
        && is_date_certain(ctx)
        && (tidy::maintain(ctx)? || acme::maintain(ctx)?);
    if built.is_some() || is_tidying {
        return Ok(Some(SOON));
    }
    let delta = Duration::from_secs(config.crl.delta_interval_s());
    Ok(config.crl.enable_delta.then(|| delta.min(INTERVAL)))
}
