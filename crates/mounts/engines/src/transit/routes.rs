//! The routes of the transit engine.

use super::batch::{BATCH_INPUT, IV, NONCE, PARTIAL_FAILURE, SIGNATURE_CONTEXT};
use super::key::KEYS;
use super::{backup, certificates, encrypt, export, key_import, manage, rotation, sign};
use crate::support::fields::{
    duration, flag, in_path, inert, joined, number, refused, secret, text,
};
use crate::support::managed_keys::{MANAGED_KEY_ID, MANAGED_KEY_NAME};
use holdfast_contract::listing::{AFTER, LIMIT};
use holdfast_contract::{Field, FieldKind, Method, Route, Sensitivity};

/// An inert field whose value must not appear in audit records.
const fn inert_secret(name: &'static str, why: &'static str) -> Field {
    Field { sensitivity: Sensitivity::Sensitive, ..inert(name, FieldKind::Text, why) }
}

const NAME: Field = in_path("name", "Name of the key.");
const TYPE: Field = text(
    "type",
    "`aes256-gcm96` (default), `aes128-gcm96`, `chacha20-poly1305`, `xchacha20-poly1305`, `ed25519`, `ecdsa-p256`, `ecdsa-p384`, `ecdsa-p521`, `rsa-2048`, `rsa-3072`, `rsa-4096`, `hmac`, `ml-dsa`, or `managed_key` for one in a hardware security module.",
).one_of(&["aes256-gcm96", "aes128-gcm96", "chacha20-poly1305", "xchacha20-poly1305", "ed25519", "ecdsa-p256", "ecdsa-p384", "ecdsa-p521", "rsa-2048", "rsa-3072", "rsa-4096", "hmac", "ml-dsa", "managed_key"]);
const PARAMETER_SET: Field =
    text("parameter_set", "Parameter set for the type `ml-dsa`: `44`, `65` (default) or `87`.")
        .one_of(&["44", "65", "87"]);
const KEY_SIZE: Field =
    number("key_size", "Size in bytes for the type `hmac`: 32 (default) to 512.");
const DERIVED: Field =
    flag("derived", "Derive a separate key for each `context`, which requests must then contain.");
const CONVERGENT: Field = flag(
    "convergent_encryption",
    "Convergent encryption: equal plaintexts and contexts give equal ciphertexts, which reveals equal values. Requires `derived`.",
);
const EXPORTABLE: Field = flag("exportable", "Allow export of the key. Cannot be disabled again.");
const ALLOW_BACKUP: Field = flag(
    "allow_plaintext_backup",
    "Allow backups that contain the key as plaintext. Cannot be disabled again.",
);
const AUTO_ROTATE: Field = duration(
    "auto_rotate_period",
    "Time between automatic rotations: at least one hour, or 0 for none.",
);
const CONTEXT: Field = secret("context", "Context in base64. Required for derived keys.");
const ASSOCIATED: Field = secret(
    "associated_data",
    "Data in base64 that is authenticated but not encrypted. Decryption requires the same data.",
);
const KEY_VERSION: Field = number("key_version", "Version of the key; the latest by default.");
const PLAINTEXT: Field = secret("plaintext", "The data in base64.");
const CIPHERTEXT: Field = secret("ciphertext", "The ciphertext, which begins with `vault:v`.");
const INPUT: Field = secret("input", "The data in base64.");
const HASH_IN_PATH: Field = in_path("urlalgorithm", "The same as `hash_algorithm`, in the path.");
const HASH: Field = text(
    "hash_algorithm",
    "Hash function, such as `sha2-256` (default), `sha2-512` or `sha3-256`. Ed25519 and ML-DSA ignore it. With `none`, `prehashed` and `pkcs1v15`, the input is signed as it is.",
);
const HASH_OLD: Field = text("algorithm", "Older name of `hash_algorithm`.");
const PREHASHED: Field = flag("prehashed", "The input is already hashed; only for RSA and ECDSA.");
const PADDING: Field =
    text("signature_algorithm", "Padding for RSA: `pss` (default) or `pkcs1v15`.")
        .one_of(&["pss", "pkcs1v15"]);
