//! What a node with a bootstrap folder knows, stores and tells others.

use super::settings::with_settings;
use crate::config::Config;
use crate::node_dir::{NodeDir, SetupError};
use futures::future::BoxFuture;
use holdfast_barrier::{Environment as _, SystemEnvironment};
use holdfast_bootstrap::{
    BootstrapKey, Claim, EndorsedCa, Folder, FormingStatus, KEY_FILE, NodeAddress, SetupAttempt,
    Stage,
};
use holdfast_contract::Refusal;
use holdfast_core::forming::{BootstrapDesk, FounderRequest};
use holdfast_transport::CertificateRequest;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use zeroize::Zeroizing;

const RECORD_FILE: &str = "bootstrap.json";
/// Maximum age of the proof that a listed node is empty, when the first node creates the cluster.
const PROOF_AGE_MAX: Duration = Duration::from_secs(5);

/// Applies the setup of a folder. It blocks.
pub type ApplySetup = fn(&SetupAttempt<'_>) -> Result<(), String>;

/// A step that uses the folder's content.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FormingStep {
    Initialize,
    BeginSetup,
    /// After it, the setup is not attempted again.
    EndSetup,
}

/// For a folder that is a copy, which can be out of date.
pub trait FormingGate: Send + Sync {
    /// An error stops the step until the next attempt.
    fn pass(&self, step: FormingStep) -> BoxFuture<'_, Result<(), String>>;
}

/// The flags of a node with a bootstrap folder.
pub struct FounderOptions {
    pub address: NodeAddress,
    /// Empty for that in the bootstrap file.
    pub region: String,
    pub tls_names: Vec<String>,
    /// The files of a client certificate and its key, for nodes that require one.
    pub identity: Vec<PathBuf>,
    /// See [`crate::JoinOptions::api_authorities`].
    pub api_authorities: String,
    pub apply: ApplySetup,
    pub gate: Option<Box<dyn FormingGate>>,
    /// Adapts what the node waits for to where it runs.
    pub reword: fn(String) -> String,
}

/// The content of `bootstrap.json`. It has a private key, so there is no `Debug`.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    /// The CA that this node has created, or to which it has given its promise.
    pub(super) ca: Option<EndorsedCa>,
    pub(super) is_creator: bool,
    /// The key with which this node joins, until it has.
    pub(super) key_pem: Option<String>,
    /// On the creator: the nodes that it will invite.
    pub(super) guests: Vec<Guest>,
    /// Whether they are invited after a restore too.
    pub(super) is_for_restore: bool,
    /// The folder's settings in this node's configuration, as TOML.
    pub(super) settings: String,
    /// Whether this node has nothing left to do for the folder.
    pub(super) is_done: bool,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Guest {
    pub(super) address: String,
    pub(super) public_key: Vec<u8>,
    /// It admits only that key.
    pub(super) invitation: Option<String>,
}

#[derive(Default)]
pub(super) struct Progress {
    waits_for: Option<String>,
    /// By address: when the last proof arrived, and for which key.
    proofs: BTreeMap<String, (Instant, Vec<u8>)>,
    pub(super) collects_proofs: bool,
    pub(super) accepts_restore: bool,
    pub(super) defers_holders: bool,
}

/// A node with a bootstrap folder.
pub struct Founder {
    pub(super) folder: Arc<Folder>,
    pub(super) dir: NodeDir,
    pub(super) options: FounderOptions,
    pub(super) progress: Mutex<Progress>,
    record: Mutex<Record>,
    nonce: String,
}

impl NodeDir {
    fn bootstrap_record(&self) -> Result<Option<Record>, SetupError> {
        let file = self.file(RECORD_FILE);
        match std::fs::read(&file).map(Zeroizing::new) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            text => self.at(&file, text.and_then(|text| Ok(serde_json::from_slice(&text)?))),
        }
    }

    /// Whether the node still needs its bootstrap folder.
    pub fn is_forming(&self) -> Result<bool, SetupError> {
        Ok(self.bootstrap_record()?.is_some_and(|record| !record.is_done))
    }
}

pub(crate) fn private_key(folder: &Folder) -> Result<BootstrapKey, String> {
    let (file, key) = (folder.path.join(KEY_FILE), folder.key().map_err(|why| why.to_string())?);
    if std::fs::metadata(&file).is_ok_and(|file| !holdfast_text::is_private(&file)) {
        return Err(format!("{0}: can be read by others; run: chmod 600 {0}", file.display()));
    }
    Ok(key)
}

/// The time until the bootstrap file expires. There is no cluster time yet.
pub(crate) fn time_left(folder: &Folder) -> Option<Duration> {
    let left_ms = folder.file.expires.unix_ms().checked_sub(SystemEnvironment.wall_ms());
    left_ms.map(Duration::from_millis)
}

impl Founder {
    pub fn open(
        dir: &NodeDir,
        folder: Arc<Folder>,
        options: FounderOptions,
    ) -> Result<Arc<Self>, SetupError> {
        let mut nonce = [0; 16];
        SystemEnvironment.fill(&mut nonce);
        let unrelated = || Record { is_done: true, ..Record::default() };
        Ok(Arc::new(Self {
            record: Mutex::new(dir.bootstrap_record()?.unwrap_or_else(unrelated)),
            dir: dir.clone().with_folder(Arc::clone(&folder)),
            folder,
            options,
            progress: Mutex::default(),
            nonce: hex::encode(nonce),
        }))
    }

    pub(super) async fn pass(&self, step: FormingStep) -> Result<(), String> {
        let Some(gate) = &self.options.gate else { return Ok(()) };
        gate.pass(step).await
    }

    pub(super) fn record(&self) -> Record {
        self.record.lock().clone()
    }

