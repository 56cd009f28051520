//! Flags that a command accepts, but does not use in one of its modes.
//!
//! Scripts may pass them, so they cause a warning. A flag whose neglect would do harm is refused instead, as a conflict
//! in its declaration.

use Mode::{Always, OutsideBucket, OutsideS3, With, Without};
use clap::parser::ValueSource;
use clap::{ArgMatches, Command};

/// When a flag is unused. Arguments are named by their IDs, separated by spaces.
#[derive(Clone, Copy)]
pub enum Mode {
    Always,
    /// One of these is given.
    With(&'static str),
    /// None of these is given.
    Without(&'static str),
    /// This one is not an S3 URL.
    OutsideS3(&'static str),
    /// This one is not the URL of a bucket.
    OutsideBucket(&'static str),
}

/// The end of a command's name, its flags, and the mode.
#[rustfmt::skip]
pub const UNUSED: &[(&str, &str, Mode)] = &[
    ("", "ca_path", With("ca_cert")),
    ("app create", "wrap_ttl", Always),
    ("holdfast apply", "patterns", With("export")),
    ("debug", "namespace wrap_ttl", Always),
    ("dev", "addr token namespace wrap_ttl", Always),
    ("dev", "dev_kv_v1", With("dev_no_kv sealed")),
    ("dev", "dev_tls_san", Without("tls")),
    ("dev", "dev_tls_cert_dir", Without("tls data_dir")),
    ("gameday abort", "pid", Always),
    ("gameday plan", "set shell pid", With("toml")),
    ("gameday plan", "set shell pid", Without("plan")),
    ("gameday run", "pid", Without("shell")),
    ("gameday run", "report", Without("confirm")),
    ("generate-root", "key no_wait", With("decode")),
    ("generate-root", "no_wait", With("status")),
    ("generate-root", "status", With("generate_otp")),
    ("init", "shares threshold recipients pgp_keys named root_token_recipient out display_name", With("status")),
    ("init", "recovery_shares recovery_threshold recovery_pgp_keys", With("status")),
    ("kv cp", "wrap_ttl", Always),
    ("kv mv", "wrap_ttl", Always),
    ("migrate", "namespace wrap_ttl", Always),
    ("monitor", "log_format", With("json")),
    ("policy test", "operation", With("replay")),
    ("recover", "share key", With("dry_run")),
    ("rekey", "key named replace", With("status")),
    ("schedule set", "region access_key", OutsideS3("to")),
    ("schedule set", "endpoint", OutsideBucket("to")),
    ("snapshot inspect", "region virtual_hosted", OutsideS3("file")),
    ("snapshot inspect", "endpoint", OutsideBucket("file")),
    ("snapshot list", "region virtual_hosted", OutsideS3("location")),
    ("snapshot list", "endpoint", OutsideBucket("location")),
    ("snapshot restore", "region virtual_hosted", OutsideS3("file")),
    ("snapshot restore", "endpoint", OutsideBucket("file")),
    ("snapshot verify", "region virtual_hosted", OutsideS3("file")),
    ("snapshot verify", "endpoint", OutsideBucket("file")),
    ("user invite", "wrap_ttl", Always),
    ("user offboard", "wrap_ttl", Always),
    ("webhook", "name", With("cert_file")),
];
/// Commands that change local files or start programs, which `--output-curl-string` would not prevent.
const LOCAL: &str = "app create,ceremony enroll,cluster certs,device enroll,logout,man,operator migrate-data,policy fmt,run,scan";

/// Returns the warnings for a command line that `root` has parsed.
pub(crate) fn check(root: &Command, mut matches: &ArgMatches) -> Result<Vec<String>, &'static str> {
    let (mut command, mut path) = (root, "holdfast".to_owned());
    while let Some((name, inner)) = matches.subcommand() {
        command = command.find_subcommand(name).unwrap_or(command);
        (matches, path) = (inner, format!("{path} {name}"));
    }
    let is_local = |name| path.strip_prefix("holdfast ") == Some(name);
    if matches.get_flag("output_curl_string") && LOCAL.split(',').any(is_local) {
        return Err(crate::cli::NO_CURL);
    }
    // `holdfast-cli` lacks the flags of the server's commands.
    let find = |id: &str| command.get_arguments().find(|arg| arg.get_id() == id);
    let source = |id: &str| find(id).and_then(|_| matches.value_source(id));
    let is_set = |id: &&str| source(id) > Some(ValueSource::DefaultValue);
    let shown = |id: &str| match find(id).and_then(clap::Arg::get_long) {
        Some(long) => format!("--{long}"),
        None => id.to_uppercase(),
    };
    let reason = |mode| match mode {
        Always => Some("on this command".to_owned()),
        With(ids) => Some(format!("with {}", shown(ids.split(' ').find(is_set)?))),
        Without(ids) if ids.split(' ').any(|id| is_set(&id)) => None,
        Without(ids) => Some(format!("without {}", shown(ids.split(' ').next()?))),
        OutsideBucket(id) => {
            let url = matches.get_raw(id)?.next()?.to_string_lossy();
            (!url.contains("://")).then(|| format!("unless {} is the URL of a bucket", shown(id)))
        }
        OutsideS3(id) => {
            let url = matches.get_raw(id)?.next()?.to_string_lossy();
            (!url.starts_with("s3://")).then(|| format!("unless {} is an s3:// URL", shown(id)))
        }
    };
    let mut warnings = Vec::new();
    for (_, ids, mode) in UNUSED.iter().filter(|(end, ..)| path.ends_with(end)) {
        for id in ids.split(' ').filter(|id| source(id) == Some(ValueSource::CommandLine)) {
            warnings.extend(reason(*mode).map(|why| format!("{} has no effect {why}", shown(id))));
        }
    }
    Ok(warnings)
}
