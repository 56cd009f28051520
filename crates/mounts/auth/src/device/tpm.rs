//! Verifies that the key of a device is in a TPM 2.0 and can never leave it.
//!
//! The TPM's maker has certified its endorsement key. A credential encrypted to this key (`TPM2_MakeCredential`) also names another
//! key with all its attributes, and the TPM opens it only if it has that key. So the device sends no description of its key: this
//! module computes the only one that is accepted.
//!
//! The secret in the credential is a keyed hash of the key, so nothing is stored between the two requests.

use super::{CONFIG, Presented, hex, invited};
use aes::Aes128Enc;
use aes::cipher::{Array, BlockCipherEncrypt, KeyInit};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_connectors::tls::{Purpose, anchor_of};
use holdfast_contract::{Call, Context, MountHmac, Refusal, Reply};
use holdfast_keys::{Hash, PublicKey};
use rustls_pki_types::{CertificateDer, TrustAnchor, UnixTime};
use serde_json::json;
use std::time::Duration;
use subtle::ConstantTimeEq as _;
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;
use zeroize::Zeroizing;

/// What `tpm2_create` makes with `-G ecc256:ecdsa-sha256` and the attributes `fixedtpm`, `fixedparent`, `sensitivedataorigin`,
/// `userwithauth`, `noda` and `sign` (`TPMT_PUBLIC` without the point). There is no policy: with one, a TPM would also open credentials
/// for keys of which it has only the public part.
const TEMPLATE: [u8; 20] = [
    0x00, 0x23, // ECC
    0x00, 0x0b, // SHA-256 for the name
    0x00, 0x04, 0x04, 0x72, // attributes
    0x00, 0x00, // no policy
    0x00, 0x10, // no symmetric algorithm
    0x00, 0x18, 0x00, 0x0b, // ECDSA with SHA-256
    0x00, 0x03, // P-256
    0x00, 0x10, // no key derivation
];
const SHA256: [u8; 2] = [0x00, 0x0b];
/// An uncompressed point on P-256.
const POINT_BYTES: usize = 65;
/// Usage of endorsement certificates (2.23.133.8.1).
const ENDORSEMENT: &[u8] = &[0x67, 0x81, 0x05, 0x08, 0x01];
/// How files of tpm2-tools begin: a constant and the version.
const FILE_HEADER: [u8; 8] = [0xba, 0xdc, 0xc0, 0xde, 0, 0, 0, 1];

fn secret(ctx: &Context<'_>, presented: &Presented<'_>) -> Zeroizing<[u8; 32]> {
    let key = presented.key.as_bytes();
    Zeroizing::new(ctx.txn.hmac(MountHmac::DeviceTpm, &[key]))
}

/// Checks what a device found in its credential.
pub(super) fn check(
    ctx: &Context<'_>,
    presented: &Presented<'_>,
    given: &str,
) -> Result<(), Refusal> {
    let own = Zeroizing::new(hex(&*secret(ctx, presented)));
    if own.as_bytes().ct_eq(given.as_bytes()).into() {
        return Ok(());
    }
    let text = "does not belong to the key of this connection";
    Err(Refusal::field("tpm_secret", text))
}

