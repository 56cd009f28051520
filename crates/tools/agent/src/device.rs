//! The identity of this machine: a key that never leaves it, and a certificate that renews itself.
//!
//! ```text
//! key.pem            the private key, or a file that only this machine's TPM can use
//! certificate.pem    renewed when a third of its time has passed
//! authority.pem      whom to trust as the cluster, if the device got it with its invitation
//! device.json        addresses, namespace and auth method; written last, so the others exist
//! token.json         the token that commands share
//! ```

use crate::connection::{Connection, default_proxy};
use crate::error::{Error, chain};
use crate::file::{Owner, Written};
use crate::pause;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use holdfast_client::{CallError, Client, Request, Token, TpmKey};
use rcgen::{CertificateParams, DnType, KeyPair, PKCS_ECDSA_P256_SHA256, SignatureAlgorithm};
use serde_json::{Value as Json, json};
use sha2::{Digest as _, Sha256};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::sleep;
use zeroize::Zeroizing;

/// Name of the directory in that of the user.
const DIRECTORY: &str = ".holdfast-device";
/// How often the age of the certificate is checked. The shortest validity is an hour.
const CHECK_EVERY: Duration = Duration::from_mins(10);
/// Initial backoff (before jitter) after a failed renewal of a device certificate.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Maximum backoff after a failed renewal of a device certificate.
const PAUSE_MAX: Duration = Duration::from_mins(10);
/// How long a token must still be valid to be used by another command, in seconds.
const TOKEN_LEFT_S: u64 = 60;

/// The identity of this machine in a cluster.
#[derive(Clone)]
pub struct Device {
    directory: PathBuf,
    settings: Json,
}

/// How a machine gets an identity.
pub struct Invitation {
    /// The code of the invitation.
    pub code: Zeroizing<String>,
    /// Path of the auth method, such as `auth/device`.
    pub mount: String,
    /// Addresses of the cluster.
    pub addresses: Vec<String>,
    /// Namespace.
    pub namespace: String,
    /// Whom to trust as the cluster (PEM); by default those that the code names, or else the authorities of this machine.
    pub authority: Option<Vec<u8>>,
    /// Make the key in the TPM.
    pub tpm: bool,
}

/// A new identity.
pub struct Enrolled {
    /// The device.
    pub device: Device,
    /// Name of the device.
    pub name: String,
    /// End of the certificate, RFC 3339.
    pub expire_time: String,
    /// Why the server did not verify that the key is in a TPM; `None` if it did.
    pub unverified: Option<String>,
}

/// The device's key.
enum Key {
    File(KeyPair),
    Tpm(Box<TpmPublic>),
}

struct TpmPublic {
    key: TpmKey,
    point: Vec<u8>,
}

impl rcgen::PublicKeyData for TpmPublic {
    fn der_bytes(&self) -> &[u8] {
        &self.point
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

impl rcgen::SigningKey for TpmPublic {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.key.sign(message).map_err(|_| rcgen::Error::RemoteKeyError)
    }
}

impl Key {
    /// The key of an earlier attempt, because the cluster knows the device by it, or a new one.
    fn open(path: &Path, tpm: bool) -> Result<Self, Error> {
        let failed = || Error::io("use the TPM");
        let known = match std::fs::read(path).map(Zeroizing::new) {
            Err(error) if error.kind() == ErrorKind::NotFound => Zeroizing::default(),
            read => read.map_err(Error::io(format!("read {}", path.display())))?,
        };
        let in_tpm = TpmKey::from_pem(&known).map_err(failed())?;
        let key = match (tpm, in_tpm) {
            (true, Some(key)) => Self::tpm(key),
            (true, None) => Self::tpm(TpmKey::create().map_err(failed())?),
            (false, None) if !known.is_empty() => {
                let known = str::from_utf8(&known).unwrap_or_default();
                let key = KeyPair::from_pem(known);
                Self::File(key.map_err(|_| {
                    Error::invalid(format!("{} is not a key: remove it", path.display()))
                })?)
            }
            (false, _) => {
                Self::File(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(cannot_make)?)
            }
        };
        write(path, key.pem().as_bytes())?;
        Ok(key)
    }

    fn tpm(key: TpmKey) -> Self {
        let point = key.point();
        Self::Tpm(Box::new(TpmPublic { key, point }))
    }

