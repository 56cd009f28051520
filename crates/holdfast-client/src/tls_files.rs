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

/// The settings with the present content of their files; `None` if that is unchanged.
pub(crate) fn reloaded(old: &HttpSettings) -> io::Result<Option<HttpSettings>> {
    let is_visible = |byte: &&u8| byte.is_ascii_graphic();
    let differs = |new: &[u8], old: Option<&Vec<u8>>| {
        new.iter()
            .filter(is_visible)
            .ne(old.into_iter().flatten().filter(is_visible))
    };
    let ca_pem = old
        .files
        .read(old.files.authority.as_slice())?
        .filter(|new| differs(new, old.ca_pem.as_ref()));
    // A key that was deleted after the start must not keep a retired CA trusted.
    let client_pem = match old.files.read(&old.files.identity) {
        Err(_) if ca_pem.is_some() => None,
        read => read?.filter(|new| differs(new, old.client_pem.as_deref())),
    };
    Ok(
        (ca_pem.is_some() || client_pem.is_some()).then(|| HttpSettings {
            ca_pem: ca_pem
                .map(|pem| pem.to_vec())
                .or_else(|| old.ca_pem.clone()),
            client_pem: client_pem.or_else(|| old.client_pem.clone()),
            ..old.clone()
        }),
    )
}
