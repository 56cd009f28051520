//! Builds test binaries and the programs that they start, and lists their tests.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use crate::cargo::{self, Profile};
use crate::child::Progress;
use crate::places::Places;
use crate::rocksdb::Need;
use crate::sim;
use crate::workspace::{Package, TargetKind, TestTarget, Workspace};

/// The package that starts servers, and has the system tests.
const HARNESS: &str = "holdfast-tests";
/// Its targets. The second counts instructions, also those of RocksDB.
const SYSTEM: &str = "system";
const INSTRUCTIONS: &str = "instructions";
const SMOKE: &str = "smoke";
const SHIM: &str = "holdfast-shim";
/// The examples that system tests run.
const EXAMPLES: [&str; 3] = ["function", "reload", "secret"];

/// A compiled test binary.
#[derive(Debug)]
pub(super) struct TestBinary {
    /// What selects it in `cargo xtask test NAME`: `engines`, `system`.
    pub(super) name: String,
    pub(super) kind: TargetKind,
    pub(super) path: PathBuf,
    /// The directory of its package, in which it runs.
    pub(super) directory: PathBuf,
}

#[derive(Clone, Debug)]
pub(super) struct Test {
    pub(super) binary: Arc<TestBinary>,
    pub(super) name: String,
    /// Marked `#[ignore]`.
    pub(super) is_ignored: bool,
}

/// The tests of some binaries, and the variables by which they find programs.
pub(super) struct BuiltTests {
    pub(super) tests: Vec<Test>,
    pub(super) variables: Vec<(&'static str, OsString)>,
}

/// A test target with its package.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    package: &'a Package,
    target: &'a TestTarget,
}

impl Target<'_> {
    fn name(&self) -> &str {
        name_of(self.package, &self.target.name)
    }

    /// How the IDs of its tests start.
    pub(super) fn id_start(&self) -> String {
        id_start(self.name(), self.target.kind)
    }
}

impl Test {
    /// Unique in the workspace: `engines --lib totp::tests::codes_expire`. As arguments of `cargo xtask test`, it
    /// selects the test.
    pub(super) fn id(&self) -> String {
        id_start(&self.binary.name, self.binary.kind) + &self.name
    }
}

fn id_start(name: &str, kind: TargetKind) -> String {
    let flag = match kind {
        TargetKind::Library => " --lib",
        TargetKind::Program => " --bin",
        TargetKind::Integration if [SYSTEM, INSTRUCTIONS, SMOKE].contains(&name) => "",
        TargetKind::Integration => " --integration",
    };
    format!("{name}{flag} ")
}

/// The name of a target in commands: that of its crate, except for the two of the system tests.
fn name_of<'a>(package: &'a Package, target: &'a str) -> &'a str {
    if package.name == HARNESS { target } else { package.short_name() }
}

/// All test targets of the workspace.
pub(super) fn targets(workspace: &Workspace) -> Vec<Target<'_>> {
    let mut all = Vec::new();
    for package in &workspace.packages {
        all.extend(package.test_targets.iter().map(|target| Target { package, target }));
    }
    all
}

/// The targets with this name, and of this kind if one is given.
pub(super) fn select<'a>(
    workspace: &'a Workspace,
    name: &str,
    kind: Option<TargetKind>,
) -> Result<Vec<Target<'a>>> {
    let name = name.strip_prefix("holdfast-").unwrap_or(name);
    let (mut named, others): (Vec<_>, Vec<_>) =
        targets(workspace).into_iter().partition(|it| it.name() == name);
    if named.is_empty() {
        let names: BTreeSet<&str> = others.iter().map(Target::name).collect();
        let names = Vec::from_iter(names).join(", ");
        bail!("there is no test target `{name}`; the targets are {names}");
    }
    named.retain(|it| kind.is_none_or(|kind| kind == it.target.kind));
    ensure!(!named.is_empty(), "`{name}` has no tests of that kind; leave out the flag");
    Ok(named)
}

/// Builds every test of the workspace.
pub(super) fn all(
    places: &Places,
    workspace: &Workspace,
    need: Need,
    progress: &mut Progress,
) -> Result<BuiltTests> {
    // Cargo adds the examples, and the programs of packages that have integration tests.
    let artifacts = compile(places, Some(need), "test --no-run --workspace", progress)?;
    list(places, workspace, &artifacts)
}

