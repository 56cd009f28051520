//! The setup of a bootstrap folder: `apply`, as a node runs it once.

use super::files::{Directory, Object, wrong};
use super::journal::SetupJournal;
use super::plan::{Options, Planner};
use super::references::Reach;
use super::schema::Schema;
use crate::cmd::operator::snapshot::schedule;
use crate::failure::{Failure, cannot};
use crate::folder::{Exclude, Unread, has_extension};
use crate::session::Session;
use holdfast_bootstrap::{Folder, INVITATIONS, SETUP, SetupAttempt};
use serde_json::Value as Json;
use std::path::PathBuf;

/// The directories in the order in which they are applied. Only the first must exist.
fn directories(folder: &Folder) -> Result<Vec<Directory>, Failure> {
    let files: Vec<_> = folder.file.setup_files.iter().map(|file| folder.path.join(file)).collect();
    check_strays(folder, &files)?;
    let reach = Reach { variables: folder.file.setup_variables.clone(), files };
    let read = |name: &str| {
        let (directory, unread) = Directory::read(&folder.path.join(name), &Exclude::default())?;
        if let Some((file, why)) = unread.left_out.first() {
            return Err(Failure::local(format!("{}: {why}; rename or remove it", file.display())));
        }
        Ok(Directory { reach: Some(reach.clone()), ..directory })
    };
    let has_invitations = !matches!(folder.path.join(INVITATIONS).try_exists(), Ok(false));
    [SETUP].into_iter().chain(has_invitations.then_some(INVITATIONS)).map(read).collect()
}

/// A file beside `setup/` would not be applied.
fn check_strays(folder: &Folder, listed: &[PathBuf]) -> Result<(), Failure> {
    for entry in std::fs::read_dir(&folder.path).map_err(cannot("read", &folder.path))? {
        let file = entry.map_err(cannot("read", &folder.path))?.path();
        if has_extension(&file, &["hcl"]) && !listed.contains(&file) {
            return Err(wrong(&file.display().to_string(), &format!("move it into {SETUP}/")));
        }
    }
    Ok(())
}

/// Checks the setup without a cluster. `api` is the server's OpenAPI document, without which the fields are not checked.
/// `is_node` if this machine must have the variables and files.
pub fn check(folder: &Folder, api: Option<&Json>, is_node: bool) -> Result<(), Failure> {
    if folder.file.restore {
        return Ok(());
    }
    let mut earlier: Vec<Object> = Vec::new();
    for mut directory in directories(folder)? {
        let own = directory.objects.clone();
        if let Some(schema) = api.map(Schema::of_new_cluster) {
            let mounts = earlier.iter().filter(|object| object.path.starts_with("sys/auth/"));
            directory.objects.extend(mounts.cloned());
            directory.objects.iter().try_for_each(|object| schema.check_kind(object))?;
            directory.convert(&schema)?;
            let objects = &directory.objects;
            objects.iter().try_for_each(|object| schema.check(object, objects))?;
            directory.check_references(&schema, is_node)?;
        }
        earlier.extend(own);
    }
    check_completeness(folder, &earlier)
}

