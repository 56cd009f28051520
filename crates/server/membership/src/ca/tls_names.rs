//! The DNS names and IP addresses in a node's certificate, with which clients verify its API.

use holdfast_transport::{ClusterName, normal_name};

/// Maximum number of names in `peer.tls_names`, and in an invitation.
const TLS_NAMES_MAX: usize = 64;
/// Names of the API on each node, for clients on the same machine and for tunnels.
const LOCAL_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Checks further names for the certificates of a cluster's nodes.
pub fn check_tls_names(names: &[String], cluster: &str) -> Result<(), String> {
    if names.len() > TLS_NAMES_MAX {
        return Err(format!("must have at most {TLS_NAMES_MAX} names"));
    }
    let cluster = cluster.parse::<ClusterName>().ok();
    for (number, name) in (1..).zip(names) {
        let name = normal_name(name).ok_or_else(|| {
            format!("name {number} must be a DNS name or an IP address, without a port, brackets or a wildcard")
        })?;
        if cluster.as_ref().and_then(|own| own.node_of(&name)).is_some() {
            return Err(format!("name {number} identifies a node to its peers; choose another"));
        }
    }
    Ok(())
}

/// The names for the certificate of a node whose API has this host. The host is the first.
#[must_use]
pub fn certificate_names(api_host: &str, further: &[String]) -> Vec<String> {
    let host = normal_host(api_host);
    let of_pod = pod_names(&host).unwrap_or_default();
    let further = further.iter().map(|name| normal_host(name));
    let local = LOCAL_NAMES.map(str::to_owned);
    let mut names = vec![host];
    for name in further.chain(of_pod).chain(local) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

/// The names for a node that joins. Beside its own host, which the leader has confirmed, it gets no host of a member.
pub(crate) fn guest_names(api_host: &str, invited: &[String], members: &[&str]) -> Vec<String> {
    let allowed = certificate_names("localhost", &[api_host.to_owned()]);
    let taken: Vec<String> = members.iter().map(|host| normal_host(host)).collect();
    let mut names = certificate_names(api_host, invited);
    names.retain(|name| allowed.contains(name) || !taken.contains(name));
    names
}

fn normal_host(host: &str) -> String {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    normal_name(host).unwrap_or_else(|| host.to_ascii_lowercase())
}

/// For a pod of a StatefulSet, `holdfast-0.SERVICE.NAMESPACE.svc`: its full name, and the names of the Service `holdfast`,
/// through which clients reach all pods.
fn pod_names(host: &str) -> Option<Vec<String>> {
    let (pod, rest) = host.split_once('.')?;
    let (headless, rest) = rest.split_once('.')?;
    let (namespace, rest) = rest.split_once('.')?;
    let domain = match rest {
        "svc" => "cluster.local",
        rest => rest.strip_prefix("svc.")?,
    };
    let (service, ordinal) = pod.rsplit_once('-')?;
    if ordinal.parse::<u16>().is_err() {
        return None;
    }
    let names = [
        normal_name(service)?,
        format!("{service}.{namespace}"),
        format!("{service}.{namespace}.svc"),
        format!("{service}.{namespace}.svc.{domain}"),
        format!("{pod}.{headless}.{namespace}.svc.{domain}"),
    ];
    Some(names.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owned(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn pods_are_certified_for_their_service() {
        let expected = [
            "holdfast-0.nodes.prod.svc",
            "holdfast",
            "holdfast.prod",
            "holdfast.prod.svc",
            "holdfast.prod.svc.cluster.local",
            "holdfast-0.nodes.prod.svc.cluster.local",
            "localhost",
            "127.0.0.1",
            "::1",
        ];
        assert_eq!(certificate_names(expected[0], &[]), expected);
        let custom = certificate_names("a-b-12.n.prod.svc.k8s.example", &[]);
        assert!(custom.contains(&"a-b.prod.svc.k8s.example".to_owned()));
        for host in [
            "holdfast.prod.svc",
            "holdfast-0.nodes.prod.example.com",
            "-0.nodes.prod.svc",
            "10.0.0.1",
        ] {
            assert_eq!(pod_names(host), None, "{host}");
        }
    }

    #[test]
    fn names_have_one_form() {
        let further = owned(&["Vault.Example", "fd00:0::5", "localhost"]);
        assert_eq!(
            certificate_names("[fd00::5]", &further),
            ["fd00::5", "vault.example", "localhost", "127.0.0.1", "::1"]
        );
    }

    #[test]
    fn guest_gets_no_host_of_another_member() {
        let invited = owned(&["vault.example", "N1.example", "fd00::1"]);
        let members = ["n1.example", "[fd00::1]", "127.0.0.1", "10.0.0.2"];
        assert_eq!(
            guest_names("10.0.0.2", &invited, &members),
            ["10.0.0.2", "vault.example", "localhost", "127.0.0.1", "::1"]
        );
    }

    #[test]
    fn invalid_names_are_refused_with_their_position() {
        let good = owned(&["vault.example", "10.0.0.9", "fd00::9"]);
        assert_eq!(check_tls_names(&good, "prod"), Ok(()));
        for bad in ["", "a b", "a:8200", "*.a", "a.", "[::1]", "Node-2.prod"] {
            let error = check_tls_names(&owned(&["a", bad]), "prod").unwrap_err();
            assert!(error.starts_with("name 2 "), "{bad}: {error}");
        }
        assert!(check_tls_names(&owned(&["a"; TLS_NAMES_MAX + 1]), "prod").is_err());
    }
}
