//! PEM (RFC 7468).
//!
//! Invariant: the reader returns every block of a text, or an error that names the block. Libraries
//! skip what they do not recognise, which silently drops a CA or a key from a bundle.
//!
//! `pem-rfc7468` writes blocks but does not read them. Its parser takes one block in the strict
//! grammar, and refuses indentation, lines of unequal length and text after the block. Once those
//! are handled, only base64 remains.

use crate::KeyError;
use base64ct::{Base64, Encoding};
use zeroize::Zeroizing;

const LINE: usize = 64;
const DASHES: &str = "-----";
const BEGIN: &str = "-----BEGIN ";
/// The one label whose content is not DER.
const OPENSSH: &str = "OPENSSH PRIVATE KEY";
/// `openssl ecparam -genkey` writes this block before the key, which names its curve too.
const EC_PARAMETERS: &str = "EC PARAMETERS";
/// Maximum length of the label of a PEM block in bytes.
const LABEL_BYTES_MAX: usize = 40;

/// What a block contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PemKind {
    /// An X.509 certificate.
    Certificate,
    /// A PKCS #10 certificate signing request.
    Csr,
    /// A certificate revocation list.
    Crl,
    /// An unencrypted private key.
    PrivateKey,
    /// A public key.
    PublicKey,
}

const ALL_KINDS: &[PemKind] =
    &[PemKind::Certificate, PemKind::Csr, PemKind::Crl, PemKind::PrivateKey, PemKind::PublicKey];

const LABELS: &[(&str, PemKind)] = &[
    ("CERTIFICATE", PemKind::Certificate),
    ("CERTIFICATE REQUEST", PemKind::Csr),
    ("NEW CERTIFICATE REQUEST", PemKind::Csr),
    ("X509 CRL", PemKind::Crl),
    ("PRIVATE KEY", PemKind::PrivateKey),
    ("RSA PRIVATE KEY", PemKind::PrivateKey),
    ("EC PRIVATE KEY", PemKind::PrivateKey),
    (OPENSSH, PemKind::PrivateKey),
    ("PUBLIC KEY", PemKind::PublicKey),
    ("RSA PUBLIC KEY", PemKind::PublicKey),
];

/// A decoded block. Has no `Debug`, because it may be a private key.
pub struct PemBlock {
    /// The position in the text, counted from 1.
    pub number: usize,
    /// The label, such as `EC PRIVATE KEY`.
    pub label: &'static str,
    /// What the label stands for.
    pub kind: PemKind,
    /// The content.
    pub der: Zeroizing<Vec<u8>>,
}

/// Why a text was not read. The numbers are those of blocks. Contains nothing of their content.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    /// The text has no block.
    #[error("contains no PEM block; it must have a line that starts with -----BEGIN")]
    Empty,
    /// The text has several blocks where one is expected.
    #[error("contains {0} PEM blocks, but must contain one")]
    Several(usize),
    /// The text has NUL characters.
    #[error("is UTF-16 or binary at PEM block {0}; save it as PEM in UTF-8")]
    Encoding(usize),
    /// A block lacks an intact first line.
    #[error("PEM block {0} has a missing or damaged -----BEGIN line, or other text on that line")]
    Begin(usize),
    /// A block lacks its last line or part of its content.
    #[error("PEM block {0} is truncated or lacks its -----END line; copy the whole block again")]
    Truncated(usize),
    /// A block's content is not base64.
    #[error(
        "PEM block {0} is not valid base64; check for lost characters and for `\\n` in place of line breaks"
    )]
    Base64(usize),
    /// A private key has a passphrase.
    #[error(
        "PEM block {0} is an encrypted private key; decrypt it first, for example with `openssl pkey`"
    )]
    Encrypted(usize),
    /// A block has an unknown label, or one that the caller does not accept.
    #[error("PEM block {0} has the type {1}, which is not accepted here; remove it")]
    Unexpected(usize, String),
}

/// Encodes DER with a label such as `PRIVATE KEY`.
///
/// # Panics
/// If the label is not valid according to RFC 7468.
#[must_use]
pub fn pem(label: &str, der: &[u8]) -> Zeroizing<String> {
    // It allocates once, so no copy of a key stays behind.
    let text = pem_rfc7468::encode_string(label, pem_rfc7468::LineEnding::LF, der);
    Zeroizing::new(text.expect("labels are valid constants"))
}

/// Decodes all blocks of a text. Blocks need no line break between them. Line ends of any system,
/// indentation, byte order marks and explanatory text between blocks are accepted.
///
/// # Errors
/// When there is no block, or a block is damaged, encrypted or not of an `accepted` kind.
pub fn pem_blocks(text: &str, accepted: &[PemKind]) -> Result<Vec<PemBlock>, PemError> {
    let mut blocks = Vec::new();
    let mut rest = text;
    let mut number = 1;
    while let Some((before, after)) = rest.split_once(BEGIN) {
        check_outside(before, number)?;
        // A block that is commented out must not become trusted.
        let same_line = before.rsplit(['\n', '\r']).next().unwrap_or_default();
        if !same_line.chars().all(is_blank) {
            return Err(PemError::Begin(number));
        }
        let (label, body, after) = split_block(after, number)?;
        if label != EC_PARAMETERS {
            blocks.push(decode_block(label, body, number, accepted)?);
        }
        // MySQL ends the files that it generates with a NUL.
        rest = after.trim_start().strip_prefix('\0').unwrap_or(after);
        number += 1;
    }
    check_outside(rest, number)?;
    if blocks.is_empty() {
        return Err(PemError::Empty);
    }
    Ok(blocks)
}

