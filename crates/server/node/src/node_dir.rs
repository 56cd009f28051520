//! The directory of a node that manages its own configuration and certificates.
//!
//! ```text
//! <dir>/holdfast.toml   configuration; written last, so a directory without it has no node
//! <dir>/members.toml    the members, as this node last knew them
//! <dir>/ca.pem          certificate of the cluster's authority, which clients trust
//! <dir>/ca.key          key of the authority: only on the first node, until the cluster is unsealed
//! <dir>/node.pem        certificate and key of the node
//! <dir>/client-ca.pem   CAs of clients, if the node joined through a member that requires mutual TLS
//! <dir>/joining.json    how to go on joining a cluster; erased when the node is a member
//! <dir>/bootstrap.json  how far the node is with a bootstrap folder; see `forming/`
//! <dir>/data            the store
//! <dir>/audit           files of audit devices
//! <dir>/backups         scheduled snapshots, and states that were replaced by one
//! ```

use crate::config::{
    ApiSection, AuditSection, ClusterSection, Config, ConfigError, LogSection, Member, MembersFile,
    NodeSection, PeerSection, SnapshotSection, TelemetrySection, TimingPreset, TlsChoice, TlsFiles,
    variables_in_use,
};
use holdfast_barrier::{Environment as _, SystemEnvironment};
use holdfast_bootstrap::{Folder, FolderError, NodeAddress};
use holdfast_client::{BuildError, CallError};
use holdfast_membership::ca::tls_names::{certificate_names, check_tls_names};
use holdfast_membership::members::CERTIFICATE_LIFETIME;
use holdfast_transport::{
    AuthorityError, CertificateRequest, ClusterAuthority, NodeKey, replace_secret_file,
};
use holdfast_types::NodeId;
use serde::Deserialize;
use std::fs::{File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use toml::Spanned;
use zeroize::Zeroizing;

/// Name of a cluster that is created without a configuration. Its authority distinguishes it from others.
pub(crate) const CLUSTER_NAME: &str = "holdfast";
const CLIENT_CA_FILE: &str = "client-ca.pem";

/// Why the files of a node could not be created.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// A file cannot be read or written.
    #[error("cannot read or write {path}")]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The directory has data of a node, but no configuration.
    #[error(
        "{0} has data of a node but no holdfast.toml; restore the file, or move the directory away"
    )]
    NoConfiguration(PathBuf),
    /// The place of the store has other files.
    #[error("{0} is not empty; move it away, or choose another --data-dir")]
    Occupied(PathBuf),
    /// The directory is the `node.data_dir` of a node that has a configuration file elsewhere.
    #[error(
        "{0} is the data directory of a node with a configuration file; start it with --config FILE"
    )]
    DataDirectory(PathBuf),
    /// The directory has data that must be migrated first.
    #[error("{0}, with --config FILE")]
    Format0(holdfast_format0::NeedsMigration),
    /// The node belongs to another user.
    #[error(transparent)]
    Owner(#[from] holdfast_store::OpenError),
    /// A certificate could not be created.
    #[error(transparent)]
    Certificate(#[from] AuthorityError),
    /// The existing configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The bootstrap folder is invalid.
    #[error(transparent)]
    Folder(#[from] FolderError),
    /// The API port cannot be opened.
    #[error(transparent)]
    Api(#[from] holdfast_api::BindError),
    /// Another program uses the port, or this machine has another address.
    #[error("cannot listen on {address}; choose another address with --address")]
    Port {
        /// Where.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// A further name for the certificate cannot be used.
    #[error("--tls-name: {0}")]
    TlsName(String),
    /// The text is not an invitation.
    #[error("--token: not an invitation; `holdfast cluster invite` creates one")]
    Token,
    /// The cluster at the address is another one, or somebody pretends to be it.
    #[error(
        "the server at {0} does not belong to the cluster that the invitation is for, or its CA was rotated since"
    )]
    OtherCluster(String),
    /// The cluster does not accept the invitation.
    #[error(
        "the invitation is not valid: it was used by another machine, has expired, or was mistyped. Create another one with \
         `holdfast cluster invite`"
    )]
    Invitation,
    /// The address of the cluster is not usable.
    #[error("--join: {0}")]
    Address(#[from] BuildError),
    /// The cluster did not answer, or refused.
    #[error("cannot join the cluster")]
    Call(#[from] CallError),
    /// The member requires mutual TLS, but does not say with which CAs.
    #[error(
        "the member at {0} requires client certificates, but its version cannot pass that requirement on. Upgrade it, or set \
         HOLDFAST_API_TLS_REQUIRE_AND_VERIFY_CLIENT_CERT=true and HOLDFAST_API_TLS_CLIENT_CA_FILE for this node (or the first \
         to false, to accept all clients), and run this command again"
    )]
    MutualTls(String),
    /// The cluster's answer is not understood.
    #[error("cannot join the cluster: its answer has no valid {0}")]
    Answer(&'static str),
}

/// The directory of a node.
#[derive(Clone)]
pub struct NodeDir {
    path: PathBuf,
    /// Has settings for the configuration of a new node.
    folder: Option<Arc<Folder>>,
}

/// What a new node's files contain.
pub(crate) struct NewNode {
    pub(crate) id: u64,
    pub(crate) cluster: String,
    pub(crate) timing: TimingPreset,
    pub(crate) home_region: String,
    pub(crate) read_leases: bool,
    pub(crate) read_lease_holders: Vec<u64>,
    pub(crate) read_lease_regions: Vec<String>,
    /// All members, including this node.
    pub(crate) members: Vec<Member>,
    pub(crate) address: NodeAddress,
    pub(crate) tls_names: Vec<String>,
    pub(crate) invitation: Option<String>,
    pub(crate) ca_pem: String,
    pub(crate) cert_pem: String,
    /// The CAs of clients, if it requires mutual TLS.
    pub(crate) client_ca_pem: Option<String>,
}

impl NewNode {
    /// The first node of a cluster, without certificates.
    pub(crate) fn first(address: &NodeAddress, own: Member) -> Self {
        Self {
            id: own.id,
            cluster: CLUSTER_NAME.to_owned(),
            timing: TimingPreset::Lan,
            home_region: String::new(),
            read_leases: false,
            read_lease_holders: Vec::new(),
            read_lease_regions: Vec::new(),
            client_ca_pem: None,
            members: vec![own],
            address: address.clone(),
            tls_names: Vec::new(),
            invitation: None,
            ca_pem: String::new(),
            cert_pem: String::new(),
        }
    }
}

impl NodeDir {
    /// A directory, which need not exist.
    #[must_use]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into(), folder: None }
    }

    /// A node that is created in the directory gets the settings of this bootstrap folder.
    #[must_use]
    pub fn with_folder(self, folder: Arc<Folder>) -> Self {
        Self { folder: Some(folder), ..self }
    }

    /// Path of a file in the directory.
    #[must_use]
    pub fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Refuses the node of another user, who could not read the files that this one writes.
    ///
    /// # Errors
    /// When the node belongs to another user, or if there is none, the directory.
    pub fn check_owner(&self) -> Result<(), SetupError> {
        // The node itself has made its data. The rest may belong to whoever manages the machine.
        for made in ["data", "holdfast.toml"].map(|name| self.file(name)) {
            // A user who may not look inside learns the owner of the directory.
            match made.try_exists() {
                Err(error) if error.kind() == ErrorKind::PermissionDenied => break,
                found => {
                    if self.at(&made, found)? {
                        return Ok(holdfast_store::check_owner(&made)?);
                    }
                }
            }
        }
        Ok(holdfast_store::check_owner(&self.path)?)
    }

    /// An error must not count as absence: the files of a node would be replaced by those of a new one.
    pub(crate) fn has(&self, path: &Path) -> Result<bool, SetupError> {
        self.at(path, path.try_exists())
    }

    /// The node's configuration; `None` if there is no node yet.
    pub fn config(&self) -> Result<Option<Config>, SetupError> {
        let file = self.file("holdfast.toml");
        if !self.has(&file)? {
            self.check_not_a_store()?;
            return Ok(None);
        }
        Ok(Some(Config::load(&file)?))
    }

    /// A node of format 0 has a configuration file elsewhere. No new node is created beside its data.
    fn check_not_a_store(&self) -> Result<(), SetupError> {
        for dir in [self.path.clone(), self.file("data")] {
            if let Some(needed) = holdfast_format0::detect(&dir)? {
                return Err(SetupError::Format0(needed));
            }
        }
        if self.has(&self.file("store-id"))? {
            return Err(SetupError::DataDirectory(self.path.clone()));
        }
        Ok(())
    }

    /// Creates the first node of a new cluster, with a new certificate authority.
    ///
    /// # Errors
    /// When a file cannot be written, or the directory has data already.
    pub fn create_cluster(
        &self,
        address: &NodeAddress,
        region: &str,
        tls_names: &[String],
    ) -> Result<(), SetupError> {
        check_flags(tls_names)?;
        self.prepare()?;
        check_ports(address)?;
        let authority = ClusterAuthority::generate(CLUSTER_NAME)?;
        self.create_with(&authority, address, Member::at(address, 1, region, ""), tls_names)
    }

    /// Creates the first node of a cluster with this CA.
    pub(crate) fn create_with(
        &self,
        authority: &ClusterAuthority,
        address: &NodeAddress,
        own: Member,
        tls_names: &[String],
    ) -> Result<(), SetupError> {
        let key = NodeKey::generate()?;
        let request = CertificateRequest::parse(&key.request()?)?;
        let names = certificate_names(address.host(), tls_names);
        let id = NodeId(own.id);
        let cert_pem = authority.certify_node(&request, id, &names, CERTIFICATE_LIFETIME)?;
        self.write_secret("ca.key", authority.key_pem().as_bytes())?;
        let mut node = NewNode {
            tls_names: tls_names.to_vec(),
            ca_pem: authority.cert_pem().to_owned(),
            cert_pem,
            ..NewNode::first(address, own)
        };
        // Nodes that join write these to their files, so a start without the variables must not make this node differ.
        let cluster = configuration(&node).with_variables()?.cluster;
        (node.timing, node.home_region) = (cluster.timing, cluster.home_region);
        node.read_leases = cluster.read_leases;
        node.read_lease_holders = cluster.read_lease_holders;
        node.read_lease_regions = cluster.read_lease_regions;
        self.write(&node, &key)
    }

    /// Changes the region of the node. The others learn it from the node itself.
    pub fn set_region(&self, region: &str) -> Result<(), SetupError> {
        let Some(config) = self.config()? else {
            return Ok(());
        };
        let mut members = config.cluster.members;
        let own = members.iter_mut().find(|own| own.id == config.node.id);
        if let Some(own) = own {
            region.clone_into(&mut own.region);
        }
        self.write_secret("members.toml", members_text(&members).as_bytes())
    }

    /// Adds names to `peer.tls_names` in the configuration file. The rest of the file stays as the operator wrote it.
    ///
    /// # Errors
    /// When a name or the configuration is invalid, or the file cannot be changed.
    pub fn add_tls_names(&self, names: &[String]) -> Result<(), SetupError> {
        let Some(mut config) = self.config()? else {
            return Ok(());
        };
        check_flags(names)?;
        let all = merged(&config.peer.tls_names, names);
        if all == config.peer.tls_names {
            return Ok(());
        }
        config.peer.tls_names = all;
        config.check()?;
        let file = self.file("holdfast.toml");
        let text = self.at(&file, holdfast_text::read(&file))?;
        let text = with_tls_names(&text, &config.peer.tls_names).ok_or_else(|| {
            let file = file.display();
            SetupError::TlsName(format!("cannot edit {file}; set peer.tls_names there"))
        })?;
        self.write_secret("holdfast.toml", text.as_bytes())
    }

    /// Creates the directory, and refuses one that has data of a node.
    pub(crate) fn prepare(&self) -> Result<(), SetupError> {
        if self.has(&self.file("data/store-id"))? {
            return Err(SetupError::NoConfiguration(self.path.clone()));
        }
        // A failed join deletes this directory, so all of it must be the node's.
        let data = self.file("data");
        if self.has(&data)? && self.at(&data, std::fs::read_dir(&data))?.next().is_some() {
            return Err(SetupError::Occupied(data));
        }
        let elsewhere = crate::config::data_dir_from_environment().map(|dir| self.path.join(dir));
        if let Some(dir) = elsewhere
            && self.has(&dir.join("store-id"))?
        {
            return Err(SetupError::NoConfiguration(dir));
        }
        if !self.has(&self.path)? {
            self.at(&self.path, std::fs::create_dir_all(&self.path))?;
            // Clients on this machine read ca.pem. Everything else is readable only by this user.
            let mode = Permissions::from_mode(0o755);
            self.at(&self.path, std::fs::set_permissions(&self.path, mode))?;
        }
        Ok(())
    }

    /// Writes all files of a new node, the configuration last.
    pub(crate) fn write(&self, node: &NewNode, key: &NodeKey) -> Result<(), SetupError> {
        let bundle = certificate_file(key, &node.cert_pem);
        self.write_secret("node.pem", bundle.as_bytes())?;
        self.write_secret("ca.pem", node.ca_pem.as_bytes())?;
        let ca_file = self.file("ca.pem");
        let mode = Permissions::from_mode(0o644);
        self.at(&ca_file, std::fs::set_permissions(&ca_file, mode))?;
        self.write_secret("members.toml", members_text(&node.members).as_bytes())?;
        if let Some(pem) = &node.client_ca_pem {
            self.write_secret(CLIENT_CA_FILE, pem.as_bytes())?;
        }
        let mut config = configuration(node);
        // The certificate names the loopback addresses, and one of them is the CLI's default.
        let listen = config.api.listen.ip();
        config.api.loopback = !listen.is_unspecified() && !listen.is_loopback();
        if let Some(folder) = &self.folder {
            config = crate::forming::with_settings(config, folder)?;
        }
        self.write_secret("holdfast.toml", config.to_toml().as_bytes())
    }

    pub(crate) fn write_secret(&self, name: &str, bytes: &[u8]) -> Result<(), SetupError> {
        let path = self.file(name);
        self.at(&path, replace_secret_file(&path, bytes))
    }

    /// Removes the node, so that the machine can join again with another node id.
    pub fn reset(&self) -> Result<(), SetupError> {
        // The configuration first: without it, the rest is not used.
        for name in ["holdfast.toml", "members.toml", "data"] {
            self.remove(name)?;
        }
        Ok(())
    }

    /// Renames the directory of a removed node, so that a new node can take its place. Returns the new name.
    pub fn set_aside(&self) -> Result<PathBuf, SetupError> {
        let mut number = 1;
        while self.has(&self.path.with_extension(format!("removed-{number}")))? {
            number += 1;
        }
        let kept = self.path.with_extension(format!("removed-{number}"));
        self.at(&self.path, std::fs::rename(&self.path, &kept)).map(|()| kept)
    }

    pub(crate) fn remove(&self, name: &str) -> Result<(), SetupError> {
        let path = self.file(name);
        let removed = if path.is_dir() {
            std::fs::remove_dir_all(&path)
        } else {
            std::fs::remove_file(&path)
        };
        match removed {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => self.at(&path, removed),
        }
    }

    pub(crate) fn at<T>(&self, path: &Path, done: io::Result<T>) -> Result<T, SetupError> {
        done.map_err(|source| SetupError::File { path: path.to_owned(), source })
    }
}

