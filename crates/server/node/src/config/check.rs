//! Validates the values of a configuration.

use super::{Config, ConfigError, Member, TlsChoice};
use holdfast_membership::settings::holder_address;
use holdfast_types::limits::NODES_MAX;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;

impl Config {
    /// Validates the values.
    pub fn check(&self) -> Result<(), ConfigError> {
        let refuse =
            |key, message: &str| Err(ConfigError::Value { key, message: message.to_owned() });
        if let Some(Err(why)) = self.holders.address.as_deref().map(holder_address) {
            return refuse("holders.address", why);
        }
        let name = &self.cluster.name;
        if name.is_empty()
            || name.len() > 63
            || !name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
        {
            return refuse("cluster.name", "must have 1 to 63 characters from a-z, 0-9 and -");
        }
        if self.cluster.members.is_empty() || self.cluster.members.len() > NODES_MAX {
            return refuse("cluster.members", &format!("must contain 1 to {NODES_MAX} nodes"));
        }
        let members = self.cluster.members.iter();
        let ids: BTreeSet<u64> = members.clone().map(|member| member.id).collect();
        let addrs: BTreeSet<&str> = members.map(|member| &*member.peer_addr).collect();
        if ids.len() != self.cluster.members.len() || ids.contains(&0) {
            return refuse("cluster.members.id", "must be at least 1 and unique");
        }
        // In a file that the node writes, a new node may have the address of the one that it replaces.
        if addrs.len() != self.cluster.members.len() && self.cluster.members_file.is_none() {
            return refuse("cluster.members.peer_addr", "must be unique");
        }
        if addrs.iter().any(|address| !is_host_and_port(address)) {
            return refuse("cluster.members.peer_addr", "must be HOST:PORT");
        }
        self.check_voters()?;
        self.check_plugin_paths()?;
        crate::certificates::check_names(self)?;
        self.outbound.check_proxy()?;
        let Some(member) = self.member() else {
            return refuse("node.id", "must be the id of one of cluster.members");
        };
        let checked = self
            .check_peer(member)
            .and_then(|()| self.check_read_leases())
            .and_then(|()| self.api.check_proxies())
            .and_then(|()| self.check_api_tls())
            .and_then(|()| self.limits.check())
            .and_then(|()| self.check_telemetry());
        if let Err((key, message)) = checked {
            return refuse(key, message);
        }
        let mut seals = BTreeSet::new();
        for seal in &self.seals {
            if let Err(text) = seal.check() {
                return refuse("seal", &format!("{}: {text}", seal.name()));
            }
            if !seals.insert(seal.name()) {
                return refuse("seal.name", "must be unique");
            }
        }
        Ok(())
    }

    fn check_api_tls(&self) -> Result<(), (&'static str, &'static str)> {
        let TlsChoice::Files(tls) = &self.api.tls else {
            if self.api.listen.ip().is_loopback() {
                return Ok(());
            }
            return Err((
                "api.tls",
                "must contain cert_file and key_file; \"off\" is only allowed if api.listen is a loopback address",
            ));
        };
        let message = match (tls.require_and_verify_client_cert, &tls.client_ca_file) {
            (true, _) if tls.disable_client_certs => "contradicts api.tls.disable_client_certs",
            (true, None) => {
                "requires api.tls.client_ca_file; unlike Vault, Holdfast does not trust the system's CAs for clients"
            }
            (false, Some(_)) => {
                "must be true if api.tls.client_ca_file is set; unlike Vault, Holdfast does not ignore that file"
            }
            _ => return Ok(()),
        };
        Err(("api.tls.require_and_verify_client_cert", message))
    }

    fn check_peer(&self, own: &Member) -> Result<(), (&'static str, &'static str)> {
        let peer = &self.peer;
        if peer.listen.is_none() && own.peer_addr.parse::<SocketAddr>().is_err() {
            return Err(("peer.listen", "is required if peer_addr is a host name"));
        }
        let key = "peer.certificate_lifetime";
        if peer.certificate_lifetime.is_some() && self.certificate_lifetime().is_none() {
            return Err((key, "must be a time such as 800d"));
        }
        if peer.certificate_lifetime.is_some() && peer.cert_file != peer.key_file {
            return Err((key, "requires that cert_file and key_file are the same file"));
        }
        Ok(())
    }

