//! OpenLDAP's server, with a few people and groups.

use crate::Process;
use crate::server::certificates;
use holdfast_ports::free_port;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

const SLAPD: &str = "/usr/sbin/slapd";

const ENTRIES: &str = "\
dn: dc=example\nobjectClass: domain\ndc: example\n
dn: cn=search,dc=example\nobjectClass: person\ncn: search\nsn: s\nuserPassword: canary-search\n
dn: cn=manager,dc=example\nobjectClass: person\ncn: manager\nsn: m\nuserPassword: canary-manager\n
dn: ou=people,dc=example\nobjectClass: organizationalUnit\nou: people\n
dn: ou=groups,dc=example\nobjectClass: organizationalUnit\nou: groups\n
dn: uid=alice,ou=people,dc=example\nobjectClass: inetOrgPerson\nobjectClass: tokens\nuid: alice\ncn: Alice\nsn: A\nuserPassword: correct\ntokenGroups:: AQUAAAD/\n
dn: uid=lee\\2C bo,ou=people,dc=example\nobjectClass: inetOrgPerson\nuid: lee, bo\ncn: Bo\nsn: L\nuserPassword: correct\n
dn: cn=ann@corp,ou=people,dc=example\nobjectClass: person\nobjectClass: tokens\ncn: ann@corp\nsn: A\nuserPassword: correct\nsAMAccountName: cn=ann\n
dn: cn=Ops,ou=groups,dc=example\nobjectClass: groupOfNames\ncn: Ops\nmember: uid=alice,ou=people,dc=example\n
dn: cn=Nested,ou=groups,dc=example\nobjectClass: groupOfNames\nobjectClass: tokens\ncn: Nested\nmember: cn=Ops,ou=groups,dc=example\nobjectSid:: AQUAAAD/\n
dn: cn=Other,ou=groups,dc=example\nobjectClass: groupOfNames\ncn: Other\nmember: cn=search,dc=example\n";

/// A directory. It ends with this value.
pub struct Directory {
    _process: Process,
    pub url: String,
    pub ca: String,
    _files: TempDir,
}

impl Directory {
    /// `None` if OpenLDAP is not installed. The test is then skipped, but not in CI.
    pub fn start() -> Option<Self> {
        Self::start_with(certificates)
    }

    /// With the certificates that a function like [`certificates`] writes.
    pub fn start_with(certify: impl FnOnce(&Path) -> String) -> Option<Self> {
        if !holdfast_skip::are_installed(&[SLAPD]) {
            return None;
        }
        let files = tempfile::tempdir().unwrap();
        let dir = files.path().display().to_string();
        let ca = certify(files.path());
        let configuration = format!(
            "include /etc/ldap/schema/core.schema\n\
             include /etc/ldap/schema/cosine.schema\n\
             include /etc/ldap/schema/inetorgperson.schema\n\
             attributetype ( 1.3.6.1.4.1.99999.1 NAME 'tokenGroups' EQUALITY octetStringMatch SYNTAX 1.3.6.1.4.1.1466.115.121.1.40 )\n\
             attributetype ( 1.3.6.1.4.1.99999.2 NAME 'objectSid' EQUALITY octetStringMatch SYNTAX 1.3.6.1.4.1.1466.115.121.1.40 )\n\
             attributetype ( 1.3.6.1.4.1.99999.4 NAME 'sAMAccountName' SUP name )\n\
             objectclass ( 1.3.6.1.4.1.99999.3 NAME 'tokens' SUP top AUXILIARY MAY ( tokenGroups $ objectSid $ sAMAccountName ) )\n\
             modulepath /usr/lib/ldap\nmoduleload back_mdb\n\
             pidfile {dir}/pid\n\
             TLSCACertificateFile {dir}/ca.pem\n\
             TLSCertificateFile {dir}/server.pem\n\
             TLSCertificateKeyFile {dir}/server.key\n\
             database mdb\n\
             suffix dc=example\n\
             directory {dir}\n\
             access to attrs=userPassword by dn.exact=cn=manager,dc=example write by anonymous auth by * none\n\
             access to dn.subtree=ou=public,dc=example by dn.exact=cn=manager,dc=example write by * read\n\
             access to * by dn.exact=cn=manager,dc=example write by dn.exact=cn=search,dc=example read by self read by * none\n"
        );
        std::fs::write(files.path().join("slapd.conf"), configuration).unwrap();
        std::fs::write(files.path().join("entries"), ENTRIES).unwrap();
        let added = Command::new(SLAPD)
            .args([
                "-T",
                "add",
                "-f",
                &format!("{dir}/slapd.conf"),
                "-l",
                &format!("{dir}/entries"),
            ])
            .output()
            .unwrap();
        assert!(added.status.success(), "{}", String::from_utf8_lossy(&added.stderr));
        let port = free_port();
        let url = format!("ldap://localhost:{port}");
        let process = Command::new(SLAPD)
            .args(["-f", &format!("{dir}/slapd.conf"), "-h", &url, "-d", "0"])
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let started = Instant::now();
        while TcpStream::connect(("localhost", port)).is_err() {
            assert!(started.elapsed() < Duration::from_secs(20), "slapd does not answer");
            std::thread::sleep(Duration::from_millis(20));
        }
        Some(Self { _process: Process(process), url, ca, _files: files })
    }
}