    fn pem(&self) -> Zeroizing<String> {
        Zeroizing::new(match self {
            Self::File(key) => key.serialize_pem(),
            Self::Tpm(key) => key.key.to_pem().to_owned(),
        })
    }

    /// A certificate from the device itself, with which it shows its key the first time.
    fn own_certificate(&self) -> Result<String, Error> {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "new device");
        let made = match self {
            Self::File(key) => params.self_signed(key),
            Self::Tpm(key) => params.self_signed(&**key),
        };
        Ok(made.map_err(cannot_make)?.pem())
    }
}

fn cannot_make(_: rcgen::Error) -> Error {
    Error::invalid("cannot generate a key or sign with it")
}

fn write(path: &Path, content: &[u8]) -> Result<(), Error> {
    let file = Written {
        path,
        mode: Some(0o600),
        owner: Owner::default(),
        creates_directories: false,
        keeps_backup: false,
    };
    let failed = Error::io(format!("write {}", path.display()));
    file.replace(content).map(drop).map_err(failed)
}

fn now_s() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0, |now| now.as_secs())
}

fn data(response: holdfast_client::Response) -> Json {
    response.body.unwrap_or_default().get("data").cloned().unwrap_or_default()
}

impl Device {
    /// The directory of the identity: `HOLDFAST_DEVICE`, or one in the user's.
    pub fn directory(env: &dyn Fn(&str) -> Option<String>) -> Option<PathBuf> {
        let given = |name| env(name).filter(|value| !value.is_empty());
        let own = || Some(PathBuf::from(given(holdfast_os::HOME)?).join(DIRECTORY));
        given("HOLDFAST_DEVICE").map(PathBuf::from).or_else(own)
    }

    /// The identity of this machine, if it has one.
    pub(crate) fn find() -> Result<Option<Self>, Error> {
        let directory = Self::directory(&|name| std::env::var(name).ok());
        directory.map_or(Ok(None), |directory| Self::load(&directory))
    }

    /// The identity of this machine, which must have one.
    pub(crate) fn here() -> Result<Self, Error> {
        let text = "this machine has no identity: run `holdfast device enroll`, or set HOLDFAST_DEVICE to its directory";
        Self::find()?.ok_or_else(|| Error::invalid(text))
    }

