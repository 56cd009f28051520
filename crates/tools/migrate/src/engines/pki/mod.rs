//! PKI: settings, certificates and revocations.

mod acme;
mod issuers;
mod order;
mod roles;

use crate::Error;
use crate::item::Out;
use crate::record::Record;
use crate::source::Mount;
use crate::view::View;
use data_encoding::{BASE64, HEXLOWER};
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

const LABEL: &str = "PKI settings";
const URLS: [&str; 4] = [
    "issuing_certificates",
    "crl_distribution_points",
    "delta_crl_distribution_points",
    "ocsp_servers",
];
const TIDY_FLAGS: [&str; 13] = [
    "enabled",
    "tidy_cert_store",
    "tidy_revoked_certs",
    "tidy_revoked_cert_issuer_associations",
    "tidy_expired_issuers",
    "tidy_move_legacy_ca_bundle",
    "tidy_revocation_queue",
    "tidy_cross_cluster_revoked_certs",
    "tidy_acme",
    "tidy_cert_metadata",
    "tidy_cmpv2_nonce_store",
    "maintain_stored_certificate_counts",
    "publish_stored_certificate_count_metrics",
];
const TIDY_DURATIONS: [&str; 7] = [
    "interval_duration",
    "min_startup_backoff_duration",
    "max_startup_backoff_duration",
    "safety_buffer",
    "issuer_safety_buffer",
    "revocation_queue_safety_buffer",
    "acme_account_safety_buffer",
];

/// Turns the fields of a record into the body of a write.
type Body = fn(&mut Record) -> Result<Json, Error>;

pub(crate) fn convert(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    let view = &mount.view;
    // The settings come first, because writing `config/crl` publishes CRLs, which would still lack the revocations.
    let settings: [(&str, &str, Body); 4] = [
        ("urls", "config/urls", urls),
        ("config/cluster", "config/cluster", cluster),
        ("config/crl", "config/crl", crl),
        ("config/auto-tidy", "config/auto-tidy", auto_tidy),
    ];
    for (key, path, body) in settings {
        out.with_record(view, key, |mut record, out| {
            out.write(LABEL, path, body(&mut record)?)?;
            record.report_rest(path, out);
            Ok(())
        })?;
    }
    let issuers = issuers::convert(view, out)?;
    roles::convert(view, out)?;
    for name in serials(view, "certs/") {
        let key = format!("certs/{name}");
        out.attempt(&key, |out| {
            let der = view.bytes(&key)?.unwrap_or_default();
            let data = json!({ "certificate": BASE64.encode(&der) });
            out.import("PKI certificates", "certificate", &serial(name), data)
        })?;
    }
    let digest = revocations(view, &issuers.revoked, out)?;
    out.attempt("crls/config", |out| crls(view, &issuers.ids, &digest, out))?;
    acme::convert(view, out)?;
    // Holdfast builds its own CRLs. `ca` is a copy of the legacy bundle's certificate.
    for prefix in [
        "ca",
        "crl",
        "delta-crl",
        "delta-wal/",
        "unified-crls/",
        "unified-delta-wal/",
        "config/auto-tidy-last-run",
    ] {
        view.ignore(prefix);
    }
    Ok(())
}

/// The data of a certificate's lease.
pub(crate) fn lease_data(_: &Mount<'_>, lease: &Json) -> Result<Option<Json>, Error> {
    let number = lease["secret"]["internal_data"]["serial_number"]
        .as_str()
        .ok_or_else(|| Error::Record("it has no serial number".to_owned()))?;
    Ok(Some(json!({ "serial": serial(number) })))
}

fn serial(name: &str) -> String {
    name.replace('-', ":").to_ascii_lowercase()
}

/// The serial numbers below a prefix. Old versions wrote colons; if both spellings exist, Vault reads the hyphens.
fn serials<'a>(view: &'a View<'a>, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    view.names(prefix).filter(move |name| {
        let hyphens = || format!("{prefix}{}", name.replace(':', "-"));
        let is_outdated = name.contains(':') && view.names(&hyphens()).any(str::is_empty);
        if is_outdated {
            view.ignore(&format!("{prefix}{name}"));
        }
        !is_outdated
    })
}

