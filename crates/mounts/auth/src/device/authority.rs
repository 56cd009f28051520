//! The authority that issues the certificates of devices. Each mount has its own.
//!
//! Logins do not depend on it. It is for other services that authenticate devices with TLS.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_contract::held_secrets::{HeldSecret, ListHeld, StolenKind};
use holdfast_contract::{Call, Context, Refusal, Reply, Stored};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SerialNumber, SubjectPublicKeyInfo,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest, Sha256};
use time::{Duration, OffsetDateTime};

/// Validity of the authority. Other services have to get the next one, so it should outlive them.
const VALIDITY: Duration = Duration::days(30 * 365);
/// How long before now certificates become valid, for clocks that are slow.
const BACKDATE: Duration = Duration::minutes(5);
/// Length of a fingerprint: nobody can find other certificates for 128 bits.
const FINGERPRINT_BYTES: usize = 16;
/// The organizational unit in certificates for keys that are in a TPM.
const HARDWARE_BOUND: &str = "hardware-bound";

/// The certificate and its private key, both PEM. There is no `Debug`.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Authority {
    certificate: String,
    key: String,
}

impl Stored for Authority {
    const VERSION: u8 = 1;
}

/// What is certified.
pub(super) struct Subject<'a> {
    pub(super) name: &'a str,
    /// `SubjectPublicKeyInfo`, DER.
    pub(super) public_key: &'a [u8],
    pub(super) hardware_bound: bool,
    /// Now and the end of the validity, in seconds since the Unix epoch.
    pub(super) now_s: u64,
    pub(super) expires_s: u64,
}

fn failed(_: rcgen::Error) -> Refusal {
    Refusal::Internal("the authority of devices cannot sign")
}

fn time(seconds: u64) -> Result<OffsetDateTime, Refusal> {
    let seconds = i64::try_from(seconds).ok();
    let time = seconds.and_then(|seconds| OffsetDateTime::from_unix_timestamp(seconds).ok());
    time.ok_or(Refusal::Internal("a time has no date"))
}

fn name(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    name
}

/// The mount's authority. The first call makes it.
pub(super) fn open(ctx: &mut Context<'_>) -> Result<Authority, Refusal> {
    let name = ctx.root().with("authority");
    if let Some(known) = ctx.txn.load::<Authority>(&name)? {
        return Ok((*known).clone());
    }
    let made =
        Authority::new(time(ctx.txn.checked_date(ctx.stamp_ms())?.unix_s())?).map_err(failed)?;
    ctx.txn.store(&name, &made)?;
    Ok(made)
}

pub(super) fn show(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let name = ctx.root().with("authority");
    let known = ctx.txn.load::<Authority>(&name)?.ok_or(Refusal::NotFound)?;
    Ok(Reply::json(json!({ "certificate": known.certificate })))
}

/// By what a new device recognises the cluster, PEM. Stored under its fingerprint, so that the device can ask for it before it trusts
/// anybody.
#[derive(Serialize, Deserialize)]
struct Server {
    certificates: String,
}

impl Stored for Server {
    const VERSION: u8 = 1;
}

/// Stores the certificates of the cluster's authorities. Returns their fingerprint.
pub(super) fn keep_server(ctx: &mut Context<'_>, pem: &str) -> Result<String, Refusal> {
    let found = crate::cert::parse_certificates("server_authority", pem)?;
    let pem = |der: &Vec<u8>| holdfast_keys::pem("CERTIFICATE", der).to_string();
    let certificates: String = found.iter().map(pem).collect();
    let digest = Sha256::digest(certificates.as_bytes());
    let fingerprint = URL_SAFE_NO_PAD.encode(&digest[..FINGERPRINT_BYTES]);
    let name = ctx.root().with("server").with(fingerprint.clone());
    if !ctx.txn.contains(&name)? {
        ctx.txn.store(&name, &Server { certificates })?;
    }
    Ok(fingerprint)
}

pub(super) fn show_server(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let fingerprint = call.param("fingerprint");
    if fingerprint.len() > 2 * FINGERPRINT_BYTES {
        return Err(Refusal::NotFound);
    }
    let name = ctx.root().with("server").with(fingerprint);
    let known = ctx.txn.load::<Server>(&name)?.ok_or(Refusal::NotFound)?;
    Ok(Reply::json(json!({ "certificates": known.certificates })))
}

impl Authority {
    fn new(now: OffsetDateTime) -> Result<Self, rcgen::Error> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::default();
        // Tells authorities apart in lists and error messages.
        let id = super::hex(&params.key_identifier(&key)[..4]);
        params.distinguished_name = name(&format!("Holdfast devices {id}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.not_before = now - BACKDATE;
        params.not_after = now + VALIDITY;
        Ok(Self { certificate: params.self_signed(&key)?.pem(), key: key.serialize_pem() })
    }

    /// Issues a certificate for clients, PEM.
    pub(super) fn certify(
        &self,
        ctx: &Context<'_>,
        subject: &Subject<'_>,
    ) -> Result<String, Refusal> {
        let key = SubjectPublicKeyInfo::from_der(subject.public_key).map_err(|_| {
            Refusal::Invalid("the type of the connection's key is not supported".to_owned())
        })?;
        let names = vec![subject.name.to_owned()];
        let mut params = CertificateParams::new(names).map_err(failed)?;
        params.distinguished_name = name(subject.name);
        if subject.hardware_bound {
            let unit = DnType::OrganizationalUnitName;
            params.distinguished_name.push(unit, HARDWARE_BOUND);
        }
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        params.not_before = time(subject.now_s)? - BACKDATE;
        params.not_after = time(subject.expires_s)?;
        let mut serial = [0; 16];
        ctx.txn.fill_random(&mut serial);
        // Positive and of constant length.
        serial[0] = serial[0] & 0x3f | 0x40;
        params.serial_number = Some(SerialNumber::from_slice(&serial));
        let own = KeyPair::from_pem(&self.key).map_err(failed)?;
        let issuer = Issuer::from_ca_cert_pem(&self.certificate, own).map_err(failed)?;
        Ok(params.signed_by(&key, &issuer).map_err(failed)?.pem())
    }
}

pub(super) const HELD: ListHeld = |ctx, scan| {
    scan.describe(ctx, "authority", |_, ca: &Authority| {
        HeldSecret::of(StolenKind::Devices, "devices", [&ca.key])
    })
};
