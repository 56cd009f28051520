//! `holdfast app create --out`: an application as files for `holdfast apply`.

use crate::cmd::apply::{block, declared_paths};
use crate::failure::{Failure, cannot};
use crate::session::Session;
use crate::{input, new_file};
use holdfast_team::TeamApi as _;
use holdfast_team::app::{AppInput, AppSpec, InvalidInput, Outcome, conflicts};
use serde_json::{Map, json};
use std::collections::BTreeSet;
use std::path::Path;

/// A file below the directory.
struct AppFile {
    name: String,
    text: String,
    /// The API path of its object, if other applications can share that.
    shared: Option<String>,
}

fn shared_file(path: String, text: String) -> AppFile {
    let name = path.trim_start_matches("sys/").replace('/', "-");
    AppFile { name: format!("shared/{name}.hcl"), text, shared: Some(path) }
}

/// The files, the developers' policy last.
fn files_of(spec: &AppSpec) -> Vec<AppFile> {
    let (mut files, mut policies, mut blocks) = (Vec::new(), Vec::new(), Vec::new());
    let mut objects = spec.objects();
    for (role, mount, group, name) in spec.provider_groups() {
        let path = format!("identity/group/name/{name}");
        let own = format!("identity/group/name/{}", spec.group(role));
        for object in objects.iter_mut().filter(|object| object.path == own) {
            let members = json!([{ "path": format!("{path}#id") }]);
            object.fields.insert("member_group_ids".to_owned(), members);
        }
        let fields = [("type", json!("external")), ("aliases", json!({ mount: group }))];
        let fields: Map<_, _> =
            fields.into_iter().map(|(name, it)| (name.to_owned(), it)).collect();
        files.push(shared_file(path.clone(), block("path", &path, &fields)));
    }
    for object in objects {
        let (path, fields) = (object.path, object.fields);
        if let Some(name) = path.strip_prefix("sys/policies/acl/") {
            let text = fields["policy"].as_str().unwrap_or_default().to_owned();
            policies.push(AppFile { name: format!("policies/{name}.hcl"), text, shared: None });
        } else if let Some(name) = path.strip_prefix("sys/mounts/") {
            files.push(shared_file(path.clone(), block("secrets", name, &fields)));
        } else if let Some(name) = path.strip_prefix("sys/auth/") {
            files.push(shared_file(path.clone(), block("auth", name, &fields)));
        } else if object.is_shared && path.starts_with("auth/") {
            files.push(shared_file(path.clone(), block("path", &path, &fields)));
        } else {
            blocks.push(block("path", &path, &fields));
        }
    }
    files.push(AppFile {
        name: format!("apps/{}.hcl", spec.name),
        text: blocks.join("\n"),
        shared: None,
    });
    files.extend(policies);
    files
}

fn text_of(file: &Path) -> Result<Option<String>, Failure> {
    let exists = file.try_exists().map_err(cannot("read", file))?;
    exists.then(|| Ok(input::file_text(file)?.replace("\r\n", "\n"))).transpose()
}

/// Compares all files before it writes one. Returns the outcome for each.
pub(super) fn write(
    dir: &Path,
    input: AppInput,
    address: &str,
) -> Result<(AppSpec, Vec<(String, Outcome)>), Failure> {
    let invalid = |(input, text): InvalidInput| Session::refusal(input, &text);
    let policy =
        text_of(&dir.join(format!("policies/{}.hcl", input.developers().map_err(invalid)?)))?;
    let earlier = policy.and_then(|text| AppSpec::of_policy(&input.name, &text));
    let spec = AppSpec::new(input, earlier.as_ref(), address).map_err(invalid)?;
    let earlier = earlier.as_ref().map(files_of).unwrap_or_default();
    let mut declared = if dir.exists() { declared_paths(dir)? } else { BTreeSet::new() };
    let (mut outcomes, mut writes) = (Vec::new(), Vec::new());
    for file in files_of(&spec) {
        if file.shared.is_some_and(|path| !declared.insert(path)) {
            continue;
        }
        let place = dir.join(&file.name);
        let earlier = earlier.iter().find(|earlier| earlier.name == file.name).map(|it| &it.text);
        let outcome = text_of(&place)?.map_or(Outcome::Created, |found| {
            Outcome::of_existing(&file.text, earlier, |generated| *generated == found)
        });
        outcomes.push((place.display().to_string(), outcome));
        if matches!(outcome, Outcome::Created | Outcome::Updated) {
            writes.push((place, file.text));
        }
    }
    if let Some(text) = conflicts(&outcomes) {
        return Err(Session::refusal("", &text));
    }
    for (place, text) in writes {
        let folder = place.parent().unwrap_or(dir);
        std::fs::create_dir_all(folder).map_err(cannot("create", folder))?;
        new_file::replace(&place, &text).map_err(cannot("write", &place))?;
    }
    Ok((spec, outcomes))
}