/// Whether this machine can listen at an address, for clients and for nodes.
pub(crate) fn check_ports(address: &NodeAddress) -> Result<(), SetupError> {
    let ip = address.listen_ip();
    let failed = |port| {
        let address = SocketAddr::new(ip, port);
        move |source| SetupError::Port { address, source }
    };
    TcpListener::bind((ip, address.port())).map_err(failed(address.port()))?;
    UdpSocket::bind((ip, address.peer_port())).map_err(failed(address.peer_port()))?;
    Ok(())
}

/// The display name of a cluster that this node initializes without one: `cluster.name`, made unique unless an operator
/// has chosen it.
pub(crate) fn first_display_name(config: &Config) -> String {
    if config.cluster.name != CLUSTER_NAME || config.cluster.members_file.is_none() {
        return config.cluster.name.clone();
    }
    let mut random = [0; 4];
    SystemEnvironment.fill(&mut random);
    format!("{CLUSTER_NAME}-{:08x}", u32::from_be_bytes(random))
}

/// Checks the names of `--tls-name`, before anything is created with them.
pub(crate) fn check_flags(tls_names: &[String]) -> Result<(), SetupError> {
    // The variable would hide the names, and its own must not be written to the file.
    const VARIABLE: &str = "HOLDFAST_PEER_TLS_NAMES";
    if !tls_names.is_empty() && variables_in_use().iter().any(|name| name == VARIABLE) {
        let text = format!("{VARIABLE} overrides peer.tls_names; add the names there");
        return Err(SetupError::TlsName(text));
    }
    check_tls_names(tls_names, CLUSTER_NAME).map_err(SetupError::TlsName)
}

