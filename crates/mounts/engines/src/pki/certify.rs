//! Signs certificates for issuers, stores them and shows them in responses.

use super::authority::{ALWAYS_ERR, Ca};
use super::config::{self, address_extensions};
use super::constraints;
use super::csr::require_leaf;
use super::keys::{Format, Output, kind_of};
use super::names::Names;
use super::policies::policies_extension;
use super::request_ms;
use super::role::Role;
use super::subject::{key_usages, role_usages};
use super::x509::{
    LAST_S, RsaOptions, Signer, Template, authority_key_id, encoded, extension, hex_text, key_id,
    own_key_id, raw_name, raw_subject, serial_text,
};
use der::Decode;
use der::asn1::OctetString;
use holdfast_contract::storage::Collection;
use holdfast_contract::{Context, Fields, Object, Refusal, Stored};
use holdfast_keys::PrivateKey;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use x509_cert::SubjectPublicKeyInfo;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage, SubjectKeyIdentifier};
use x509_cert::name::Name;
use x509_cert::serial_number::SerialNumber;

/// The record of an issued certificate. Its name is the serial number.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct StoredCertificate {
    /// The certificate in DER.
    pub(super) der: Vec<u8>,
    /// End of its validity, in seconds since the Unix epoch.
    pub(super) not_after_s: u64,
}

impl Stored for StoredCertificate {
    const VERSION: u8 = 1;
}

/// By serial number.
pub(super) const CERTIFICATES: Collection<StoredCertificate> = Collection::new("cert");

/// A new certificate.
pub(super) struct Issued {
    pub(super) der: Vec<u8>,
    pub(super) serial: String,
    pub(super) not_after_s: u64,
}

/// The content of a certificate that a role allows.
pub(super) struct Content {
    pub(super) subject: Name,
    pub(super) public_key: SubjectPublicKeyInfo,
    pub(super) extensions: Vec<Extension>,
}

/// Parses a moment in seconds since the Unix epoch.
pub(super) fn moment(field: &str, text: &str) -> Result<u64, Refusal> {
    let parsed = OffsetDateTime::parse(text, &Rfc3339).ok();
    let seconds = parsed.and_then(|moment| u64::try_from(moment.unix_timestamp()).ok());
    let what = "must be a time such as 2030-01-01T00:00:00Z";
    seconds.filter(|seconds| *seconds <= LAST_S).ok_or_else(|| Refusal::field(field, what))
}

/// The validity of a new certificate.
pub(super) struct Validity {
    pub(super) not_before_s: u64,
    pub(super) not_after_s: u64,
    pub(super) warning: Option<String>,
}