    /// The identity in a directory, if there is one.
    pub fn load(directory: &Path) -> Result<Option<Self>, Error> {
        let path = directory.join("device.json");
        let text = match std::fs::read(&path) {
            Ok(text) => text,
            // Service users can have a home that is no directory, or that of somebody else.
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::PermissionDenied
                ) =>
            {
                return Ok(None);
            }
            Err(error) => return Err(Error::io(format!("read {}", path.display()))(error)),
        };
        let settings = serde_json::from_slice(&text)
            .map_err(|_| Error::invalid(format!("{} is damaged", path.display())))?;
        Ok(Some(Self { directory: directory.to_owned(), settings }))
    }

    /// Exchanges the code of an invitation for an identity. Can be repeated if the answer was lost.
    ///
    /// # Errors
    /// When the machine has an identity, the cluster refuses, or a file cannot be written.
    pub async fn enroll(directory: &Path, invitation: Invitation) -> Result<Enrolled, Error> {
        let is_plain = |address: &&String| !address.starts_with("https://");
        if let Some(address) = invitation.addresses.iter().find(is_plain) {
            let text = format!(
                "{address} does not begin with https://: others could read the code and use it first"
            );
            return Err(Error::invalid(text));
        }
        if let Some(known) = Self::load(directory)? {
            let text = format!(
                "this machine is enrolled as {}; to enroll it again, remove {}",
                known.text("name"),
                directory.display()
            );
            return Err(Error::invalid(text));
        }
        let created = holdfast_os::create_private_dir(directory, true);
        created.map_err(Error::io(format!("create {}", directory.display())))?;
        let key = Key::open(&directory.join("key.pem"), invitation.tpm)?;
        let mut client = Client::builder()
            .proxy(default_proxy()?)
            .addrs(invitation.addresses.iter().cloned())
            .namespace(invitation.namespace.as_str())
            .client_cert(format!("{}{}", key.own_certificate()?, *key.pem()));
        if let Some(authority) = server_authority(&invitation).await? {
            write(&directory.join("authority.pem"), &authority)?;
            client = client.ca_cert(authority);
        }
        let client = client.build()?;
        let mut body = json!({ "code": *invitation.code });
        let mut unverified = None;
        if let Key::Tpm(key) = &key {
            match prove(&client, &invitation, &key.key).await {
                Ok(secret) => body["tpm_secret"] = secret.into(),
                Err(error) => unverified = Some(chain(&error)),
            }
        }
        let request = Request::post(&format!("{}/enroll", invitation.mount), body);
        let made = client.call(request).await;
        let made = data(made.map_err(Error::call("enroll this device"))?);
        let text = |name: &str| made[name].as_str().unwrap_or_default().to_owned();
        let certificate = text("certificate");
        write(&directory.join("certificate.pem"), certificate.as_bytes())?;
        let settings = json!({
            "name": text("name"),
            "mount": invitation.mount,
            "namespace": invitation.namespace,
            "addresses": invitation.addresses,
        });
        write(&directory.join("device.json"), settings.to_string().as_bytes())?;
        Ok(Enrolled {
            device: Self { directory: directory.to_owned(), settings },
            name: text("name"),
            expire_time: text("expire_time"),
            unverified,
        })
    }

    fn text(&self, name: &str) -> &str {
        self.settings[name].as_str().unwrap_or_default()
    }

    /// Path of the auth method.
    pub(crate) fn mount(&self) -> &str {
        self.text("mount")
    }

    /// How the device reaches the cluster and shows its key.
    #[must_use]
    pub fn connection(&self) -> Connection {
        let addresses =
            self.settings["addresses"].as_array().into_iter().flatten().filter_map(Json::as_str);
        let authority = self.directory.join("authority.pem");
        Connection {
            addresses: addresses.map(str::to_owned).collect(),
            namespace: Some(self.text("namespace").to_owned()),
            // After an error, reading the file fails too, and no other CA is trusted in its place.
            authority: Some(authority).filter(|path| path.try_exists().unwrap_or(true)),
            certificate: Some(self.directory.join("certificate.pem")),
            key: Some(self.directory.join("key.pem")),
            ..Connection::default()
        }
    }

    /// Whether a third of the certificate's time has passed.
    fn is_due(&self) -> bool {
        let pem = std::fs::read(self.directory.join("certificate.pem")).unwrap_or_default();
        let parsed = x509_parser::pem::parse_x509_pem(&pem);
        let Some((begin, end)) = parsed.ok().and_then(|(_, pem)| {
            let validity = pem.parse_x509().ok()?.validity().clone();
            let seconds = |time: x509_parser::time::ASN1Time| u64::try_from(time.timestamp()).ok();
            Some((seconds(validity.not_before)?, seconds(validity.not_after)?))
        }) else {
            return true;
        };
        now_s() >= begin + end.saturating_sub(begin) / 3
    }

    /// Renews the certificate if it is time.
    ///
    /// # Errors
    /// When the cluster refuses or cannot be reached, or the file cannot be written.
    pub async fn renew_if_due(&self) -> Result<(), Error> {
        if !self.is_due() {
            return Ok(());
        }
        let client = self.connection().client(None)?;
        let request = Request::post(&format!("{}/renew", self.mount()), json!({}));
        let renewed = client.call(request).await;
        let renewed = data(renewed.map_err(Error::call("renew the certificate of this device"))?);
        let certificate = renewed["certificate"].as_str().unwrap_or_default();
        if certificate.is_empty() {
            return Err(Error::invalid("the response has no certificate"));
        }
        write(&self.directory.join("certificate.pem"), certificate.as_bytes())
    }

    /// Whether the device may send its token to these addresses: it was enrolled there, or it recognises its cluster by the authority
    /// from its invitation. `by_own_authority` says that the connection trusts no other.
    #[must_use]
    pub fn is_for(&self, addresses: &[String], by_own_authority: bool) -> bool {
        let own = self.connection();
        let recognises = by_own_authority && own.authority.is_some();
        addresses.iter().all(|address| {
            own.addresses.contains(address) || (recognises && address.starts_with("https://"))
        })
    }

    /// The token that commands on this machine share, if it is still valid.
    #[must_use]
    pub fn stored_token(&self) -> Option<Token> {
        let stored = std::fs::read(self.directory.join("token.json")).ok()?;
        let stored = Zeroizing::new(stored);
        let stored: Json = serde_json::from_slice(&stored).ok()?;
        let is_valid = stored["ends"].as_u64()? > now_s() + TOKEN_LEFT_S;
        stored["token"].as_str().filter(|_| is_valid).map(Token::new)
    }

    /// Logs in and stores the token for other commands. The client must show the key of the device.
    pub async fn log_in(&self, client: &Client) -> Result<Token, Error> {
        let request = Request::post(&format!("{}/login", self.mount()), json!({}));
        let attempted = || Error::call("log in as this device");
        let secret = client.call(request).await.and_then(holdfast_client::Response::secret);
        let auth = secret
            .map_err(attempted())?
            .and_then(|secret| secret.auth)
            .ok_or(CallError::InvalidRequest("the response has no token"))
            .map_err(attempted())?;
        let token = json!({
            "token": auth.client_token.expose(),
            "ends": now_s() + auth.lease_duration,
        });
        let path = self.directory.join("token.json");
        write(&path, Zeroizing::new(token.to_string()).as_bytes())?;
        // After the login, so that a cluster that does not answer delays the command only once. The next login tries again.
        let _later = self.renew_if_due().await;
        Ok(auth.client_token)
    }

    /// Forgets the token, because the cluster refused it. The next command logs in again.
    pub fn forget_token(&self) {
        // Without the file there is nothing to forget.
        drop(std::fs::remove_file(self.directory.join("token.json")));
    }
}

