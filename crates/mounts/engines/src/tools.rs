//! Random bytes and hashes, for the transit engine and `sys/tools`.

use crate::support::fields::{in_path, inert, number, secret, text};
use crate::transit::{base64, hash_of};
use data_encoding::{BASE64, HEXLOWER};
use holdfast_contract::{Call, Context, Field, FieldKind, Method, Refusal, Reply, Route};
use serde_json::json;
use zeroize::Zeroizing;

/// Maximum number of random bytes per request to transit or `sys/tools`.
const RANDOM_BYTES_MAX: usize = 128 * 1024;

const BYTES: Field = number("bytes", "Number of random bytes, up to 131,072; 32 by default.");
const FORMAT: Field = text("format", "Encoding: `base64` or `hex`.").one_of(&["base64", "hex"]);
const DRBG: Field = inert(
    "drbg",
    FieldKind::Text,
    "All bytes come from the platform's generator, which needs no DRBG to be fast.",
);
const INPUT: Field = secret("input", "The data in base64.");
const ALGORITHM: Field =
    text("algorithm", "Hash function, such as `sha2-256` (default), `sha2-512` or `sha3-256`.");
const IN_PATH: Field = in_path("urlalgorithm", "The same as `algorithm`, in the path.");
const SOURCE: Field = in_path(
    "source",
    "Number of bytes, or the source: `platform`. Others are not needed, because the platform's source is mixed from all.",
);
const URL_BYTES: Field = in_path("urlbytes", "The same as `bytes`, in the path.");

const RANDOM: &str = "Generates random bytes.";
const HASH: &str = "Hashes data.";

macro_rules! tools {
    ($prefix:literal) => {
        &[
            Route::new(
                concat!($prefix, "random"),
                RANDOM,
                &[BYTES, FORMAT, DRBG],
                &[Method::query(random)],
            ),
            Route::new(
                concat!($prefix, "random/{source}"),
                RANDOM,
                &[SOURCE, BYTES, FORMAT, DRBG],
                &[Method::query(random)],
            ),
            Route::new(
                concat!($prefix, "random/{source}/{urlbytes}"),
                RANDOM,
                &[SOURCE, URL_BYTES, BYTES, FORMAT, DRBG],
                &[Method::query(random)],
            ),
            Route::new(
                concat!($prefix, "hash"),
                HASH,
                &[INPUT, ALGORITHM, FORMAT],
                &[Method::query(hash)],
            ),
            Route::new(
                concat!($prefix, "hash/{urlalgorithm}"),
                HASH,
                &[IN_PATH, INPUT, ALGORITHM, FORMAT],
                &[Method::query(hash)],
            ),
        ]
    };
}

/// The routes in a mount.
pub(crate) static ROUTES: &[Route] = tools!("");
/// The routes below `sys/`.
pub static SYS_TOOLS: &[Route] = tools!("tools/");

fn encode(call: &Call, usual: &str, bytes: &[u8]) -> Result<String, Refusal> {
    let format = call.fields.text("format").filter(|format| !format.is_empty());
    match format.unwrap_or(usual) {
        "base64" => Ok(BASE64.encode(bytes)),
        "hex" => Ok(HEXLOWER.encode(bytes)),
        _ => Err(Refusal::field("format", "must be base64 or hex")),
    }
}

fn random(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (source, in_path) = (call.param("source"), call.param("urlbytes"));
    // The first parameter is a number if there is no source.
    let first = source.parse::<usize>().ok().filter(|_| in_path.is_empty());
    if first.is_none() && !matches!(source, "" | "platform" | "seal" | "all") {
        return Err(Refusal::field("source", "must be platform or a number of bytes"));
    }
    if !matches!(call.fields.text("drbg"), None | Some("" | "auto" | "hmacdrbg")) {
        return Err(Refusal::field("drbg", "must be auto or hmacdrbg"));
    }
    let given = call.fields.integer("bytes");
    let count = match (first, in_path) {
        (Some(count), _) => Some(count),
        (None, "") => usize::try_from(given.unwrap_or(32)).ok(),
        (None, text) => text.parse().ok(),
    };
    let count = count
        .filter(|count| (1..=RANDOM_BYTES_MAX).contains(count))
        .ok_or_else(|| Refusal::field("bytes", "must be 1 to 131072"))?;
    let mut bytes = Zeroizing::new(vec![0; count]);
    ctx.txn.fill_random(&mut bytes);
    let text = encode(call, "base64", &bytes)?;
    Ok(Reply::json(json!({ "random_bytes": text })))
}

fn hash(_: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let input = base64(call.fields.text("input").unwrap_or_default())
        .ok_or_else(|| Refusal::field("input", "must be base 64"))?;
    let sum = encode(call, "hex", &hash_of(call)?.digest(&input))?;
    Ok(Reply::json(json!({ "sum": sum })))
}
