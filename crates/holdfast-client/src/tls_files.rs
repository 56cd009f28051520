//! Reads a client's CA and certificate files again, so that a rotation needs no restart.

use crate::ca_path::ca_files;
use crate::pools::HttpSettings;
use crate::text_file::read_text;
use std::io;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

pub(crate) type PemReader = fn(&Path) -> io::Result<Zeroizing<Vec<u8>>>;

#[derive(Clone, Default)]
pub(crate) struct TlsFiles {
    /// A file or a directory.
    pub(crate) authority: Option<PathBuf>,
    /// The certificate, and the key if it has its own file.
    pub(crate) identity: Vec<PathBuf>,
    pub(crate) reader: Option<PemReader>,
}

impl TlsFiles {
    /// `None` if one is a pipe, which could be read only once.
    fn read(&self, paths: &[PathBuf]) -> io::Result<Option<Zeroizing<Vec<u8>>>> {
        let default: PemReader = |path| {
            let text =
                read_text(path).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?;
            Ok(Zeroizing::new(text.as_bytes().to_vec()))
        };
        let mut all = Zeroizing::new(Vec::with_capacity(16 * 1024));
        for path in paths {
            let kind = path.metadata()?;
            let files = if kind.is_dir() {
                ca_files(path)?
            } else if kind.is_file() {
                vec![path.clone()]
            } else {
                return Ok(None);
            };
            for file in files {
                match self.reader.unwrap_or(default)(&file) {
                    // Directories of certificates also contain binary key stores.
                    Err(why) if kind.is_dir() && why.kind() == io::ErrorKind::InvalidData => {}
                    pem => all.extend(pem?.iter().chain(b"\n")),
                }
            }
        }
        Ok((!paths.is_empty()).then_some(all))
    }
}

fn differs(new: &[u8], old: Option<&Vec<u8>>) -> bool {
    let is_visible = |byte: &&u8| byte.is_ascii_graphic();
    new.iter().filter(is_visible).ne(old.into_iter().flatten().filter(is_visible))
}

/// The settings with the present CA; `None` if it is unchanged.
pub(crate) fn reloaded_ca(old: &HttpSettings) -> io::Result<Option<HttpSettings>> {
    let pem = old.files.read(old.files.authority.as_slice())?;
    let changed = pem.filter(|new| differs(new, old.ca_pem.as_ref()));
    Ok(changed.map(|pem| HttpSettings { ca_pem: Some(pem.to_vec()), ..old.clone() }))
}

/// The settings with the present client certificate; `None` if it is unchanged.
pub(crate) fn reloaded_identity(old: &HttpSettings) -> io::Result<Option<HttpSettings>> {
    let pem = old.files.read(&old.files.identity)?;
    let changed = pem.filter(|new| differs(new, old.client_pem.as_deref()));
    Ok(changed.map(|pem| HttpSettings { client_pem: Some(pem), ..old.clone() }))
}