/// Decodes a text that must have exactly one block.
///
/// # Errors
/// As [`pem_blocks`], and when there are several.
pub fn pem_block(text: &str, accepted: &[PemKind]) -> Result<PemBlock, PemError> {
    let only = <[PemBlock; 1]>::try_from(pem_blocks(text, accepted)?);
    let [block] = only.map_err(|blocks| PemError::Several(blocks.len()))?;
    Ok(block)
}

/// Checks a setting with trusted CA certificates before it is stored. It may be empty.
pub fn check_ca_pem(text: &str) -> Result<(), PemError> {
    if text.trim().is_empty() {
        return Ok(());
    }
    pem_blocks(text, &[PemKind::Certificate]).map(drop)
}

/// Checks a setting with a client's certificates, its key, or both, before it is stored. It may be empty.
pub fn check_client_pem(text: &str) -> Result<(), PemError> {
    if text.trim().is_empty() {
        return Ok(());
    }
    pem_blocks(text, &[PemKind::Certificate, PemKind::PrivateKey]).map(drop)
}

/// Rewrites a text so that any library finds all its blocks. A text that [`pem_blocks`] refuses is
/// returned unchanged, because stored settings must keep working.
#[must_use]
pub fn pem_normalized(text: &str) -> Zeroizing<String> {
    let Ok(blocks) = pem_blocks(text, ALL_KINDS) else {
        return Zeroizing::new(text.to_owned());
    };
    let mut normalized = Zeroizing::new(String::with_capacity(2 * text.len()));
    for block in blocks {
        normalized.push_str(&pem(block.label, &block.der));
    }
    normalized
}

/// The content of the only block of this kind.
pub(crate) fn pem_decode(text: &str, kind: PemKind) -> Result<Zeroizing<Vec<u8>>, KeyError> {
    let blocks = pem_blocks(text, ALL_KINDS).map_err(|_| KeyError::InvalidKey)?;
    let mut matching = blocks.into_iter().filter(|block| block.kind == kind);
    match (matching.next(), matching.next()) {
        (Some(block), None) => Ok(block.der),
        _ => Err(KeyError::InvalidKey),
    }
}

/// White space, a byte order mark or a zero-width space.
fn is_blank(c: char) -> bool {
    c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}')
}

/// Refuses remains of a block in the text between blocks.
fn check_outside(text: &str, number: usize) -> Result<(), PemError> {
    if text.contains('\0') {
        return Err(PemError::Encoding(number));
    }
    // Word processors replace hyphens with dashes.
    let is_marker = |(at, _): (usize, &str)| {
        at - text[..at].trim_end_matches(['-', '\u{2013}', '\u{2014}']).len() > 1
    };
    let is_content = |word: &str| word.len() >= LINE && word.starts_with("MII");
    let mut words = text.match_indices("BEGIN").chain(text.match_indices("END"));
    if words.any(is_marker) || text.split_whitespace().any(is_content) {
        return Err(PemError::Begin(number));
    }
    Ok(())
}

/// Splits what follows `-----BEGIN ` into label, body and the text after the block.
fn split_block(text: &str, number: usize) -> Result<(&str, &str, &str), PemError> {
    // Errors repeat the label, so it must not be part of a key.
    let is_label = |label: &str| {
        let is_plain = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || " .".contains(c);
        label.len() <= LABEL_BYTES_MAX && label.chars().all(is_plain)
    };
    let (label, rest) = text
        .split_once(DASHES)
        .filter(|(label, _)| is_label(label))
        .ok_or(PemError::Begin(number))?;
    let (body, rest) = rest.split_once(DASHES).ok_or(PemError::Truncated(number))?;
    let rest =
        rest.strip_prefix(&format!("END {label}{DASHES}")).ok_or(PemError::Truncated(number))?;
    Ok((label, body, rest))
}

fn decode_block(
    label: &str,
    body: &str,
    number: usize,
    accepted: &[PemKind],
) -> Result<PemBlock, PemError> {
    if label == "ENCRYPTED PRIVATE KEY" || body.contains("Proc-Type:") {
        return Err(PemError::Encrypted(number));
    }
    let &(label, kind) = LABELS
        .iter()
        .find(|(known, kind)| *known == label && accepted.contains(kind))
        .ok_or_else(|| PemError::Unexpected(number, label.to_owned()))?;
    let mut base64 = Zeroizing::new(String::with_capacity(body.len()));
    base64.extend(body.chars().filter(|c| !is_blank(*c)));
    let der = Base64::decode_vec(&base64).map_err(|_| PemError::Base64(number))?;
    let der = Zeroizing::new(der);
    if label != OPENSSH && declared_length(&der).is_none_or(|length| length > der.len()) {
        return Err(PemError::Truncated(number));
    }
    Ok(PemBlock { number, label, kind, der })
}

