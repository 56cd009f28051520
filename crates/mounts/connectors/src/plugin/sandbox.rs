//! Keeps a plugin from the node's files, with Landlock. The network stays open.
//!
//! The rules use the features of version 6 of Landlock, as far as the kernel has them, so a newer kernel forbids
//! nothing more. Version 3 adds the truncation of files, and version 6 signals to other processes.

use super::PluginSettings;
use landlock::{
    ABI, Access, AccessFs, BitFlags, PathBeneath, PathFd, Ruleset, RulesetAttr, RulesetCreatedAttr,
    RulesetError, Scope, path_beneath_rules,
};
use std::os::fd::OwnedFd;
use std::path::Path;

const FEATURES: ABI = ABI::V6;

/// System libraries, CA certificates, time zones and the resolver's files, where they exist.
const SYSTEM_PATHS: &str = "/bin /lib /lib64 /usr/bin /usr/lib /usr/lib64 /usr/local/lib \
    /etc/ld.so.cache /etc/localtime /usr/share/zoneinfo /dev/random /dev/urandom \
    /etc/ssl/certs /etc/ssl/cert.pem /etc/ssl/openssl.cnf /etc/ca-certificates /etc/pki/ca-trust \
    /etc/pki/tls/certs /usr/share/ca-certificates /usr/local/share/ca-certificates \
    /etc/gai.conf /etc/host.conf /etc/hosts /etc/nsswitch.conf /etc/protocols /etc/resolv.conf \
    /etc/services /run/resolvconf /run/systemd/resolve";

const UNAVAILABLE: &str = "the kernel has no Landlock, or a filter of system calls forbids it; enable it, or set plugins.disable_sandbox in the node's configuration to let plugins read the node's files";

/// The ruleset of a process whose private directory is `home`.
pub(super) fn ruleset(settings: &PluginSettings, home: &Path) -> Result<OwnedFd, String> {
    let failed = |error: RulesetError| format!("cannot create its sandbox: {error}");
    let read = AccessFs::from_read(FEATURES);
    // A node that runs as root could otherwise give a plugin its disks.
    let write = AccessFs::from_all(FEATURES) & !(AccessFs::MakeBlock | AccessFs::MakeChar);
    let handled = Ruleset::default().handle_access(AccessFs::from_all(FEATURES));
    let scoped = handled.and_then(|ruleset| ruleset.scope(Scope::from_all(FEATURES)));
    let mut ruleset = scoped.and_then(Ruleset::create).map_err(failed)?;
    let system = path_beneath_rules(SYSTEM_PATHS.split_whitespace(), read);
    let own = path_beneath_rules([home, Path::new("/dev/null")], write);
    ruleset = ruleset.add_rules(system.chain(own)).map_err(failed)?;
    for (key, paths, access) in [
        ("readable_paths", &settings.readable_paths, read),
        ("writable_paths", &settings.writable_paths, write),
    ] {
        for path in paths {
            let rule = rule(path, access).map_err(|error| format!("plugins.{key}: {error}"))?;
            ruleset = ruleset.add_rule(rule).map_err(failed)?;
        }
    }
    Option::from(ruleset).ok_or_else(|| UNAVAILABLE.to_owned())
}

fn rule(
    path: &Path,
    access: BitFlags<AccessFs>,
) -> Result<PathBeneath<PathFd>, landlock::PathFdError> {
    Ok(PathBeneath::new(PathFd::new(path)?, access))
}