/// Whom to trust as the cluster. The code contains a fingerprint, so the cluster itself can say it; nothing secret is sent before.
async fn server_authority(invitation: &Invitation) -> Result<Option<Vec<u8>>, Error> {
    let named = invitation.code.trim().split('.').nth(2);
    let (None, Some(fingerprint)) = (&invitation.authority, named) else {
        return Ok(invitation.authority.clone());
    };
    let unverified = Client::builder()
        .proxy(default_proxy()?)
        .addrs(invitation.addresses.iter().cloned())
        .namespace(invitation.namespace.as_str())
        .skip_verify(true)
        .build()?;
    let request = Request::get(&format!("{}/server/{fingerprint}", invitation.mount));
    let shown = unverified.call(request).await;
    let shown = data(shown.map_err(Error::call("find out how to recognize the cluster"))?);
    let shown = shown["certificates"].as_str().unwrap_or_default();
    let digest = Sha256::digest(shown.as_bytes());
    if URL_SAFE_NO_PAD.encode(&digest[..16]) != fingerprint {
        let text = "this is not the cluster that the code is for: check its address";
        return Err(Error::invalid(text));
    }
    Ok(Some(shown.as_bytes().to_vec()))
}

/// Renews the certificate whenever it is time, if this machine has an identity.
pub(crate) async fn keep_renewed(device: Option<Device>) -> Result<u8, Error> {
    let Some(device) = device else {
        return std::future::pending().await;
    };
    let mut failures = 0;
    loop {
        match device.renew_if_due().await {
            Ok(()) => {
                failures = 0;
                sleep(CHECK_EVERY).await;
            }
            Err(error) => {
                tracing::warn!(error = chain(&error), "device certificate renewal failed");
                sleep(pause::after_failures(failures, PAUSE_MIN, PAUSE_MAX)).await;
                failures = failures.saturating_add(1);
            }
        }
    }
}

/// Proves that a key is in a TPM.
async fn prove(client: &Client, invitation: &Invitation, key: &TpmKey) -> Result<String, Error> {
    let certificate =
        key.endorsement_certificate().map_err(Error::io("read the certificate of the TPM"))?;
    // The TPM's memory for it can be larger.
    let parsed = x509_parser::parse_x509_certificate(&certificate);
    let (rest, _) = parsed.map_err(|_| Error::invalid("the TPM has no valid certificate"))?;
    let certificate = &certificate[..certificate.len() - rest.len()];
    let body = json!({
        "code": *invitation.code,
        "endorsement_certificate": STANDARD.encode(certificate),
    });
    let request = Request::post(&format!("{}/tpm", invitation.mount), body);
    let made = client.call(request).await;
    let made = data(made.map_err(Error::call("verify the TPM"))?);
    let credential = made["credential"].as_str().unwrap_or_default();
    let credential = STANDARD
        .decode(credential)
        .map_err(|_| Error::invalid("the response has no credential"))?;
    let secret = key.activate(&credential);
    Ok(hex::encode(secret.map_err(Error::io("prove that the key is in the TPM"))?))
}
