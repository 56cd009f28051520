//! `cargo xtask bench`: builds in release mode and runs the benchmarks, with Debian's etcd and conda-forge's Vault for
//! comparison.

use std::env;
use std::process::{Command, ExitCode};

use anyhow::Result;

use crate::args::Args;
use crate::cargo::{self, Profile};
use crate::child::{Progress, exec};
use crate::install::install;
use crate::places::Places;

/// Builds the benchmarks and replaces this process with them.
pub(crate) fn run(places: &Places, mut args: Args) -> Result<ExitCode> {
    // Together, because linking each takes minutes on one processor.
    let (profile, packages) = match Profile::from_flags(&mut args)? {
        Profile::Optimized => {
            (Profile::Optimized, "--workspace --bin holdfast --bin holdfast-benches")
        }
        Profile::Dev | Profile::Release => {
            (Profile::Release, "--bins --package holdfast --package holdfast-benches")
        }
    };
    cargo::build(places, "server and benchmarks", packages, profile)?;
    let mut path = env::var("PATH").unwrap_or_default();
    for peer in ["etcd", "vault", "seaweedfs"] {
        let mut progress = Progress::start(places, format!("downloading {peer}"));
        match install(places, peer, &mut progress) {
            Ok(folder) => path = format!("{folder}:{path}"),
            Err(error) => println!("– cannot download {peer}: {error}"),
        }
    }
    let mut benches = Command::new(places.built("holdfast-benches", profile));
    let args = args.rest();
    if args.iter().any(|arg| arg.ends_with("plugins")) {
        let mut progress = Progress::start(places, "building plugins".to_owned());
        benches.env("HOLDFAST_PLUGINS", install(places, "plugins", &mut progress)?);
    }
    benches.args(args).current_dir(&places.root);
    benches.env("PATH", path);
    benches.env("HOLDFAST_BIN", places.built("holdfast", profile));
    exec(&mut benches)
}
