//! TLS, and plain HTTP on loopback addresses.

use crate::scripted::{Scripted, client, serve};
use holdfast_api::{
    BindError, ClientCerts, Limits, Listener, ListenerOptions, Security, TlsFiles, TrustedProxies,
};
use std::path::Path;
use std::sync::Arc;

pub(crate) struct Made {
    pub(crate) files: TlsFiles,
    pub(crate) cert_pem: String,
}

pub(crate) fn certificate(folder: &Path) -> Made {
    let made =
        rcgen::generate_simple_self_signed(vec!["localhost".to_owned(), "127.0.0.1".to_owned()])
            .unwrap();
    let files = TlsFiles {
        cert_file: folder.join("cert.pem"),
        key_file: folder.join("key.pem"),
        clients: ClientCerts::Optional,
    };
    let cert_pem = made.cert.pem();
    std::fs::write(&files.cert_file, &cert_pem).unwrap();
    std::fs::write(&files.key_file, made.signing_key.serialize_pem()).unwrap();
    Made { files, cert_pem }
}

async fn refused(addr: &str, security: Security) -> String {
    let options = ListenerOptions {
        addr: addr.parse().unwrap(),
        security,
        limits: Limits::default(),
        proxies: TrustedProxies::default(),
    };
    let Err(error) = Listener::bind(options).await else { panic!("it listens on {addr}") };
    let mut text = error.to_string();
    let mut cause: &dyn std::error::Error = &error;
    while let Some(next) = cause.source() {
        text = format!("{text}: {next}");
        cause = next;
    }
    text
}

#[tokio::test]
async fn http1_and_http2_work_over_tls() {
    drop(client());
    let folder = tempfile::tempdir().unwrap();
    let made = certificate(folder.path());
    let served =
        serve(Arc::new(Scripted::default()), Security::Tls(made.files), Limits::default()).await;
    let root = reqwest::Certificate::from_pem(made.cert_pem.as_bytes()).unwrap();
    let builder = || reqwest::Client::builder().no_proxy().tls_certs_only([root.clone()]);
    let url = format!("https://127.0.0.1:{}/v1/a", served.addr.port());
    let two = builder().build().unwrap().get(&url).send().await.unwrap();
    assert_eq!((two.version(), two.status().as_u16()), (reqwest::Version::HTTP_2, 200));
    let one = builder().http1_only().build().unwrap().get(&url).send().await.unwrap();
    assert_eq!((one.version(), one.status().as_u16()), (reqwest::Version::HTTP_11, 200));
    // Plain HTTP on the same port is not answered.
    assert!(client().get(served.url("/v1/a")).send().await.is_err());
}

#[tokio::test]
async fn new_connections_use_a_renewed_certificate() {
    drop(client());
    let folder = tempfile::tempdir().unwrap();
    let files = certificate(folder.path()).files;
    let addr = "127.0.0.1:0".parse().unwrap();
    let options = ListenerOptions {
        addr,
        security: Security::Tls(files.clone()),
        limits: Limits::default(),
        proxies: TrustedProxies::default(),
    };
    let listener = Listener::bind(options).await.unwrap();
    let (url, tls) = (format!("https://{}/v1/a", listener.local_addr()), listener.tls().unwrap());
    let serving =
        tokio::spawn(listener.serve(Arc::new(Scripted::default()), std::future::pending::<()>()));
    let renewed = certificate(folder.path()).cert_pem;
    let root = reqwest::Certificate::from_pem(renewed.as_bytes()).unwrap();
    // Each request opens a new connection.
    let builder = reqwest::Client::builder().no_proxy().pool_max_idle_per_host(0);
    let trusting = builder.tls_certs_only([root]).build().unwrap();
    assert!(trusting.get(&url).send().await.is_err());
    tls.reload(&files).unwrap();
    assert_eq!(trusting.get(&url).send().await.unwrap().status(), 200);
    // A file that cannot be used changes nothing.
    std::fs::write(&files.cert_file, "x").unwrap();
    assert!(tls.reload(&files).is_err());
    assert_eq!(trusting.get(&url).send().await.unwrap().status(), 200);
    serving.abort();
}

#[tokio::test]
async fn plain_http_requires_a_loopback_address() {
    let addr = "0.0.0.0:0".parse().unwrap();
    let options = ListenerOptions {
        addr,
        security: Security::PlainLoopback,
        limits: Limits::default(),
        proxies: TrustedProxies::default(),
    };
    assert!(matches!(Listener::bind(options).await, Err(BindError::PlainOffLoopback(_))));
}

#[tokio::test]
async fn tls_error_names_the_file() {
    let folder = tempfile::tempdir().unwrap();
    let files = certificate(folder.path()).files;
    let other = tempfile::tempdir().unwrap();
    let others = certificate(other.path()).files;
    let absent = TlsFiles { cert_file: folder.path().join("none.pem"), ..files.clone() };
    assert!(refused("127.0.0.1:0", Security::Tls(absent)).await.contains("none.pem"));
    let swapped = TlsFiles { key_file: files.cert_file.clone(), ..files.clone() };
    assert!(
        refused("127.0.0.1:0", Security::Tls(swapped))
            .await
            .contains("cert.pem contains no usable PEM private key")
    );
    let mixed = TlsFiles { key_file: others.key_file, ..files.clone() };
    assert!(refused("127.0.0.1:0", Security::Tls(mixed)).await.contains("cannot be used together"));
}

#[tokio::test]
async fn bind_error_names_the_address() {
    let served =
        serve(Arc::new(Scripted::default()), Security::PlainLoopback, Limits::default()).await;
    let text = refused(&served.addr.to_string(), Security::PlainLoopback).await;
    assert!(text.contains(&served.addr.to_string()), "{text}");
}