/// `tpm`.
pub(super) fn challenge(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let client = ctx.client;
    let presented = Presented::by(client)?;
    invited(ctx, call, &presented)?;
    let given = call.fields.text("endorsement_certificate");
    let certificate = STANDARD.decode(given.unwrap_or_default()).ok();
    let authorities = CONFIG.draft(ctx)?.tpm_authorities;
    let now_s = ctx.txn.checked_date(ctx.now_ms())?.unix_s();
    let endorsed = certificate.and_then(|der| endorsed_key(&authorities, &der, now_s)).ok_or_else(|| {
        let text = "is not an RSA certificate that one of tpm_authorities in the auth method's configuration has issued";
        Refusal::field("endorsement_certificate", text)
    })?;
    let point = &presented.certificate.public_key().subject_public_key.data;
    if point.len() != POINT_BYTES {
        let text = "the key of the connection must be on the curve P-256";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let mut seed = Zeroizing::new([0; 32]);
    ctx.txn.fill_random(&mut *seed);
    let credential = credential(&endorsed, &seed, &key_name(point), &secret(ctx, &presented))?;
    Ok(Reply::json(json!({ "credential": STANDARD.encode(credential) })))
}

/// The RSA key in an endorsement certificate, if one of the authorities has issued it.
fn endorsed_key(authorities: &[Vec<u8>], certificate: &[u8], now_s: u64) -> Option<PublicKey> {
    let der = CertificateDer::from(certificate);
    let authorities: Vec<CertificateDer<'_>> =
        authorities.iter().map(|der| CertificateDer::from(der.as_slice())).collect();
    let anchors: Vec<TrustAnchor<'_>> =
        authorities.iter().filter_map(|der| anchor_from_trusted_cert(der).ok()).collect();
    let time = UnixTime::since_unix_epoch(Duration::from_secs(now_s));
    let algorithms = webpki::ALL_VERIFICATION_ALGS;
    let usage = KeyUsage::required_if_present(ENDORSEMENT);
    let verified = EndEntityCert::try_from(&der).and_then(|endorsement| {
        endorsement.verify_for_usage(algorithms, &anchors, &[], time, usage, None, None).map(drop)
    });
    if verified.is_err() {
        anchor_of(certificate, &[], &authorities, Purpose::Other(ENDORSEMENT), time)?;
    }
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let key = PublicKey::from_spki_der(parsed.public_key().raw).ok()?;
    key.rsa_pkcs1().is_ok().then_some(key)
}

/// The name of the key with this point: a hash of its whole description.
fn key_name(point: &[u8]) -> Vec<u8> {
    let (x, y) = point[1..].split_at(32);
    let length = [0, 32];
    let public = [&TEMPLATE, &length[..], x, &length, y].concat();
    [&SHA256[..], &Hash::Sha256.digest(&public)].concat()
}

/// `KDFa` of the TPM 2.0 specification, part 1, section 11.4.10.2.
fn derive(seed: &[u8; 32], label: &[u8], context: &[u8], bits: u32) -> Zeroizing<Vec<u8>> {
    let message = [&1_u32.to_be_bytes()[..], label, &[0], context, &bits.to_be_bytes()];
    Zeroizing::new(Hash::Sha256.hmac(seed, &message.concat()))
}

/// A secret for the TPM with the endorsement key, in a file for `tpm2_activatecredential`. See part 1 of the specification, section 24.
fn credential(
    endorsed: &PublicKey,
    seed: &[u8; 32],
    name: &[u8],
    secret: &[u8; 32],
) -> Result<Vec<u8>, Refusal> {
    let encrypted_seed = endorsed
        .encrypt_oaep_for(Hash::Sha256, b"IDENTITY\0", seed)
        .map_err(|_| Refusal::Internal("cannot encrypt for a TPM"))?;
    let key = derive(seed, b"STORAGE", name, 128);
    let key = Array::try_from(&key[..16]).map_err(|_| Refusal::Internal("length of a key"))?;
    let mut identity = [&[0, 32][..], secret].concat();
    encrypt_cfb(&Aes128Enc::new(&key), &mut identity);
    let integrity =
        Hash::Sha256.hmac(&derive(seed, b"INTEGRITY", &[], 256), &[&identity, name].concat());
    let object = [&[0, 32][..], &integrity, &identity].concat();
    let mut file = FILE_HEADER.to_vec();
    for part in [object, encrypted_seed] {
        let length = u16::try_from(part.len()).map_err(|_| Refusal::Internal("TPM credential"))?;
        file.extend(length.to_be_bytes());
        file.extend(part);
    }
    Ok(file)
}

/// AES in CFB mode with an initialization vector of zeros.
fn encrypt_cfb(cipher: &Aes128Enc, text: &mut [u8]) {
    let mut last = Array::from([0; 16]);
    for block in text.chunks_mut(16) {
        cipher.encrypt_block(&mut last);
        for (byte, mask) in block.iter_mut().zip(&mut last) {
            *byte ^= *mask;
            *mask = *byte;
        }
    }
}
