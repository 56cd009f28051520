//! The protobuf messages of KV version 2. The tags from 400 are OpenBao's.

use crate::Error;
use prost::Message;
use std::collections::BTreeMap;

pub(super) fn decode<T: Message + Default>(bytes: &[u8]) -> Result<T, Error> {
    T::decode(bytes).map_err(|_| Error::Record("it is not a record of KV version 2".to_owned()))
}

/// A timestamp or a duration.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Time {
    #[prost(int64, tag = "1")]
    seconds: i64,
    #[prost(int32, tag = "2")]
    nanos: i32,
}

pub(super) fn nanos(time: Option<Time>) -> i64 {
    let Time { seconds, nanos } = time.unwrap_or_default();
    seconds.saturating_mul(1_000_000_000).saturating_add(nanos.into())
}

/// 0 if it is not set.
pub(super) fn millis(time: Option<Time>) -> u64 {
    let Time { seconds, nanos } = time.unwrap_or_default();
    let whole = seconds.saturating_mul(1000);
    u64::try_from(whole.saturating_add(i64::from(nanos / 1_000_000))).unwrap_or(0)
}

#[derive(Message)]
pub(super) struct Config {
    #[prost(uint32, tag = "1")]
    pub(super) max_versions: u32,
    #[prost(bool, tag = "2")]
    pub(super) cas_required: bool,
    #[prost(message, optional, tag = "3")]
    pub(super) delete_version_after: Option<Time>,
    #[prost(bool, tag = "400")]
    pub(super) metadata_cas_required: bool,
}

/// The upgrade from version 1, which new mounts have too.
#[derive(Message)]
pub(super) struct Upgrade {
    #[prost(message, optional, tag = "1")]
    pub(super) started: Option<Time>,
    #[prost(bool, tag = "2")]
    pub(super) done: bool,
}

#[derive(Message)]
pub(super) struct Metadata {
    #[prost(string, tag = "1")]
    pub(super) path: String,
    #[prost(btree_map = "uint64, message", tag = "2")]
    pub(super) versions: BTreeMap<u64, Version>,
    #[prost(uint64, tag = "3")]
    pub(super) current: u64,
    #[prost(uint64, tag = "4")]
    pub(super) oldest: u64,
    #[prost(message, optional, tag = "5")]
    pub(super) created: Option<Time>,
    #[prost(message, optional, tag = "6")]
    pub(super) updated: Option<Time>,
    #[prost(uint32, tag = "7")]
    pub(super) max_versions: u32,
    #[prost(bool, tag = "8")]
    pub(super) cas_required: bool,
    #[prost(message, optional, tag = "9")]
    pub(super) delete_version_after: Option<Time>,
    #[prost(btree_map = "string, string", tag = "10")]
    pub(super) custom: BTreeMap<String, String>,
    #[prost(message, optional, tag = "11")]
    pub(super) last_updated_by: Option<Author>,
    #[prost(bool, tag = "400")]
    pub(super) metadata_cas_required: bool,
    #[prost(uint64, tag = "401")]
    pub(super) metadata_version: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Version {
    #[prost(message, optional, tag = "1")]
    pub(super) created: Option<Time>,
    #[prost(message, optional, tag = "2")]
    pub(super) deletion: Option<Time>,
    #[prost(bool, tag = "3")]
    pub(super) destroyed: bool,
    #[prost(message, optional, tag = "4")]
    pub(super) created_by: Option<Author>,
    #[prost(message, optional, tag = "5")]
    pub(super) deleted_by: Option<Author>,
}

#[derive(Clone, PartialEq, Message, serde::Serialize)]
pub(super) struct Author {
    #[prost(string, tag = "1")]
    pub(super) actor: String,
    #[prost(string, tag = "2")]
    pub(super) operation: String,
    #[prost(string, tag = "3")]
    pub(super) entity_id: String,
    #[prost(string, tag = "4")]
    pub(super) client_id: String,
}

#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct Value {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) json: Vec<u8>,
}
