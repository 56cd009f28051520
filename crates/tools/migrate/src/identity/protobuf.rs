//! The protobuf messages of Vault's identity store and login MFA.

use crate::Error;
use crate::view::View;
use prost::Message;
use std::collections::BTreeMap;

/// `None` if there is no such key.
pub(super) fn read<T: Message + Default>(view: &View<'_>, key: &str) -> Result<Option<T>, Error> {
    view.bytes(key)?.map(|bytes| decode(&bytes)).transpose()
}

fn decode<T: Message + Default>(bytes: &[u8]) -> Result<T, Error> {
    T::decode(bytes)
        .map_err(|_| Error::Record("it is not the expected protobuf message".to_owned()))
}

/// The messages in a bucket of Vault's storage packer.
pub(super) fn unpack<T: Message + Default>(
    view: &View<'_>,
    key: &str,
) -> Result<Vec<Result<T, Error>>, Error> {
    let bucket: Bucket = read(view, key)?.unwrap_or_default();
    // Performance secondaries cache entities among their local aliases.
    let items = bucket.items.into_iter().filter(|item| !item.id.ends_with(".tmp"));
    Ok(items.map(|item| decode(&item.message.unwrap_or_default().value)).collect())
}

pub(super) fn milliseconds(time: Option<Timestamp>) -> u64 {
    let time = time.unwrap_or_default();
    let ms = time.seconds.saturating_mul(1000).saturating_add(i64::from(time.nanos / 1_000_000));
    u64::try_from(ms).unwrap_or(0)
}

#[derive(Message)]
#[prost(skip_debug)]
struct Bucket {
    #[prost(message, repeated, tag = "2")]
    items: Vec<Item>,
}

#[derive(Message)]
#[prost(skip_debug)]
struct Item {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(message, optional, tag = "2")]
    message: Option<Any>,
}

#[derive(Message)]
#[prost(skip_debug)]
struct Any {
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(Clone, Copy, Message)]
pub(super) struct Timestamp {
    #[prost(int64, tag = "1")]
    seconds: i64,
    #[prost(int32, tag = "2")]
    nanos: i32,
}

#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct Entity {
    #[prost(message, repeated, tag = "1")]
    pub(super) aliases: Vec<Alias>,
    #[prost(string, tag = "2")]
    pub(super) id: String,
    #[prost(string, tag = "3")]
    pub(super) name: String,
    #[prost(btree_map = "string, string", tag = "4")]
    pub(super) metadata: BTreeMap<String, String>,
    #[prost(message, optional, tag = "5")]
    pub(super) created: Option<Timestamp>,
    #[prost(message, optional, tag = "6")]
    pub(super) updated: Option<Timestamp>,
    #[prost(string, repeated, tag = "7")]
    pub(super) merged: Vec<String>,
    #[prost(string, repeated, tag = "8")]
    pub(super) policies: Vec<String>,
    #[prost(btree_map = "string, message", tag = "10")]
    pub(super) mfa_secrets: BTreeMap<String, Enrollment>,
    #[prost(bool, tag = "11")]
    pub(super) disabled: bool,
    #[prost(string, tag = "12")]
    pub(super) namespace_id: String,
    #[prost(string, tag = "13")]
    pub(super) external_id: String,
}

#[derive(Message)]
pub(super) struct LocalAliases {
    #[prost(message, repeated, tag = "1")]
    pub(super) aliases: Vec<Alias>,
}

#[derive(Message)]
pub(super) struct Alias {
    #[prost(string, tag = "1")]
    pub(super) id: String,
    #[prost(string, tag = "2")]
    pub(super) canonical_id: String,
    #[prost(string, tag = "4")]
    pub(super) mount_accessor: String,
    #[prost(btree_map = "string, string", tag = "6")]
    pub(super) metadata: BTreeMap<String, String>,
    #[prost(string, tag = "7")]
    pub(super) name: String,
    #[prost(message, optional, tag = "8")]
    pub(super) created: Option<Timestamp>,
    #[prost(message, optional, tag = "9")]
    pub(super) updated: Option<Timestamp>,
    #[prost(btree_map = "string, string", tag = "12")]
    pub(super) custom_metadata: BTreeMap<String, String>,
    #[prost(string, tag = "16")]
    pub(super) external_id: String,
    #[prost(string, tag = "17")]
    pub(super) issuer: String,
}

