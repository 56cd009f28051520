//! The keys of issuers, as certificates, revocation lists and OCSP responses need them.

use super::x509::{encoded, public_key};
use crate::support::managed_keys::{self, MANAGED_KEY_NAME};
use der::Decode;
use holdfast_contract::held_secrets::{HeldSecret, ListHeld, StolenKind};
use holdfast_contract::{
    BoxFuture, Context, Fields, Lookup, LookupError, MountName, Refusal, Stored, Work,
};
use holdfast_keys::{KeyType, PrivateKey, PublicKey, Scheme};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use x509_cert::SubjectPublicKeyInfo;

/// The record of a private key.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct StoredKey {
    key: PrivateKey,
}

impl Stored for StoredKey {
    const VERSION: u8 = 1;
}

/// The record of a key in a hardware security module.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct StoredManaged {
    /// Name of the managed key.
    pub(super) name: String,
    public: PublicKey,
}

impl Stored for StoredManaged {
    const VERSION: u8 = 1;
}

/// A key that signs.
#[derive(Clone)]
pub(super) enum SigningKey {
    /// Its record is in this mount.
    Here(Arc<StoredKey>),
    /// It is in a hardware security module.
    Managed(Arc<StoredManaged>),
}

impl From<PrivateKey> for SigningKey {
    fn from(key: PrivateKey) -> Self {
        Self::Here(Arc::new(StoredKey { key }))
    }
}

fn key_record(ctx: &Context<'_>, id: &str) -> MountName {
    ctx.root().with("key").with(id)
}

fn managed_record(ctx: &Context<'_>, id: &str) -> MountName {
    ctx.root().with("managed").with(id)
}

impl SigningKey {
    /// The managed key that a request names.
    pub(super) fn named(ctx: &mut Context<'_>, fields: &Fields) -> Result<Self, Refusal> {
        let field = MANAGED_KEY_NAME.name;
        let name = fields
            .text(field)
            .filter(|name| !name.is_empty())
            .ok_or_else(|| Refusal::field(field, "is required"))?;
        let key = managed_keys::find(ctx, name)?;
        Ok(Self::Managed(Arc::new(StoredManaged {
            name: name.to_owned(),
            public: key.public.clone(),
        })))
    }

    /// The key with this id; `None` if the mount has none.
    pub(super) fn load(ctx: &mut Context<'_>, id: &str) -> Result<Option<Self>, Refusal> {
        if id.is_empty() {
            return Ok(None);
        }
        let name = key_record(ctx, id);
        if let Some(stored) = ctx.txn.load(&name)? {
            return Ok(Some(Self::Here(stored)));
        }
        let name = managed_record(ctx, id);
        Ok(ctx.txn.load(&name)?.map(Self::Managed))
    }

    pub(super) fn store(&self, ctx: &mut Context<'_>, id: &str) -> Result<(), Refusal> {
        match self {
            Self::Here(stored) => {
                let name = key_record(ctx, id);
                Ok(ctx.txn.store(&name, &**stored)?)
            }
            Self::Managed(stored) => {
                let name = managed_record(ctx, id);
                Ok(ctx.txn.store(&name, &**stored)?)
            }
        }
    }

    /// Forgets a key. One in a hardware security module stays there.
    pub(super) fn delete(ctx: &mut Context<'_>, id: &str) -> Result<(), Refusal> {
        for name in [key_record(ctx, id), managed_record(ctx, id)] {
            ctx.txn.delete(&name)?;
        }
        Ok(())
    }

    pub(super) fn key_type(&self) -> KeyType {
        match self {
            Self::Here(stored) => stored.key.key_type(),
            Self::Managed(stored) => stored.public.key_type(),
        }
    }

    pub(super) fn public(&self) -> Result<SubjectPublicKeyInfo, Refusal> {
        match self {
            Self::Here(stored) => public_key(&stored.key),
            Self::Managed(stored) => {
                encoded(SubjectPublicKeyInfo::from_der(stored.public.spki_der()))
            }
        }
    }

    /// Like [`Self::sign`], for clients without a token. The message must name the key. Signatures with RSA take
    /// milliseconds, in which other requests must not wait.
    pub(super) fn sign_for_anyone(
        &self,
        ctx: &mut Context<'_>,
        scheme: Scheme,
        message: &[u8],
    ) -> Result<Vec<u8>, Refusal> {
        ctx.mount.check_resumed()?;
        match (self, self.key_type()) {
            (Self::Here(key), KeyType::Rsa2048 | KeyType::Rsa3072 | KeyType::Rsa4096) => {
                let question = Signing { key: Arc::clone(key), scheme, message: message.to_vec() };
                Ok(ctx.lookup(&question)?.to_vec())
            }
            _ => self.sign(ctx, scheme, message),
        }
    }

    /// Signs a message. It must be the same in all evaluations of a request.
    pub(super) fn sign(
        &self,
        ctx: &mut Context<'_>,
        scheme: Scheme,
        message: &[u8],
    ) -> Result<Vec<u8>, Refusal> {
        ctx.mount.check_resumed()?;
        match self {
            Self::Here(stored) => {
                let signature = stored.key.sign(scheme, message);
                signature.map_err(|_| Refusal::Internal("the key cannot sign"))
            }
            Self::Managed(stored) => {
                let key = managed_keys::find_same(ctx, &stored.name, &stored.public)?;
                let task = key.to_sign(scheme, message)?;
                match ctx.host().use_managed_keys(vec![Ok(task)])?.first() {
                    Some(Ok(signature)) => Ok(signature.to_vec()),
                    Some(Err(why)) => Err(Refusal::Upstream(why.clone())),
                    None => Err(Refusal::Internal("no result")),
                }
            }
        }
    }
}

/// A signature for a client without a token.
#[derive(Clone)]
struct Signing {
    key: Arc<StoredKey>,
    scheme: Scheme,
    /// Names the key.
    message: Vec<u8>,
}

impl PartialEq for Signing {
    fn eq(&self, other: &Self) -> bool {
        self.scheme == other.scheme && self.message == other.message
    }
}

impl Lookup for Signing {
    type Answer = Vec<u8>;
    const WORK: Work = Work::Cpu;

    fn run(&self) -> BoxFuture<'_, Result<Vec<u8>, LookupError>> {
        Box::pin(async {
            self.key.key.sign(self.scheme, &self.message).map_err(LookupError::failed)
        })
    }
}

/// Why a hardware security module did not sign, if that is the reason of an error. What else the request does need not fail
/// with it.
pub(super) fn module_failure(why: Refusal) -> Result<String, Refusal> {
    match why {
        Refusal::Invalid(text) | Refusal::Upstream(text) | Refusal::Unavailable(text) => Ok(text),
        other => Err(other),
    }
}

/// Managed keys were not copied.
pub(super) const HELD: ListHeld = |ctx, scan| {
    scan.describe(ctx, "key", |id, stored: &StoredKey| {
        HeldSecret::of(StolenKind::CaKeys, format!("key/{id}"), [stored.key.pkcs8_der()])
    })
};
