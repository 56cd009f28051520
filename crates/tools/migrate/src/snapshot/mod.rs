//! Opens a snapshot of Raft storage.
//!
//! ```text
//! shares or an automatic seal ─► root key ─► keyring ─► values
//! ```

mod archive;
mod barrier;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
#[cfg(test)]
mod tests;

use crate::config::seal::Client;
use crate::item::Out;
use crate::view::View;
use crate::{Error, Options, Sink, convert};
use archive::{State, Unpacked, Watched, damaged, parsed};
use barrier::{Barrier, Keyring, Secret};
use data_encoding::{BASE64, HEXLOWER};
use hmac::{Hmac, KeyInit, Mac};
use holdfast_connectors::seal::Ciphertext;
use holdfast_crypto::{Share, ShareTextError};
use prost::Message;
use sha2::Sha256;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use zeroize::Zeroizing;

const SEAL_CONFIG: &str = "core/seal-config";
const ROOT_KEY: &str = "core/hsm/barrier-unseal-keys";

/// What a seal has encrypted.
#[derive(Message)]
struct Blob {
    #[prost(bytes = "vec", tag = "1")]
    ciphertext: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    nonce: Vec<u8>,
    #[prost(message, optional, tag = "5")]
    key: Option<BlobKey>,
}

#[derive(Message)]
struct BlobKey {
    #[prost(string, tag = "3")]
    id: String,
    /// The encrypted data key; empty if the seal encrypted the data itself.
    #[prost(bytes = "vec", tag = "5")]
    wrapped: Vec<u8>,
}

impl Blob {
    fn parse(bytes: &[u8]) -> Result<Self, Error> {
        Self::decode(bytes).map_err(|_| {
            Error::Seal("the snapshot's keys have an unknown format; if Vault Enterprise has several seals, migrate it to one".to_owned())
        })
    }

    fn decrypt(&self, key: &[u8]) -> Option<Secret> {
        let bytes = [self.nonce.as_slice(), &self.ciphertext].concat();
        barrier::decrypt(&barrier::cipher(key)?, &bytes, &[])
    }

    async fn decrypt_with(&self, client: &Client) -> Result<Secret, Error> {
        let envelope = self.key.as_ref().filter(|key| !key.wrapped.is_empty());
        let encrypted = Ciphertext {
            bytes: envelope.map_or(&self.ciphertext, |key| &key.wrapped),
            nonce: &self.nonce,
            key_id: self.key.as_ref().map_or("", |key| key.id.as_str()),
        };
        let failed = |why: &str| Error::Seal(format!("the {} seal: {why}", client.seal.kind()));
        let plain = client
            .seal
            .decrypt_foreign(&client.given, &encrypted)
            .await
            .map_err(|why| failed(&why.to_string()))?;
        if envelope.is_none() {
            return Ok(plain);
        }
        self.decrypt(&plain).ok_or_else(|| failed("its data key does not open the snapshot"))
    }
}

/// What opens a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SealKind {
    /// Unseal keys.
    Shamir {
        /// How many are needed.
        threshold: usize,
    },
    /// An automatic seal of this type.
    Automatic(String),
}

/// A snapshot that is complete, and still encrypted.
pub struct Archive {
    unpacked: Unpacked,
    seal: SealKind,
}

impl Archive {
    /// Reads a file and verifies its checksums. `progress` gets the number of bytes read so far.
    ///
    /// # Errors
    /// When the file is unreadable, damaged or no snapshot of Vault or `OpenBao`.
    pub fn read(file: &Path, progress: &mut dyn FnMut(u64)) -> Result<Self, Error> {
        let opened = File::open(file)
            .map_err(|why| Error::Snapshot(format!("cannot read {}: {why}", file.display())))?;
        let mut count = 0;
        Self::read_from(Watched(opened, |bytes: &[u8]| {
            count += bytes.len() as u64;
            progress(count);
        }))
    }