/// Builds only these targets and the programs that they start.
pub(super) fn selected(
    places: &Places,
    workspace: &Workspace,
    targets: &[Target<'_>],
    progress: &mut Progress,
) -> Result<BuiltTests> {
    let has = |name: &str| targets.iter().any(|it| it.name() == name);
    let packages = || targets.iter().map(|it| it.package);
    let starts_servers = packages().any(|it| it.name == HARNESS || it.depends_on(HARNESS));
    let need = if has(INSTRUCTIONS) {
        Some(Need::Optimised)
    } else {
        (starts_servers || packages().any(|it| workspace.tests_link(it, "rocksdb")))
            .then_some(Need::Any)
    };
    if starts_servers {
        let mut args = "build --workspace --bin holdfast".to_owned();
        if has(SYSTEM) {
            args.extend(EXAMPLES.map(|name| format!(" --example {name}")));
        }
        compile(places, need, &args, progress)?;
    }
    // `--lib` applies to every selected package, so libraries have a command of their own.
    let (libraries, others): (Vec<Target<'_>>, Vec<Target<'_>>) =
        (targets.iter()).partition(|it| it.target.kind == TargetKind::Library);
    let mut artifacts = Vec::new();
    for targets in [libraries, others].iter().filter(|it| !it.is_empty()) {
        let packages: Vec<&str> = targets.iter().map(|it| &*it.package.name).collect();
        let flags = targets.iter().map(|it| match it.target.kind {
            TargetKind::Library => " --lib".to_owned(),
            TargetKind::Program => format!(" --bin {}", it.target.name),
            TargetKind::Integration => format!(" --test {}", it.target.name),
        });
        let mut args = format!("test --no-run {}", workspace.select(&packages));
        args.extend(BTreeSet::from_iter(flags));
        artifacts.extend(compile(places, need, &args, progress)?);
    }
    list(places, workspace, &artifacts)
}

/// Replaces the tests that simulate clusters with builds of them that are optimized like the simulator.
pub(super) fn optimize_simulations(
    places: &Places,
    tests: &mut [Test],
    progress: &mut Progress,
) -> Result<()> {
    let (workspace, name) = (Workspace::read(places)?, sim::PROGRAM);
    let packages = workspace.select(&[name]);
    let args = sim::with_hot_crates(format!("test --no-run {packages} --bin {name} --test seeds"));
    let places = sim::places_beside_tests(places);
    let artifacts = compile(&places, Some(Need::Optimised), &args, progress)?;
    for optimized in list(&places, &workspace, &artifacts)?.tests {
        let id = optimized.id();
        if let Some(test) = tests.iter_mut().find(|it| it.id() == id) {
            *test = optimized;
        }
    }
    Ok(())
}

/// Runs cargo, and returns its messages about the files that it built or found up to date.
fn compile(
    places: &Places,
    need: Option<Need>,
    args: &str,
    progress: &mut Progress,
) -> Result<Vec<Value>> {
    let mut command = match need {
        Some(need) => cargo::ready(places, need)?,
        None => cargo::plain(places),
    };
    command.args(args.split(' '));
    command.args(["--locked", "--message-format=json-render-diagnostics"]);
    let output = progress.output("test-build", cargo::LIMIT, &mut command)?;
    progress.print_warnings("test-build");
    let messages = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    Ok(messages.filter(|it| it["reason"] == "compiler-artifact").collect())
}

fn list(places: &Places, workspace: &Workspace, artifacts: &[Value]) -> Result<BuiltTests> {
    let mut built = BuiltTests {
        tests: Vec::new(),
        variables: vec![("HOLDFAST_BIN", places.built("holdfast", Profile::Dev).into())],
    };
    for artifact in artifacts {
        let manifest = PathBuf::from(artifact["manifest_path"].as_str().unwrap_or_default());
        let mut packages = workspace.packages.iter();
        let Some(package) = packages.find(|it| manifest.parent() == Some(&it.directory)) else {
            continue;
        };
        if artifact["profile"]["test"] == true {
            let binary = test_binary(package, artifact)
                .with_context(|| format!("cargo built an unknown test: {artifact}"))?;
            built.tests.extend(tests_of(&Arc::new(binary))?);
        } else if let (SHIM, Some(file)) = (&*package.name, artifact["filenames"][0].as_str()) {
            built.variables.push(("HOLDFAST_SHIM", file.into()));
        }
    }
    built.tests.sort_by_cached_key(Test::id);
    Ok(built)
}

fn test_binary(package: &Package, artifact: &Value) -> Option<TestBinary> {
    Some(TestBinary {
        name: name_of(package, artifact["target"]["name"].as_str()?).to_owned(),
        kind: TargetKind::of(&artifact["target"])?,
        path: artifact["executable"].as_str()?.into(),
        directory: package.directory.clone(),
    })
}

fn tests_of(binary: &Arc<TestBinary>) -> Result<Vec<Test>> {
    let names = |flag: Option<&str>| -> Result<Vec<String>> {
        let mut command = Command::new(&binary.path);
        let output = command.args(["--list", "--format=terse"]).args(flag).output();
        let shown = binary.path.display();
        let output = output.with_context(|| format!("cannot run {shown}"))?;
        ensure!(output.status.success(), "{shown} cannot list its tests: {}", output.status);
        let lines = String::from_utf8(output.stdout)?;
        let names = lines.lines().filter_map(|line| line.strip_suffix(": test"));
        Ok(names.map(str::to_owned).collect())
    };
    let ignored = names(Some("--ignored"))?;
    let test = |name: String| Test {
        binary: Arc::clone(binary),
        is_ignored: ignored.contains(&name),
        name,
    };
    Ok(names(None)?.into_iter().map(test).collect())
}
