//! `holdfast cluster prepare`.

use super::now;
use super::templates::{self, FolderFile, NewBootstrapFile};
use crate::cmd::apply::{declared_paths, setup};
use crate::cmd::ceremony::describe::grouped;
use crate::failure::{Failure, cannot};
use crate::new_file::{self, OutputFile, WriteMode};
use crate::output::{Output, one_line, print_stderr, quoted};
use crate::recipient::Holder;
use crate::server_commands::ServerCommands;
use crate::session::Session;
use clap::Args;
use holdfast_bootstrap::{
    BackupLocation, BootstrapKey, FILE, Folder, KEY_FILE, ListedNode, SETUP, TomlSource,
};
use holdfast_connectors::bucket::Bucket;
use holdfast_recipients::NamedHolder;
use holdfast_team::{InvitationLink, invited_name};
use holdfast_types::{Date, parse_duration, rfc3339};
use serde_json::{Map, Value as Json, json};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Default time after which a bootstrap folder creates no cluster any more.
const FOLDER_TTL: Duration = Duration::from_hours(7 * 24);
/// An invitation has 160 random bits, so a slow hash adds nothing.
const HASH_COST: u32 = 4;

/// Write the folder from which a cluster forms itself, or check one that exists.
///
/// Copy the folder to /etc/holdfast/bootstrap on each machine, and start the service. The nodes
/// find each other, the key holders unseal them once, and the leader applies the files in setup/,
/// to which you can add your own. Only bootstrap.key is secret. The command needs no server.
#[derive(Args)]
pub(crate) struct Prepare {
    /// The folder.
    dir: PathBuf,
    /// A node, as HOST or HOST:PORT, optionally with `,region=NAME`, `,zone=NAME` and `,standby`.
    /// Repeat per node. The first one creates the cluster.
    #[arg(long = "node", value_name = "ADDRESS")]
    nodes: Vec<String>,
    /// Named key holder. KEY is a public key or a file with one. Repeat per holder.
    #[arg(long = "holder", value_name = "NAME=KEY", conflicts_with = "for_restore")]
    holders: Vec<String>,
    /// Number of holders required to unseal. Defaults to a majority of them.
    #[arg(long, value_name = "COUNT", conflicts_with = "for_restore")]
    threshold: Option<u8>,
    /// Administrator to invite. Can be repeated. In a folder that exists, it replaces that person's link.
    #[arg(long = "admin", value_name = "NAME", conflicts_with = "for_restore")]
    admins: Vec<String>,
    /// Empty location for the continuous backup: s3://BUCKET/FOLDER, az://ACCOUNT/CONTAINER/FOLDER or
    /// gs://BUCKET/FOLDER. The nodes use their own cloud identity.
    #[arg(long, value_name = "URL", conflicts_with = "for_restore")]
    backup: Option<String>,
    /// Form a cluster without a backup. If it loses all disks before the folder expires, it comes back empty.
    #[arg(long, conflicts_with_all = ["backup", "for_restore"])]
    no_backup: bool,
    /// Endpoint of the store, if it is not the cloud's.
    #[arg(long, value_name = "URL", requires = "backup", conflicts_with_all = ["no_backup", "for_restore"])]
    backup_endpoint: Option<String>,
    /// Region of the S3 bucket.
    #[arg(long, value_name = "REGION", requires = "backup", conflicts_with_all = ["no_backup", "for_restore"])]
    backup_region: Option<String>,
    /// Further name for all certificates, such as that of a load balancer. Can be repeated.
    #[arg(long = "tls-name", value_name = "NAME", value_delimiter = ',')]
    tls_names: Vec<String>,
    /// Name by which key holders recognize the cluster. Defaults to that of the folder.
    #[arg(long, value_name = "NAME")]
    display_name: Option<String>,
    /// Time after which the folder creates no cluster any more; 7 days by default.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    ttl: Option<Duration>,
    /// Give a folder that exists a new key and expiry, for a new cluster.
    #[arg(long, conflicts_with = "for_restore")]
    renew: bool,
    /// Make the nodes wait for a restore. A folder that exists gets a new key and expiry.
    #[arg(long)]
    for_restore: bool,
}

