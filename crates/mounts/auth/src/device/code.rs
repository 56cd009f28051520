//! The code with which a new device proves that it was invited.
//!
//! A keyed hash shows that this cluster made it for this name and mount. It has ended after a restore, because the key of the hash
//! has changed.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_contract::{Context, MountHmac};
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

/// Marks the text as a secret of Holdfast, so that scanners find it.
const PREFIX: &str = "hfd.";
/// Length of id and hash in bytes: nobody can guess 128 bits.
pub(super) const PART: usize = 16;

/// A code. Has no `Debug`, because it is secret until it is used.
pub(super) struct Code {
    pub(super) id: [u8; PART],
    proof: [u8; PART],
    pub(super) name: String,
}

impl Code {
    pub(super) fn new(ctx: &Context<'_>, name: &str) -> Self {
        let mut id = [0; PART];
        ctx.txn.fill_random(&mut id);
        Self { id, proof: proof(ctx, &id, name), name: name.to_owned() }
    }

    pub(super) fn to_text(&self) -> Zeroizing<String> {
        let bytes = [&self.id[..], &self.proof, self.name.as_bytes()].concat();
        let bytes = Zeroizing::new(bytes);
        Zeroizing::new(format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(&*bytes)))
    }

    /// Reads a code. What follows a second dot is for the device.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let text = text.trim().strip_prefix(PREFIX)?.split('.').next()?;
        let bytes = Zeroizing::new(URL_SAFE_NO_PAD.decode(text).ok()?);
        let (id, rest) = bytes.split_first_chunk()?;
        let (proof, name) = rest.split_first_chunk()?;
        let name = std::str::from_utf8(name).ok();
        Some(Self {
            id: *id,
            proof: *proof,
            name: name.filter(|name| super::is_name(name))?.to_owned(),
        })
    }

    /// Whether this cluster made the code. Reads no state.
    pub(super) fn is_genuine(&self, ctx: &Context<'_>) -> bool {
        proof(ctx, &self.id, &self.name).ct_eq(&self.proof).into()
    }
}

fn proof(ctx: &Context<'_>, id: &[u8; PART], name: &str) -> [u8; PART] {
    let hash = ctx.txn.hmac(MountHmac::DeviceCode, &[id, name.as_bytes()]);
    let mut proof = [0; PART];
    proof.copy_from_slice(&hash[..PART]);
    proof
}
