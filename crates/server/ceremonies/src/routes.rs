//! Routes of ceremonies.
//!
//! Starting and cancelling one needs a share or `sudo`. Submitting a share needs nothing else: the
//! share is the proof.

use crate::generate_root::xor;
use crate::transcripts::read as read_transcripts;
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD};
use holdfast_barrier::ShareBackup;
use holdfast_contract::{
    Call, CeremonyAction, Field, FieldKind, Guard, Method, NodeAction, Operation, Refusal, Reply,
    Route, SysContext, SysMethod,
};
use serde_json::{Map, Value as Json, json};

const fn action(operation: Operation, action: CeremonyAction) -> Method {
    Method::node(operation, NodeAction::Ceremony(action))
}

const KEY: Field = Field::new("key", FieldKind::Text, "A key share, in hexadecimal or base64.");
const NONCE: Field = Field::new("nonce", FieldKind::Text, "The nonce of the attempt.").public();
const WITHDRAW: Field = Field::new(
    "withdraw",
    FieldKind::Boolean,
    "Take this share back. The response lists the nodes that may still have it.",
)
.public();
const STARTING_KEY: Field = Field::new(
    "key",
    FieldKind::Text,
    "A key share, in place of a token with sudo. It counts toward the threshold.",
);
const CANCELLING_KEY: Field = Field::new(
    "key",
    FieldKind::Text,
    "A key share, in place of a token with sudo. That of a named holder cancels only their own proposal, until it is approved.",
);

const SHOW_ROOT: Route = Route::new(
    "generate-root/attempt",
    "Shows the progress of root token generation.",
    &[],
    &[action(Operation::Read, CeremonyAction::RootStatus)],
)
.guard(Guard::Open);
const START_ROOT: Route = Route::new(
    "generate-root/attempt",
    "Starts root token generation.",
    &[
        Field::new(
            "otp",
            FieldKind::Text,
            "One-time password that encodes the token, of the same length as a token. The server generates one if it is omitted.",
        ),
        Field::new(
            "pgp_key",
            FieldKind::Text,
            "PGP key or age recipient that the token is encrypted to, in place of otp.",
        )
        .public(),
        Field::new(
            "ttl",
            FieldKind::Duration,
            "TTL of the token, at most 24 hours; 1 hour by default.",
        )
        .public(),
        STARTING_KEY,
    ],
    &[action(Operation::Write, CeremonyAction::RootStart)],
)
.guard(Guard::KeyHolder);
const CANCEL_ROOT: Route = Route::new(
    "generate-root/attempt",
    "Cancels root token generation.",
    &[CANCELLING_KEY, NONCE],
    &[action(Operation::Delete, CeremonyAction::RootCancel)],
)
.guard(Guard::KeyHolder);
const UPDATE_ROOT: Route = Route::new(
    "generate-root/update",
    "Submits a key share. At the threshold, returns the encoded root token.",
    &[
        KEY,
        NONCE,
        WITHDRAW,
        Field::new(
            "otp",
            FieldKind::Text,
            "Count the share only if the attempt has this one-time password. Requires `nonce`.",
        ),
    ],
    &[action(Operation::Write, CeremonyAction::RootUpdate)],
)
.guard(Guard::Open);