/// Parses `HOST[:PORT][,region=NAME][,zone=NAME][,standby]`.
fn listed_node(text: &str) -> Result<ListedNode, Failure> {
    let invalid = |why: &str| Failure::local(one_line(&format!("--node {text}: {why}")));
    let mut parts = text.split(',');
    let address = parts.next().unwrap_or_default().parse();
    let address = address.map_err(|why| invalid(&format!("{why}")))?;
    let mut node =
        ListedNode { address, region: String::new(), zone: String::new(), standby: false };
    for part in parts {
        match part.split_once('=') {
            Some(("region", name)) => name.clone_into(&mut node.region),
            Some(("zone", name)) => name.clone_into(&mut node.zone),
            None if part == "standby" => node.standby = true,
            _ => {
                return Err(invalid(
                    "expected region=NAME, zone=NAME or standby; repeat --node per node",
                ));
            }
        }
    }
    Ok(node)
}

fn write(dir: &Path, (name, text): &FolderFile) -> Result<(), Failure> {
    let path = dir.join(name);
    let written = std::fs::create_dir_all(path.parent().unwrap_or(dir)).and_then(|()| {
        let output = new_file::open(&path, WriteMode::Public)?;
        output.as_file().write_all(text.as_bytes())?;
        output.finish()
    });
    written.map_err(cannot("write", &path))
}

fn exists(path: &Path) -> Result<bool, Failure> {
    path.try_exists().map_err(cannot("read", path))
}

impl Prepare {
    pub(crate) fn run(self, server: ServerCommands, out: Output) -> Result<(), Failure> {
        let is_new = !exists(&self.dir.join(FILE))?;
        let (mut source, mut files) =
            if is_new { self.new_folder()? } else { self.known_folder()? };
        let key = (is_new || self.renew || self.for_restore).then(|| self.new_key(&mut source));
        let key = key.transpose()?;
        let folder = Folder::parse(&self.dir, source)?;
        let links = self.invite_admins(&folder, &mut files)?;
        let check = |folder: &Folder| match server.check_folder {
            Some(check) => check(folder),
            None => setup::check(folder, None, false),
        };
        // A copy is checked, so that a refused command writes nothing and loses no link.
        let copy = tempfile::tempdir().map_err(cannot("create", &std::env::temp_dir()))?;
        if is_new && !exists(&self.dir.join(SETUP))? {
            files.iter().try_for_each(|file| write(copy.path(), file))?;
            check(&Folder { path: copy.path().to_owned(), ..folder.clone() })?;
        }
        files.iter().try_for_each(|file| write(&self.dir, file))?;
        check(&folder)?;
        if let Some(key) = &key {
            let path = self.dir.join(KEY_FILE);
            let saved = OutputFile::save(&path, WriteMode::Replace, key.to_text());
            saved.map_err(cannot("write", &path))?;
            write(&self.dir, &(FILE.to_owned(), folder.source.text().to_owned()))?;
        } else if exists(&self.dir.join(KEY_FILE))? {
            folder.key()?;
        }
        for warning in warnings(&folder, server.check_folder.is_some()) {
            print_stderr(&format!("warning: {warning}"));
        }
        self.show(&folder, &links, key.is_some(), out)
    }