const ENCODING: Field = text(
    "marshaling_algorithm",
    "Encoding of the signature: `asn1` (default), or `jws` for JSON Web Tokens.",
)
.one_of(&["asn1", "jws"]);
const SALT: Field = text(
    "salt_length",
    "Length of the salt for RSA-PSS: `auto` (default: the longest to sign, any usual one to verify), `hash` or a number of bytes.",
);
const SIGNATURE: Field = secret("signature", "The signature to verify.");
const HMAC: Field = secret("hmac", "The HMAC to verify.");
const WRAPPED: Field = secret(
    "ciphertext",
    "The key in base64: an AES-256 key that is encrypted with the wrapping key and RSA-OAEP, then the key itself, wrapped with AES-KWP.",
);
const PUBLIC_KEY: Field = secret("public_key", "A public key in PEM, in place of `ciphertext`.");
const HASH_FUNCTION: Field = text(
    "hash_function",
    "Hash function of RSA-OAEP: `SHA256` (default), `SHA1`, `SHA384` or `SHA512`.",
)
.one_of(&["SHA256", "SHA1", "SHA384", "SHA512"]);
const EXPORT_TYPE: Field = in_path(
    "type",
    "`encryption-key`, `signing-key`, `hmac-key`, `public-key` or `certificate-chain`.",
);
const VERSION: Field = in_path("version", "A version of the key, or `latest`.");
const FORMAT: Field = text("format", "`raw`, `der` or `pem`; depends on the type by default.");
const BACKUP: Field = secret("backup", "The output of the backup path.");
const FORCE: Field = flag("force", "Replace an existing key.");
const SOURCE: Field = in_path("source", "Name of the key to export.");
const DESTINATION: Field = in_path(
    "destination",
    "Name of the RSA key that encrypts it, usually the imported wrapping key of another server.",
);
const EXPORT_HASH: Field =
    text("hash", "Hash function of RSA-OAEP: `SHA256` (default), `SHA1`, `SHA384` or `SHA512`.")
        .one_of(&["SHA256", "SHA1", "SHA384", "SHA512"]);

const PADDING_SCHEME: Field =
    text("padding_scheme", "Padding for RSA: `oaep` (default) or `pkcs1v15`.")
        .one_of(&["oaep", "pkcs1v15"]);
const NO_HYBRID: &str =
    "Hybrid keys are not available; use an `ml-dsa` key beside a classical one.";
const NO_CMAC: &str = "CMAC is not available; use `hmac`.";
const SIGNATURE_FIELDS: [Field; 11] = [
    NAME,
    INPUT,
    CONTEXT,
    HASH,
    HASH_OLD,
    PREHASHED,
    PADDING,
    ENCODING,
    SALT,
    SIGNATURE_CONTEXT,
    BATCH_INPUT,
];
const VERIFY_FIELDS: [Field; 4] = [
    SIGNATURE,
    HMAC,
    refused("cmac", FieldKind::Text, NO_CMAC),
    refused("mac_length", FieldKind::Integer, NO_CMAC),
];

const SIGN: &[Method] = &[Method::query(sign::sign)];
const VERIFY: &[Method] = &[Method::query(sign::verify)];
const MAC: &[Method] = &[Method::query(sign::hmac)];
const EXPORT: &[Method] = &[Method::read(export::export)];
const EXPORT_WRAPPED: &[Method] = &[Method::read(key_import::export_wrapped)];
const RESTORE: &[Method] = &[Method::write(backup::restore)];