fn urls(record: &mut Record) -> Result<Json, Error> {
    let mut body = json!({ "enable_templating": record.get::<bool>("enable_templating")? });
    for name in URLS {
        body[name] = record.get::<Vec<String>>(name)?.into();
    }
    Ok(body)
}

fn cluster(record: &mut Record) -> Result<Json, Error> {
    Ok(json!({ "path": record.text("path")?, "aia_path": record.text("aia_path")? }))
}

fn crl(record: &mut Record) -> Result<Json, Error> {
    record.ignore(&["version"]);
    let mut body = json!({});
    record.copy(&mut body, &["max_crl_entries"])?;
    for name in ["disable", "ocsp_disable", "auto_rebuild", "enable_delta"] {
        body[name] = record.get::<bool>(name)?.into();
    }
    for (name, default) in [
        ("expiry", "72h"),
        ("ocsp_expiry", "12h"),
        ("auto_rebuild_grace_period", "12h"),
        ("delta_rebuild_interval", "15m"),
    ] {
        let text = record.text(name)?;
        body[name] = if text.is_empty() { default.into() } else { text.into() };
    }
    Ok(body)
}

fn auto_tidy(record: &mut Record) -> Result<Json, Error> {
    // OpenBao's size of a step.
    record.ignore(&["page_size"]);
    let pause_ms = record.get::<u64>("pause_duration")?.div_ceil(1_000_000);
    let pause = format!("{}.{:03}", pause_ms / 1000, pause_ms % 1000);
    let pause = pause.trim_end_matches('0').trim_end_matches('.');
    let mut body = json!({ "pause_duration": format!("{pause}s") });
    for name in TIDY_FLAGS {
        body[name] = record.get::<bool>(name)?.into();
    }
    for name in TIDY_DURATIONS {
        // Only records that are older than the field have 0, which stands for the default.
        if let seconds @ 1.. = record.seconds(name)? {
            body[name] = seconds.into();
        }
    }
    Ok(body)
}

/// Old records have only whole seconds.
fn revoked_ms(record: &mut Record) -> Result<u64, Error> {
    let seconds: u64 = record.get("revocation_time")?;
    Ok(match record.time_ms("revocation_time_utc")? {
        0 => seconds.saturating_mul(1000),
        ms => ms,
    })
}

/// Returns a digest of all revocations. `issuers` has those of issuers by serial number, which Vault lists in CRLs also
/// without a record below `revoked/`.
fn revocations(
    view: &View<'_>,
    issuers: &BTreeMap<String, Json>,
    out: &mut Out<'_>,
) -> Result<String, Error> {
    let mut digest = Sha256::new();
    let mut revoke = |number: &str, data: Json, out: &mut Out<'_>| {
        digest.update(format!("{number} {}\n", data["revoked_ms"]));
        out.import("PKI revocations", "revocation", number, data)
    };
    let mut unlisted = issuers.clone();
    for name in serials(view, "revoked/") {
        let key = format!("revoked/{name}");
        out.with_record(view, &key, |mut record, out| {
            record.ignore(&["issuer_id"]);
            let data = json!({
                "certificate": record.text("certificate_bytes")?,
                "revoked_ms": revoked_ms(&mut record)?,
            });
            record.report_rest(&key, out);
            unlisted.remove(&serial(name));
            revoke(&serial(name), data, out)
        })?;
    }
    for (number, data) in unlisted {
        revoke(&number, data, out)?;
    }
    Ok(HEXLOWER.encode(&digest.finalize()))
}