#[derive(Message)]
pub(super) struct Group {
    #[prost(string, tag = "1")]
    pub(super) id: String,
    #[prost(string, tag = "2")]
    pub(super) name: String,
    #[prost(string, repeated, tag = "3")]
    pub(super) policies: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    pub(super) parents: Vec<String>,
    #[prost(string, repeated, tag = "5")]
    pub(super) members: Vec<String>,
    #[prost(btree_map = "string, string", tag = "6")]
    pub(super) metadata: BTreeMap<String, String>,
    #[prost(message, optional, tag = "7")]
    pub(super) created: Option<Timestamp>,
    #[prost(message, optional, tag = "8")]
    pub(super) updated: Option<Timestamp>,
    #[prost(uint64, tag = "9")]
    pub(super) modify_index: u64,
    #[prost(message, optional, tag = "11")]
    pub(super) alias: Option<Alias>,
    #[prost(string, tag = "12")]
    pub(super) kind: String,
    #[prost(string, tag = "13")]
    pub(super) namespace_id: String,
}

#[derive(PartialEq, Message)]
#[prost(skip_debug)]
pub(super) struct Enrollment {
    #[prost(message, optional, tag = "2")]
    pub(super) totp: Option<TotpKey>,
}

#[derive(PartialEq, Message)]
#[prost(skip_debug)]
pub(super) struct TotpKey {
    #[prost(string, tag = "1")]
    pub(super) issuer: String,
    #[prost(uint32, tag = "2")]
    pub(super) period: u32,
    #[prost(int32, tag = "3")]
    pub(super) algorithm: i32,
    #[prost(int32, tag = "4")]
    pub(super) digits: i32,
    #[prost(uint32, tag = "5")]
    pub(super) skew: u32,
    #[prost(string, tag = "8")]
    pub(super) account: String,
    #[prost(string, tag = "9")]
    pub(super) key: String,
}

#[derive(Message)]
pub(super) struct Method {
    #[prost(string, tag = "1")]
    pub(super) kind: String,
    #[prost(string, tag = "2")]
    pub(super) name: String,
    #[prost(message, optional, tag = "6")]
    pub(super) totp: Option<TotpSettings>,
    #[prost(string, tag = "10")]
    pub(super) namespace_id: String,
}

#[derive(Message)]
pub(super) struct TotpSettings {
    #[prost(string, tag = "1")]
    pub(super) issuer: String,
    #[prost(uint32, tag = "2")]
    pub(super) period: u32,
    #[prost(int32, tag = "3")]
    pub(super) algorithm: i32,
    #[prost(int32, tag = "4")]
    pub(super) digits: i32,
    #[prost(uint32, tag = "5")]
    pub(super) skew: u32,
    #[prost(uint32, tag = "6")]
    pub(super) key_size: u32,
    #[prost(int32, tag = "7")]
    pub(super) qr_size: i32,
    #[prost(uint32, tag = "8")]
    pub(super) max_validation_attempts: u32,
}

#[derive(Message)]
pub(super) struct Enforcement {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, tag = "2")]
    pub(super) namespace_id: String,
    #[prost(string, repeated, tag = "3")]
    pub(super) methods: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    pub(super) accessors: Vec<String>,
    #[prost(string, repeated, tag = "5")]
    pub(super) kinds: Vec<String>,
    #[prost(string, repeated, tag = "6")]
    pub(super) groups: Vec<String>,
    #[prost(string, repeated, tag = "7")]
    pub(super) entities: Vec<String>,
    #[prost(string, tag = "8")]
    pub(super) id: String,
}
