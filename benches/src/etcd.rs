//! A three-node etcd cluster as a [`Store`], over gRPC, with TLS for clients and peers.

use crate::report::{explain_failure, progress};
use crate::store::Store;
use holdfast_tests::{Process, free_port, until};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Certificate, Channel, ClientTlsConfig};
use tonic_prost::ProstCodec;

/// Number of gRPC channels, spread over the nodes. A single channel would limit the client.
const CHANNELS: usize = 6;

/// It keeps about as many versions as Holdfast.
const FLAGS: [&str; 8] = [
    "--cert-file=cert.pem",
    "--key-file=key.pem",
    "--peer-cert-file=cert.pem",
    "--peer-key-file=key.pem",
    "--peer-trusted-ca-file=ca.pem",
    "--auto-compaction-mode=revision",
    "--auto-compaction-retention=100000",
    "--log-level=error",
];

/// The fields of `etcdserverpb.PutRequest` that are used.
#[derive(Clone, PartialEq, prost::Message)]
struct Put {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

/// The fields of `etcdserverpb.RangeRequest` that are used. Reads are linearizable by default.
#[derive(Clone, PartialEq, prost::Message)]
struct Range {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
}

/// Any response; its fields are ignored.
#[derive(Clone, PartialEq, prost::Message)]
struct AnyResponse {}

async fn call<M: prost::Message + 'static>(
    channel: Channel,
    path: &'static str,
    message: M,
) -> bool {
    let mut grpc = Grpc::new(channel);
    if grpc.ready().await.inspect_err(explain_failure).is_err() {
        return false;
    }
    let codec: ProstCodec<M, AnyResponse> = ProstCodec::default();
    grpc.unary(tonic::Request::new(message), PathAndQuery::from_static(path), codec)
        .await
        .inspect_err(explain_failure)
        .is_ok()
}

/// A running cluster. It ends with the last copy.
#[derive(Clone)]
pub(crate) struct Etcd {
    channels: Vec<Channel>,
    processes: Arc<Vec<Process>>,
    _dir: Arc<TempDir>,
}

impl Etcd {
    pub(crate) async fn start(program: &Path) -> anyhow::Result<Self> {
        let dir = tempfile::Builder::new().prefix("holdfast-bench-etcd-").tempdir()?;
        let ca = certificates(dir.path())?;
        let (processes, ports) = start(program, dir.path())?;
        let mut channels = Vec::new();
        for index in 0..CHANNELS {
            let port = ports[index % ports.len()];
            let tls = ClientTlsConfig::new()
                .ca_certificate(Certificate::from_pem(&ca))
                .domain_name("localhost");
            let endpoint = Channel::from_shared(format!("https://127.0.0.1:{port}"))?;
            channels.push(endpoint.tls_config(tls)?.connect_lazy());
        }
        let etcd = Self { channels, processes: Arc::new(processes), _dir: Arc::new(dir) };
        progress("starting etcd; requests fail until it is ready");
        until("etcd to accept a write", Duration::from_secs(30), || {
            let sent = etcd.write(0, 0, "");
            async move { if sent.await { Ok(()) } else { Err("refused") } }
        })
        .await;
        Ok(etcd)
    }

    fn channel(&self, client: usize) -> Channel {
        self.channels[client % self.channels.len()].clone()
    }
}

impl Store for Etcd {
    async fn write(&self, client: usize, key: u64, value: &str) -> bool {
        let put =
            Put { key: format!("bench/{key}").into_bytes(), value: value.as_bytes().to_vec() };
        call(self.channel(client), "/etcdserverpb.KV/Put", put).await
    }

    async fn read(&self, client: usize, key: u64) -> bool {
        let key = format!("bench/{key}").into_bytes();
        let range = Range { key };
        call(self.channel(client), "/etcdserverpb.KV/Range", range).await
    }

    fn processes(&self) -> Vec<u32> {
        self.processes.iter().map(|node| node.0.id()).collect()
    }
}

/// Creates a CA and one certificate for clients and peers. Returns the CA certificate (PEM).
pub(crate) fn certificates(dir: &Path) -> anyhow::Result<String> {
    let mut authority = CertificateParams::new(Vec::new())?;
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let issuer = CertifiedIssuer::self_signed(
        authority,
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
    )?;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let leaf = CertificateParams::new(vec!["localhost".to_owned(), "127.0.0.1".to_owned()])?
        .signed_by(&key, &issuer)?;
    std::fs::write(dir.join("ca.pem"), issuer.pem())?;
    std::fs::write(dir.join("cert.pem"), leaf.pem())?;
    std::fs::write(dir.join("key.pem"), key.serialize_pem())?;
    Ok(issuer.pem())
}

fn start(program: &Path, dir: &Path) -> anyhow::Result<(Vec<Process>, Vec<u16>)> {
    let ports: Vec<(u16, u16)> = (0..3).map(|_| (free_port(), free_port())).collect();
    let initial: Vec<String> = ports
        .iter()
        .enumerate()
        .map(|(index, (_, peer))| format!("n{index}=https://127.0.0.1:{peer}"))
        .collect();
    let initial = initial.join(",");
    let mut children = Vec::new();
    for (index, (client, peer)) in ports.iter().enumerate() {
        let child = Command::new(program)
            .current_dir(dir)
            .args([
                format!("--name=n{index}"),
                format!("--data-dir=n{index}"),
                format!("--listen-client-urls=https://127.0.0.1:{client}"),
                format!("--advertise-client-urls=https://127.0.0.1:{client}"),
                format!("--listen-peer-urls=https://127.0.0.1:{peer}"),
                format!("--initial-advertise-peer-urls=https://127.0.0.1:{peer}"),
                format!("--initial-cluster={initial}"),
            ])
            .args(FLAGS)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        children.push(Process(child));
    }
    Ok((children, ports.into_iter().map(|(client, _)| client).collect()))
}
