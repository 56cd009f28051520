//! `holdfast cluster invite`: lets a new machine join. `holdfast cluster certs`: creates a cluster's certificate authority and
//! node certificates, offline.
//!
//! The latter never overwrites a file. It reuses the authority of an existing directory and refuses nodes that have a certificate.

use crate::failure::{Failure, cannot};
use crate::input;
use crate::output::{Output, plain_text};
use crate::session::Session;
use clap::{Args, Subcommand};
use holdfast_agent::{OutputFile, WriteMode};
use holdfast_client::Request;
use holdfast_readiness::majority;
use holdfast_transport::ClusterAuthority;
use holdfast_types::NodeId;
use holdfast_types::limits::NODES_MAX;
use serde_json::{Value as Json, json};
use std::io::Write;
use std::path::{Path, PathBuf};

#[derive(Subcommand)]
pub(crate) enum Cluster {
    Prepare(Box<super::bootstrap::Prepare>),
    FetchCa(super::bootstrap::FetchCa),
    Invite(Invite),
    Certs(Certs),
    Settings(super::cluster_settings::SettingsArgs),
}

/// Create a single-use invitation, and print the command that joins a new node with it.
///
/// The node joins as a non-voter, and autopilot promotes it once it has caught up. Requires `sudo`
/// on sys/cluster/invite.
#[derive(Args)]
pub(crate) struct Invite {
    /// TTL of the invitation.
    #[arg(long, value_name = "DURATION", default_value = "1h")]
    ttl: String,
    /// Join as a permanent non-voter, which replicates data and serves reads.
    #[arg(long)]
    standby: bool,
    #[command(flatten)]
    names: TlsNames,
}

#[derive(Args)]
pub(crate) struct TlsNames {
    /// Further DNS name or IP address for the new node's certificate, such as that of a load
    /// balancer. Can be repeated.
    #[arg(long = "tls-name", value_name = "NAME", value_delimiter = ',')]
    tls_names: Vec<String>,
}

/// Create a cluster CA and node certificates, offline.
///
/// Writes ca.pem and ca.key, and node-N.pem and node-N.key for each node. Only you can read the
/// keys. Copy ca.pem and the node's own pair to each node. Keep ca.key off the nodes: anyone who
/// has it can join the cluster. An existing CA in the directory is reused.
#[derive(Args)]
pub(crate) struct Certs {
    /// Cluster name, as in the node configuration.
    #[arg(long, value_name = "NAME")]
    name: String,
    /// Create certificates for nodes 1 to COUNT.
    #[arg(long, value_name = "COUNT", required_unless_present = "node", conflicts_with = "node")]
    nodes: Option<u64>,
    /// Create a certificate for node N, also valid for its API on these hosts. Can be repeated.
    #[arg(long, value_name = "N[=HOST,...]")]
    node: Vec<String>,
    /// Host name or IP address for the API of every node, such as localhost. Can be repeated.
    #[arg(long = "host", value_name = "HOST", value_delimiter = ',')]
    hosts: Vec<String>,
    /// Output directory.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
}

/// A node that needs a certificate.
#[derive(Debug, PartialEq, Eq)]
struct NodeRequest {
    id: u64,
    hosts: Vec<String>,
}

impl Invite {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let body = json!({ "ttl": self.ttl, "standby": self.standby });
        invite(session, body, self.names, "").await
    }
}