    /// The change is on disk before any other task sees it.
    pub(super) fn store(&self, change: impl FnOnce(&mut Record)) -> Result<(), SetupError> {
        let mut stored = self.record.lock();
        let mut record = stored.clone();
        change(&mut record);
        if record != *stored {
            let text = serde_json::to_vec(&record).expect("plain data that JSON can represent");
            self.dir.write_secret(RECORD_FILE, &Zeroizing::new(text))?;
            *stored = record;
        }
        Ok(())
    }

    /// Copies changed settings into the configuration of a node that is still forming. Returns false if they have changed
    /// later, when the configuration is the operator's.
    pub fn follow_settings(&self) -> Result<bool, SetupError> {
        let (record, settings) = (self.record(), self.folder.node_settings.to_string());
        if record.is_done || record.settings == settings {
            return Ok(record.settings == settings);
        }
        let file = self.dir.file("holdfast.toml");
        let text = self.dir.at(&file, holdfast_text::read(&file))?;
        let invalid = |message| crate::ConfigError::Syntax { path: file.clone(), message };
        let config = Config::parse(&text).map_err(invalid)?;
        let config =
            super::settings::without_settings(&config, &record.settings).map_err(invalid)?;
        let text = with_settings(config, &self.folder)?.to_toml();
        self.dir.write_secret("holdfast.toml", text.as_bytes())?;
        self.store(|record| record.settings = settings).map(|()| true)
    }

    /// The bootstrap key. It is read each time, so that a repair needs no restart.
    pub(super) fn key(&self) -> Result<BootstrapKey, String> {
        private_key(&self.folder).map_err(|why| format!("the bootstrap key: {why}"))
    }

    /// Signs the CA that this node has created, with the key of today's file.
    pub(super) fn endorse_own_ca(&self) -> Result<(), String> {
        let key = self.key()?;
        let sign = |ca: &mut EndorsedCa| ca.signature = key.sign(Claim::Ca(&ca.certificate));
        self.store(|record| record.ca.iter_mut().for_each(sign)).map_err(super::waiting::repair)
    }

    /// The nodes with a recent proof.
    pub(super) fn proven(&self) -> Vec<Guest> {
        let progress = self.progress.lock();
        let recent = progress.proofs.iter().filter(|(_, (at, _))| at.elapsed() < PROOF_AGE_MAX);
        let guest = |(address, (_, key)): (&String, &(Instant, Vec<u8>))| Guest {
            address: address.clone(),
            public_key: key.clone(),
            invitation: None,
        };
        recent.map(guest).collect()
    }

    /// Shows and logs what this node waits for.
    pub(super) fn report(&self, waits_for: Option<String>) {
        let waits_for = waits_for.map(self.options.reword);
        let mut progress = self.progress.lock();
        if progress.waits_for != waits_for {
            if let Some(waits_for) = &waits_for {
                tracing::info!(waits_for, "waiting");
            }
            progress.waits_for = waits_for;
        }
    }
}

impl BootstrapDesk for Founder {
    fn status(&self) -> FormingStatus {
        let (ca, is_done) = {
            let record = self.record.lock();
            (record.ca.clone(), record.is_done)
        };
        let progress = self.progress.lock();
        // Waiting for nothing means that the node has done its part.
        let starts = || (!is_done).then(|| "its start".to_owned());
        FormingStatus {
            stage: Stage::Empty,
            waits_for: progress.waits_for.clone().or_else(starts),
            file_hash: Some(self.folder.hash.clone()),
            ca,
            nonce: progress.collects_proofs.then(|| self.nonce.clone()),
        }
    }

    fn receive(&self, request: &FounderRequest<'_>) -> Result<Option<String>, Refusal> {
        let address = request.address.parse().ok().filter(|it| *it != self.options.address);
        let address =
            address.filter(|it| self.folder.listed(it).is_some()).ok_or(Refusal::Denied)?;
        let signed = CertificateRequest::parse(request.certificate_request);
        let public_key = signed.map_err(|_| Refusal::Denied)?.key_bytes().to_vec();
        let (record, name) = (self.record(), address.to_string());
        if !self.progress.lock().collects_proofs {
            let is_guest = |guest: &Guest| guest.address == name && guest.public_key == public_key;
            let guest = record.guests.into_iter().find(is_guest);
            return guest.map(|guest| guest.invitation).ok_or(Refusal::Denied);
        }
        let claim = Claim::EmptyNode {
            nonce: &self.nonce,
            file_hash: &self.folder.hash,
            ca_pem: &record.ca.as_ref().ok_or(Refusal::Denied)?.certificate,
            address: &address,
            public_key: &public_key,
        };
        self.folder.file.public_key.verifies(claim, request.proof).ok_or(Refusal::Denied)?;
        self.progress.lock().proofs.insert(name, (Instant::now(), public_key));
        Ok(None)
    }

    fn check_restore(&self, key: Option<&str>) -> Result<(), Refusal> {
        let key = key.and_then(BootstrapKey::parse);
        if key.is_none_or(|key| key.public() != self.folder.file.public_key) {
            return Err(Refusal::DeniedWith(
                "this node has a bootstrap folder, so a restore needs its key: pass --bootstrap-key FILE",
            ));
        }
        let (is_done, progress) = (self.record.lock().is_done, self.progress.lock());
        if is_done || progress.accepts_restore {
            return Ok(());
        }
        let waits_for = progress.waits_for.as_deref().unwrap_or("the other nodes");
        Err(Refusal::Invalid(format!("this node accepts no restore; it waits for {waits_for}")))
    }

    fn defers_holders(&self) -> bool {
        self.progress.lock().defers_holders
    }
}
