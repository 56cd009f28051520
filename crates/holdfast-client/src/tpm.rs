//! A key in the TPM 2.0 of this machine, through the programs of tpm2-tools.
//!
//! The file of a key can be used only by the TPM that made it. It has the form that OpenSSL's TPM provider reads, so other programs
//! can use the key as well.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use der::asn1::{ObjectIdentifier, OctetStringRef};
use der::{Decode, Encode, Sequence};
use pem_rfc7468::LineEnding;
use rustls::sign::{Signer, SigningKey};
use rustls::{SignatureAlgorithm, SignatureScheme};
use std::fmt;
use std::io::{Error, Result, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use tempfile::TempDir;

const LABEL: &str = "TSS2 PRIVATE KEY";
const BEGIN: &str = "-----BEGIN TSS2 PRIVATE KEY-----";
const END: &str = "-----END TSS2 PRIVATE KEY-----";
const LOADABLE_KEY: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.23.133.10.1.3");
const OWNER_HIERARCHY: u32 = 0x4000_0001;
/// The key below which the file's key is encrypted. Every TPM derives it again.
const PARENT: [&str; 8] = [
    "-C",
    "o",
    "-G",
    "ecc",
    "-a",
    "restricted|decrypt|fixedtpm|fixedparent|sensitivedataorigin|userwithauth|noda",
    "-c",
    "parent",
];
/// The server accepts no other attributes as proof that the key cannot leave the TPM.
const ATTRIBUTES: &str = "fixedtpm|fixedparent|sensitivedataorigin|userwithauth|noda|sign";
/// Where TPMs store the certificate of their RSA endorsement key.
const ENDORSEMENT_CERTIFICATE: &str = "0x01c00002";

/// The content of a key's file.
#[derive(Sequence)]
struct KeyFile<'a> {
    kind: ObjectIdentifier,
    #[asn1(context_specific = "0")]
    empty_password: bool,
    parent: u32,
    public: &'a OctetStringRef,
    private: &'a OctetStringRef,
}

fn encode(public: &[u8], private: &[u8]) -> der::Result<Vec<u8>> {
    let file = KeyFile {
        kind: LOADABLE_KEY,
        empty_password: true,
        parent: OWNER_HIERARCHY,
        public: OctetStringRef::new(public)?,
        private: OctetStringRef::new(private)?,
    };
    file.to_der()
}

/// The public and the private part of a key like those that [`encode`] writes.
fn decode(der: &[u8]) -> Option<(&[u8], &[u8])> {
    let file = KeyFile::from_der(der).ok()?;
    (file.kind == LOADABLE_KEY && file.empty_password && file.parent == OWNER_HIERARCHY)
        .then(|| (file.public.as_bytes(), file.private.as_bytes()))
}

/// An ECDSA key on P-256 that never leaves the TPM.
pub struct TpmKey {
    /// `TPM2B_PUBLIC`.
    public: Vec<u8>,
    pem: String,
    /// Files for the programs. Locked, because without a resource manager only one can use the TPM.
    dir: Mutex<TempDir>,
}

impl fmt::Debug for TpmKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TpmKey")
    }
}

impl TpmKey {
    /// Makes a new key.
    ///
    /// # Errors
    /// When tpm2-tools are not installed, or the TPM refuses.
    pub fn create() -> Result<Self> {
        let dir = tempfile::tempdir()?;
        run(dir.path(), "tpm2_createprimary", &PARENT, &[])?;
        let key = ["-C", "parent", "-G", "ecc256:ecdsa-sha256", "-a", ATTRIBUTES];
        let files = ["-u", "public", "-r", "private"];
        run(dir.path(), "tpm2_create", &[&key[..], &files].concat(), &[])?;
        let public = std::fs::read(dir.path().join("public"))?;
        let private = std::fs::read(dir.path().join("private"))?;
        let der = encode(&public, &private).map_err(Error::other)?;
        let pem = pem_rfc7468::encode_string(LABEL, LineEnding::LF, &der);
        Ok(Self { public, pem: pem.map_err(Error::other)?, dir: Mutex::new(dir) })
    }

    /// The key in a PEM text, which may also contain other things. `None` if it contains no such key.
    ///
    /// # Errors
    /// When the key is damaged, or a file cannot be written.
    pub fn from_pem(text: &[u8]) -> Result<Option<Self>> {
        let text = str::from_utf8(text).unwrap_or_default();
        let Some((body, _)) = text.split_once(BEGIN).and_then(|(_, rest)| rest.split_once(END))
        else {
            return Ok(None);
        };
        let damaged = || Error::other("the file of the TPM's key is damaged");
        let der =
            STANDARD.decode(body.split_whitespace().collect::<String>()).map_err(|_| damaged())?;
        let (public, private) = decode(&der).ok_or_else(damaged)?;
        let dir = tempfile::tempdir()?;
        std::fs::write(dir.path().join("public"), public)?;
        std::fs::write(dir.path().join("private"), private)?;
        Ok(Some(Self {
            public: public.to_vec(),
            pem: format!("{BEGIN}{body}{END}\n"),
            dir: Mutex::new(dir),
        }))
    }

    /// The file of the key, PEM.
    #[must_use]
    pub fn to_pem(&self) -> &str {
        &self.pem
    }

    /// The public key: an uncompressed point.
    #[must_use]
    pub fn point(&self) -> Vec<u8> {
        // The description ends with both coordinates, each after its length.
        let (rest, y) = self.public.split_at(self.public.len().saturating_sub(32));
        let x = &rest[rest.len().saturating_sub(34)..rest.len().saturating_sub(2)];
        [&[4], x, y].concat()
    }

