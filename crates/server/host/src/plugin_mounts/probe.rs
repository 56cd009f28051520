//! Tries a plugin on the leader, where its mounts run. It gets empty storage and is not initialized, so it changes no other
//! system.

use super::PluginMounts;
use super::calls::{CallFault, PeerAnswer, PeerQuestion};
use crate::plugin_catalog::{PluginType, Program};
use holdfast_connectors::plugin::backend::{Backend, BackendDescription};
use holdfast_connectors::plugin::{BackendHost, redaction};
use holdfast_contract::{
    BoxFuture, Lookup, LookupError, MountPlugin, Refusal, SysContext, Work, mounts,
};
use holdfast_proto::backendplugin::{ClusterReply, EntityInfo, GroupInfo};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;

/// Maximum number of values that a plugin can store while it is tried for a registration or a new mount.
const SCRATCH_VALUES_MAX: usize = 64;
/// Maximum total size in bytes of the patterns of a plugin's paths that need `sudo` or no token.
const PATTERN_BYTES_MAX: usize = 64 * 1024;
const SCRATCH_UUID: &str = "00000000-0000-4000-8000-000000000000";

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct BackendProbe {
    of: PluginType,
    program: Program,
    options: Vec<(String, String)>,
}

impl Lookup for BackendProbe {
    type Answer = Result<BackendDescription, CallFault>;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        let ask = async {
            let question = PeerQuestion::Probe(self.clone());
            match PluginMounts::current()?.ask_leader(question).await {
                Ok(PeerAnswer::Described(description)) => Ok(description),
                Ok(_) => Err(CallFault::unexpected()),
                Err(fault) => Err(fault.without_effect()),
            }
        };
        Box::pin(async { Ok(ask.await) })
    }
}

/// # Errors
/// [`Refusal::Upstream`] when the program does not start with these options, or has another type.
pub(crate) fn describe(
    ctx: &mut SysContext<'_>,
    of: PluginType,
    program: &Program,
    options: &[(String, String)],
) -> Result<BackendDescription, Refusal> {
    // Without a revision, the file is read again.
    let program = Program { revision: String::new(), ..program.clone() };
    let answer = ctx.lookup(&BackendProbe { of, program, options: options.to_vec() })?;
    Ok(Result::clone(&answer)?)
}

/// What the entry of a mount with these options says about a program.
///
/// # Errors
/// [`Refusal::Invalid`] when the program does not start with them.
pub fn for_mount(
    ctx: &mut SysContext<'_>,
    of: PluginType,
    program: &Program,
    options: &[(String, String)],
) -> Result<MountPlugin, Refusal> {
    match describe(ctx, of, program, options) {
        Ok(description) => Ok(mount_plugin(program, description)),
        Err(Refusal::Upstream(why)) => Err(Refusal::Invalid(why)),
        Err(other) => Err(other),
    }
}

pub(super) fn mount_plugin(program: &Program, description: BackendDescription) -> MountPlugin {
    MountPlugin {
        version: program.version.clone(),
        sha256: program.sha256.clone(),
        sudo_paths: description.sudo_paths,
        open_paths: description.open_paths,
        reloads: 0,
    }
}

/// Sets a process up, and checks what it says about itself. The error is one line without the program's secrets.
pub(super) async fn set_up(
    backend: &mut Backend,
    (of, program): (PluginType, &Program),
    options: &[(String, String)],
    backend_uuid: &str,
    host: Arc<dyn BackendHost>,
) -> Result<BackendDescription, String> {
    let described = backend.set_up(options, backend_uuid, host).await;
    let description = described.map_err(|why| redaction::apply(&why, &program.secrets()))?;
    let own = PluginType::of_mount(description.is_auth);
    if own != of {
        return Err(format!("its type is `{}`, not `{}`", own.name(), of.name()));
    }
    let patterns = description.sudo_paths.iter().chain(&description.open_paths);
    if patterns.map(|pattern| pattern.len() + 1).sum::<usize>() > PATTERN_BYTES_MAX {
        return Err(format!("its special paths have more than {PATTERN_BYTES_MAX} bytes"));
    }
    Ok(description)
}

impl PluginMounts {
    pub(super) async fn probe(
        &self,
        probe: &BackendProbe,
    ) -> Result<BackendDescription, CallFault> {
        let BackendProbe { of, program, options } = probe;
        let failed = |why: String| self.not_started(program, &why);
        let mut backend = Backend::start(&self.programs, program).await.map_err(failed)?;
        let host = Arc::new(ScratchHost::default());
        set_up(&mut backend, (*of, program), options, SCRATCH_UUID, host).await.map_err(failed)
    }
}

#[derive(Default)]
struct ScratchHost(Mutex<BTreeMap<String, Vec<u8>>>);

const NO_MOUNT: &str = "the plugin has no mount yet";

impl BackendHost for ScratchHost {
    fn get(&self, key: &str) -> Result<Option<Vec<u8>>, String> {
        Ok(self.0.lock().get(key).cloned())
    }

    fn list(&self, prefix: &str) -> Result<Vec<String>, String> {
        let values = self.0.lock();
        let rests = values.keys().filter_map(|key| key.strip_prefix(prefix));
        let children = rests.map(|rest| rest.split_inclusive('/').next().unwrap_or_default());
        let mut children: Vec<String> = children.map(str::to_owned).collect();
        children.dedup();
        Ok(children)
    }

    fn write(&self, key: String, value: Option<Vec<u8>>) -> BoxFuture<'_, Result<(), String>> {
        let mut values = self.0.lock();
        values.remove(&key);
        if values.len() >= SCRATCH_VALUES_MAX {
            let text = format!("{NO_MOUNT}, and can store only {SCRATCH_VALUES_MAX} values");
            return Box::pin(ready(Err(text)));
        }
        values.extend(value.map(|value| (key, value)));
        Box::pin(ready(Ok(())))
    }

    fn lease_ttls(&self) -> Result<[u64; 2], String> {
        Ok([mounts::SYSTEM_TTL_S; 2])
    }

    fn entity(&self, _: &str) -> Result<Option<(EntityInfo, Vec<GroupInfo>)>, String> {
        Ok(None)
    }

    fn generate_password(&self, _: &str) -> Result<String, String> {
        Err(NO_MOUNT.to_owned())
    }

    fn cluster(&self) -> Result<ClusterReply, String> {
        Ok(ClusterReply::default())
    }
}
