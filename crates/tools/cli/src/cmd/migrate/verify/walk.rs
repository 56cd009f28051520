//! The steps of a comparison: namespaces lead to mounts, mounts to lists, and lists to records.

use super::compare::{Rules, is_equal, is_zero};
use super::own_records::Own;
use super::rank::Rank;
use super::report::Finding;
use super::servers::{Data, Fault, Servers};
use super::table::{Row, Special};
use crate::cmd::migrate::facts::{ledger_page, parse_status};
use crate::output::plain_text;
use holdfast_access::DEFAULT_POLICY;
use holdfast_client::Request;
use holdfast_migrate::is_initial_policy;
use holdfast_types::limits::PATH_BYTES_MAX;
use serde_json::{Value as Json, json};

const BOTH: [bool; 2] = [true; 2];
/// Types of mounts whose content is not compared: only its token reads a cubbyhole, and Holdfast has no agent registry.
const UNREADABLE: [&str; 2] = ["cubbyhole", "agent_registry"];
const LOCKOUT: &str = "user_lockout_config";

type RankedFields = Vec<(String, Rank)>;

pub(super) enum Step<'a> {
    /// The child namespaces of a namespace.
    Namespaces(String),
    /// The secrets engines of a namespace, or with `auth/` its auth methods.
    Mounts(String, &'static str),
    Row(Place<'a>),
    /// The path of a KV secret's data, and a version.
    Version(String, String),
    /// The page of the ledger after a cursor.
    Ledger(String),
    /// What makes Holdfast treat equal records differently.
    Status,
}

impl Step<'_> {
    pub(super) fn of_namespace(path: &str) -> [Self; 3] {
        [
            Self::Namespaces(path.to_owned()),
            Self::Mounts(path.to_owned(), ""),
            Self::Mounts(path.to_owned(), "auth/"),
        ]
    }

    /// What the report calls it.
    pub(super) fn path(&self) -> String {
        match self {
            Self::Namespaces(namespace) => format!("{namespace}sys/namespaces"),
            Self::Mounts(namespace, "") => format!("{namespace}sys/mounts"),
            Self::Mounts(namespace, _) => format!("{namespace}sys/auth"),
            Self::Status => "sys/migration".to_owned(),
            Self::Ledger(_) => "sys/migration/ledger".to_owned(),
            Self::Row(place) => place.shown(),
            Self::Version(path, version) => format!("{path}?version={version}"),
        }
    }
}

/// A row in a mount, with the names found so far.
#[derive(Clone)]
pub(super) struct Place<'a> {
    row: &'a Row,
    /// With its namespace.
    mount: String,
    is_root: bool,
    /// One for each `*` from the first. If the last ends with a slash, it is a folder that must be listed.
    names: Vec<String>,
    /// Which servers have listed the names.
    listed: [bool; 2],
}

impl Place<'_> {
    fn is_in_folder(&self) -> bool {
        self.names.last().is_some_and(|name| name.ends_with('/'))
    }

    fn is_list(&self) -> bool {
        self.is_in_folder() || self.names.len() < self.row.path.matches('*').count()
    }

    /// The row's path as far as it is known.
    fn known(&self) -> String {
        let mut path = self.mount.clone();
        for (index, part) in self.row.path.split('*').enumerate() {
            path.push_str(part);
            let Some(name) = self.names.get(index) else {
                break;
            };
            path.push_str(name);
            if name.ends_with('/') {
                break;
            }
        }
        path
    }

    fn read_path(&self) -> String {
        let first = self.names.first().map_or("", String::as_str);
        let other =
            self.row.read.map(|path| format!("{}{}", self.mount, path.replace("$1", first)));
        other.unwrap_or_else(|| self.known())
    }

    fn shown(&self) -> String {
        if self.is_list() || self.row.post.is_some() { self.known() } else { self.read_path() }
    }
}

/// What a step leads to.
#[derive(Default)]
pub(super) struct Done<'a> {
    pub(super) findings: Vec<(String, Finding)>,
    pub(super) steps: Vec<Step<'a>>,
}

pub(super) struct Walk<'a> {
    pub(super) servers: &'a Servers,
    pub(super) rows: &'a [Row],
    pub(super) own: Own,
}