    fn check_read_leases(&self) -> Result<(), (&'static str, &'static str)> {
        let cluster = &self.cluster;
        // The server keeps that file up to date, and must start after a holder was removed.
        if cluster.members_file.is_some() {
            return Ok(());
        }
        let members = || cluster.members.iter();
        let is_member = |id: &u64| members().any(|member| member.id == *id);
        if !cluster.read_lease_holders.iter().all(is_member) {
            let key = "cluster.read_lease_holders";
            return Err((key, "must contain only ids of cluster.members"));
        }
        let is_region = |name: &String| members().any(|member| member.region == *name);
        if !cluster.read_lease_regions.iter().all(is_region) {
            let key = "cluster.read_lease_regions";
            return Err((key, "must contain only regions of cluster.members"));
        }
        Ok(())
    }

    fn check_telemetry(&self) -> Result<(), (&'static str, &'static str)> {
        let telemetry = &self.telemetry;
        let is_url = |text: &String| text.starts_with("http://") || text.starts_with("https://");
        if !telemetry.otlp_endpoint.iter().all(is_url) {
            let key = "telemetry.otlp_endpoint";
            return Err((key, "must begin with http:// or https://"));
        }
        if !(0.0..=1.0).contains(&telemetry.trace_share) {
            return Err(("telemetry.trace_share", "must be 0 to 1"));
        }
        Ok(())
    }

    /// A path of the sandbox must not give plugins what it is there to protect.
    fn check_plugin_paths(&self) -> Result<(), ConfigError> {
        let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let api_key = match &self.api.tls {
            TlsChoice::Files(files) => Some(&files.key_file),
            _ => None,
        };
        let own = [
            Some(&self.node.data_dir),
            Some(&self.peer.key_file),
            self.peer.ca_key_file.as_ref(),
            api_key,
        ];
        for (key, paths) in [
            ("plugins.readable_paths", &self.plugins.readable_paths),
            ("plugins.writable_paths", &self.plugins.writable_paths),
        ] {
            for path in paths {
                if let Some(own) =
                    own.iter().flatten().find(|own| real(own).starts_with(real(path)))
                {
                    let (path, own) = (path.display(), own.display());
                    let message =
                        format!("{path} contains the node's own {own}; name a narrower path");
                    return Err(ConfigError::Value { key, message });
                }
            }
        }
        Ok(())
    }

    fn check_voters(&self) -> Result<(), ConfigError> {
        let home = &self.cluster.home_region;
        let voters = || self.cluster.members.iter().filter(|member| member.voter);
        let (key, message) = if voters().next().is_none() {
            ("cluster.members.voter", "must be true for at least one node")
        } else if !home.is_empty()
            // The server keeps that file up to date, and must start after the last voter there was removed.
            && self.cluster.members_file.is_none()
            && voters().all(|member| member.region != *home)
        {
            ("cluster.home_region", "must be the region of a voter")
        } else {
            return Ok(());
        };
        Err(ConfigError::Value { key, message: message.to_owned() })
    }
}