    /// Signs a message with ECDSA and SHA-256. Takes a part of a second.
    ///
    /// # Errors
    /// When the TPM refuses.
    pub fn sign(&self, message: &[u8]) -> Result<Vec<u8>> {
        let args = ["-c", "key", "-g", "sha256", "-f", "plain", "-o", "signature"];
        self.with_key(|dir| {
            run(dir, "tpm2_sign", &args, message)?;
            std::fs::read(dir.join("signature"))
        })
    }

    /// Opens a credential that was made for this key in this TPM: the proof that the key is in a TPM.
    ///
    /// # Errors
    /// When it was made for another key or TPM.
    pub fn activate(&self, credential: &[u8]) -> Result<Vec<u8>> {
        self.with_key(|dir| {
            std::fs::write(dir.join("credential"), credential)?;
            run(dir, "tpm2_createek", &["-c", "endorsement", "-G", "rsa"], &[])?;
            run(dir, "tpm2_startauthsession", &["--policy-session", "-S", "session"], &[])?;
            let policy = ["-S", "session", "-c", "e"];
            let keys = ["-c", "key", "-C", "endorsement", "-P", "session:session"];
            let files = ["-i", "credential", "-o", "secret"];
            let activated = run(dir, "tpm2_policysecret", &policy, &[]).and_then(|()| {
                run(dir, "tpm2_activatecredential", &[&keys[..], &files].concat(), &[])
            });
            // The TPM has room for few sessions.
            let ended = run(dir, "tpm2_flushcontext", &["session"], &[]);
            activated.and(ended)?;
            std::fs::read(dir.join("secret"))
        })
    }

    /// The certificate that the TPM's maker issued, DER. There may be zeros after it.
    ///
    /// # Errors
    /// When the TPM has none.
    pub fn endorsement_certificate(&self) -> Result<Vec<u8>> {
        let args = ["-C", "o", "-o", "certificate", ENDORSEMENT_CERTIFICATE];
        self.with_key(|dir| {
            run(dir, "tpm2_nvread", &args, &[])?;
            std::fs::read(dir.join("certificate"))
        })
    }

    /// Runs programs in the directory, in which `key` is the loaded key.
    fn with_key<T>(&self, act: impl Fn(&Path) -> Result<T>) -> Result<T> {
        let dir = self.dir.lock().unwrap_or_else(PoisonError::into_inner);
        let dir = dir.path();
        // A restart of the TPM makes what was loaded useless.
        if dir.join("key").exists()
            && let Ok(done) = act(dir)
        {
            return Ok(done);
        }
        run(dir, "tpm2_createprimary", &PARENT, &[])?;
        let load = ["-C", "parent", "-u", "public", "-r", "private", "-c", "key"];
        run(dir, "tpm2_load", &load, &[])?;
        act(dir)
    }
}

/// Runs a program in a directory. An error contains what it says about the reason.
fn run(dir: &Path, program: &str, args: &[&str], input: &[u8]) -> Result<()> {
    if program != "tpm2_flushcontext" {
        // Without a resource manager, what earlier programs loaded fills the TPM's memory.
        drop(run(dir, "tpm2_flushcontext", &["-t"], &[]));
    }
    let mut command = Command::new(program);
    command.current_dir(dir).arg("-Q").args(args);
    command.stdin(Stdio::piped()).stdout(Stdio::null());
    let mut child = command.stderr(Stdio::piped()).spawn().map_err(|error| {
        Error::new(error.kind(), format!("cannot start {program} (package tpm2-tools): {error}"))
    })?;
    if let Some(mut stdin) = child.stdin.take() {
        // It may end without reading, and then its exit code says why.
        drop(stdin.write_all(input));
    }
    let output = child.wait_with_output()?;
    if output.status.success() {
        return Ok(());
    }
    let text = String::from_utf8_lossy(&output.stderr);
    let reason = text
        .lines()
        .find(|line| line.starts_with("ERROR: "))
        .unwrap_or_default()
        .replace(char::is_control, "");
    Err(Error::other(format!("{program} failed: {reason}")))
}

/// Signs TLS handshakes.
#[derive(Clone, Debug)]
pub(crate) struct HandshakeKey(pub(crate) Arc<TpmKey>);

impl SigningKey for HandshakeKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme()).then(|| Box::new(self.clone()) as _)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for HandshakeKey {
    fn sign(&self, message: &[u8]) -> std::result::Result<Vec<u8>, rustls::Error> {
        self.0.sign(message).map_err(|error| rustls::Error::General(error.to_string()))
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP256_SHA256
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_file_keeps_its_bytes() {
        let head = b"\x30\x82\x01\x1a\x06\x06\x67\x81\x05\x0a\x01\x03\xa0\x03\x01\x01\xff";
        let rest = b"\x02\x04\x40\0\0\x01\x04\x01\x07\x04\x82\x01\0";
        let mut der = [&head[..], rest, &[9; 256]].concat();
        assert_eq!(encode(&[7], &[9; 256]).unwrap(), der);
        assert_eq!(decode(&der), Some((&[7][..], &[9; 256][..])));
        assert_eq!(decode(&der[..der.len() - 1]), None);
        der[head.len() - 1] = 0;
        assert_eq!(decode(&der), None, "the key has a password");
    }

    #[test]
    fn damaged_keys_are_refused() {
        assert!(TpmKey::from_pem(b"-----BEGIN PRIVATE KEY-----").unwrap().is_none());
        let damaged = format!("{BEGIN}\nMAMCAQA=\n{END}\n");
        assert!(TpmKey::from_pem(damaged.as_bytes()).is_err());
    }
}
