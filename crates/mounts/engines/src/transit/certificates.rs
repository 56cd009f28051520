//! Certificate signing requests for keys, and the certificates that a CA issued for them.

use super::key::{self, KEYS, Key, Material, Version, failed};
use super::managed_key;
use crate::support::input::pem_error;
use der::asn1::{Any, BitString, ObjectIdentifier};
use der::{Decode, Encode};
use holdfast_contract::{Call, Context, Refusal, Reply, check_length};
use holdfast_keys::{
    Hash, KeyType, PemKind, PublicKey, RsaPadding, Scheme, pem, pem_block, pem_blocks,
};
use serde_json::json;
use std::sync::Arc;
use x509_cert::attr::Attributes;
use x509_cert::ext::pkix::BasicConstraints;
use x509_cert::name::Name;
use x509_cert::request::{self, CertReq, CertReqInfo};
use x509_cert::{AlgorithmIdentifier, Certificate, SubjectPublicKeyInfo};

/// Maximum size in bytes of the CSR template or the certificate chain of a transit key.
const PEM_BYTES_MAX: usize = 256 * 1024;

/// The certificate chain of a version in PEM; empty if it has none.
pub(super) fn chain(version: &Version) -> String {
    version.certificate_chain.iter().map(|der| pem("CERTIFICATE", der).to_string()).collect()
}

/// The version that a request names.
struct Selected {
    key: Arc<Key>,
    number: u32,
    version: Arc<Version>,
    public: PublicKey,
}

fn select(ctx: &mut Context<'_>, call: &Call) -> Result<Selected, Refusal> {
    let name = call.param("name");
    let key = key::usable(ctx, name)?;
    if key.derived {
        let text = "operation not supported on keys with derivation enabled";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let number = match call.fields.integer("version") {
        None | Some(0) => key.latest,
        Some(number) => u32::try_from(number).unwrap_or(0),
    };
    let version = key::version(ctx, name, number)?;
    let Some(public) = version.material.public().cloned() else {
        let kind = key.algorithm.name();
        let text = format!("key type '{kind}' does not support signing certificate requests");
        return Err(Refusal::Invalid(text));
    };
    Ok(Selected { key, number, version, public })
}

/// The signature algorithm that goes with a type of key.
fn algorithm(key_type: KeyType) -> (Scheme, AlgorithmIdentifier) {
    let (hash, oid) = match key_type {
        KeyType::Rsa2048 | KeyType::Rsa3072 | KeyType::Rsa4096 => {
            (Hash::Sha256, "1.2.840.113549.1.1.11")
        }
        KeyType::EcdsaP256 => (Hash::Sha256, "1.2.840.10045.4.3.2"),
        KeyType::EcdsaP384 => (Hash::Sha384, "1.2.840.10045.4.3.3"),
        KeyType::EcdsaP521 => (Hash::Sha512, "1.2.840.10045.4.3.4"),
        KeyType::Ed25519 => (Hash::Sha512, "1.3.101.112"),
    };
    let scheme = Scheme { hash, prehashed: false, padding: RsaPadding::Pkcs1v15 };
    let identifier = AlgorithmIdentifier {
        oid: ObjectIdentifier::new_unwrap(oid),
        parameters: key_type.rsa_bits().map(|_| Any::null()),
    };
    (scheme, identifier)
}

/// The subject and attributes in the field `csr`.
fn template(call: &Call) -> Result<(Name, Attributes), Refusal> {
    let Some(text) = call.fields.text("csr").filter(|text| !text.is_empty()) else {
        return Ok(Default::default());
    };
    check_length("csr", text, PEM_BYTES_MAX)?;
    let block = pem_block(text, &[PemKind::Csr]).map_err(pem_error("csr"))?;
    let invalid = |_| Refusal::field("csr", "is not a valid PKCS #10 request");
    let info = CertReq::from_der(&block.der).map_err(invalid)?.info;
    Ok((info.subject, info.attributes))
}

fn sign(
    ctx: &mut Context<'_>,
    material: &Material,
    scheme: Scheme,
    message: &[u8],
) -> Result<Vec<u8>, Refusal> {
    if let Material::Managed { .. } = material {
        let task = managed_key::of(ctx, material)?.to_sign(scheme, message)?;
        return match ctx.host().use_managed_keys(vec![Ok(task)])?.first() {
            Some(Ok(signature)) => Ok(signature.to_vec()),
            Some(Err(why)) => Err(Refusal::Upstream(why.clone())),
            None => Err(Refusal::Internal("no result")),
        };
    }
    let missing = || Refusal::Invalid("the key version has no private key".to_owned());
    material.private().ok_or_else(missing)?.sign(scheme, message).map_err(failed)
}

pub(super) fn csr(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let selected = select(ctx, call)?;
    // The request is signed, which the lowest versions may no longer do.
    selected.key.version_to_use(selected.number)?;
    let broken = |_| Refusal::Internal("the request has no DER form");
    let (subject, attributes) = template(call)?;
    let info = CertReqInfo {
        version: request::Version::V1,
        subject,
        public_key: SubjectPublicKeyInfo::from_der(selected.public.spki_der()).map_err(broken)?,
        attributes,
    };
    let (scheme, algorithm) = algorithm(selected.public.key_type());
    let message = info.to_der().map_err(broken)?;
    let signature = sign(ctx, &selected.version.material, scheme, &message)?;
    let request =
        CertReq { info, algorithm, signature: BitString::from_bytes(&signature).map_err(broken)? };
    Ok(Reply::json(json!({
        "name": call.param("name"),
        "type": selected.key.algorithm.name(),
        "csr": pem("CERTIFICATE REQUEST", &request.to_der().map_err(broken)?).as_str(),
    })))
}

/// Checks that only the first certificate is a leaf, and that it is that of the key.
fn check_certificate(der: &[u8], is_first: bool, key: &PublicKey) -> Result<(), &'static str> {
    let certificate = Certificate::from_der(der).map_err(|_| "contains an invalid certificate")?;
    let content = certificate.tbs_certificate();
    let constraints = content.get_extension::<BasicConstraints>().ok().flatten();
    let is_ca = constraints.is_some_and(|(_, constraints)| constraints.ca);
    let own = content
        .subject_public_key_info()
        .to_der()
        .ok()
        .and_then(|der| PublicKey::from_spki_der(&der).ok());
    match (is_first, is_ca) {
        (true, true) => Err("certificate in the first position is not a leaf certificate"),
        (false, false) => Err("contains more than one leaf certificate"),
        (true, false) if own.as_ref() != Some(key) => {
            Err("the public key of the leaf certificate is not that of the key version")
        }
        _ => Ok(()),
    }
}

pub(super) fn set_chain(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (name, field) = (call.param("name"), "certificate_chain");
    let selected = select(ctx, call)?;
    let text = call.fields.text(field).unwrap_or_default();
    check_length(field, text, PEM_BYTES_MAX)?;
    let blocks = pem_blocks(text, &[PemKind::Certificate]).map_err(pem_error(field))?;
    for (at, block) in blocks.iter().enumerate() {
        let checked = check_certificate(&block.der, at == 0, &selected.public);
        checked.map_err(|what| Refusal::field(field, what))?;
    }
    let mut version = (*selected.version).clone();
    version.certificate_chain = blocks.iter().map(|block| block.der.to_vec()).collect();
    let place = key::versions(ctx, name).with(selected.number.to_string());
    ctx.txn.store(&place, &version)?;
    KEYS.store(ctx, name, &selected.key)?;
    Ok(Reply::json(json!({
        "name": name,
        "type": selected.key.algorithm.name(),
        "certificate-chain": chain(&version),
    })))
}