fn is_host_and_port(address: &str) -> bool {
    address
        .rsplit_once(':')
        .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::TimingPreset;
    use std::path::Path;

    const GOOD: &str = r#"
        [node]
        id = 1
        data_dir = "data"
        [cluster]
        name = "c1"
        members = [{ id = 1, peer_addr = "127.0.0.1:8301", api_addr = "http://127.0.0.1:8200" }]
        [peer]
        ca_file = "ca.pem"
        cert_file = "node.pem"
        key_file = "node.key"
        [api]
        listen = "127.0.0.1:8200"
        tls = "off"
    "#;

    #[test]
    fn valid_configuration_survives_round_trip() {
        let config = Config::parse(GOOD).unwrap();
        config.check().unwrap();
        assert_eq!(config.cluster.timing, TimingPreset::Lan);
        Config::parse(&config.to_toml()).unwrap().check().unwrap();
    }

    #[test]
    fn outbound_lists_are_read_and_a_wrong_entry_names_its_line() {
        assert!(!Config::parse(GOOD).unwrap().to_toml().contains("outbound"));
        let with =
            |entry: &str| Config::parse(&format!("{GOOD}\n[outbound]\ndeny = [\"{entry}\"]"));
        assert!(with("10.0.0.0/8").unwrap().to_toml().contains("10.0.0.0/8"));
        let error = with("10.0.0.0/33").unwrap_err();
        assert!(error.contains("line") && error.contains("CIDR"), "{error}");
    }

    #[test]
    fn proxy_with_credentials_is_refused_without_quoting_them() {
        let with = |url: &str| Config::parse(&format!("{GOOD}\n[outbound]\nproxy = \"{url}\""));
        with("http://proxy.test:3128").unwrap().check().unwrap();
        let error = with("http://me:canary@proxy.test").unwrap().check().unwrap_err().to_string();
        assert!(error.contains("proxy_credentials_file"), "{error}");
        assert!(!error.contains("canary"), "{error}");
    }

    #[test]
    fn unknown_keys_are_rejected_by_name() {
        let error = Config::parse(&GOOD.replace("data_dir", "dta_dir")).unwrap_err();
        assert!(error.contains("dta_dir"), "{error}");
    }

    #[test]
    fn invalid_api_tls_names_the_accepted_forms() {
        let expected = "api.tls must be \"off\" or a table with cert_file and key_file";
        for value in ["false", "\"on\"", "{ cert_file = \"api.pem\" }"] {
            let error = Config::parse(&GOOD.replace("\"off\"", value)).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn contradictory_client_certificate_keys_are_named() {
        for (is_required, more, key) in [
            (true, "", "client_ca_file"),
            (false, ", client_ca_file = 'a'", "client_ca_file"),
            (true, ", disable_client_certs = true", "disable_client"),
        ] {
            let require = "require_and_verify_client_cert";
            let tls = format!("{{cert_file='c', key_file='k', {require}={is_required}{more}}}");
            let config = Config::parse(&GOOD.replace("\"off\"", &tls)).unwrap();
            let error = config.check().unwrap_err().to_string();
            assert!(error.contains(require) && error.contains(key), "{error}");
        }
    }

    #[test]
    fn errors_for_invalid_values_name_the_key() {
        for (from, to, key) in [
            ("name = \"c1\"", "name = \"C 1\"", "cluster.name"),
            ("[node]\n        id = 1", "[node]\n        id = 2", "node.id"),
            ("127.0.0.1:8301", "127.0.0.1", "cluster.members.peer_addr"),
            ("127.0.0.1:8301", "n1.example:8301", "peer.listen"),
            ("[api]", "certificate_lifetime = \"1d\"\n        [api]", "peer.certificate_lifetime"),
            ("127.0.0.1:8200\"\n        tls", "0.0.0.0:8200\"\n        tls", "api.tls"),
            (
                "[api]",
                "[telemetry]\n        trace_share = 2.0\n        [api]",
                "telemetry.trace_share",
            ),
            (
                "name = \"c1\"",
                "name = \"c1\"\n        home_region = \"mars\"",
                "cluster.home_region",
            ),
            ("id = 1, peer", "id = 1, voter = false, peer", "cluster.members.voter"),
        ] {
            let config = Config::parse(&GOOD.replace(from, to)).unwrap();
            let error = config.check().unwrap_err().to_string();
            assert!(error.starts_with(key), "{error}");
        }
    }

    #[test]
    fn holders_of_read_leases_must_be_members() {
        let check = |line: &str| {
            let keys = format!("name = \"c1\"\nread_leases = true\n{line}");
            let config = Config::parse(&GOOD.replace("name = \"c1\"", &keys)).unwrap();
            config.check().map_err(|error| error.to_string())
        };
        assert_eq!(check("read_lease_holders = [1]"), Ok(()));
        for (key, value) in [("read_lease_holders", "[1, 9]"), ("read_lease_regions", "[\"mars\"]")]
        {
            let error = check(&format!("{key} = {value}")).unwrap_err();
            assert!(error.starts_with(&format!("cluster.{key}")), "{error}");
        }
    }

    #[test]
    fn seals_accept_only_their_own_keys() {
        let parse =
            |lines: &str| Config::parse(&format!("{GOOD}\n[[seal]]\nname = \"a\"\n{lines}"));
        let file = "type = \"key-file\"\npath = \"seal.key\"";
        let mut config = parse(file).unwrap();
        config.resolve(Path::new("/etc"));
        config.check().unwrap();
        assert!(config.to_toml().contains("/etc/seal.key"));
        let error = parse(&format!("{file}\ntoken = \"canary\"")).unwrap_err();
        assert!(error.contains("token") && !error.contains("canary"), "{error}");
        config.seals.push(config.seals[0].clone());
        let error = config.check().unwrap_err().to_string();
        assert!(error.starts_with("seal.name"), "{error}");
        let plain =
            "type = \"transit\"\naddress = \"http://hub\"\nkey_name = \"k\"\ntoken_env = \"T\"";
        assert!(parse(plain).unwrap().check().is_err());
    }
}