    fn read_from(file: impl Read) -> Result<Self, Error> {
        let unpacked = archive::unpack(file)?;
        let config = parsed(&unpacked.state.value(SEAL_CONFIG)?.unwrap_or_default());
        let threshold =
            config["secret_threshold"].as_u64().and_then(|count| u8::try_from(count).ok());
        let is_name =
            |name: &str| name.len() <= 64 && name.bytes().all(|byte| byte.is_ascii_graphic());
        let seal = match (config["type"].as_str().unwrap_or_default(), threshold) {
            ("" | "shamir", Some(count @ 1..)) => SealKind::Shamir { threshold: count.into() },
            (kind, Some(1..)) if is_name(kind) => SealKind::Automatic(kind.to_owned()),
            _ => return Err(damaged("it has no seal configuration")),
        };
        Ok(Self { unpacked, seal })
    }

    /// What opens it.
    #[must_use]
    pub fn seal(&self) -> SealKind {
        self.seal.clone()
    }

    /// The Raft index at which it was taken.
    #[must_use]
    pub const fn index(&self) -> u64 {
        self.unpacked.index
    }

    /// Opens it with unseal keys in base64 or hexadecimal.
    ///
    /// # Errors
    /// When a share is malformed, repeated or wrong, or there are too few.
    pub fn unseal(self, shares: &[Zeroizing<String>]) -> Result<Snapshot, Error> {
        let key = match &self.seal {
            SealKind::Shamir { threshold } => combine(shares, *threshold)?,
            SealKind::Automatic(kind) => {
                return Err(Error::Seal(format!(
                    "the snapshot has a {kind} seal, which recovery keys do not open; name Vault's configuration file with --seal"
                )));
            }
        };
        let wrong = || {
            Error::Seal("the shares do not open the snapshot: one is wrong, or belongs to another cluster or to the time before or after a rekey".to_owned())
        };
        let Some(stored) = self.unpacked.state.value(ROOT_KEY)? else {
            // Before Vault 1.3, the shares were those of the root key. They stay so until the next rekey.
            let keyring = Keyring::open(&self.unpacked.state, &key).map_err(|_| wrong())?;
            return Snapshot::new(self.unpacked.state, keyring);
        };
        let root_keys = Blob::parse(&stored)?.decrypt(&key).ok_or_else(wrong)?;
        let sums = Blob::parse(&self.unpacked.sealed_sums)?.decrypt(&key);
        self.open(&root_keys, &sums.unwrap_or_default())
    }

    /// Opens it with the `seal` block in a configuration file of Vault, and Vault's environment variables.
    ///
    /// # Errors
    /// When the file has no such seal, or the seal does not answer or refuses.
    pub async fn unseal_with(self, vault_config: &Path) -> Result<Snapshot, Error> {
        let SealKind::Automatic(kind) = &self.seal else {
            let text =
                "the snapshot has a Shamir seal; leave out --seal, and enter the unseal keys";
            return Err(Error::Seal(text.to_owned()));
        };
        let client = Client::load(vault_config, kind)?;
        let stored =
            self.unpacked.state.value(ROOT_KEY)?.ok_or_else(|| damaged("it has no root key"))?;
        let root_keys = Blob::parse(&stored)?.decrypt_with(&client).await?;
        let sums = Blob::parse(&self.unpacked.sealed_sums)?.decrypt_with(&client).await?;
        self.open(&root_keys, &sums)
    }

    /// `root_keys` and `sums` are what the seal decrypted.
    fn open(self, root_keys: &[u8], sums: &[u8]) -> Result<Snapshot, Error> {
        // Each value is authenticated by itself. Only this shows that none was removed, or replaced with an older one.
        if lines(sums) != lines(&self.unpacked.sums) {
            return Err(damaged("it was changed after Vault sealed its checksums"));
        }
        let texts: Zeroizing<Vec<String>> =
            Zeroizing::new(serde_json::from_slice(root_keys).unwrap_or_default());
        let root_key = texts.first().and_then(|text| BASE64.decode(text.as_bytes()).ok());
        let root_key =
            Zeroizing::new(root_key.ok_or_else(|| damaged("its root key is malformed"))?);
        let keyring = Keyring::open(&self.unpacked.state, &root_key)?;
        Snapshot::new(self.unpacked.state, keyring)
    }
}

