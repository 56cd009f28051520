//! Azurite on loopback: Microsoft's emulator of Azure Blob Storage, which checks signatures. It has the container `backups`.

use crate::{Process, free_port, try_until};
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const ACCOUNT: &str = "holdfast";
/// The only key that it accepts.
pub(crate) const CREDENTIALS: (&str, &str) = ("AZURE_STORAGE_KEY", "a2V5IG9mIHRoZSB0ZXN0");

/// The server. It ends when this is dropped.
pub struct Azurite {
    _process: Process,
    http: reqwest::Client,
    /// The URL of the server, without the account.
    pub endpoint: String,
}

impl Azurite {
    /// Stores its data in this directory.
    ///
    /// # Errors
    /// If it has no container within a minute.
    pub async fn start(program: &Path, dir: &Path) -> anyhow::Result<Self> {
        std::fs::create_dir_all(dir)?;
        let (port, mut azurite) = (free_port(), Command::new(program));
        azurite.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        azurite.env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{}", CREDENTIALS.1)).current_dir(dir);
        azurite.args("--blobHost 127.0.0.1 --location . --silent --disableTelemetry --skipApiVersionCheck --blobPort".split(' '));
        azurite.arg(port.to_string());
        let _first_wins = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let server = Self {
            http: reqwest::Client::builder().no_proxy().build()?,
            _process: Process::start(azurite, &dir.join("log")),
            endpoint: format!("http://127.0.0.1:{port}"),
        };
        try_until("Azurite to start", Duration::from_secs(60), || {
            server.put("", "restype=container")
        })
        .await?;
        Ok(server)
    }

    /// Creates an empty file.
    pub async fn add_file(&self, name: &str) -> anyhow::Result<()> {
        self.put(&format!("/{}", name.replace('+', "%2B")), "").await
    }

    /// Signs the request itself, so that no code of Holdfast prepares the store.
    async fn put(&self, path: &str, query: &str) -> anyhow::Result<()> {
        let url =
            reqwest::Url::parse(&format!("{}/{ACCOUNT}/backups{path}?{query}", self.endpoint))?;
        let headers = [
            ("x-ms-blob-type", "BlockBlob"),
            ("x-ms-date", "Fri, 01 Jan 2027 00:00:00 GMT"),
            ("x-ms-version", "2023-11-03"),
        ];
        let mut signed = format!("PUT{}", "\n".repeat(12));
        signed.extend(headers.map(|(name, value)| format!("{name}:{value}\n")));
        signed += format!("/{ACCOUNT}{}\n{}", url.path(), query.replace('=', ":")).trim_end();
        let key = hmac::Key::new(hmac::HMAC_SHA256, &STANDARD.decode(CREDENTIALS.1)?);
        let signature = STANDARD.encode(hmac::sign(&key, signed.as_bytes()));
        let request = headers
            .iter()
            .fold(self.http.put(url), |request, (name, value)| request.header(*name, *value))
            .header("authorization", format!("SharedKey {ACCOUNT}:{signature}"));
        request.header("content-length", 0).send().await?.error_for_status()?;
        Ok(())
    }

    /// The settings of a schedule that saves to this folder of the container.
    #[must_use]
    pub fn schedule(&self, folder: &str) -> Value {
        json!({
            "storage_type": "azure-blob", "azure_account_name": ACCOUNT, "azure_container_name": "backups", "path_prefix": folder,
            "azure_endpoint": self.endpoint, "azure_auth_mode": "shared", "azure_account_key": CREDENTIALS.1,
        })
    }

    /// The location of this folder, for the CLI.
    #[must_use]
    pub fn location(folder: &str) -> String {
        format!("az://{ACCOUNT}/backups/{folder}")
    }
}