fn crls(view: &View<'_>, issuers: &[String], digest: &str, out: &mut Out<'_>) -> Result<(), Error> {
    let mut record = view.record("crls/config")?.unwrap_or_default();
    let lists: BTreeMap<String, String> = record.get("issuer_id_crl_map")?;
    // Complete and delta CRLs share these numbers.
    let next: BTreeMap<String, u64> = record.get("crl_number_map")?;
    for id in issuers {
        let next = lists.get(id).and_then(|list| next.get(list));
        let last = next.map_or(0, |next| next.saturating_sub(1));
        out.import("PKI CRLs", "crl", id, json!({ "last_number": last, "digest": digest }))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::Storage;
    use crate::{Item, Remark, Sink};
    use zeroize::Zeroizing;

    struct Records(BTreeMap<&'static str, &'static str>);

    impl Storage for Records {
        fn get(&self, key: &str) -> Result<Option<Zeroizing<Vec<u8>>>, Error> {
            Ok(self.0.get(key).map(|text| Zeroizing::new(text.as_bytes().to_vec())))
        }

        fn keys<'a>(&'a self, prefix: &str) -> Box<dyn Iterator<Item = &'a str> + 'a> {
            let prefix = prefix.to_owned();
            Box::new(
                self.0
                    .keys()
                    .map(|key| -> &'a str { key })
                    .filter(move |key| key.starts_with(&prefix)),
            )
        }

        fn mark(&self, _: &str) {}
    }

    #[derive(Default)]
    struct Items(Vec<Item>, Vec<Remark>);

    impl Sink for Items {
        fn item(&mut self, item: Item) -> Result<(), Error> {
            self.0.push(item);
            Ok(())
        }

        fn omit(&mut self, omission: Remark) {
            panic!("{omission:?}");
        }

        fn note(&mut self, note: Remark) {
            self.1.push(note);
        }
    }

    #[test]
    fn issuers_and_keys_in_use_move_first() {
        let mut records = BTreeMap::from([
            ("config/issuers", r#"{"default":"i69"}"#),
            ("config/keys", r#"{"default":"k50"}"#),
            ("role/web", r#"{"issuer_ref":"name-67"}"#),
        ]);
        for at in 10..80 {
            let issuer = json!({
                "name": format!("name-{at}"), "key_id": format!("k{}", 89 - at),
                "certificate": format!("pem-{at}\n"), "ca_chain": [format!("pem-{at}"), "pem-30"],
            });
            let key = r#"{"private_key_type":"ec"}"#;
            records.insert(format!("config/issuer/i{at}").leak(), issuer.to_string().leak());
            records.insert(format!("config/key/k{at}").leak(), key);
        }
        let (records, mut items) = (Records(records), Items::default());
        let mut out = Out::new(&mut items, "", "pki/");
        issuers::convert(&View::new(&records, ""), &mut out).unwrap();
        let keys: Vec<&str> = items.0.iter().map(|item| item.key.as_str()).collect();
        assert_eq!(keys[..5], ["k20", "k22", "k50", "k59", "k79"]);
        assert_eq!(keys[70..74], ["i69", "i67", "i30", "i10"]);
        assert_eq!(keys.len(), 141);
        assert!(items.1[0].why.contains("i69, i67, i30") && items.1[0].why.contains("k20, k22"));
    }

    #[test]
    fn legacy_bundle_and_serial_numbers_with_colons_are_converted() {
        let bundle = r#"{"certificate":"own","ca_chain":["own","root"],"private_key":"key","private_key_type":"rsa"}"#;
        let records = Records(BTreeMap::from([
            ("config/ca_bundle", bundle),
            ("certs/0a-01", "new"),
            ("certs/0a:01", "old"),
            ("certs/0b:02", "old"),
            ("revoked/0b:02", r#"{"certificate_bytes":"b2xk","revocation_time":7}"#),
        ]));
        let mount = Mount {
            path: "pki/".to_owned(),
            kind: "pki".to_owned(),
            accessor: String::new(),
            backend_aware_uuid: String::new(),
            version: String::new(),
            is_plugin: false,
            view: View::new(&records, ""),
        };
        let mut items = Items::default();
        convert(&mount, &mut Out::new(&mut items, "", "pki/")).unwrap();
        let [key, own, root, defaults, first, second, revocation, _, _] = &items.0[..] else {
            panic!("{} items", items.0.len());
        };
        assert_eq!(own.data["certificate"], "own");
        assert_eq!(root.data["certificate"], "root");
        assert_eq!(defaults.data["issuer"], own.key);
        assert_eq!(defaults.data["key"], key.key);
        assert_eq!([&first.key, &second.key], ["0a:01", "0b:02"]);
        assert_eq!(first.data["certificate"], BASE64.encode(b"new"));
        assert_eq!(revocation.data["revoked_ms"], 7000);
    }
}
