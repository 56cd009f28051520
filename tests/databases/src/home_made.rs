//! Certificates for `localhost`, made with the `openssl` commands that the manuals of databases show.

use crate::server::{give_away, is_installed, run};
use std::fs;
use std::path::Path;
use std::process::Command;

const OPENSSL: &str = "/usr/bin/openssl";

const CA: &str = "req -x509 KEY -subj /CN=ca -keyout ca.key -out ca.pem";
const REQUEST: &str =
    "req -new -newkey rsa:2048 -nodes -subj /CN=localhost -keyout server.key -out server.csr";
const BY_CA: &str = "x509 -req -in server.csr -CA ca.pem -CAkey ca.key -out server.pem";
const BY_MIDDLE: &str = "x509 -req -in server.csr -CA middle.pem -CAkey middle.key -out server.pem";

/// A way to make a server's certificate. `openssl x509 -req` makes version 1 before OpenSSL 3.2, and
/// later version 3 without a subject alternative name.
#[derive(Clone, Copy, Debug)]
pub enum HomeMade {
    /// By `openssl x509 -req`, with a CA.
    Version1,
    /// The same, with an intermediate CA that the server sends.
    Version1Chain,
    /// The same, but the intermediate is no CA.
    Version1ForgedChain,
    /// The same, with another CA of the trusted one's name.
    Version1OtherCa,
    /// By `openssl x509 -req -signkey`.
    Version1SelfSigned,
    /// By `openssl req -x509`, which sets the CA flag.
    SelfSigned,
    /// The same, with a subject alternative name that is not `localhost`.
    SelfSignedOtherName,
    /// Version 3, with a CA, and without a subject alternative name.
    CommonNameOnly,
}

impl HomeMade {
    /// Whether `openssl` is there. Tests without it are skipped, but not in CI.
    pub fn is_available() -> bool {
        is_installed(Path::new(OPENSSL))
    }

    /// Writes `server.pem`, `server.key` and `ca.pem`. Returns the certificate that clients trust.
    pub fn write(self, dir: &Path) -> String {
        for line in self.commands() {
            let line = line.replace("KEY", "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes");
            let mut openssl = Command::new(OPENSSL);
            openssl.current_dir(dir).args(line.split_whitespace());
            run(openssl);
        }
        let read = |name: &str| fs::read_to_string(dir.join(name));
        let own = read("server.pem").unwrap();
        let ca = read("ca.pem").unwrap_or_else(|_| own.clone());
        let chain = own + &read("middle.pem").unwrap_or_default();
        fs::write(dir.join("server.pem"), chain).unwrap();
        fs::write(dir.join("ca.pem"), &ca).unwrap();
        give_away(&dir.join("server.key"));
        ca
    }

    const fn commands(self) -> &'static [&'static str] {
        match self {
            Self::Version1 => &[CA, REQUEST, BY_CA],
            Self::Version1Chain => &[
                CA,
                "req -x509 KEY -subj /CN=middle -CA ca.pem -CAkey ca.key -keyout middle.key -out middle.pem",
                REQUEST,
                BY_MIDDLE,
            ],
            Self::Version1ForgedChain => &[
                CA,
                "req -new KEY -subj /CN=middle -keyout middle.key -out middle.csr",
                "x509 -req -in middle.csr -CA ca.pem -CAkey ca.key -out middle.pem",
                REQUEST,
                BY_MIDDLE,
            ],
            Self::Version1OtherCa => &[CA, REQUEST, BY_CA, CA],
            Self::Version1SelfSigned => {
                &[REQUEST, "x509 -req -in server.csr -signkey server.key -out server.pem"]
            }
            Self::SelfSigned => {
                &["req -x509 KEY -subj /CN=localhost -keyout server.key -out server.pem"]
            }
            Self::SelfSignedOtherName => &[
                "req -x509 KEY -subj /CN=localhost -addext subjectAltName=DNS:other -keyout server.key -out server.pem",
            ],
            Self::CommonNameOnly => &[
                CA,
                "req -x509 KEY -subj /CN=localhost -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE \
                 -keyout server.key -out server.pem",
            ],
        }
    }
}