/// The length that a DER sequence declares, with its header. Lost lines leave valid base64.
fn declared_length(der: &[u8]) -> Option<usize> {
    let [0x30, first, rest @ ..] = der else {
        return None;
    };
    if *first < 0x80 {
        return Some(2 + usize::from(*first));
    }
    let digits = rest.get(..usize::from(first & 0x7f)).filter(|digits| digits.len() <= 3)?;
    let length = digits.iter().fold(0, |sum, digit| sum << 8 | usize::from(*digit));
    Some(2 + digits.len() + length)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUNDLE: &[PemKind] = &[PemKind::Certificate, PemKind::PrivateKey];

    fn content(filler: u8) -> Vec<u8> {
        [vec![0x30, 0x82, 1, 44], vec![filler; 300]].concat()
    }

    fn key() -> String {
        pem("EC PRIVATE KEY", &content(1)).to_string()
    }

    fn certificate() -> String {
        pem("CERTIFICATE", &content(2)).to_string()
    }

    #[test]
    fn nul_after_a_block_is_accepted() {
        let block = pem("CERTIFICATE", &[0x30, 0]);
        let files = format!("{}\0", *block).repeat(2);
        assert_eq!(*pem_normalized(&files), block.repeat(2));
    }

    #[test]
    fn ordinary_variants_of_a_bundle_give_all_blocks() {
        let (key, certificate) = (key(), certificate());
        let clean = format!("{key}{certificate}");
        for text in [
            clean.clone(),
            format!("{}{}", key.trim(), certificate.trim()),
            format!("\u{feff}{key}\u{feff}{certificate}"),
            clean.replace('\n', "\r\n"),
            clean.replace('\n', "\r"),
            clean.replace('\n', " "),
            clean.replace('\n', "\u{a0}\n\t"),
            format!("Bag Attributes\n{key}subject=CN = FRONT-END CA\n{certificate}# end"),
            format!("{}{clean}", *pem(EC_PARAMETERS, &[6, 1, 1])),
        ] {
            let blocks = pem_blocks(&text, BUNDLE).unwrap();
            let found: Vec<_> = blocks.iter().map(|block| block.der.to_vec()).collect();
            assert_eq!(found, [content(1), content(2)], "{text}");
            assert_eq!(*pem_normalized(&text), clean);
        }
    }

    #[test]
    fn damaged_block_is_refused_with_its_number() {
        let whole = certificate();
        let without_line = |lost: usize| -> String {
            let lines = whole.split_inclusive('\n').enumerate();
            lines.filter(|(at, _)| *at != lost).map(|(_, line)| line).collect()
        };
        let labelled = |label: &str| whole.replace("CERTIFICATE", label);
        let unexpected = |label: &str| PemError::Unexpected(2, label.to_owned());
        for (second, expected) in [
            (without_line(0), PemError::Begin(2)),
            (without_line(1), PemError::Truncated(2)),
            (without_line(3), PemError::Truncated(2)),
            (whole[..200].to_owned(), PemError::Truncated(2)),
            (whole.replace("END CERTIFICATE", "END X509 CRL"), PemError::Truncated(2)),
            (whole.replace("--", "\u{2014}"), PemError::Begin(2)),
            (format!("# {whole}"), PemError::Begin(2)),
            (whole.replace('\n', "\\n"), PemError::Base64(2)),
            (whole.chars().flat_map(|c| [c, '\0']).collect(), PemError::Encoding(2)),
            (labelled("ENCRYPTED PRIVATE KEY"), PemError::Encrypted(2)),
            (key().replacen('\n', "\nProc-Type: 4,ENCRYPTED\n\n", 1), PemError::Encrypted(2)),
            (labelled("PKCS7"), unexpected("PKCS7")),
            (labelled("X509 CRL"), unexpected("X509 CRL")),
        ] {
            for third in ["", whole.as_str()] {
                let text = format!("{}{second}\n{third}", key());
                assert_eq!(pem_blocks(&text, BUNDLE).err(), Some(expected.clone()), "{text}");
            }
        }
    }

    #[test]
    fn bundle_cut_inside_a_block_is_never_read_in_part() {
        let text = key() + &certificate();
        for end in key().len() + "-----BEGIN".len()..text.trim_end().len() {
            assert!(pem_blocks(&text[..end], BUNDLE).is_err(), "{end}");
        }
    }

    #[test]
    fn stored_text_that_is_refused_today_is_passed_on_unchanged() {
        let text = certificate() + &certificate().replace("CERTIFICATE", "PKCS7");
        assert!(check_ca_pem(&text).is_err());
        assert_eq!(*pem_normalized(&text), text);
    }

    #[test]
    fn single_block_is_not_chosen_among_several() {
        let two = certificate().repeat(2);
        assert_eq!(pem_block(&two, BUNDLE).err(), Some(PemError::Several(2)));
        assert_eq!(pem_block("text", BUNDLE).err(), Some(PemError::Empty));
    }
}
