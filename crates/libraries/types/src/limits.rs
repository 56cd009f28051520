//! Limits that several crates share, with compile-time checks that they fit together.
//! `docs/reference/limits.md` lists those that a user can meet.

/// Maximum length of a request path after `/v1/` in bytes.
pub const PATH_BYTES_MAX: usize = 4096;
/// Maximum number of components per request path.
pub const PATH_COMPONENTS_MAX: usize = 64;
/// Maximum size of an HTTP request body in bytes. Larger requests get status 413.
pub const BODY_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Maximum nesting depth of a JSON body.
pub const JSON_DEPTH_MAX: usize = 64;
/// Maximum number of values (object members and array elements) per JSON body.
pub const JSON_NODES_MAX: usize = 100_000;
/// Maximum size of a token header in bytes.
pub const TOKEN_BYTES_MAX: usize = 8 * 1024;
/// Maximum size in bytes of one storage entry, such as a secret, before encryption.
pub const RECORD_PLAINTEXT_BYTES_MAX: usize = 1024 * 1024;
/// Maximum size of a storage key in bytes, with all components encrypted and padded.
pub const KEY_BYTES_MAX: usize = 16 * 1024;
/// Maximum number of entries in the read set of a transaction.
pub const TXN_ASSERTS_MAX: usize = 4096;
/// Maximum number of writes per transaction.
pub const TXN_WRITES_MAX: usize = 4096;
/// Maximum size of an encoded transaction in bytes.
pub const TXN_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Number of transactions whose outcomes are kept. Also the most log entries between evaluating and applying a
/// transaction.
pub const DEDUPE_ENTRIES: u64 = 65_536;
/// Maximum number of nodes per cluster.
pub const NODES_MAX: usize = 31;
/// Maximum duration of a request in milliseconds.
pub const REQUEST_TIME_MS_MAX: u64 = 90_000;
/// Maximum number of attempts to commit a request that conflicts with concurrent transactions.
pub const TXN_ATTEMPTS_MAX: u32 = 16;
/// Maximum number of keys per page of a LIST or SCAN response.
pub const LIST_KEYS_MAX: usize = 100_000;
/// Maximum size in bytes of a frame between nodes, including snapshot chunks.
pub const PEER_FRAME_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Maximum size in bytes of a batch of log entries in one AppendEntries request.
pub const APPEND_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Maximum size of an ACL policy in bytes.
pub const POLICY_TEXT_BYTES_MAX: usize = 1023 * 1024;
/// Maximum number of `path` blocks per ACL policy.
pub const POLICY_PATHS_MAX: usize = 32_768;
/// Maximum number of policies per token.
pub const TOKEN_POLICIES_MAX: usize = 2048;
/// Maximum number of metadata entries per token.
pub const TOKEN_META_MAX: usize = 1024;
/// Maximum size of a token's metadata in bytes, keys and values together.
pub const TOKEN_META_BYTES_MAX: usize = 256 * 1024;
/// Maximum number of ancestors per token. All are read whenever the token is used.
pub const TOKEN_DEPTH_MAX: u16 = 64;
/// Maximum number of tokens revoked per transaction. Larger token trees take several.
pub const REVOKED_AT_ONCE_MAX: usize = 200;
/// Maximum number of writes for cubbyholes and leases per token revocation transaction.
pub const REVOKED_SECRETS_AT_ONCE_MAX: usize = 1000;
/// Maximum number of paths per request to `sys/capabilities`.
pub const CAPABILITY_PATHS_MAX: usize = 1000;
/// Maximum number of Shamir shares per key (GF(2⁸) has 255 non-zero elements).
pub const SHARES_MAX: u8 = 255;

const _: () = {
    assert!(
        RECORD_PLAINTEXT_BYTES_MAX * 2 <= TXN_BYTES_MAX,
        "a transaction can hold two full records"
    );
    assert!(TXN_BYTES_MAX * 2 <= PEER_FRAME_BYTES_MAX, "a forwarded transaction fits in a frame");
    assert!(
        APPEND_BYTES_MAX <= TXN_BYTES_MAX,
        "an append request is not larger than the largest entry"
    );
    assert!(
        POLICY_TEXT_BYTES_MAX + 1024 <= RECORD_PLAINTEXT_BYTES_MAX,
        "a policy fits in a record"
    );
    assert!(
        TOKEN_POLICIES_MAX * 2 <= TXN_ASSERTS_MAX,
        "a request can read all policies of its token"
    );
    assert!(
        REVOKED_AT_ONCE_MAX * 10 + REVOKED_SECRETS_AT_ONCE_MAX <= TXN_WRITES_MAX
            && REVOKED_SECRETS_AT_ONCE_MAX <= TXN_WRITES_MAX / 2,
        "revoking tokens fits in a transaction"
    );
    assert!(PATH_BYTES_MAX * 2 < KEY_BYTES_MAX, "the longest path fits in a stored key");
};