pub static ROUTES: &[Route] = &[
    Route::new(
        "ceremonies",
        "Shows the ceremonies that wait for key holders: unseal, rekey and root token generation.",
        &[],
        &[action(Operation::Read, CeremonyAction::Pending)],
    )
    .guard(Guard::Open),
    Route::new(
        "ceremonies/transcripts",
        "Returns signed transcripts of recent ceremonies: what was done, when, and with which key shares.",
        &[Field::new(
            "key",
            FieldKind::Text,
            "A key share, in place of a token with sudo.",
        )],
        &[SysMethod::query(read_transcripts)],
    )
    .guard(Guard::KeyHolder),
    SHOW_ROOT,
    START_ROOT,
    CANCEL_ROOT,
    UPDATE_ROOT,
    Route {
        pattern: "generate-root",
        ..SHOW_ROOT
    },
    Route {
        pattern: "generate-root",
        ..START_ROOT
    },
    Route {
        pattern: "generate-root",
        ..CANCEL_ROOT
    },
    // Where OpenBao's clients look for the same.
    Route {
        pattern: "generate-root-token/attempt",
        ..SHOW_ROOT
    },
    Route {
        pattern: "generate-root-token/attempt",
        ..START_ROOT
    },
    Route {
        pattern: "generate-root-token/attempt",
        ..CANCEL_ROOT
    },
    Route {
        pattern: "generate-root-token/update",
        ..UPDATE_ROOT
    },
    Route::new(
        "decode-token",
        "Decodes a root token.",
        &[
            Field::new("encoded_token", FieldKind::Text, "The encoded token.").required(),
            Field::new("otp", FieldKind::Text, "The one-time password.").required(),
        ],
        &[SysMethod::query(decode_token)],
    )
    .guard(Guard::Open)
    .ignores_namespace(),
    Route::new(
        "rekey/init",
        "Shows the progress of the rekey.",
        &[],
        &[action(Operation::Read, CeremonyAction::RekeyStatus)],
    )
    .guard(Guard::Open),
    Route::new(
        "rekey/init",
        "Starts a rekey, which replaces the key shares.",
        &[
            Field::new(
                "secret_shares",
                FieldKind::Integer,
                "Number of key shares to create, 1 to 255.",
            )
            .public(),
            Field::new(
                "secret_threshold",
                FieldKind::Integer,
                "Number of key shares required to unseal.",
            )
            .public(),
            Field::new(
                "pgp_keys",
                FieldKind::TextList,
                "PGP keys or age recipients that encrypt the key shares, one for each share.",
            )
            .public(),
            Field::new(
                "backup",
                FieldKind::Boolean,
                "Back up the encrypted key shares at `rekey/backup`. Requires `pgp_keys`.",
            )
            .public(),
            Field::new(
                "require_verification",
                FieldKind::Boolean,
                "Keep the previous key shares valid until all holders have submitted the new ones to `rekey/verify`.",
            )
            .public(),
            crate::holders::nomination::HOLDERS,
            Field::new("replace", FieldKind::Text, "The name of a holder whom `holders` replaces. All others stay."),
            Field::inert("stored_shares", FieldKind::Integer, "0", "Automatic seals have a key of their own and store no shares."),
            STARTING_KEY,
        ],
        &[action(Operation::Write, CeremonyAction::RekeyStart)],
    )
    .guard(Guard::KeyHolder),
    Route::new(
        "rekey/init",
        "Cancels the rekey. The previous key shares stay valid.",
        &[CANCELLING_KEY, NONCE],
        &[action(Operation::Delete, CeremonyAction::RekeyCancel)],
    )
    .guard(Guard::KeyHolder),
    Route::new(
        "rekey/update",
        "Submits a key share for the rekey. At the threshold, returns the new key shares.",
        &[KEY, NONCE, WITHDRAW],
        &[action(Operation::Write, CeremonyAction::RekeyUpdate)],
    )
    .guard(Guard::Open),
    Route::new(
        "rekey/verify",
        "Shows the progress of rekey verification, or submits a new key share.",
        &[KEY, NONCE],
        &[
            action(Operation::Read, CeremonyAction::VerifyStatus),
            action(Operation::Write, CeremonyAction::VerifyUpdate),
        ],
    )
    .guard(Guard::Open),
    Route::new(
        "rekey/backup",
        "Returns or deletes the backup of the encrypted key shares of the last rekey.",
        &[],
        &[
            SysMethod::read(read_backup),
            SysMethod::delete(delete_backup),
        ],
    )
    .guard(Guard::Sudo),
    Route::new(
        "rekey/verify",
        "Restarts rekey verification.",
        &[CANCELLING_KEY],
        &[action(Operation::Delete, CeremonyAction::VerifyRestart)],
    )
    .guard(Guard::KeyHolder),
];

fn read_backup(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let backup = ctx.txn.load::<ShareBackup>(&ShareBackup::record())?;
    let Some(backup) = backup else {
        return Err(Refusal::Invalid("no backed-up keys found".to_owned()));
    };
    let (mut keys, mut keys_base64) = (Map::new(), Map::new());
    for (fingerprint, share) in &backup.shares {
        let bytes = hex::decode(share).map_err(|_| Refusal::Internal("backup of shares"))?;
        let base64 = Json::from(BASE64_STANDARD.encode(bytes));
        // One person can have several shares.
        for (list, share) in [(&mut keys, Json::from(share.as_str())), (&mut keys_base64, base64)] {
            let shares = list.entry(fingerprint.as_str()).or_insert_with(|| json!([]));
            shares.as_array_mut().into_iter().for_each(|shares| shares.push(share.clone()));
        }
    }
    Ok(Reply::doubled(json!({ "nonce": backup.nonce, "keys": keys, "keys_base64": keys_base64 })))
}

fn delete_backup(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    ctx.txn.delete(&ShareBackup::record())?;
    Ok(Reply::none())
}

/// Needs no state: clients that cannot XOR use it.
fn decode_token(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let text = |name| call.fields.text(name).unwrap_or_default();
    let (encoded, otp) = (text("encoded_token"), text("otp"));
    let decoded = BASE64_STANDARD_NO_PAD
        .decode(encoded)
        .or_else(|_| BASE64_STANDARD.decode(encoded))
        .map_err(|_| Refusal::field("encoded_token", "must be base64"))?;
    if decoded.len() != otp.len() {
        return Err(Refusal::field("otp", "has another length than the token"));
    }
    let token = xor(&decoded, otp.as_bytes());
    let token = std::str::from_utf8(&token)
        .map_err(|_| Refusal::field("otp", "does not belong to the token"))?;
    Ok(Reply::json(json!({ "token": token })))
}