/// The known names, followed by those of `more` that are new.
pub(crate) fn merged(known: &[String], more: &[String]) -> Vec<String> {
    let mut all = known.to_vec();
    for name in more {
        if !all.contains(name) {
            all.push(name.clone());
        }
    }
    all
}

/// The text of a configuration with another `peer.tls_names`. `None` if its layout does not allow the edit.
fn with_tls_names(text: &str, names: &[String]) -> Option<Zeroizing<String>> {
    #[derive(Deserialize)]
    struct Sections {
        peer: Peer,
    }
    #[derive(Deserialize)]
    struct Peer {
        ca_file: Spanned<String>,
        tls_names: Option<Spanned<Vec<String>>>,
    }
    let peer = |text: &str| toml::from_str::<Sections>(text).ok().map(|all| all.peer);
    let (old, value) = (peer(text)?, toml::Value::from(names.to_vec()));
    let mut edited = Zeroizing::new(text.to_owned());
    if let Some(known) = old.tls_names {
        edited.replace_range(known.span(), &value.to_string());
    } else {
        let line = text.get(..old.ca_file.span().start)?.rfind('\n').map_or(0, |end| end + 1);
        edited.insert_str(line, &format!("tls_names = {value}\n"));
    }
    let written = peer(&edited)?.tls_names?.into_inner();
    (written == names).then_some(edited)
}