    fn new_folder(&self) -> Result<(TomlSource, Vec<FolderFile>), Failure> {
        if self.nodes.is_empty() || self.renew {
            let text = format!("{} has no {FILE}", self.dir.display());
            return Err(Failure::local(text).with_hint(
                "For a new folder, pass --node for each machine, --holder, --admin and --backup.",
            ));
        }
        if self.holders.is_empty() && !self.for_restore {
            let hint = "Each holder runs `holdfast ceremony enroll --name NAME --out FILE`, and sends you the line that it prints.";
            return Err(Failure::local("--holder is required").with_hint(hint));
        }
        if self.admins.is_empty() && !self.for_restore && !exists(&self.dir.join(SETUP))? {
            let hint = format!(
                "For single sign-on instead, first put its files into {SETUP}/ in the folder."
            );
            return Err(Failure::local("--admin is required").with_hint(&hint));
        }
        let nodes: Vec<_> =
            self.nodes.iter().map(|it| listed_node(it)).collect::<Result<_, _>>()?;
        let holders = Holder::read_named(&self.holders)?;
        if self.backup.as_deref().is_some_and(|url| !Bucket::is_location(url)) {
            let text = "--backup must be s3://BUCKET/FOLDER, az://ACCOUNT/CONTAINER/FOLDER or gs://BUCKET/FOLDER";
            return Err(Failure::local(text));
        }
        if self.backup.is_none() && !self.no_backup && !self.for_restore {
            let hint = "It keeps a cluster that has lost its disks from coming back empty. For a trial, pass --no-backup.";
            return Err(Failure::local("--backup is required").with_hint(hint));
        }
        let backup = self.backup.clone().map(|url| BackupLocation {
            url,
            endpoint: self.backup_endpoint.clone().unwrap_or_default(),
            region: self.backup_region.clone().unwrap_or_default(),
            virtual_hosted: false,
        });
        let absolute = std::path::absolute(&self.dir).map_err(cannot("read", &self.dir))?;
        let own_name = absolute.file_name().unwrap_or_default().to_string_lossy();
        let majority = u8::try_from(holders.len() / 2 + 1).unwrap_or(u8::MAX);
        let file = NewBootstrapFile {
            name: self.display_name.as_deref().unwrap_or(&own_name),
            threshold: self.threshold.unwrap_or(majority),
            holders: holders.into_iter().map(|holder| holder.key).collect(),
            nodes: &nodes,
            backup: backup.as_ref(),
            tls_names: &self.tls_names,
        };
        let mut files =
            if self.for_restore { Vec::new() } else { templates::setup(backup.as_ref())? };
        files.push((".gitignore".to_owned(), templates::GITIGNORE.to_owned()));
        self.keep_existing(&mut files)?;
        Ok((TomlSource::new(&self.dir.join(FILE), &file.text()), files))
    }

    /// A folder can have a setup before it has a bootstrap file. Nothing in it is replaced.
    fn keep_existing(&self, files: &mut Vec<FolderFile>) -> Result<(), Failure> {
        for (name, text) in std::mem::take(files) {
            let path = self.dir.join(&name);
            if !exists(&path)? {
                files.push((name, text));
            } else if name == ".gitignore" {
                let known = crate::input::file_text(&path)?;
                let is_ignored = known.lines().any(|line| line == "/*");
                files.extend((!is_ignored).then(|| (name, format!("{}\n{text}", *known))));
            } else if *crate::input::file_text(&path)? != text {
                print_stderr(&format!("warning: {} exists, and stays as it is", path.display()));
            }
        }
        Ok(())
    }

    fn known_folder(&self) -> Result<(TomlSource, Vec<FolderFile>), Failure> {
        let path = self.dir.join(FILE);
        let has_lists =
            [&self.nodes, &self.holders, &self.tls_names].iter().any(|it| !it.is_empty());
        if has_lists
            || self.threshold.is_some()
            || self.backup.is_some()
            || self.no_backup
            || self.display_name.is_some()
        {
            return Err(Failure::local(format!("{} exists, and nothing was changed", path.display()))
                .with_hint("Edit that file, and check it with this command without flags. --admin, --renew and --for-restore also work on it."));
        }
        if self.ttl.is_some() && !self.renew && !self.for_restore {
            return Err(Failure::local(
                "--ttl needs --renew or --for-restore in a folder that exists",
            ));
        }
        Ok((TomlSource::read(&path)?, Vec::new()))
    }

    fn new_key(&self, source: &mut TomlSource) -> Result<BootstrapKey, Failure> {
        let key = BootstrapKey::generate().map_err(|why| Failure::local(why.to_string()))?;
        let ttl_s = self.ttl.unwrap_or(FOLDER_TTL).as_secs();
        source.set("bootstrap.public_key", key.public().to_string())?;
        let expires = Date::from_unix_s(now().unix_s().saturating_add(ttl_s));
        source.set("bootstrap.expires", rfc3339(expires))?;
        source.set("bootstrap.restore", self.for_restore)?;
        Ok(key)
    }

