//! Generates the keys of engines.

use holdfast_contract::{BoxFuture, Context, Lookup, LookupError, Refusal, Work};
use holdfast_keys::{KeyType, PrivateKey};

/// The type of key that a request or role names.
pub fn key_type(kind: &str, bits: u64) -> Result<KeyType, Refusal> {
    Ok(match (kind, bits) {
        ("rsa", 0 | 2048) => KeyType::Rsa2048,
        ("rsa", 3072) => KeyType::Rsa3072,
        ("rsa", 4096) => KeyType::Rsa4096,
        ("ec", 0 | 256) => KeyType::EcdsaP256,
        ("ec", 384) => KeyType::EcdsaP384,
        ("ec", 521) => KeyType::EcdsaP521,
        ("ed25519", _) => KeyType::Ed25519,
        ("rsa", _) => return Err(Refusal::field("key_bits", "must be 2048, 3072 or 4096")),
        ("ec", _) => return Err(Refusal::field("key_bits", "must be 256, 384 or 521")),
        _ => return Err(Refusal::field("key_type", "must be rsa, ec or ed25519")),
    })
}

/// A new RSA key. Finding its primes takes up to seconds.
#[derive(Clone, PartialEq)]
struct GenerateRsa(KeyType, String);

impl Lookup for GenerateRsa {
    type Answer = PrivateKey;
    const WORK: Work = Work::Cpu;

    fn sole_use(&self) -> Option<&str> {
        Some(self.1.as_str()).filter(|purpose| !purpose.is_empty())
    }

    fn run(&self) -> BoxFuture<'_, Result<PrivateKey, LookupError>> {
        Box::pin(async {
            let mut filled = true;
            let mut fill = |buffer: &mut [u8]| filled &= getrandom::fill(buffer).is_ok();
            let key = PrivateKey::generate(self.0, &mut fill).ok().filter(|_| filled);
            key.ok_or_else(|| LookupError::Failed("the key could not be generated".to_owned()))
        })
    }
}

/// Generates an RSA key in a lookup. `purpose` must differ for each key of a request, because equal
/// lookups get the same answer.
pub(crate) fn rsa(
    ctx: &mut Context<'_>,
    kind: KeyType,
    purpose: String,
) -> Result<PrivateKey, Refusal> {
    Ok((*ctx.lookup(&GenerateRsa(kind, purpose))?).clone())
}

/// Generates a key. A request gets one key of each type: a certificate for it may be signed by a lookup.
pub(crate) fn generate(ctx: &mut Context<'_>, kind: KeyType) -> Result<PrivateKey, Refusal> {
    if matches!(kind, KeyType::Rsa2048 | KeyType::Rsa3072 | KeyType::Rsa4096) {
        return rsa(ctx, kind, String::new());
    }
    let key = ctx
        .once(kind.name(), |txn| PrivateKey::generate(kind, &mut |buffer| txn.fill_random(buffer)));
    (*key).clone().map_err(|_| Refusal::Internal("the key could not be generated"))
}
