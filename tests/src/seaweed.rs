//! SeaweedFS on loopback: an S3-compatible server that checks signatures. It has the bucket `backups`.

use crate::{Process, free_port, try_until};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

/// The only credentials that it accepts.
pub(crate) const CREDENTIALS: [(&str, &str); 2] =
    [("AWS_ACCESS_KEY_ID", "backup"), ("AWS_SECRET_ACCESS_KEY", "secret of the test")];

/// The server. It ends when this is dropped.
pub struct Seaweed {
    pub process: Process,
    /// The URL of its S3 API.
    pub endpoint: String,
    filer: String,
    http: reqwest::Client,
    _dir: TempDir,
}

impl Seaweed {
    /// # Errors
    /// If it stores no file within two minutes.
    pub async fn start(program: &Path) -> anyhow::Result<Self> {
        let (dir, mut weed) = (tempfile::tempdir()?, Command::new(program));
        weed.env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
            .envs(CREDENTIALS)
            .env("TMPDIR", dir.path())
            .current_dir(&dir);
        weed.args("server -s3 -dir=. -ip=127.0.0.1 -master.peers=none -master.telemetry=false -master.volumeSizeLimitMB=1024 -volume.max=64 -s3.port.iceberg=0 -s3.localSocket=s3.sock -filer.localSocket=filer.sock".split(' '));
        let [_, _, filer, endpoint] = ["master", "volume", "filer", "s3"].map(|part| {
            let port = free_port();
            weed.args([
                format!("-{part}.port={port}"),
                format!("-{part}.port.grpc={}", free_port()),
            ]);
            format!("http://127.0.0.1:{port}")
        });
        let _first_wins = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let server = Self {
            process: Process::start(weed, &dir.path().join("log")),
            http: reqwest::Client::builder().no_proxy().build()?,
            endpoint,
            filer,
            _dir: dir,
        };
        try_until("SeaweedFS to start", Duration::from_secs(120), || async {
            server.http.get(&server.endpoint).send().await?;
            server.send(reqwest::Method::PUT, "started").await
        })
        .await?;
        Ok(server)
    }

    /// Creates, reads or deletes an object of one byte, bypassing the S3 API.
    pub async fn send(&self, method: reqwest::Method, name: &str) -> reqwest::Result<()> {
        let request = self.http.request(method, format!("{}/buckets/backups/{name}", self.filer));
        request.body("x").send().await?.error_for_status().map(drop)
    }

    /// The settings of a schedule that saves to this folder of the bucket.
    #[must_use]
    pub fn schedule(&self, folder: &str) -> Value {
        json!({
            "storage_type": "aws-s3", "aws_s3_bucket": "backups", "path_prefix": folder, "aws_s3_endpoint": self.endpoint,
            "aws_access_key_id": CREDENTIALS[0].1, "aws_secret_access_key": CREDENTIALS[1].1,
        })
    }
}
