//! A database server in a temporary directory, and its command-line client.

use crate::HomeMade;
use crate::Process;
use holdfast_ports::free_port;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use std::fs::{File, Permissions};
use std::net::TcpStream;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// PostgreSQL and MariaDB refuse to run as root. This is the user `nobody`.
const NOBODY: u32 = 65534;

/// A database server. It ends with this value.
pub struct DatabaseServer {
    _process: Process,
    pub port: u16,
    pub ca: String,
    files: TempDir,
}

/// The directory of PostgreSQL's programs, if it is installed.
fn postgres_programs() -> Option<PathBuf> {
    let versions = std::fs::read_dir("/usr/lib/postgresql").ok()?;
    versions.map(|version| version.unwrap().path().join("bin")).max()
}

/// Whether a program is there. Tests without it are skipped, but not in CI.
pub fn is_installed(program: &Path) -> bool {
    holdfast_skip::are_installed(&[program])
}

/// A command that does not run as root.
fn command(program: &Path, directory: &Path) -> Command {
    let mut command = Command::new(program);
    command.current_dir(directory).stdin(Stdio::null());
    if is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    command
}

pub fn is_root() -> bool {
    use std::os::unix::fs::MetadataExt as _;
    std::fs::metadata("/proc/self").unwrap().uid() == 0
}

pub(crate) fn run(mut command: Command) {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{command:?}: {text}");
}

/// Writes the server's certificate and key. Returns the authority's certificate.
pub fn certificates(dir: &Path) -> String {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let server = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    let server = server.signed_by(&key, &authority).unwrap();
    std::fs::write(dir.join("ca.pem"), authority.pem()).unwrap();
    std::fs::write(dir.join("server.pem"), server.pem()).unwrap();
    std::fs::write(dir.join("server.key"), key.serialize_pem()).unwrap();
    authority.pem()
}

pub(crate) fn give_away(files: &Path) {
    if is_root() {
        chown(files, Some(NOBODY), Some(NOBODY)).unwrap();
    }
}

impl DatabaseServer {
    fn start(files: TempDir, ca: String, make: impl FnOnce(u16) -> Command) -> Self {
        let port = free_port();
        let log = File::create(files.path().join("log")).unwrap();
        let mut command = make(port);
        command.stdout(log.try_clone().unwrap()).stderr(log);
        let process = command.spawn().unwrap();
        let server = Self { _process: Process(process), port, ca, files };
        server.once(|_| TcpStream::connect(("127.0.0.1", port)).is_ok())
    }

    fn once(self, is_ready: impl Fn(&Self) -> bool) -> Self {
        let started = Instant::now();
        while !is_ready(&self) {
            let waited = started.elapsed();
            assert!(waited < Duration::from_secs(60), "{}", self.log());
            std::thread::sleep(Duration::from_millis(50));
        }
        self
    }

    /// PostgreSQL with TLS and the administrator `admin`, whose password is `canary-admin`. It logs all statements.
    pub fn postgres() -> Option<Self> {
        Self::postgres_with(certificates, &[])
    }

    /// With the certificates that a function like [`certificates`] writes, and further settings.
    pub fn postgres_with(certify: impl FnOnce(&Path) -> String, more: &[&str]) -> Option<Self> {
        let programs = postgres_programs().unwrap_or_else(|| "/usr/lib/postgresql".into());
        let server = programs.join("postgres");
        if !is_installed(&server) {
            return None;
        }
        let files = tempfile::tempdir().unwrap();
        let home = files.path().to_owned();
        let ca = certify(&home);
        std::fs::write(home.join("password"), "canary-admin").unwrap();
        for file in ["", "server.key", "server.pem", "password"] {
            give_away(&home.join(file));
        }
        std::fs::set_permissions(home.join("server.key"), Permissions::from_mode(0o600)).unwrap();
        let data = home.join("data");
        let mut init = command(&programs.join("initdb"), &home);
        init.arg("-D").arg(&data).args([
            "--auth=scram-sha-256",
            "--username=admin",
            "--pwfile=password",
            "--locale=C",
            "--encoding=UTF8",
            "--no-sync",
        ]);
        run(init);
        let server = Self::start(files, ca, |port| {
            let mut start = command(&server, &home);
            start.arg("-D").arg(&data).args(["-p", &port.to_string()]);
            for setting in [
                "listen_addresses=127.0.0.1",
                "unix_socket_directories=",
                "fsync=off",
                "log_statement=all",
                "ssl=on",
            ] {
                start.args(["-c", setting]);
            }
            for setting in more {
                start.args(["-c", *setting]);
            }
            let file = |name: &str| home.join(name).display().to_string();
            start.arg("-c").arg(format!("ssl_cert_file={}", file("server.pem")));
            start.arg("-c").arg(format!("ssl_key_file={}", file("server.key")));
            start
        });
        // It opens its port first, and refuses sessions until it has started up.
        Some(server.once(|server| server.log().contains("ready to accept connections")))
    }

    /// MariaDB with the administrator `admin`, whose password is `canary-admin`.
    pub fn mariadb() -> Option<Self> {
        Self::mariadb_with(None)
    }

