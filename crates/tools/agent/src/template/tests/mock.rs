//! Answers the requests of the corpus as Vault does: KV version 2 at `secret/`, version 1 at `old/`.

use crate::login::Login;
use crate::sources::Sources;
use bytes::Bytes;
use holdfast_client::{Client, Token};
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};
use serde_json::{Map, Value as Json, json};
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) fn secrets() -> Map<String, Json> {
    serde_json::from_str(include_str!("../corpus/secrets.json")).unwrap()
}

/// Starts a mock, and returns sources that have read nothing from it yet.
pub(super) fn sources() -> Arc<Sources> {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let client = Client::builder().addr(format!("http://{}", listener.local_addr().unwrap()));
    let listener = tokio::net::TcpListener::from_std(listener).unwrap();
    let (sender, login) = Login::channel();
    sender.replace(&client.token(Token::new("root")).build().unwrap());
    tokio::spawn(async move {
        let _sender = sender;
        while let Ok((stream, _)) = listener.accept().await {
            let stream = TokioIo::new(stream);
            tokio::spawn(http1::Builder::new().serve_connection(stream, service_fn(serve)));
        }
    });
    Sources::new(login, None)
}

async fn serve(request: Request<Incoming>) -> http::Result<Response<Full<Bytes>>> {
    let (head, body) = request.into_parts();
    let body = serde_json::from_slice::<Json>(&body.collect().await.unwrap().to_bytes());
    let path = percent_decode_str(&head.uri.path()["/v1/".len()..]).decode_utf8_lossy();
    let lists = head.method == "LIST" || head.uri.query() == Some("list=true");
    let is_wrapped = head.headers.get("x-vault-wrap-ttl").is_some_and(|ttl| ttl == "5m");
    let answer = match &*path {
        _ if lists => keys(&path.replacen("secret/metadata", "secret", 1)),
        "sys/wrapping/wrap" if is_wrapped => {
            Some(json!({ "wrap_info": { "token": "hvs.wrapping", "ttl": 300 } }))
        }
        path if head.method == "GET" => read(path),
        path => write(path, &body.unwrap()),
    };
    let status = if answer.is_some() { 200 } else { 404 };
    let answer = answer.unwrap_or_else(|| json!({ "errors": [] }));
    Response::builder().status(status).body(answer.to_string().into())
}

fn keys(folder: &str) -> Option<Json> {
    let (all, folder) = (secrets(), format!("{}/", folder.trim_end_matches('/')));
    let names = all.keys().filter_map(|path| path.strip_prefix(&folder));
    let keys: BTreeSet<&str> = names.filter_map(|name| name.split_inclusive('/').next()).collect();
    (!keys.is_empty()).then(|| json!({ "data": { "keys": keys } }))
}

fn read(path: &str) -> Option<Json> {
    if let Some(path) = path.strip_prefix("sys/internal/ui/mounts/") {
        let mount = path.split('/').next()?;
        let version = ["old", "secret"].iter().position(|known| *known == mount)? + 1;
        let options = json!({ "version": version.to_string() });
        return Some(
            json!({ "data": { "path": format!("{mount}/"), "type": "kv", "options": options } }),
        );
    }
    let Some(name) = path.strip_prefix("secret/data/") else {
        let data = secrets().remove(path).filter(|_| path.starts_with("old/"))?;
        return Some(json!({ "data": data, "lease_duration": 2_764_800 }));
    };
    let metadata = json!({ "version": 1, "custom_metadata": null, "destroyed": false });
    let data = secrets().remove(&format!("secret/{name}"))?;
    Some(json!({ "data": { "data": data, "metadata": metadata } }))
}

fn write(path: &str, body: &Json) -> Option<Json> {
    match path {
        "secret/data/new" if body["data"].is_object() => Some(json!({ "data": { "version": 1 } })),
        "auth/token/create" => Some(json!({ "auth": {
            "client_token": "hvs.child",
            "accessor": "a".repeat(24),
            "policies": [body["policies"]],
            "metadata": null,
            "lease_duration": body["ttl"].as_str()?.parse::<u64>().ok()?,
            "renewable": true,
        }})),
        "pki/issue/web" => {
            let key = KeyPair::generate().unwrap();
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, body["common_name"].as_str()?);
            let certificate = params.self_signed(&key).unwrap().pem();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            let authority = params.self_signed(&key).unwrap().pem();
            Some(json!({ "data": {
                "certificate": certificate.trim(),
                "private_key": key.serialize_pem().trim(),
                "issuing_ca": authority.trim(),
                "ca_chain": [authority.trim()],
            }}))
        }
        _ => None,
    }
}
