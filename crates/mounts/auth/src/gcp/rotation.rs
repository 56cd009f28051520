//! `config/rotate-root`: replaces the method's key with one that only this cluster knows.
//!
//! Each step is a transaction: generate the key, upload and try it, delete the old one. After an
//! interruption, the next request continues with the same step.

use super::config::CONFIG;
use crate::requests::invalid;
use holdfast_connectors::google::ServiceAccount;
use holdfast_connectors::http::Error;
use holdfast_contract::{
    BoxFuture, Call, Context, Lookup, LookupError, Method, Refusal, Reply, Route, Work,
};
use holdfast_keys::{KeyType, PrivateKey};
use rcgen::{CertificateParams, KeyPair};
use serde_json::json;
use zeroize::Zeroizing;

pub(super) static ROUTES: &[Route] = &[Route::new(
    "config/rotate-root",
    "Replaces the service account key in `config`. The organization must allow key uploads.",
    &[],
    &[Method::write(rotate_root)],
)];

#[derive(Clone, PartialEq)]
struct Generate;

impl Lookup for Generate {
    type Answer = PrivateKey;
    const WORK: Work = Work::Cpu;

    fn run(&self) -> BoxFuture<'_, Result<PrivateKey, LookupError>> {
        Box::pin(async {
            // RSA keys use the randomness of the library.
            let key = PrivateKey::generate(KeyType::Rsa2048, &mut |_: &mut [u8]| {});
            key.map_err(LookupError::failed)
        })
    }
}

/// Uploads the public part of a key in PEM. The answer is its ID.
#[derive(Clone, PartialEq)]
struct Upload {
    by: ServiceAccount,
    email: String,
    key: Zeroizing<String>,
}

impl Lookup for Upload {
    type Answer = String;
    const WORK: Work = Work::Change;

    fn run(&self) -> BoxFuture<'_, Result<String, LookupError>> {
        Box::pin(async {
            let certificate = certificate(&self.key).map_err(LookupError::failed)?;
            let client = self.by.client().await.map_err(LookupError::failed)?;
            client.upload_key(&self.email, &certificate).await.map_err(LookupError::failed)
        })
    }
}

/// Google takes a public key only in a certificate.
fn certificate(key_pem: &str) -> Result<String, rcgen::Error> {
    let key = KeyPair::from_pem(key_pem)?;
    Ok(CertificateParams::default().self_signed(&key)?.pem())
}

/// Waits until Google accepts the account's key.
#[derive(Clone, PartialEq)]
struct Accepted(ServiceAccount);

impl Lookup for Accepted {
    type Answer = ();
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<(), LookupError>> {
        Box::pin(async { self.0.accepted().await.map_err(LookupError::failed) })
    }
}

/// Deletes a key of the account, if it exists.
#[derive(Clone, PartialEq)]
struct Delete {
    by: ServiceAccount,
    project: String,
    id: String,
}

impl Delete {
    async fn send(&self) -> Result<(), Error> {
        self.by.client().await?.delete_own_key(&self.project, &self.id).await
    }
}

impl Lookup for Delete {
    type Answer = ();
    const WORK: Work = Work::Change;

    fn run(&self) -> BoxFuture<'_, Result<(), LookupError>> {
        Box::pin(async { self.send().await.map_err(LookupError::failed) })
    }
}

fn rotate_root(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let mut config = CONFIG.draft(ctx)?;
    let endpoint = config.endpoint("iam").to_owned();
    let Some(own) = &mut config.credentials else {
        return Err(invalid(
            "configuration does not have credentials, so there is no key to rotate",
        ));
    };
    let by = own.account(&endpoint)?;
    ctx.allow_changes();
    let reply = if !own.old_key_id.is_empty() {
        let (project, id) = (own.project.clone(), std::mem::take(&mut own.old_key_id));
        ctx.lookup(&Delete { by, project, id })?;
        Reply::json(json!({ "private_key_id": own.key_id }))
    } else if let Some(next) = own.next_key.take() {
        let (email, key) = (own.email.clone(), next.pkcs8_pem());
        let id = ctx.lookup(&Upload { by, email, key })?;
        own.old_key_id = std::mem::replace(&mut own.key_id, String::clone(&id));
        own.key = next;
        ctx.lookup(&Accepted(own.account(&endpoint)?))?;
        Reply::again()
    } else {
        let key = ctx.lookup(&Generate)?;
        own.next_key = Some(PrivateKey::clone(&key));
        Reply::again()
    };
    CONFIG.store(ctx, &config)?;
    Ok(reply)
}
