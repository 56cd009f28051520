//! KV version 2: get, put, list, delete.

use super::call::{Call, execute, flag, malformed, number, split, text};
use super::failure::status_of;
use crate::body::json_object;
use crate::dispatch::Dispatch;
use holdfast_contract::{Operation, Refusal};
use holdfast_proto::v1::{
    DeleteRequest, DeleteResponse, GetRequest, GetResponse, ListRequest, ListResponse, PutRequest,
    PutResponse, VersionMetadata, kv_v2_server,
};
use holdfast_types::CanonPath;
use serde_json::{Map, Value as Json, json};
use std::sync::Arc;
use tonic::{Request, Response, Status};

pub(super) struct KvV2(pub(super) Arc<Dispatch>);

#[tonic::async_trait]
impl kv_v2_server::KvV2 for KvV2 {
    async fn get(&self, request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        let (caller, wanted) = split(request);
        let mut call = at(Operation::Read, &wanted.mount, "data", &wanted.path)?;
        if wanted.version > 0 {
            call = call.query("version", wanted.version.to_string());
        }
        call.consistency = wanted.consistency;
        let mut outcome = execute(&self.0, &caller, call).await?;
        // A deleted version is answered with its metadata.
        if let Err(Refusal::Gone(data)) = &mut outcome.result {
            let data = std::mem::take(data);
            return get_response(&data, outcome.index).map(Response::new);
        }
        let (data, index) = outcome.data()?;
        get_response(&data, index).map(Response::new)
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        let (caller, wanted) = split(request);
        let secret = json_object(wanted.data_json.as_bytes())
            .map_err(|why| status_of(&in_field("data_json", &why)))?;
        let mut call = at(Operation::Write, &wanted.mount, "data", &wanted.path)?;
        call.body.insert("data".to_owned(), Json::Object(secret));
        if let Some(cas) = wanted.cas {
            call.body.insert("options".to_owned(), json!({ "cas": cas }));
        }
        let (data, index) = execute(&self.0, &caller, call).await?.data()?;
        Ok(Response::new(PutResponse { metadata: Some(metadata(&data)), index }))
    }

    async fn list(&self, request: Request<ListRequest>) -> Result<Response<ListResponse>, Status> {
        let (caller, wanted) = split(request);
        let mut call = at(Operation::List, &wanted.mount, "metadata", &wanted.path)?;
        if !wanted.after.is_empty() {
            call = call.query("after", wanted.after);
        }
        if wanted.limit > 0 {
            call = call.query("limit", wanted.limit.to_string());
        }
        call.consistency = wanted.consistency;
        let (data, index) = execute(&self.0, &caller, call).await?.data()?;
        let keys = data.get("keys").and_then(Json::as_array).ok_or_else(malformed)?;
        let keys = keys.iter().filter_map(Json::as_str).map(str::to_owned).collect();
        Ok(Response::new(ListResponse { keys, index }))
    }

    async fn delete(
        &self,
        request: Request<DeleteRequest>,
    ) -> Result<Response<DeleteResponse>, Status> {
        let (caller, wanted) = split(request);
        let call = if wanted.versions.is_empty() {
            at(Operation::Delete, &wanted.mount, "data", &wanted.path)?
        } else {
            let mut call = at(Operation::Write, &wanted.mount, "delete", &wanted.path)?;
            call.body.insert("versions".to_owned(), Json::from(wanted.versions));
            call
        };
        let (_, index) = execute(&self.0, &caller, call).await?.data()?;
        Ok(Response::new(DeleteResponse { index }))
    }
}

/// A call of a secret's route. Its path is parsed after mount and path are joined, so neither can leave the mount.
fn at(operation: Operation, mount: &str, kind: &str, path: &str) -> Result<Call, Status> {
    let mount = mount.trim_matches('/');
    if mount.is_empty() {
        return Err(status_of(&Refusal::field("mount", "is required")));
    }
    if path.is_empty() && kind != "metadata" {
        return Err(status_of(&Refusal::field("path", "is required")));
    }
    let path =
        if path.is_empty() { format!("{mount}/{kind}") } else { format!("{mount}/{kind}/{path}") };
    let mount = CanonPath::parse(mount)
        .map_err(|why| status_of(&Refusal::field("mount", &why.to_string())))?;
    Ok(Call {
        kv_v2_mount_components: Some(mount.components().count().try_into().unwrap_or(u16::MAX)),
        ..Call::new(operation, path)
    })
}

fn in_field(name: &str, why: &Refusal) -> Refusal {
    Refusal::field(name, &why.to_string())
}

fn get_response(data: &Map<String, Json>, index: u64) -> Result<GetResponse, Status> {
    let known = data.get("metadata").and_then(Json::as_object).ok_or_else(malformed)?;
    let secret = data.get("data").filter(|secret| !secret.is_null()).map(Json::to_string);
    Ok(GetResponse { data_json: secret, metadata: Some(metadata(known)), index })
}

fn metadata(data: &Map<String, Json>) -> VersionMetadata {
    let custom = data.get("custom_metadata").and_then(Json::as_object);
    VersionMetadata {
        version: number(data, "version"),
        created_time: text(data, "created_time"),
        deletion_time: text(data, "deletion_time"),
        destroyed: flag(data, "destroyed"),
        custom_metadata: custom
            .into_iter()
            .flatten()
            .filter_map(|(key, value)| value.as_str().map(|value| (key.clone(), value.to_owned())))
            .collect(),
    }
}