impl Validity {
    /// Chooses the validity. A request cannot exceed the maximum; only the role itself can name a later end.
    pub(super) fn choose(
        ctx: &mut Context<'_>,
        fields: &Fields,
        role: &Role,
    ) -> Result<Self, Refusal> {
        let has_end = fields.text("not_after").is_some_and(|text| !text.is_empty());
        if fields.seconds("ttl").unwrap_or(0) > 0 && (has_end || !role.not_after.is_empty()) {
            let text = "Either ttl or not_after should be provided. Both should not be provided in the same request; the role's not_after counts too";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        let now_s = request_ms(ctx)? / 1000;
        let mount_max_s = ctx.mount.max_ttl_s();
        let max_s = if role.max_ttl == 0 { mount_max_s } else { role.max_ttl.min(mount_max_s) };
        let default_s = if role.ttl == 0 { ctx.mount.default_ttl_s().min(max_s) } else { role.ttl };
        let wanted_s = fields.duration("ttl").map_or(0, |ttl| ttl.as_secs());
        let fixed = fields.text("not_after").filter(|text| !text.is_empty());
        let mut warning = None;
        let not_after_s = if let Some(text) = fixed {
            let end_s = moment("not_after", text)?;
            let role_end_s = match role.not_after.as_str() {
                "" => u64::MAX,
                text => moment("not_after", text)?,
            };
            // Vault lets `not_after` bypass the maximum. Here it is shortened like `ttl`.
            if end_s.min(role_end_s) > now_s + max_s && end_s != role_end_s {
                warning = Some(format!(
                    "not_after was shortened to the maximum of {max_s} seconds from now"
                ));
                now_s + max_s
            } else {
                end_s.min(role_end_s)
            }
        } else if !role.not_after.is_empty() {
            moment("not_after", &role.not_after)?
        } else {
            let ttl_s = if wanted_s == 0 { default_s } else { wanted_s };
            if ttl_s > max_s {
                warning = Some(format!(
                    "the time to live was shortened to the maximum of {max_s} seconds"
                ));
            }
            now_s + ttl_s.min(max_s)
        };
        if not_after_s <= now_s {
            return Err(Refusal::field("not_after", "must be in the future"));
        }
        Ok(Self {
            not_before_s: now_s.saturating_sub(role.not_before_duration),
            not_after_s,
            warning,
        })
    }

    /// Applies the issuer's rule for certificates that would outlive it.
    pub(super) fn within(&mut self, ca: &Ca) -> Result<(), Refusal> {
        if self.not_after_s <= ca.not_after_s() {
            return Ok(());
        }
        match ca.issuer.settings.leaf_not_after_behavior.as_str() {
            "permit" => {}
            "truncate" => self.not_after_s = ca.not_after_s(),
            _ => {
                let text = "the certificate would be valid for longer than its issuer; request a shorter ttl (cannot satisfy request, as TTL would result in notAfter that is beyond the expiration of the CA certificate)";
                return Err(Refusal::Invalid(text.to_owned()));
            }
        }
        Ok(())
    }

    /// Ends the validity with that of the issuer at the latest, unless the issuer demands an error.
    pub(super) fn truncate(&mut self, ca: &Ca) -> Result<(), Refusal> {
        if self.not_after_s <= ca.not_after_s() {
            return Ok(());
        }
        if ca.issuer.settings.leaf_not_after_behavior == ALWAYS_ERR {
            return self.within(ca);
        }
        if ca.not_after_s() <= self.not_before_s {
            return Err(Refusal::Invalid("the issuer has expired; use another one".to_owned()));
        }
        self.not_after_s = ca.not_after_s();
        let text = "the certificate's notAfter was truncated to that of the issuer; to outlive it, set \
                    enforce_leaf_not_after_behavior here and leaf_not_after_behavior=permit on the issuer";
        self.warning = Some(text.to_owned());
        Ok(())
    }
}

/// The extensions that a role and the names determine.
pub(super) fn role_extensions(role: &Role, names: &Names) -> Result<Vec<Extension>, Refusal> {
    let mut extensions = Vec::new();
    let usages = key_usages(&role.key_usage)?;
    if !usages.is_empty() {
        extensions.push(extension(true, &KeyUsage(usages))?);
    }
    let extended = role_usages(role)?;
    if !extended.is_empty() {
        extensions.push(extension(false, &ExtendedKeyUsage(extended))?);
    }
    if let Some(names) = names.extension()? {
        extensions.push(extension(false, &names)?);
    }
    extensions.extend(policies_extension(&role.policy_identifiers)?);
    Ok(extensions)
}

/// Issues a certificate that is not that of a CA, and stores it unless the role forbids that.
pub(super) fn certify(
    ctx: &mut Context<'_>,
    role: &Role,
    ca: &Ca,
    content: Content,
    validity: &Validity,
) -> Result<Issued, Refusal> {
    let mut extensions = content.extensions;
    if role.basic_constraints_valid_for_non_ca {
        let constraints = BasicConstraints { ca: false, path_len_constraint: None };
        extensions.push(extension(true, &constraints)?);
    }
    let rsa = RsaOptions { bits: role.signature_bits, pss: role.use_pss };
    let template = Template {
        serial: new_serial(ctx)?,
        subject: raw_name(&content.subject)?,
        public_key: content.public_key,
        not_before_s: validity.not_before_s,
        not_after_s: validity.not_after_s,
        extensions,
    };
    let issued = sign_template(ctx, ca, template, rsa)?;
    require_leaf(&issued.der)?;
    if !role.no_store {
        store(ctx, &issued)?;
    }
    Ok(issued)
}

/// Adds the extensions that name the issuer, and signs.
pub(super) fn sign_template(
    ctx: &mut Context<'_>,
    ca: &Ca,
    mut template: Template,
    rsa: RsaOptions,
) -> Result<Issued, Refusal> {
    let config = config::load(ctx)?;
    let octets = |bytes: Vec<u8>| encoded(OctetString::new(bytes));
    let subject_id = SubjectKeyIdentifier(octets(key_id(&template.public_key))?);
    let known = |id: &Extension| id.extn_id == x509_cert::ext::pkix::ID_CE_SUBJECT_KEY_IDENTIFIER;
    if !template.extensions.iter().any(known) {
        template.extensions.push(extension(false, &subject_id)?);
    }
    template.extensions.push(authority_key_id(own_key_id(&ca.certificate))?);
    constraints::check(ctx, ca, &template)?;
    if template.subject.value().is_empty() {
        // RFC 5280, section 4.2.1.6: the names are then critical.
        let names = x509_cert::ext::pkix::ID_CE_SUBJECT_ALT_NAME;
        for extension in &mut template.extensions {
            extension.critical |= extension.extn_id == names;
        }
    }
    template.extensions.extend(address_extensions(&config, Some(&ca.issuer))?);
    let serial = serial_text(template.serial.as_bytes());
    let not_after_s = template.not_after_s;
    let issuer = raw_subject(&ca.issuer.certificate)?;
    let der = Signer::new(&ca.key, rsa)?.certify(ctx, template, &issuer)?;
    Ok(Issued { der, serial, not_after_s })
}

/// A random serial number of 158 bits. A request issues at most one certificate.
pub(super) fn new_serial(ctx: &mut Context<'_>) -> Result<SerialNumber, Refusal> {
    let serial = ctx.once("serial", |txn| {
        let mut serial = [0; 20];
        txn.fill_random(&mut serial);
        // Positive and always of the same length.
        serial[0] = serial[0] & 0x3f | 0x40;
        serial
    });
    encoded(SerialNumber::new(&*serial))
}

pub(super) fn store(ctx: &mut Context<'_>, issued: &Issued) -> Result<(), Refusal> {
    let record = StoredCertificate { der: issued.der.clone(), not_after_s: issued.not_after_s };
    CERTIFICATES.store(ctx, &issued.serial, &record)
}

/// The response with a new certificate.
pub(super) fn shown(
    ca: &Ca,
    issued: &Issued,
    output: Output,
    key: Option<&PrivateKey>,
    without_roots: bool,
) -> Result<Object, Refusal> {
    let text = |der: &[u8]| output.public("CERTIFICATE", der);
    let is_root = |der: &[u8]| {
        let parsed = x509_cert::Certificate::from_der(der);
        parsed.is_ok_and(|it| it.tbs_certificate().subject() == it.tbs_certificate().issuer())
    };
    let mut chain: Vec<&[u8]> =
        ca.chain.iter().map(|issuer| issuer.certificate.as_slice()).collect();
    let mut certificate = text(&issued.der);
    let private = key.map(|key| output.private(key)).transpose()?;
    if output.format == Format::Bundle {
        let mut parts: Vec<String> = private.iter().map(|text| text.to_string()).collect();
        parts.push(certificate);
        parts.extend(chain.iter().map(|der| text(der)));
        certificate = parts.join("\n");
    }
    chain.retain(|der| !without_roots || !is_root(der));
    let mut data = Object::new();
    let mut put = |name: &str, value: Json| data.insert(name.to_owned(), value);
    put("certificate", certificate.into());
    put("issuing_ca", text(&ca.issuer.certificate).into());
    put("ca_chain", chain.iter().map(|der| text(der)).collect::<Vec<_>>().into());
    put("serial_number", issued.serial.as_str().into());
    put("authority_key_id", hex_text(&own_key_id(&ca.certificate)).into());
    put("expiration", issued.not_after_s.into());
    if let (Some(private), Some(key)) = (private, key) {
        put("private_key", private.as_str().into());
        put("private_key_type", kind_of(key.key_type()).0.into());
    }
    Ok(data)
}
