//! Named key holders, and proofs of custody.

mod calls;
pub mod custody;
pub mod nomination;
pub mod relay;
pub(crate) mod requests;
mod status;
pub mod webhook;

use holdfast_contract::fields::secret;
use holdfast_contract::{
    CeremonyAction, Effect, Field, FieldKind, Guard, Method, NodeAction, Operation, Route,
    SysMethod,
};

/// The routes without a token. They have a rate limit of their own, in place of quotas.
pub const OPEN_PATHS: [&str; 3] =
    ["sys/ceremonies/challenge", "sys/ceremonies/holder", "sys/ceremonies/prove"];

const CHALLENGE: Field = secret("challenge", "A challenge from any node.").public();

pub static ROUTES: &[Route] = &[
    Route::new(
        "ceremonies/challenge",
        "Returns a challenge for one request of a key holder, and the key to encrypt that request to.",
        &[],
        &[Method::node(Operation::Read, NodeAction::Ceremony(CeremonyAction::Challenge))],
    )
    .guard(Guard::Open),
    Route::new(
        "ceremonies/holder",
        "Takes an encrypted request of a named key holder, and returns an encrypted reply.",
        &[
            CHALLENGE.required(),
            secret("recipient", "The holder's public key, `age1…`.").required(),
            secret("message", "The encrypted request in base64.").required(),
        ],
        // Holders poll it. A share inside is audited at the route that counts it.
        &[Method {
            effect: Effect::Read,
            ..Method::node(Operation::Write, NodeAction::Ceremony(CeremonyAction::HolderRequest))
        }],
    )
    .guard(Guard::Open),
    Route::new(
        "ceremonies/prove",
        "Records that a key holder still has their share.",
        &[
            CHALLENGE,
            secret("set_id", "The ID of the share's set.").public(),
            Field::new("share", FieldKind::Integer, "The number of the share.").public(),
            secret("signature", "The signature of the share's custody key in base64."),
            secret("key", "The share itself in place of the other fields, if it has no custody key yet."),
        ],
        &[Method::node(Operation::Write, NodeAction::Ceremony(CeremonyAction::Prove))],
    )
    .guard(Guard::Open),
    Route::new(
        "ceremonies/test-webhook",
        "Sends a test message to the key holders' webhook of the node that answers.",
        &[],
        &[Method::node(Operation::Write, NodeAction::Ceremony(CeremonyAction::TestWebhook))],
    )
    .guard(Guard::Sudo),
    Route::new(
        "ceremonies/holders",
        "Lists the key holders, and when each last proved custody of their share.",
        &[],
        &[SysMethod::read(custody::read)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "ceremonies/holders",
        "Lists the key holders for one of them.",
        &[secret("key", "A key share, in place of a token with sudo.")],
        &[SysMethod::query(custody::read)],
    )
    .guard(Guard::KeyHolder),
];