/// The content of `node.pem`. Key and certificate are in one file, so that they are always replaced together.
pub(crate) fn certificate_file(key: &NodeKey, cert_pem: &str) -> Zeroizing<String> {
    Zeroizing::new([key.to_pem().as_str(), cert_pem].concat())
}

/// The content of `members.toml`.
pub(crate) fn members_text(members: &[Member]) -> String {
    let members = members.to_vec();
    toml::to_string(&MembersFile { members }).expect("every value can be represented in TOML")
}

/// Overwrites and removes a file with a secret. File systems that write in place then have no copy of it.
pub(crate) fn erase(path: &Path) -> io::Result<()> {
    let mut file = File::options().write(true).open(path)?;
    let length = usize::try_from(file.metadata()?.len()).unwrap_or(0);
    file.write_all(&vec![0; length])?;
    file.sync_all()?;
    std::fs::remove_file(path)?;
    File::open(path.parent().unwrap_or_else(|| Path::new(".")))?.sync_all()
}

pub(crate) fn configuration(node: &NewNode) -> Config {
    let bundle = || PathBuf::from("node.pem");
    let listen = node.address.listen_ip();
    Config {
        node: NodeSection {
            id: node.id,
            data_dir: "data".into(),
            invitation: node.invitation.clone(),
        },
        cluster: ClusterSection {
            name: node.cluster.clone(),
            timing: node.timing,
            home_region: node.home_region.clone(),
            read_leases: node.read_leases,
            read_lease_holders: node.read_lease_holders.clone(),
            read_lease_regions: node.read_lease_regions.clone(),
            unseal_from_peers: false,
            members: Vec::new(),
            members_file: Some("members.toml".into()),
        },
        peer: PeerSection {
            listen: Some(SocketAddr::new(listen, node.address.peer_port())),
            ca_file: "ca.pem".into(),
            ca_key_file: node.invitation.is_none().then(|| "ca.key".into()),
            cert_file: bundle(),
            key_file: bundle(),
            certificate_lifetime: Some(format!("{}d", CERTIFICATE_LIFETIME.as_secs() / 86_400)),
            tls_names: node.tls_names.clone(),
            discard_restored_ca: false,
        },
        api: ApiSection::new(
            SocketAddr::new(listen, node.address.port()),
            TlsChoice::Files(TlsFiles {
                cert_file: bundle(),
                key_file: bundle(),
                require_and_verify_client_cert: node.client_ca_pem.is_some(),
                client_ca_file: node.client_ca_pem.as_ref().map(|_| CLIENT_CA_FILE.into()),
                ..TlsFiles::default()
            }),
        ),
        log: LogSection::default(),
        audit: AuditSection { directory: Some("audit".into()), allowed_directories: Vec::new() },
        snapshots: SnapshotSection { directory: Some("backups".into()) },
        joining: None,
        join_identity: Vec::new(),
        ignored_variables: Vec::new(),
        commit: "",
        file: None,
        telemetry: TelemetrySection::default(),
        outbound: Default::default(),
        holders: Default::default(),
        plugins: Default::default(),
        gameday: Default::default(),
        limits: Default::default(),
        namespaces: Default::default(),
        compatibility: Default::default(),
        seals: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_start_creates_a_valid_private_configuration() {
        let parent = tempfile::tempdir().unwrap();
        let dir = NodeDir::new(parent.path().join("node"));
        assert!(dir.config().unwrap().is_none());
        let address: NodeAddress = "127.0.0.1:9200".parse().unwrap();
        dir.create_cluster(&address, "north", &[]).unwrap();
        let config = dir.config().unwrap().unwrap();
        config.check().unwrap();
        let member = config.member().unwrap();
        assert_eq!(member.peer_addr, "127.0.0.1:9201");
        assert_eq!(member.api_addr, "https://127.0.0.1:9200");
        assert_eq!(member.region, "north");
        for (name, mode) in [("ca.key", 0o600), ("node.pem", 0o600), ("ca.pem", 0o644)] {
            let found = std::fs::metadata(dir.file(name)).unwrap().permissions();
            assert_eq!(found.mode() & 0o777, mode, "{name}");
        }
        erase(&dir.file("ca.key")).unwrap();
        assert!(!dir.file("ca.key").exists());

        std::fs::create_dir(dir.file("data")).unwrap();
        std::fs::write(dir.file("data/store-id"), "x").unwrap();
        std::fs::remove_file(dir.file("holdfast.toml")).unwrap();
        let again = dir.create_cluster(&address, "", &[]);
        assert!(matches!(again, Err(SetupError::NoConfiguration(_))));
        dir.reset().unwrap();
        dir.create_cluster(&address, "", &[]).unwrap();
    }

    #[test]
    fn unreadable_and_foreign_files_prevent_a_new_node() {
        let parent = tempfile::tempdir().unwrap();
        let dir = NodeDir::new(parent.path());
        std::fs::create_dir_all(dir.file("data/photos")).unwrap();
        assert!(matches!(dir.prepare(), Err(SetupError::Occupied(_))));
        // A link to itself gives an error other than "not found", also to root.
        for name in ["holdfast.toml", "joining.json", "data/store-id"] {
            std::os::unix::fs::symlink(dir.file(name), dir.file(name)).unwrap();
        }
        assert!(matches!(dir.config(), Err(SetupError::File { .. })));
        assert!(matches!(dir.is_joining(), Err(SetupError::File { .. })));
        assert!(matches!(dir.prepare(), Err(SetupError::File { .. })));
    }

    #[test]
    fn later_names_are_added_and_the_rest_of_the_file_stays() {
        let parent = tempfile::tempdir().unwrap();
        let dir = NodeDir::new(parent.path().join("node"));
        let address: NodeAddress = "127.0.0.1:9210".parse().unwrap();
        dir.create_cluster(&address, "", &[]).unwrap();
        let file = dir.file("holdfast.toml");
        let text = || std::fs::read_to_string(&file).unwrap();
        // Earlier releases refuse these keys.
        for key in ["tls_names", "discard_restored_ca", "loopback"] {
            assert!(!text().contains(key), "{key}");
        }
        std::fs::write(&file, format!("# ours\n{}", text())).unwrap();
        for name in ["vault.example", "10.0.0.9", "vault.example"] {
            dir.add_tls_names(&[name.to_owned()]).unwrap();
        }
        let refused = dir.add_tls_names(&["node-2.holdfast".to_owned()]);
        assert!(matches!(refused, Err(SetupError::TlsName(_))));
        let names = dir.config().unwrap().unwrap().peer.tls_names;
        assert_eq!(names, ["vault.example", "10.0.0.9"]);
        assert!(text().starts_with("# ours\n"));
    }
}
