//! A token of a hardware security module, through its PKCS#11 library: an AES key that unseals the cluster, and key pairs
//! of engines.
//!
//! Libraries of vendors run in the address space of their caller, and a fault in one would end the server. So a process of its
//! own uses the library ([`answer_parent`]): the same program, which stays logged in. If it fails, the next question starts a
//! new one.
//!
//! To unseal, only AES-GCM is used: modes without authentication let attackers decrypt by trying (CVE-2023-2197).
//!
//! A PIN that the module refused is not tried again: after a few wrong ones, modules lock the token.

mod library;
mod nonce;

pub use library::answer_parent;

use super::{Ciphertext, Error, Given, Seal, secret};
use holdfast_keys::{Hash, KeyModules, ModuleAnswer, ModuleError, ModuleRequest, ModuleTask};
use library::{Answer, Open, Question};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::timeout;
use zeroize::Zeroizing;

/// The program's argument for the process with the library.
const WORKER: &str = "pkcs11-worker";
/// Maximum size in bytes of the output of a PKCS #11 helper process per operation.
const ANSWER_BYTES_MAX: u64 = 64 * 1024;
/// Time limit for an answer, including those before it. After it, the process is ended.
const ANSWER_TIME: Duration = Duration::from_secs(10);
/// Time limit for the generation of a key pair. Modules take up to this long for RSA.
const GENERATE_TIME: Duration = Duration::from_secs(25);
/// Maximum number of concurrent HSM operations per PKCS #11 library for unauthenticated requests.
const OPEN_MAX: usize = 4;

/// A PKCS#11 token in a hardware security module (HSM).
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pkcs11 {
    /// Name of the seal. Secrets engines refer to the HSM by this name.
    pub name: String,
    /// Path of the vendor's PKCS#11 library.
    pub library: PathBuf,
    /// Label of the PKCS#11 token.
    pub token_label: String,
    /// Label of the existing AES key that unseals the cluster. If it is not set, the HSM holds only
    /// keys of secrets engines.
    pub key_label: Option<String>,
    /// File that contains the PIN, with mode 0600.
    pub pin_file: Option<PathBuf>,
    /// Environment variable that contains the PIN, if `pin_file` is not set.
    pub pin_env: Option<String>,
    #[serde(skip)]
    worker: Worker,
}

/// The process that uses the library, and the limit on questions that need no token. All copies of the settings share them,
/// because some libraries damage their tokens when several processes use them at once.
#[derive(Clone)]
struct Worker {
    state: Arc<Mutex<State>>,
    open: Arc<Semaphore>,
}

#[derive(Default)]
struct State {
    process: Option<Process>,
    /// The last PIN that the module refused.
    wrong_pin: Option<Zeroizing<String>>,
    /// The PIN and the slot in the configuration of Vault, which replace those of the settings.
    given_pin: Option<Zeroizing<String>>,
    given_slot: Option<u64>,
}

struct Process {
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    /// Ends with this value.
    _child: Child,
}

impl Default for Worker {
    fn default() -> Self {
        Self { state: Arc::default(), open: Arc::new(Semaphore::new(OPEN_MAX)) }
    }
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Worker")
    }
}

impl Pkcs11 {
    pub(super) fn paths(&mut self) -> Vec<&mut PathBuf> {
        let mut paths = vec![&mut self.library];
        paths.extend(&mut self.pin_file);
        paths
    }

    pub(super) fn check(&self) -> Result<(), String> {
        if self.pin_file.is_some() == self.pin_env.is_some() {
            return Err("either pin_file or pin_env must be set".to_owned());
        }
        Ok(())
    }