impl<'a> Walk<'a> {
    pub(super) async fn take(&self, step: &Step<'a>) -> Result<Done<'a>, Fault> {
        let path = step.path();
        if path.len() > PATH_BYTES_MAX {
            return Err(Fault::Unread("the path is too long".to_owned()));
        }
        let mut done = Done::default();
        match step {
            Step::Namespaces(parent) => {
                let [source, target] = self.servers.list(BOTH, &path).await?;
                for name in source.union(&target) {
                    let shown = format!("{path}/{name}");
                    let finding = match [&source, &target].map(|names| names.contains(name)) {
                        BOTH => {
                            done.steps.extend(Step::of_namespace(&format!("{parent}{name}")));
                            continue;
                        }
                        [true, _] => Finding::Missing(Rank::Narrower),
                        _ if self.own.expects(&shown) => Finding::Extra(Rank::Cosmetic),
                        _ => Finding::Extra(Rank::Wider),
                    };
                    done.findings.push((shown, finding));
                }
            }
            Step::Mounts(namespace, class) => {
                let [Some(source), target] =
                    self.servers.read(BOTH, || Request::get(&path)).await?
                else {
                    return Err(Fault::Unread("the source returns no mounts".to_owned()));
                };
                let target = target.unwrap_or_default();
                let extra = target.keys().filter(|name| !source.contains_key(*name));
                for name in source.keys().chain(extra) {
                    let mut entries = [&source, &target].map(|all| all.get(name).cloned());
                    let tune = format!("{namespace}sys/mounts/{class}{name}tune");
                    match self.add_defaults(&tune, &mut entries).await {
                        Err(Fault::Unread(why)) => done.findings.push((tune, Finding::Unread(why))),
                        other => other?,
                    }
                    let shown = format!("{path}/{name}");
                    self.mount((namespace, class, name), shown, &entries, &mut done);
                }
            }
            Step::Status => done.findings.push((path, self.status().await?)),
            Step::Ledger(after) => self.ledger(&path, after, &mut done).await?,
            Step::Row(place) if place.is_list() => self.list(place, &mut done).await?,
            Step::Row(place) => self.record(place, &mut done).await?,
            Step::Version(secret, version) => {
                let request = || Request::get(secret).query("version", version.as_str());
                let found = self.servers.read(BOTH, request).await?;
                // The version is deleted. Its metadata is compared.
                if found == [None, None] {
                    return Ok(done);
                }
                require(&found, "data", Json::is_object)?;
                let finding = compare(&found, [Rank::Narrower, Rank::Wider], |source, target| {
                    let [source, target] =
                        [source, target].map(|read| read.get("data").unwrap_or(&Json::Null));
                    whole(is_equal(source, target))
                });
                done.findings.push((path, finding));
            }
        }
        Ok(done)
    }

    /// Sets the TTLs and the user lockout that are in effect. The TTLs can come from the server's configuration.
    async fn add_defaults(&self, tune: &str, entries: &mut [Option<Json>; 2]) -> Result<(), Fault> {
        if entries.contains(&None) {
            return Ok(());
        }
        let tuned = match self.servers.read(BOTH, || Request::get(tune)).await {
            Ok([None, _] | [_, None]) | Err(Fault::NoRoute) => return Err(Fault::lacks("data")),
            other => other?,
        };
        require(&tuned, "default_lease_ttl", Json::is_number)?;
        require(&tuned, "max_lease_ttl", Json::is_number)?;
        for (entry, tuned) in entries.iter_mut().flatten().zip(tuned) {
            let has_lockout =
                matches!(entry["type"].as_str(), Some("approle" | "ldap" | "userpass"));
            let Some(Json::Object(config)) = entry.get_mut("config") else {
                return Err(Fault::lacks("config"));
            };
            let settings = tuned.into_iter().flatten();
            config.extend(settings.filter(|(name, _)| name.ends_with("_lease_ttl")));
            let lockout = config.remove(LOCKOUT).unwrap_or_default();
            config.extend(has_lockout.then(|| (LOCKOUT.to_owned(), lockout_in_effect(&lockout))));
        }
        Ok(())
    }

    async fn status(&self) -> Result<Finding, Fault> {
        let data = self.servers.ask(1, Some(Request::get("sys/migration"))).await?;
        let status = parse_status(&data.into())
            .map_err(|_| Fault::Unread("it has an unknown form".to_owned()))?;
        let mut fields = Vec::new();
        if status.suspended.is_some_and(|paths| !paths.is_empty()) {
            fields.push(("suspended".to_owned(), Rank::Narrower));
        }
        match status.create_update {
            Some(known) if known.complete && known.affected.is_empty() => {}
            Some(_) => fields.push(("vault_create_update".to_owned(), Rank::Wider)),
            None => return Err(Fault::lacks("create_update")),
        }
        Ok(in_fields(fields))
    }

    /// Finds lost records that the source's API does not show.
    async fn ledger(&self, path: &str, after: &str, done: &mut Done<'a>) -> Result<(), Fault> {
        let get = |request| self.servers.ask(1, Some(request));
        let page = Json::from(get(Request::get(path).query("after", after)).await?);
        let (entries, next) =
            ledger_page(&page).ok_or_else(|| Fault::lacks("entries` or `next"))?;
        done.steps.extend(next.map(Step::Ledger));
        for entry in entries {
            let keys = "auth/token/imported-batch-keys";
            if entry.import == "mfa-key" {
                let finding = match entry.differs {
                    Some(false) => continue,
                    // Any token of the entity can enroll another authenticator.
                    Some(true) => Finding::Missing(Rank::Wider),
                    None => Finding::Unread("Holdfast does not report its state".to_owned()),
                };
                let path = format!("{}identity/mfa/enrollment/{}", entry.namespace, entry.key);
                done.findings.push((path, finding));
            } else if entry.import == "batch keys" && get(Request::get(keys)).await?.is_none() {
                done.findings.push((keys.to_owned(), Finding::Missing(Rank::Narrower)));
            }
        }
        Ok(())
    }

    fn mount(
        &self,
        (namespace, class, name): (&str, &str, &str),
        shown: String,
        entries: &[Option<Json>; 2],
        done: &mut Done<'a>,
    ) {
        let entries = entries.each_ref().map(Option::as_ref);
        let [kind, new_kind] = entries.map(|entry| entry.map(|entry| kind_of(class, entry)));
        let kind = kind.or_else(|| new_kind.clone()).unwrap_or_default();
        if UNREADABLE.contains(&kind.as_str()) {
            return;
        }
        let mut rules = Rules {
            ignored: vec![
                "type",
                "uuid",
                "plugin_version",
                "running_plugin_version",
                "running_sha256",
                "deprecation_status",
            ],
            if_set: vec!["options"],
        };
        if ["system", "identity"].contains(&kind.as_str()) {
            rules.ignored.extend(["accessor", "description", "config", "seal_wrap"]);
        }
        let is_comparable = new_kind.as_ref() == Some(&kind);
        // A KV mount of Holdfast's own issues nothing, and is no part of the migration.
        let is_apart = entries[0].is_none()
            && kind.starts_with("kv")
            && namespace.is_empty()
            && !self.own.is_in_policies(name);
        let finding = match entries.map(|entry| entry.and_then(Json::as_object)) {
            [_, None] => Finding::Missing(Rank::Narrower),
            _ if !is_comparable => Finding::Different(vec!["type".to_owned()], Rank::Wider),
            [Some(source), Some(target)] => in_fields(rules.differing(source, target)),
            _ if is_apart || self.own.expects(&shown) => Finding::Extra(Rank::Cosmetic),
            _ => Finding::Extra(Rank::Wider),
        };
        done.findings.push((shown, finding));
        if !is_comparable || is_apart {
            return;
        }
        let listed = entries.map(|entry| entry.is_some());
        let mount = format!("{namespace}{class}{name}");
        let mut rows = self
            .rows
            .iter()
            .filter(|row| row.kinds.contains(&kind.as_str()))
            .filter(|row| listed[0] || row.path.contains('*'))
            .peekable();
        if rows.peek().is_none() && listed[0] {
            let why = "this command cannot read mounts of its type".to_owned();
            return done.findings.push((mount, Finding::Unread(why)));
        }
        for row in rows.filter(|row| namespace.is_empty() || !row.only_in_root) {
            done.steps.push(Step::Row(Place {
                row,
                mount: mount.clone(),
                names: Vec::new(),
                listed,
                is_root: namespace.is_empty(),
            }));
        }
    }

    async fn list(&self, place: &Place<'a>, done: &mut Done<'a>) -> Result<(), Fault> {
        let [source, mut target] = self.servers.list(place.listed, &place.known()).await?;
        for name in source.iter().filter(|_| place.row.special == Some(Special::Caseless)) {
            if target.remove(&holdfast_contract::normal_name(name)) {
                target.insert(name.clone());
            }
        }
        for name in source.union(&target) {
            let mut next =
                Place { listed: [source.contains(name), target.contains(name)], ..place.clone() };
            let folder = if place.is_in_folder() { next.names.pop() } else { None };
            let full = format!("{}{name}", folder.unwrap_or_default());
            let is_of_token = place.row.special == Some(Special::Leases) && is_token_hash(name);
            if name.is_empty() {
                let why = "it lists an entry without a name".to_owned();
                done.findings.push((place.known(), Finding::Unread(why)));
            } else if !is_of_token && !place.row.skip.contains(&full.as_str()) {
                next.names.push(full);
                done.steps.push(Step::Row(next));
            }
        }
        Ok(())
    }

    async fn record(&self, place: &Place<'a>, done: &mut Done<'a>) -> Result<(), Fault> {
        let (row, path) = (place.row, place.read_path());
        let name = place.names.last().map_or("", String::as_str);
        let request = || match row.post {
            Some(field) => Request::post(&path, json!({ field: name })),
            None => Request::get(&path),
        };
        let found = match row.special {
            Some(Special::Names) => place.listed.map(|is_listed| is_listed.then(Data::new)),
            _ => self.servers.read(place.listed, request).await?,
        };
        check_form(place, &found)?;
        if let [Some(one), None] | [None, Some(one)] = &found
            && self.may_stay(row, one, found[0].is_some())
        {
            return Ok(());
        }
        if row.special == Some(Special::Audit) {
            audit_devices(&row.rules, &found.map(Option::unwrap_or_default), done);
            return Ok(());
        }
        if let (Some(Special::Versions), [Some(source), Some(_)]) = (row.special, &found) {
            let versions = source.get("versions").and_then(Json::as_object);
            let kept =
                versions.into_iter().flatten().filter(|(_, version)| version["destroyed"] != true);
            let secret = format!("{}data/{name}", place.mount);
            done.steps
                .extend(kept.map(|(number, _)| Step::Version(secret.clone(), number.clone())));
        }
        let mut ranks = [row.missing, row.extra];
        match (row.special, &found) {
            (Some(Special::Tokens), [None, Some(token)])
                if self.own.expects_token(&json!(token)) =>
            {
                ranks[1] = Rank::Cosmetic
            }
            (Some(Special::Policy), [Some(source), None]) => {
                ranks[0] = Rank::of_policy(policy_text(source), "")
            }
            _ if self.own.expects(&place.shown()) => ranks[1] = Rank::Cosmetic,
            _ => {}
        }
        let finding = compare(&found, ranks, |source, target| match row.special {
            Some(Special::Secret) => whole(source == target),
            Some(Special::Tokens) if has_policy(source, "response-wrapping") => Vec::new(),
            special => {
                let mut fields = row.rules.differing(source, target);
                if special == Some(Special::Policy) {
                    fields.extend(
                        policy(name, source, target).map(|rank| ("policy".to_owned(), rank)),
                    );
                }
                let widens =
                    |field: &&String| self.own.widens(field, [source, target], place.is_root);
                for field in source.keys().filter(widens) {
                    fields.retain(|(known, _)| known != field);
                    fields.push((field.clone(), Rank::Wider));
                }
                fields
            }
        });
        done.findings.push((place.shown(), finding));
        Ok(())
    }

    /// Whether it is harmless that only one server has a record.
    fn may_stay(&self, row: &Row, data: &Data, is_source: bool) -> bool {
        let field = |name: &str| data.get(name).unwrap_or(&Json::Null);
        match row.special {
            Some(Special::Alias) => field("mount_path").as_str().is_none_or(str::is_empty),
            Some(Special::Tokens) => {
                let is_it = |own: &Json| own.get("accessor") == Some(field("accessor"));
                is_source && has_policy(data, "root") || self.own.tokens.iter().any(is_it)
            }
            _ => false,
        }
    }
}

/// Vault shows zero or nothing for its defaults.
fn lockout_in_effect(shown: &Json) -> Json {
    let defaults = [
        ("threshold", json!(5)),
        ("duration", json!(900)),
        ("counter_reset_duration", json!(900)),
        ("disable", json!(false)),
    ];
    let setting = |(name, default)| {
        let set = shown.get(format!("user_lockout_{name}")).filter(|it| !is_zero(it));
        (format!("lockout_{name}"), set.cloned().unwrap_or(default))
    };
    defaults.into_iter().map(setting).collect()
}

fn require(
    found: &[Option<Data>; 2],
    field: &str,
    is_valid: fn(&Json) -> bool,
) -> Result<(), Fault> {
    match found.iter().flatten().all(|data| data.get(field).is_some_and(is_valid)) {
        true => Ok(()),
        false => Err(Fault::lacks(field)),
    }
}

/// Refuses responses that would be equal only because there is nothing in them to compare.
fn check_form(place: &Place<'_>, found: &[Option<Data>; 2]) -> Result<(), Fault> {
    // Tokens, leases and secret IDs are still listed just after they have expired.
    let must_exist = !place.names.is_empty() && place.row.post.is_none();
    match (place.row.special, found) {
        (_, [None, None]) if must_exist => {
            Err(Fault::Unread("it is listed, but neither server returns it".to_owned()))
        }
        (Some(Special::Versions), _) => require(found, "versions", Json::is_object),
        (Some(Special::Policy), _) => require(found, "policy", Json::is_string),
        (Some(Special::Audit), [None, _]) => Err(Fault::lacks("data")),
        (Some(Special::Audit | Special::Names | Special::Secret), _) => Ok(()),
        (_, [Some(source), Some(target)]) if source.is_empty() && !target.values().all(is_zero) => {
            Err(Fault::lacks("data"))
        }
        _ => Ok(()),
    }
}

fn policy_text(policy: &Data) -> &str {
    policy.get("policy").and_then(Json::as_str).unwrap_or("")
}

/// Holdfast's initial `default` policy stands for that of the source.
fn policy(name: &str, source: &Data, target: &Data) -> Option<Rank> {
    let [old, new] = [source, target].map(policy_text);
    let rank = |old| (old != new).then(|| Rank::of_policy(old, new));
    match is_initial_policy(name, old) {
        true if target.get("version") == Some(&json!(1)) => None,
        true => rank(old).min(rank(DEFAULT_POLICY)),
        false => rank(old),
    }
}

/// A device may write to another file in Holdfast, as long as it writes. Further devices change no access.
fn audit_devices(rules: &Rules, both: &[Data; 2], done: &mut Done<'_>) {
    let discards = |device: &Data| {
        let file = |name| plain_text(&json!(device)["options"][name]).to_lowercase();
        ["file_path", "path"].map(file).iter().any(|it| it == "discard" || it == "/dev/null")
    };
    for name in both[0].keys() {
        let device = |all: &Data| all.get(name)?.as_object().cloned();
        let finding = compare(&both.each_ref().map(device), [Rank::Wider; 2], |old, new| {
            match discards(new) && !discards(old) {
                true => vec![("options".to_owned(), Rank::Wider)],
                false => rules.differing(old, new),
            }
        });
        done.findings.push((format!("sys/audit/{name}"), finding));
    }
}

fn has_policy(token: &Data, name: &str) -> bool {
    let policies = token.get("policies").and_then(Json::as_array);
    policies.into_iter().flatten().any(|policy| policy == name)
}

/// The type of a mount as the table has it.
pub(crate) fn kind_of(class: &str, entry: &Json) -> String {
    let kind = entry["type"].as_str().unwrap_or_default();
    match (class, kind.trim_start_matches("ns_")) {
        ("", "kv" | "generic") if entry["options"]["version"] == "2" => "kv2".to_owned(),
        ("", "generic") => "kv".to_owned(),
        ("", "openldap") => "ldap".to_owned(),
        (_, kind) => format!("{class}{kind}"),
    }
}

/// Whether the last part of a lease ID is the hash of a token, such as that of a wrapped response.
fn is_token_hash(name: &str) -> bool {
    let hash = name.split('.').next().and_then(|name| name.strip_prefix('h'));
    hash.is_some_and(|hash| hash.len() == 64 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// The one field by which a secret is reported.
fn whole(is_equal: bool) -> RankedFields {
    Vec::from_iter((!is_equal).then(|| ("data".to_owned(), Rank::Wider)))
}

fn in_fields(fields: RankedFields) -> Finding {
    match fields.iter().map(|(_, rank)| *rank).max() {
        Some(rank) => Finding::Different(fields.into_iter().map(|(name, _)| name).collect(), rank),
        None => Finding::Equal,
    }
}

fn compare(
    found: &[Option<Data>; 2],
    [missing, extra]: [Rank; 2],
    differing: impl Fn(&Data, &Data) -> RankedFields,
) -> Finding {
    match found {
        [Some(source), Some(target)] => in_fields(differing(source, target)),
        [Some(_), None] => Finding::Missing(missing),
        [None, Some(_)] => Finding::Extra(extra),
        [None, None] => Finding::Equal,
    }
}