pub(super) static ROUTES: &[Route] = &[
    Route::new(
        "encrypt/{name}",
        "Encrypts data. Creates the key if it does not exist and policies allow `create`.",
        &[
            NAME,
            PLAINTEXT,
            CONTEXT,
            ASSOCIATED,
            KEY_VERSION,
            TYPE,
            PARAMETER_SET,
            CONVERGENT,
            PADDING_SCHEME,
            NONCE,
            IV,
            PARTIAL_FAILURE,
            BATCH_INPUT,
        ],
        &[Method::upsert(encrypt::encrypt)],
    )
    .exists(|ctx, call| KEYS.contains(ctx, call.param("name"))),
    Route::new(
        "decrypt/{name}",
        "Decrypts data.",
        &[
            NAME,
            CIPHERTEXT,
            CONTEXT,
            ASSOCIATED,
            PADDING_SCHEME,
            inert_secret("nonce", "The ciphertext contains its nonce."),
            PARTIAL_FAILURE,
            BATCH_INPUT,
        ],
        &[Method::query(encrypt::decrypt)],
    ),
    Route::new(
        "rewrap/{name}",
        "Rewraps a ciphertext with the latest key version, without returning the plaintext.",
        &[
            NAME,
            CIPHERTEXT,
            CONTEXT,
            ASSOCIATED,
            KEY_VERSION,
            NONCE,
            text(
                "encrypt_padding_scheme",
                "Padding of the new RSA ciphertext: `oaep` (default) or `pkcs1v15`.",
            )
            .one_of(&["oaep", "pkcs1v15"]),
            encrypt::DECRYPT_PADDING,
            BATCH_INPUT,
        ],
        &[Method::query(encrypt::rewrap)],
    ),
    Route::new(
        "datakey/{plaintext}/{name}",
        "Generates a data key. Returns it encrypted and, with `plaintext` in the path, as plaintext.",
        &[
            in_path("plaintext", "`plaintext` or `wrapped`."),
            NAME,
            CONTEXT,
            ASSOCIATED,
            KEY_VERSION,
            PADDING_SCHEME,
            NONCE,
            number("bits", "Size of the key: 128, 256 (default) or 512 bits."),
        ],
        &[Method::query(encrypt::data_key)],
    ),
    Route::new("sign/{name}", "Signs data.", joined![SIGNATURE_FIELDS, [KEY_VERSION]], SIGN)
        .repeatable(),
    Route::new(
        "sign/{name}/{urlalgorithm}",
        "Signs data with a hash function.",
        joined![SIGNATURE_FIELDS, [HASH_IN_PATH, KEY_VERSION]],
        SIGN,
    )
    .repeatable(),
    Route::new(
        "verify/{name}",
        "Verifies a signature or HMAC.",
        joined![SIGNATURE_FIELDS, VERIFY_FIELDS],
        VERIFY,
    ),
    Route::new(
        "verify/{name}/{urlalgorithm}",
        "Verifies a signature or HMAC with a hash function.",
        joined![SIGNATURE_FIELDS, VERIFY_FIELDS, [HASH_IN_PATH]],
        VERIFY,
    ),
    Route::new(
        "hmac/{name}",
        "Calculates an HMAC.",
        &[NAME, INPUT, HASH, HASH_OLD, KEY_VERSION, BATCH_INPUT],
        MAC,
    ),
    Route::new(
        "hmac/{name}/{urlalgorithm}",
        "Calculates an HMAC with a hash function.",
        &[NAME, HASH_IN_PATH, INPUT, HASH, HASH_OLD, KEY_VERSION, BATCH_INPUT],
        MAC,
    ),
    Route::new(
        "keys",
        "Lists the keys.",
        &[AFTER, LIMIT],
        &[Method::list(|ctx, call| KEYS.list(ctx, call))],
    ),
    Route::new(
        "keys/{name}",
        "Creates, reads and deletes a key.",
        &[
            NAME,
            TYPE,
            PARAMETER_SET,
            KEY_SIZE,
            DERIVED,
            CONVERGENT,
            EXPORTABLE,
            ALLOW_BACKUP,
            AUTO_ROTATE,
            CONTEXT,
            MANAGED_KEY_NAME,
            MANAGED_KEY_ID,
            refused("hybrid_key_type_ec", FieldKind::Text, NO_HYBRID),
            refused("hybrid_key_type_pqc", FieldKind::Text, NO_HYBRID),
        ],
        &[
            Method::read(manage::read),
            Method::write(manage::create),
            Method::delete(manage::delete),
        ],
    )
    .creates_only(),
    Route::new(
        "keys/{name}/config",
        "Changes the settings of a key.",
        &[
            NAME,
            number("min_decryption_version", "Lowest version that may decrypt or verify."),
            number(
                "min_encryption_version",
                "Lowest version that may encrypt or sign; 0 for any that exists.",
            ),
            flag("deletion_allowed", "Allow deletion of the key."),
            EXPORTABLE,
            ALLOW_BACKUP,
            AUTO_ROTATE,
        ],
        &[Method::write(manage::configure)],
    ),
    Route::new(
        "keys/{name}/rotate",
        "Rotates a key. The new version encrypts and signs; older ones can still decrypt and verify.",
        &[NAME, MANAGED_KEY_NAME, MANAGED_KEY_ID],
        &[Method::write(rotation::rotate)],
    ),
    Route::new(
        "keys/{name}/trim",
        "Deletes old versions of a key permanently.",
        &[NAME, number("min_available_version", "The lowest version to keep.")],
        &[Method::write(manage::trim)],
    ),
    Route::new(
        "keys/{name}/csr",
        "Creates a certificate signing request (CSR) for a version of a key.",
        &[
            NAME,
            number("version", "Version of the key; the latest by default."),
            secret("csr", "A CSR in PEM whose subject and extensions are copied; none by default."),
        ],
        &[Method::query(certificates::csr)],
    ),
    Route::new(
        "keys/{name}/set-certificate",
        "Stores the certificate chain of a version of a key.",
        &[
            NAME,
            number("version", "Version of the key; the latest by default."),
            secret("certificate_chain", "The key's certificate and then its issuers, in PEM.")
                .required(),
        ],
        &[Method::write(certificates::set_chain)],
    ),
    Route::new(
        "keys/{name}/soft-delete",
        "Disables a key until it is restored.",
        &[NAME],
        &[Method::delete(manage::soft_delete)],
    ),
    Route::new(
        "keys/{name}/soft-delete-restore",
        "Enables a key that was disabled with `soft-delete`.",
        &[NAME],
        &[Method::write(manage::soft_delete_restore)],
    ),
    Route::new(
        "wrapping_key",
        "Shows the RSA-4096 public key that encrypts keys for import.",
        &[],
        &[Method::generate(key_import::wrapping_key)],
    ),
    Route::new(
        "keys/{name}/import",
        "Imports a key.",
        &[
            NAME,
            WRAPPED,
            PUBLIC_KEY,
            HASH_FUNCTION,
            TYPE,
            DERIVED,
            CONVERGENT,
            EXPORTABLE,
            ALLOW_BACKUP,
            AUTO_ROTATE,
            flag("allow_rotation", "Allow rotation of the key."),
            inert_secret("context", "Importing derives no key."),
        ],
        &[Method::write(key_import::import)],
    ),
    Route::new(
        "keys/{name}/import_version",
        "Imports a new version of an imported key, or the private key of a version that has only a public one.",
        &[
            NAME,
            WRAPPED,
            PUBLIC_KEY,
            HASH_FUNCTION,
            number("version", "The version that gets the private key."),
        ],
        &[Method::write(key_import::import_version)],
    ),
    Route::new(
        "export/{type}/{name}",
        "Exports all versions of a key.",
        &[EXPORT_TYPE, NAME, FORMAT],
        EXPORT,
    ),
    Route::new(
        "export/{type}/{name}/{version}",
        "Exports a version of a key.",
        &[EXPORT_TYPE, NAME, VERSION, FORMAT],
        EXPORT,
    ),
    Route::new(
        "byok-export/{destination}/{source}",
        "Exports a key, encrypted for import into another server.",
        &[DESTINATION, SOURCE, EXPORT_HASH],
        EXPORT_WRAPPED,
    ),
    Route::new(
        "byok-export/{destination}/{source}/{version}",
        "Exports a version of a key, encrypted for import into another server.",
        &[DESTINATION, SOURCE, VERSION, EXPORT_HASH],
        EXPORT_WRAPPED,
    ),
    Route::new(
        "backup/{name}",
        "Returns a key with all versions as plaintext.",
        &[NAME],
        &[Method::generate(backup::backup)],
    ),
    Route::new(
        "restore",
        "Restores a key from a backup, also from one of Vault or OpenBao.",
        &[BACKUP, FORCE],
        RESTORE,
    ),
    Route::new(
        "restore/{name}",
        "Restores a key from a backup under another name.",
        &[NAME, BACKUP, FORCE],
        RESTORE,
    ),
    Route::new(
        "config/keys",
        "Reads and changes whether encryption creates keys.",
        &[flag("disable_upsert", "Refuse to encrypt with keys that do not exist.")],
        &[Method::read(manage::read_keys_config), Method::write(manage::write_keys_config)],
    ),
    Route::new(
        "cache-config",
        "Stores a cache size for clients that set one. It has no effect.",
        &[inert("size", FieldKind::Integer, "The cache needs no size. Must be 0 or at least 10.")],
        &[Method::read(manage::read_cache_config), Method::write(manage::write_cache_config)],
    ),
];