fn combine(texts: &[Zeroizing<String>], threshold: usize) -> Result<Secret, Error> {
    let mut shares: Vec<Share> = Vec::new();
    for (text, number) in texts.iter().zip(1_usize..) {
        let refused = |why: &str| Error::Seal(format!("share {number} {why}"));
        let share = Share::parse(text).map_err(|why| match why {
            ShareTextError::Encrypted => {
                refused("is too long; if it is encrypted with PGP, decrypt it first")
            }
            _ => refused("is not an unseal key in base64 or hexadecimal"),
        })?;
        if shares.iter().any(|earlier| earlier.index() == share.index()) {
            return Err(refused("repeats an earlier share, or belongs to another set"));
        }
        shares.push(share);
    }
    if shares.len() < threshold {
        let count = shares.len();
        return Err(Error::Seal(format!(
            "too few shares: the snapshot needs {threshold}, and got {count}"
        )));
    }
    let key = holdfast_crypto::combine(&shares)
        .map_err(|why| Error::Seal(format!("the shares do not open the snapshot: {why}")))?;
    Ok(Zeroizing::new(key.expose().to_vec()))
}

fn hmac(key: &[u8], data: &[u8]) -> [u8; 32] {
    let mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes a key of any length");
    mac.chain_update(data).finalize().into_bytes().into()
}

/// A snapshot with its keyring. Values are decrypted when a conversion reads them.
pub struct Snapshot {
    state: State,
    keyring: Keyring,
    cluster_id: String,
    digest_key: Zeroizing<[u8; 32]>,
}

impl Snapshot {
    fn new(state: State, keyring: Keyring) -> Result<Self, Error> {
        let digest_key = Zeroizing::new(hmac(&keyring.terms[0].key, b"holdfast migrate digests"));
        let info = View::new(&Barrier::new(&state, &keyring), "")
            .bytes("core/cluster/local/info")
            .map_err(|why| Error::Snapshot(format!("cannot read the cluster's ID: {why}")))?;
        let cluster_id = match parsed(&info.unwrap_or_default())["id"].as_str() {
            Some(id) if !id.is_empty() => id.to_owned(),
            _ => HEXLOWER.encode(&hmac(&keyring.terms[0].key, b"holdfast migrate cluster")[..16]),
        };
        Ok(Self { state, keyring, cluster_id, digest_key })
    }

    /// Identifies the source cluster in all its snapshots.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// A keyed hash that is the same for all snapshots of the cluster, and reveals nothing about the data.
    #[must_use]
    pub fn digest(&self, data: &[u8]) -> [u8; 16] {
        let whole = hmac(self.digest_key.as_slice(), data);
        std::array::from_fn(|at| whole[at])
    }

    /// Describes everything in the snapshot to a sink.
    ///
    /// # Errors
    /// When the tables of mounts cannot be read, or the sink stops the conversion.
    pub fn convert(&self, options: &Options, sink: &mut dyn Sink) -> Result<(), Error> {
        let barrier = Barrier::new(&self.state, &self.keyring);
        let places = convert::all(&barrier, &self.keyring.terms, options, sink)?;
        if self.keyring.is_scheduled {
            let why = "Holdfast has its own keyring; write its rotation interval to this path";
            Out::new(sink, "", "sys/").note("rotate/config", why);
        }
        convert::report_unread(barrier.unread(), &places, sink);
        Ok(())
    }
}

/// Vault writes the checksums twice, each time in a random order.
fn lines(sums: &[u8]) -> std::collections::BTreeSet<&[u8]> {
    sums.split(|byte| *byte == b'\n').collect()
}