/// Creates an invitation and prints the command for the new machine, then `note`.
pub(crate) async fn invite(
    session: &Session,
    mut body: Json,
    names: TlsNames,
    note: &str,
) -> Result<(), Failure> {
    if !names.tls_names.is_empty() {
        body["tls_names"] = names.tls_names.into();
    }
    let status = session.get("sys/ha-status").await?;
    let members = status["nodes"].as_array().cloned().unwrap_or_default();
    // The leader is unsealed if any node is.
    let leader = members.iter().find(|member| member["active_node"] == true);
    let address = leader.and_then(|leader| leader["api_address"].as_str()).ok_or_else(|| {
        Failure::local(
            majority::explain(&status)
                .unwrap_or_else(|| "the cluster has no leader: try again".to_owned()),
        )
    })?;
    let voters = members.iter().filter(|member| member["voter"] == true);
    let adds_voter = body["standby"] != true && body["replaces"].is_null();
    let warning = if adds_voter { advice(voters.count() + 1) } else { "" };
    let made = session.call(Request::post("sys/cluster/invite", body)).await?;
    let mut made = made.body.unwrap_or_default()["data"].clone();
    let token = made["token"].as_str().unwrap_or_default();
    let join = address.strip_prefix("https://").unwrap_or(address);
    let command = format!("holdfast server --join {join} --token {token}");
    if session.out.is_json() {
        made["join"] = join.into();
        made["command"] = command.into();
        return session.out.json(&made);
    }
    let until = plain_text(&made["expire_time"]);
    session.out.line(&format!(
        "Run this on the new machine before {until}, as the user of its service. It works once.\n\n  sudo -u holdfast {command}\n\nAdd --address with the machine's DNS name. Otherwise the node chooses an IP address, which cannot be changed later.\nOn a machine with a bootstrap folder, save the token as the file `invitation` in that folder instead.\nWhen it has joined, key holders unseal it through any node: holdfast operator unseal{warning}{note}"
    ))
}

/// What to add about a cluster that will have this many voters.
const fn advice(voters: usize) -> &'static str {
    match voters {
        2 => "\n\nA cluster of two nodes tolerates no failure: add the third now.",
        even if even.is_multiple_of(2) => {
            "\n\nAn even number of voters does not improve fault tolerance: add another node, or use --standby."
        }
        _ => "",
    }
}

impl Certs {
    pub(crate) fn run(self, out: Output) -> Result<(), Failure> {
        let nodes = self.requested_nodes()?;
        let directory = &self.out;
        holdfast_os::create_private_dir(directory, true).map_err(cannot("create", directory))?;
        // Check all files first, so that a refused command writes nothing.
        for node in &nodes {
            for path in [cert_file(directory, node.id), key_file(directory, node.id)] {
                if path.try_exists().map_err(cannot("read", &path))? {
                    return Err(Failure::local(format!("{} already exists", path.display())));
                }
            }
        }
        let authority = self.authority()?;
        for node in &nodes {
            let issued = authority
                .issue_node(NodeId(node.id), &node.hosts)
                .map_err(|error| Failure::caused_by(&format!("node {}", node.id), &error))?;
            let (cert, key) = (cert_file(directory, node.id), key_file(directory, node.id));
            write_pair(&cert, &issued.cert_pem, &key, &issued.key_pem)?;
        }
        let ids: Vec<u64> = nodes.iter().map(|node| node.id).collect();
        if out.is_json() {
            return out.json(
                &json!({ "folder": directory, "ca_cert": directory.join("ca.pem"), "nodes": ids }),
            );
        }
        out.line(&format!(
            "Created certificates for cluster {} in {} ({} node{}). Keep ca.key away from the nodes: anyone who has it can join the cluster.",
            self.name,
            directory.display(),
            ids.len(),
            if ids.len() == 1 { "" } else { "s" }
        ))
    }

    fn requested_nodes(&self) -> Result<Vec<NodeRequest>, Failure> {
        let mut nodes: Vec<NodeRequest> = match self.nodes {
            Some(count) => (1..=count.min(NODES_MAX as u64 + 1))
                .map(|id| NodeRequest { id, hosts: Vec::new() })
                .collect(),
            None => self.node.iter().map(|text| parse(text)).collect::<Result<_, _>>()?,
        };
        if nodes.is_empty() || nodes.len() > NODES_MAX {
            return Err(Failure::local(format!("a cluster has 1 to {NODES_MAX} nodes")));
        }
        for node in &mut nodes {
            node.hosts.extend(self.hosts.iter().cloned());
        }
        Ok(nodes)
    }

    /// Loads the authority of the directory, or creates one.
    fn authority(&self) -> Result<ClusterAuthority, Failure> {
        let (cert, key) = (self.out.join("ca.pem"), self.out.join("ca.key"));
        if cert.try_exists().map_err(cannot("read", &cert))?
            || key.try_exists().map_err(cannot("read", &key))?
        {
            let (cert, key) = (input::file_text(&cert)?, input::file_text(&key)?);
            return ClusterAuthority::load(&self.name, &cert, &key)
                .map_err(|error| Failure::caused_by("cannot use the CA in the directory", &error));
        }
        let authority = ClusterAuthority::generate(&self.name)
            .map_err(|error| Failure::caused_by("cannot create the cluster CA", &error))?;
        write_pair(&cert, authority.cert_pem(), &key, &authority.key_pem())?;
        Ok(authority)
    }
}

