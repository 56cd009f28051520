//! Tests of names in certificates.

use super::*;

fn role(domains: &[&str]) -> Role {
    Role {
        allowed_domains: domains.iter().map(|text| (*text).to_owned()).collect(),
        allow_localhost: false,
        ..Role::default()
    }
}

fn rules(role: &Role) -> Rules<'_> {
    Rules { role, domains: role.allowed_domains.clone(), uris: role.allowed_uri_sans.clone() }
}

fn allows(role: &Role, name: &str) -> bool {
    let mut names = Names::default();
    names.add_text("alt_names", name, true).is_ok() && rules(role).check(&names).is_ok()
}

#[test]
fn subdomains_are_not_confused_with_similar_names() {
    let role = Role { allow_subdomains: true, ..role(&["example.com"]) };
    for name in [
        "a.example.com",
        "A.Example.COM",
        "b.a.example.com",
        "*.example.com",
        "*.a.example.com",
        "u@a.example.com",
        "a.example.com.",
        "*.example.com.",
    ] {
        assert!(allows(&role, name), "{name}");
    }
    for name in [
        "example.com",
        "evilexample.com",
        "example.com.",
        "a.example.com..",
        "evil.org.",
        "10.0.0.1.",
        "a.example.com.evil.org",
        ".example.com",
        "a..example.com",
        "*example.com",
        "*.com",
        "*",
        "a.*.example.com",
        "*.*.example.com",
        "u@evil.org",
        "u@a.example.com@evil.org",
        "a.example.com\0.evil.org",
        "a example.com",
        "evil.org/a.example.com",
        "evil.org,a.example.com",
        "127.1",
        "u@*.example.com",
    ] {
        assert!(!allows(&role, name), "{name}");
    }
    let without = Role { allow_wildcard_certificates: false, ..role.clone() };
    assert!(!allows(&without, "*.example.com") && allows(&without, "a.example.com"));
}

#[test]
fn bare_domains_and_globs_are_separate() {
    let bare =
        Role { allow_bare_domains: true, ..role(&["example.com", "*.wild.org", "me@mail.org"]) };
    assert!(
        allows(&bare, "example.com") && allows(&bare, "*.wild.org") && allows(&bare, "me@mail.org")
    );
    assert!(
        !allows(&bare, "a.example.com")
            && !allows(&bare, "a.wild.org")
            && !allows(&bare, "you@mail.org")
    );
    let glob = Role { allow_glob_domains: true, ..role(&["ftp*.example.com", "example.org"]) };
    assert!(allows(&glob, "ftp1.example.com"));
    assert!(!allows(&glob, "example.org") && !allows(&glob, "www.example.com"));
}

#[test]
fn uri_patterns_do_not_cross_the_host() {
    for (pattern, text, expected) in [
        ("spiffe://*", "spiffe://a/b/c", true),
        ("spiffe://a/*", "spiffe://a/b/c", true),
        ("spiffe://a/*", "spiffe://b/a/c", false),
        ("https://*.example.com/*", "https://a.example.com/x", true),
        ("https://*.example.com/*", "https://evil.org/.example.com/x", false),
        ("https://*.example.com/*", "https://evil.org?.example.com/x", false),
        ("urn:uuid:*", "urn:uuid:1", true),
        ("*", "https://a/b", true),
    ] {
        let found = uri(text).is_some_and(|uri| uri_matches(pattern, &uri));
        assert_eq!(found, expected, "{pattern} {text}");
    }
    for text in
        ["https://a.example.com@evil.org/", "https:\\\\a\\b", "https://A.example.com/", "no uri"]
    {
        assert_eq!(uri(text), None, "{text}");
    }
}

#[test]
fn common_name_follows_the_same_rules() {
    let mut role = role(&["example.com"]);
    role.allow_subdomains = true;
    let add = |role: &Role, text: &str| {
        let mut names = Names::default();
        rules(role).common_name(&mut names, text, true).map(|()| names)
    };
    assert_eq!(add(&role, "A.example.com").unwrap().dns, ["A.example.com"]);
    for text in ["evil.org", "10.0.0.1", "My service", "u@evil.org", "a.example.com\n"] {
        assert!(add(&role, text).is_err(), "{text}");
    }
    role.cn_validations = vec!["email".to_owned()];
    assert!(add(&role, "a.example.com").is_err() && add(&role, "u@a.example.com").is_ok());
    role.allow_any_name = true;
    role.enforce_hostnames = false;
    assert!(add(&role, "My service").is_err());
    role.cn_validations.push("hostname".to_owned());
    assert!(add(&role, "a.*.example.com").is_err());
    assert!(add(&role, "My service").unwrap().dns.is_empty());
    assert_eq!(add(&role, "10.0.0.1").unwrap().ips.len(), 1);
}

#[test]
fn role_lists_names_that_are_not_host_names() {
    let mut role = Role {
        allow_glob_domains: true,
        allow_bare_domains: true,
        enforce_hostnames: false,
        ..role(&["system:node:*", "my name", "*@mail.org", "10.0.0.1", "4711"])
    };
    let accepts = |role: &Role, text: &str| {
        rules(role).common_name(&mut Names::default(), text, true).is_ok()
    };
    for text in ["system:node:a", "My Name", "ann@mail.org", "10.0.0.1", "4711"] {
        assert!(accepts(&role, text), "{text}");
    }
    for text in
        ["system:admin", "system:node:*", "system:node:a@b@c", "ann@evil.org", "10.0.0.2", "4712"]
    {
        assert!(!accepts(&role, text), "{text}");
    }
    role.enforce_hostnames = true;
    assert!(!accepts(&role, "system:node:a") && accepts(&role, "4711"));
}

#[test]
fn names_are_normalized_before_the_role_checks_them() {
    let texts = ["*.ingress.consul.", "*.ingress.consul", "127.0.0.1", "::1"];
    let dns = |text: &&str| GeneralName::DnsName(Ia5String::new(text).unwrap());
    let (mut requested, mut given) = (Names::default(), Names::default());
    let list = SubjectAltName(texts.iter().map(dns).collect());
    requested.add_requested(&list, true).unwrap();
    for text in texts {
        given.add_text("alt_names", text, true).unwrap();
    }
    assert_eq!(requested, given);
    assert_eq!(given.dns, ["*.ingress.consul"]);
    assert_eq!(given.ips.len(), 2);

    let mut role = role(&["consul"]);
    role.allow_subdomains = true;
    let error = |role: &Role| rules(role).check(&given).err().map(|why| why.to_string());
    assert_eq!(error(&role), None);
    role.allowed_ip_sans_cidr = vec!["127.0.0.0/8".to_owned()];
    assert!(error(&role).unwrap().ends_with("\"::1\""));
    role.allow_wildcard_certificates = false;
    assert!(error(&role).unwrap().ends_with("\"*.ingress.consul\""));

    let (rules, mut names) = (rules(&role), Names::default());
    rules.common_name(&mut names, "a.consul.", true).unwrap();
    assert_eq!(names.dns, ["a.consul"]);
    assert!(rules.common_name(&mut names, "a.org.", true).is_err());
    let shown = names.add_text("alt_names", "a..b", true).unwrap_err();
    assert!(shown.to_string().ends_with("\"a..b\""));
    let hidden = names.add_uri("https://ann:hunter2@a/").unwrap_err();
    assert!(!hidden.to_string().contains("hunter2"));
}