    /// Adds the files of the administrators, and returns their links.
    fn invite_admins(
        &self,
        folder: &Folder,
        files: &mut Vec<FolderFile>,
    ) -> Result<Map<String, Json>, Failure> {
        let mut links = Map::new();
        if self.admins.is_empty() {
            return Ok(links);
        }
        let setup = self.dir.join(SETUP);
        let declared = if exists(&setup)? { declared_paths(&setup)? } else { Default::default() };
        files.extend((!declared.contains("sys/auth/userpass")).then(templates::userpass));
        for given in &self.admins {
            let user = invited_name::<Session>(given).map_err(|why| {
                why.map_text(|text| format!("--admin {}: {text}", one_line(given)))
            })?;
            let mut bytes = [0; 36];
            getrandom::fill(&mut bytes).map_err(|why| Failure::local(why.to_string()))?;
            let (salt, code) = bytes.split_first_chunk().expect("a salt has 16 bytes");
            let code = hex::encode(code);
            let hash = bcrypt::hash_with_salt(&code, HASH_COST, *salt)
                .map_err(|why| Failure::caused_by("cannot hash the invitation", &why))?;
            let is_known = declared.contains(&format!("identity/entity/name/{user}"));
            files.extend((!is_known).then(|| templates::admin_entity(&user)));
            files.extend(templates::invitation(&user, &hash.to_string()));
            let (namespace, mount) = (String::new(), "userpass".to_owned());
            let link = InvitationLink { namespace, mount, user: user.clone(), code };
            links.insert(user, link.url(&folder.first().address.url()).into());
        }
        Ok(links)
    }

    fn show(
        &self,
        folder: &Folder,
        links: &Map<String, Json>,
        has_new_key: bool,
        out: Output,
    ) -> Result<(), Failure> {
        let (file, dir) = (&folder.file, self.dir.display().to_string());
        let holders = file.holders.iter().filter(|_| !file.restore);
        let holders: Map<String, Json> = holders
            .filter_map(|line| NamedHolder::parse(line).ok())
            .map(|holder| (holder.name.clone(), holder.fingerprint().into()))
            .collect();
        let expires = rfc3339(file.expires);
        if out.is_json() {
            let nodes: Vec<_> = file.nodes.iter().map(|node| node.address.url()).collect();
            return out.json(&json!({
                "folder": dir, "nodes": nodes, "expire_time": expires, "restore": file.restore,
                "holders": holders, "links": links,
            }));
        }
        let purpose = if file.restore { "wait for a restore" } else { "form a cluster" };
        let state = if file.expires < now() {
            format!("It expired at {expires}, so it serves only a cluster that exists")
        } else {
            format!("Its {} nodes can {purpose} until {expires}", file.nodes.len())
        };
        out.line(&one_line(&format!("{dir} is valid. {state}.")))?;
        if has_new_key {
            if !holders.is_empty() {
                out.line("\nCompare these fingerprints with the key holders by phone:")?;
            }
            for (name, fingerprint) in &holders {
                let fingerprint = grouped(fingerprint.as_str().unwrap_or_default());
                out.line(&format!("  {}: {fingerprint}", one_line(name)))?;
            }
            let dir = quoted(&dir);
            out.line(&format!(
                "\nOn each machine, install the package, and then:\n  sudo cp -rT {dir} /etc/holdfast/bootstrap\n  sudo systemctl enable --now holdfast\nThen, here:\n  holdfast cluster fetch-ca {dir}\nKeep {KEY_FILE} secret."
            ))?;
        }
        for (name, link) in links {
            let link = link.as_str().unwrap_or_default();
            out.line(&format!("\nSend this link to {name}. It is not shown again, and works once, when the cluster serves:\n  {link}"))?;
        }
        Ok(())
    }
}

fn warnings(folder: &Folder, is_fully_checked: bool) -> Vec<&'static str> {
    let file = &folder.file;
    let voters = file.nodes.iter().filter(|node| !node.standby).count();
    let is_new = !file.restore;
    let all = [
        (file.expires < now(), "the folder has expired; for a new cluster, pass --renew"),
        (voters < 3, "with fewer than three voters, the loss of one stops the cluster"),
        (is_new && file.threshold == 1, "one key holder alone can open everything"),
        (
            is_new && file.threshold > 1 && usize::from(file.threshold) == file.holders.len(),
            "all key holders are needed, so the loss of one key loses the cluster",
        ),
        (
            is_new && file.backup.is_none(),
            "there is no backup: if all disks are lost, so is the data, and before the expiry the nodes form a new, empty cluster",
        ),
        (
            !is_fully_checked,
            "only `holdfast server --check` can check the node settings and the fields of the setup",
        ),
    ];
    all.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect()
}