    /// With a certificate, it accepts only TLS.
    pub fn mariadb_with(tls: Option<HomeMade>) -> Option<Self> {
        let server = Path::new("/usr/sbin/mariadbd");
        if !is_installed(server) {
            return None;
        }
        let files = tempfile::tempdir().unwrap();
        let home = files.path().to_owned();
        let account = "CREATE USER 'admin'@'localhost' IDENTIFIED BY 'canary-admin';\n\
            GRANT ALL ON *.* TO 'admin'@'localhost' WITH GRANT OPTION;\n";
        std::fs::write(home.join("init.sql"), account).unwrap();
        give_away(&home);
        let data = format!("--datadir={}", home.join("data").display());
        let mut install = command(Path::new("/usr/bin/mariadb-install-db"), &home);
        install.args(["--no-defaults", &data, "--auth-root-authentication-method=normal"]);
        install.args(["--skip-test-db", "--innodb-flush-log-at-trx-commit=0"]);
        run(install);
        let ca = tls.map(|kind| kind.write(&home)).unwrap_or_default();
        Some(Self::start(files, ca, |port| {
            let mut start = command(server, &home);
            start.args(["--no-defaults", &data, "--bind-address=127.0.0.1"]);
            if tls.is_some() {
                start.arg(format!("--ssl-cert={}", home.join("server.pem").display()));
                start.arg(format!("--ssl-key={}", home.join("server.key").display()));
                start.arg("--require-secure-transport=ON");
            }
            start.arg(format!("--port={port}"));
            start.arg(format!("--socket={}", home.join("socket").display()));
            start.arg(format!("--init-file={}", home.join("init.sql").display()));
            start
        }))
    }

    /// Redis, in which the account `default` has the password `canary-admin`.
    pub fn redis() -> Option<Self> {
        let server = Path::new("/usr/bin/redis-server");
        if !is_installed(server) {
            return None;
        }
        let files = tempfile::tempdir().unwrap();
        let home = files.path().to_owned();
        give_away(&home);
        Some(Self::start(files, String::new(), |port| {
            let mut start = command(server, &home);
            start.args(["--port", &port.to_string(), "--bind", "127.0.0.1"]);
            start.args(["--save", "", "--requirepass", "canary-admin"]);
            start
        }))
    }

    /// Like [`Self::redis`], but it accepts only TLS.
    pub fn redis_with(tls: HomeMade) -> Option<Self> {
        let server = Path::new("/usr/bin/redis-server");
        if !is_installed(server) {
            return None;
        }
        let files = tempfile::tempdir().unwrap();
        let home = files.path().to_owned();
        let ca = tls.write(&home);
        give_away(&home);
        Some(Self::start(files, ca, |port| {
            let mut start = command(server, &home);
            start.args(["--port", "0", "--tls-port", &port.to_string()]);
            start.args(["--bind", "127.0.0.1", "--tls-auth-clients", "no"]);
            start.arg("--tls-cert-file").arg(home.join("server.pem"));
            start.arg("--tls-key-file").arg(home.join("server.key"));
            start.args(["--save", "", "--requirepass", "canary-admin"]);
            start
        }))
    }

    /// Redis with the file `redis.conf` in a directory that outlives it.
    pub fn redis_in(dir: &Path) -> Option<Self> {
        let server = Path::new("/usr/bin/redis-server");
        if !is_installed(server) {
            return None;
        }
        give_away(dir);
        let files = tempfile::tempdir().unwrap();
        Some(Self::start(files, String::new(), |port| {
            let mut start = command(server, dir);
            start.arg(dir.join("redis.conf"));
            start.args(["--port", &port.to_string(), "--bind", "127.0.0.1"]);
            start
        }))
    }

    /// What the server has logged.
    pub fn log(&self) -> String {
        let log = std::fs::read(self.files.path().join("log")).unwrap();
        String::from_utf8_lossy(&log).into_owned()
    }

    /// Runs a statement in PostgreSQL. Returns its rows, or the error.
    pub fn sql(&self, user: &str, password: &str, statement: &str) -> Result<String, String> {
        let address = format!(
            "host=127.0.0.1 port={} user={user} dbname=postgres connect_timeout=10",
            self.port
        );
        let mut client = Command::new("psql");
        client.args(["-XAtq", "-v", "ON_ERROR_STOP=1", "-d", &address, "-c", statement]);
        answer(client.env("PGPASSWORD", password))
    }

    /// [`Self::sql`] as the administrator.
    pub fn admin_sql(&self, statement: &str) -> Result<String, String> {
        self.sql("admin", "canary-admin", statement)
    }

    /// Whether `psql` connects with this `sslmode`, trusting only `ca`.
    pub fn psql_connects(&self, host: &str, sslmode: &str) -> bool {
        let ca = self.files.path().join("ca.pem");
        let address = format!(
            "host={host} port={} user=admin dbname=postgres sslmode={sslmode} sslrootcert={}",
            self.port,
            ca.display()
        );
        let mut client = Command::new("psql");
        client.args(["-X", "-d", &address, "-c", "SELECT 1"]);
        answer(client.env("PGPASSWORD", "canary-admin")).is_ok()
    }

    /// Runs a statement in MariaDB. Returns its rows, or the error.
    pub fn mysql(&self, user: &str, password: &str, statement: &str) -> Result<String, String> {
        let mut client = Command::new("mariadb");
        client.args(["--no-defaults", "-h127.0.0.1", "-N", "-B", "-u", user, "-e", statement]);
        client.arg(format!("-P{}", self.port));
        answer(client.env("MYSQL_PWD", password))
    }

    /// The same for a command of Redis.
    pub fn redis_command(
        &self,
        user: &str,
        password: &str,
        command: &[&str],
    ) -> Result<String, String> {
        let mut client = Command::new("redis-cli");
        client.args(["-e", "--no-auth-warning", "--user", user, "-p", &self.port.to_string()]);
        answer(client.args(command).env("REDISCLI_AUTH", password))
    }
}

fn answer(client: &mut Command) -> Result<String, String> {
    let output = client.output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(text(&output.stderr) + &text(&output.stdout))
    }
}