    /// Encrypts or decrypts the key of a cluster.
    pub(super) async fn wrap(
        &self,
        cluster: &str,
        encrypt: bool,
        data: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, Error> {
        let label = self.key_label.clone();
        let question = Question::Wrap {
            label: label.ok_or_else(|| Error::refused("key_label is not set"))?,
            cluster: cluster.to_owned(),
            encrypt,
            data: data.to_vec(),
        };
        self.bytes(&question).await
    }

    /// Decrypts as `OpenBao` does: with AES-GCM if there is a nonce, otherwise with RSA-OAEP.
    pub(super) async fn decrypt_as(
        &self,
        given: &Given,
        encrypted: &Ciphertext<'_>,
    ) -> Result<Zeroizing<Vec<u8>>, Error> {
        let mut state = self.worker.state.lock().await;
        (state.given_pin, state.given_slot) = (Some(given.secret.clone()), given.slot);
        drop(state);
        if encrypted.nonce.len() == nonce::NONCE_LEN {
            let data = [encrypted.nonce, encrypted.bytes].concat();
            return self.wrap("", false, &data).await;
        }
        if !encrypted.nonce.is_empty() {
            return Err(Error::refused(
                "only the mechanisms CKM_AES_GCM and CKM_RSA_PKCS_OAEP are supported",
            ));
        }
        let hash = match given.oaep_hash.as_str() {
            "sha1" => Hash::Sha1,
            "sha224" => Hash::Sha224,
            "" | "sha256" => Hash::Sha256,
            "sha384" => Hash::Sha384,
            "sha512" => Hash::Sha512,
            _ => return Err(Error::refused("rsa_oaep_hash is not supported")),
        };
        let label = self.key_label.clone();
        let question = Question::Pair {
            label: label.ok_or_else(|| Error::refused("key_label is not set"))?,
            task: ModuleTask::Decrypt { hash, ciphertext: encrypted.bytes.to_vec() },
        };
        self.bytes(&question).await
    }

    async fn bytes(&self, question: &Question) -> Result<Zeroizing<Vec<u8>>, Error> {
        match self.ask(question, ANSWER_TIME).await? {
            Answer::Done(data) => Ok(Zeroizing::new(data)),
            Answer::Refused(why) | Answer::Missing(why) | Answer::Failed(why) => {
                Err(Error::Refused(why))
            }
            Answer::WrongPin => Err(Error::refused("the PIN is wrong")),
        }
    }

    async fn ask(&self, question: &Question, limit: Duration) -> Result<Answer, Error> {
        let answer = timeout(limit, self.ask_in_turn(question)).await;
        answer.unwrap_or_else(|_| {
            let text =
                format!("the hardware security module did not answer within {} s", limit.as_secs());
            Err(Error::Refused(text))
        })
    }

    /// Asks the process, or a new one if there is none or it has failed: the module may have ended the session.
    async fn ask_in_turn(&self, question: &Question) -> Result<Answer, Error> {
        let mut state = self.worker.state.lock().await;
        // It is put back after an answer. So it ends if the caller stops waiting.
        if let Some(mut process) = state.process.take()
            && let Some(answer) = process.ask(question).await
            && !matches!(answer, Answer::Failed(_))
        {
            state.process = Some(process);
            return Ok(answer);
        }
        let mut process = self.start(&mut state).await?;
        let crashed = || Error::Refused(format!("the library {} crashed", self.library.display()));
        let answer = process.ask(question).await.ok_or_else(crashed)?;
        if !matches!(answer, Answer::Failed(_)) {
            state.process = Some(process);
        }
        Ok(answer)
    }

    async fn start(&self, state: &mut State) -> Result<Process, Error> {
        let pin = match &state.given_pin {
            Some(pin) => pin.clone(),
            None => secret(self.pin_file.as_ref(), self.pin_env.as_ref())?,
        };
        if state.wrong_pin.as_ref() == Some(&pin) {
            let text = "the PIN is wrong, and is not tried again until it is changed";
            return Err(Error::refused(text));
        }
        let failed = |why: std::io::Error| Error::Refused(format!("{WORKER}: {why}"));
        // This file is the running program even after an update has replaced it on disk.
        let mut command = Command::new("/proc/self/exe");
        command.arg(WORKER).kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.stderr(Stdio::null()).spawn().map_err(failed)?;
        let (Some(input), Some(output)) = (child.stdin.take(), child.stdout.take()) else {
            return Err(Error::refused("the process has no input or output"));
        };
        let mut process = Process { input, output: BufReader::new(output), _child: child };
        let open = Open {
            library: self.library.clone(),
            token_label: self.token_label.clone(),
            slot: state.given_slot,
            pin: pin.to_string(),
        };
        match process.ask(&open).await {
            Some(Answer::Done(_)) => Ok(process),
            Some(Answer::WrongPin) => {
                state.wrong_pin = Some(pin);
                Err(Error::refused("the PIN is wrong"))
            }
            Some(Answer::Refused(why) | Answer::Missing(why) | Answer::Failed(why)) => {
                Err(Error::Refused(why))
            }
            None => {
                let text = format!("the library {} crashed", self.library.display());
                Err(Error::Refused(text))
            }
        }
    }
}

impl Process {
    /// Asks a question. `None` if the process has ended.
    async fn ask(&mut self, question: &impl Serialize) -> Option<Answer> {
        let mut line = serde_json::to_vec(question).map(Zeroizing::new).ok()?;
        line.push(b'\n');
        self.input.write_all(&line).await.ok()?;
        self.input.flush().await.ok()?;
        let mut output = (&mut self.output).take(ANSWER_BYTES_MAX);
        loop {
            let mut line = Zeroizing::new(Vec::<u8>::new());
            if output.read_until(b'\n', &mut line).await.ok()? == 0 {
                return None;
            }
            // Libraries may print too.
            if let Ok(answer) = serde_json::from_slice(&line) {
                return Some(answer);
            }
        }
    }
}

/// The hardware security modules of a node's configuration, for the key pairs of engines.
#[derive(Debug)]
pub struct Modules(Vec<Pkcs11>);

impl Modules {
    /// Those among the seals.
    #[must_use]
    pub fn of(seals: &[Seal]) -> Self {
        let module = |seal: &Seal| match seal {
            Seal::Pkcs11(module) => Some(module.clone()),
            _ => None,
        };
        Self(seals.iter().filter_map(module).collect())
    }
}

impl KeyModules for Modules {
    fn ask<'a>(&'a self, request: &'a ModuleRequest) -> ModuleAnswer<'a> {
        Box::pin(async {
            let module = self
                .0
                .iter()
                .find(|module| module.name == request.module)
                .ok_or_else(ModuleError::not_configured)?;
            let _place = if request.open {
                let place = module.worker.open.try_acquire();
                Some(place.map_err(|_| ModuleError::Busy)?)
            } else {
                None
            };
            let limit = match request.task {
                ModuleTask::Generate(_) => GENERATE_TIME,
                _ => ANSWER_TIME,
            };
            let question =
                Question::Pair { label: request.label.clone(), task: request.task.clone() };
            let failed = |why: String| {
                let text = format!("hardware security module {}: {why}", module.name);
                ModuleError::Unavailable(text)
            };
            match module.ask(&question, limit).await {
                Ok(Answer::Done(data)) => Ok(Zeroizing::new(data)),
                Ok(Answer::Refused(why)) => Err(ModuleError::Refused(why)),
                Ok(Answer::Missing(why)) => Err(ModuleError::Missing(why)),
                Ok(Answer::WrongPin) => Err(failed("the PIN is wrong".to_owned())),
                Ok(Answer::Failed(why)) => Err(failed(why)),
                Err(why) => Err(failed(why.to_string())),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[tokio::test]
    async fn wrong_pin_is_tried_once() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let private = std::fs::Permissions::from_mode(0o600);
        std::fs::set_permissions(file.path(), private).unwrap();
        std::fs::write(file.path(), "canary\n").unwrap();
        let seal = Pkcs11 {
            name: "hsm".to_owned(),
            library: PathBuf::new(),
            token_label: String::new(),
            key_label: Some(String::new()),
            pin_file: Some(file.path().to_owned()),
            pin_env: None,
            worker: Worker::default(),
        };
        let refused = || async {
            let error = seal.wrap("one", false, &[]).await.err().unwrap();
            error.to_string().contains("not tried again")
        };
        seal.worker.state.lock().await.wrong_pin = Some(Zeroizing::new("canary".to_owned()));
        assert!(refused().await);
        assert!(!format!("{seal:?}").contains("canary"));
        std::fs::write(file.path(), "other\n").unwrap();
        assert!(!refused().await);
    }
}