/// A cluster must not form without what the bootstrap file relies on, or without a way in.
fn check_completeness(folder: &Folder, objects: &[Object]) -> Result<(), Failure> {
    let below = |prefix: &'static str| objects.iter().filter(move |it| it.path.starts_with(prefix));
    if below("auth/").next().is_none() {
        let text = "configures no auth method, so nobody could log in; pass --admin NAME to `holdfast cluster prepare`";
        return Err(Failure::local(format!("{}: {text}", folder.path.join(SETUP).display())));
    }
    check_grants(folder, objects)?;
    for namespace in below("sys/namespaces/") {
        let prefix = namespace.path.replacen("sys/namespaces/", "sys/mounts/", 1) + "/";
        if let Some(mount) = objects.iter().find(|it| it.path.starts_with(&prefix)) {
            let text = "a setup fills only the root namespace; run `holdfast apply --namespace NAME` afterward";
            return Err(wrong(&mount.place, text));
        }
    }
    let Some(location) = &folder.file.backup else {
        return Ok(());
    };
    let target = schedule::target(&location.url)?;
    let saves_there = |object: &Object| {
        let is_same = |(name, value): (&String, &Json)| {
            let given = object.fields.get(name).and_then(Json::as_str).unwrap_or_default();
            value == given.trim_end_matches('/')
        };
        target.as_object().into_iter().flatten().all(is_same)
    };
    let text = format!("no snapshot schedule in {SETUP}/ saves to this location");
    let unused = || Failure::local(folder.source.error("bootstrap.backup.url", &text).to_string());
    below(schedule::CONFIG).any(saves_there).ok_or_else(unused)
}

/// Without a root token, only a policy of the setup gives anyone permissions.
fn check_grants(folder: &Folder, objects: &[Object]) -> Result<(), Failure> {
    let at = |path: &str| objects.iter().find(|it| it.path.eq_ignore_ascii_case(path));
    let grants = |object: &Object| {
        let lists = ["policies", "token_policies"].map(|name| object.fields.get(name));
        let lists = lists.into_iter().flatten();
        let texts =
            lists.flat_map(|it| it.as_array().map_or(std::slice::from_ref(it), Vec::as_slice));
        let mut names = texts.filter_map(Json::as_str).flat_map(|text| text.split(','));
        names.any(|name| at(&format!("sys/policies/acl/{}", name.trim())).is_some())
    };
    let has_group = objects.iter().any(|it| it.path.starts_with("identity/group") && grants(it));
    for user in objects.iter().filter(|it| it.fields.contains_key("invitation_ttl")) {
        let name = user.path.replacen("auth/", "", 1).replacen("/users/", "/", 1);
        let alias = at(&format!("identity/entity-alias/{name}"));
        let id = alias.and_then(|it| it.fields.get("canonical_id")?["path"].as_str());
        let entity = id.and_then(|path| at(path.trim_end_matches("#id")));
        if !grants(user) && !entity.is_some_and(|it| has_group || grants(it)) {
            let text =
                format!("neither this user nor their entity has a policy of {SETUP}/policies/");
            return Err(wrong(&user.place, &text));
        }
    }
    let text = "gives no role, entity or group a policy of its policies/, so no login would have permissions";
    objects
        .iter()
        .any(grants)
        .ok_or_else(|| wrong(&folder.path.join(SETUP).display().to_string(), text))
}

/// Applies the setup through a node's own API. It blocks.
pub fn apply(attempt: &SetupAttempt<'_>) -> Result<(), String> {
    let SetupAttempt { folder, address, token, journal, save_journal } = *attempt;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|why| format!("cannot start the async runtime: {why}"))?;
    let applied = runtime.block_on(async {
        let (session, directories) = (&Session::of_node(address, token)?, directories(folder)?);
        let objects: Vec<Object> = directories.iter().flat_map(|it| it.objects.clone()).collect();
        check_completeness(folder, &objects)?;
        let mut journal = SetupJournal::parse(journal)?;
        journal.undo_changed(session, &objects).await?;
        save_journal(journal.text()).map_err(Failure::local)?;
        for mut directory in directories {
            let schema = &Schema::read(session, &directory.objects).await?;
            journal.add(&directory.objects, schema);
            directory.convert(schema)?;
            let planner = Planner { session, schema, directory: &directory };
            // An earlier attempt may have written a secret that has been corrected since.
            let options = Options { prune: false, force: true };
            let plan = planner.plan(options, &mut Unread::default()).await?;
            save_journal(journal.text()).map_err(Failure::local)?;
            planner.carry_out_all(&plan.changes).await?;
        }
        Ok(())
    });
    applied.map_err(|failure: Failure| failure.first_line())
}