/// Parses `N` or `N=HOST,HOST`.
fn parse(text: &str) -> Result<NodeRequest, Failure> {
    let (id, hosts) = text.split_once('=').unwrap_or((text, ""));
    let id = id
        .trim()
        .parse()
        .ok()
        .filter(|id| *id > 0)
        .ok_or_else(|| Failure::local("--node takes N or N=HOST,HOST, with N from 1"))?;
    let hosts = hosts.split(',').map(str::trim).filter(|host| !host.is_empty());
    Ok(NodeRequest { id, hosts: hosts.map(str::to_owned).collect() })
}

fn cert_file(directory: &Path, id: u64) -> PathBuf {
    directory.join(format!("node-{id}.pem"))
}

fn key_file(directory: &Path, id: u64) -> PathBuf {
    directory.join(format!("node-{id}.key"))
}

fn write_pair(cert: &Path, cert_pem: &str, key: &Path, key_pem: &str) -> Result<(), Failure> {
    OutputFile::save(key, WriteMode::New, key_pem).map_err(cannot("write", key))?;
    write_public(cert, cert_pem).map_err(cannot("write", cert))
}

fn write_public(path: &Path, text: &str) -> std::io::Result<()> {
    let output = OutputFile::open(path, WriteMode::New)?;
    output.as_file().write_all(text.as_bytes())?;
    if output.is_atomic() {
        holdfast_os::set_mode(output.as_file(), 0o644)?;
    }
    output.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dialect::Dialect;
    use std::os::unix::fs::PermissionsExt as _;

    fn certs(directory: &Path, nodes: Option<u64>, node: &[&str]) -> Result<(), String> {
        let certs = Certs {
            name: "test".to_owned(),
            nodes,
            node: node.iter().map(|text| (*text).to_owned()).collect(),
            hosts: vec!["localhost".to_owned()],
            out: directory.to_owned(),
        };
        certs.run(Output::new(true, Dialect::Holdfast)).map_err(|failure| failure.text)
    }

    #[test]
    fn certs_are_added_and_never_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let directory = dir.path().join("certs");
        certs(&directory, Some(2), &[]).unwrap();
        for (file, mode) in
            [("ca.key", 0o600), ("ca.pem", 0o644), ("node-2.key", 0o600), ("node-2.pem", 0o644)]
        {
            let found =
                std::fs::metadata(directory.join(file)).unwrap().permissions().mode() & 0o777;
            assert_eq!(found, mode, "{file}");
        }
        let authority = std::fs::read(directory.join("ca.pem")).unwrap();
        let again = certs(&directory, Some(3), &[]).unwrap_err();
        assert!(again.contains("node-1.pem already exists"), "{again}");
        assert!(!directory.join("node-3.pem").exists());
        certs(&directory, None, &["3=10.0.0.3,n3.example"]).unwrap();
        assert_eq!(std::fs::read(directory.join("ca.pem")).unwrap(), authority);
        let load = |file: &str| std::fs::read(directory.join(file)).unwrap();
        let identity = holdfast_transport::Identity::load(
            &load("ca.pem"),
            &load("node-3.pem"),
            &load("node-3.key"),
            NodeId(3),
            "test",
        );
        assert!(identity.is_ok());
    }

    #[test]
    fn even_numbers_of_voters_give_advice() {
        assert!(advice(2).contains("add the third"));
        assert!(advice(4).contains("fault tolerance"));
        assert_eq!((advice(3), advice(5)), ("", ""));
    }

    #[test]
    fn invalid_nodes_are_refused() {
        for bad in ["", "0", "x", "-1", "=h"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
        let expected = NodeRequest { id: 2, hosts: vec!["a".to_owned(), "b".to_owned()] };
        assert_eq!(parse("2=a, b").ok().unwrap(), expected);
        let dir = tempfile::tempdir().unwrap();
        assert!(certs(dir.path(), Some(10_000), &[]).unwrap_err().contains("1 to"));
    }
}
