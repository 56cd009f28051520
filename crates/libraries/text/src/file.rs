//! Reads files. Bytes that are not a text give an error of the kind [`ErrorKind::InvalidData`].

use crate::decode::{DecodeError, LineEnds, decode};
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;
use zeroize::Zeroizing;

/// Maximum size in bytes of a text file given as input. The server accepts no larger request.
pub const BYTES_MAX: u64 = 32 * 1024 * 1024;

const PEM_BEGIN: &[u8] = b"-----BEGIN ";

impl From<DecodeError> for io::Error {
    fn from(error: DecodeError) -> Self {
        Self::new(ErrorKind::InvalidData, error)
    }
}

/// Reads a text file. Its lines end with LF.
///
/// # Errors
/// When the file cannot be read, is larger than [`BYTES_MAX`], or is not a text.
pub fn read(path: &Path) -> io::Result<Zeroizing<String>> {
    read_with(path, LineEnds::Lf)
}

/// Reads a text file, and converts or keeps its line ends.
pub fn read_with(path: &Path, line_ends: LineEnds) -> io::Result<Zeroizing<String>> {
    Ok(decode(&read_bytes(File::open(path)?)?, line_ends)?)
}

/// Reads certificates or keys in PEM. The text between the blocks can have any encoding: OpenSSL
/// copies names there as it finds them.
pub fn read_pem(path: &Path) -> io::Result<Zeroizing<Vec<u8>>> {
    let bytes = read_bytes(File::open(path)?)?;
    match decode(&bytes, LineEnds::Lf) {
        // `cat` joins two blocks on one line if the first file has no final line break.
        Ok(text) => {
            Ok(Zeroizing::new(text.replace("----------BEGIN ", "-----\n-----BEGIN ").into_bytes()))
        }
        Err(_) if bytes.windows(PEM_BEGIN.len()).any(|at| at == PEM_BEGIN) => Ok(bytes),
        Err(error) => Err(error.into()),
    }
}

/// Reads everything, for [`decode`].
///
/// # Errors
/// When reading fails, or there are more than [`BYTES_MAX`] bytes.
pub fn read_bytes(from: impl Read) -> io::Result<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(Vec::new());
    from.take(BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > BYTES_MAX {
        let text = "it is larger than 32 MiB";
        return Err(io::Error::new(ErrorKind::FileTooLarge, text));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pem(bytes: &[u8]) -> io::Result<Vec<u8>> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        read_pem(file.path()).map(|pem| pem.to_vec())
    }

    #[test]
    fn pem_blocks_begin_on_lines_of_their_own() {
        let block = "-----BEGIN A-----\r\nYQ==\r\n-----END A-----";
        let clean = format!("{block}\n{block}").replace('\r', "");
        let joined = format!("\u{feff}{block}{block}");
        assert_eq!(pem(joined.as_bytes()).unwrap(), clean.as_bytes());
    }

    #[test]
    fn pem_can_have_names_in_any_encoding() {
        let bytes = b"friendlyName: caf\xe9\0\n-----BEGIN A-----\nYQ==\n-----END A-----\n";
        assert_eq!(pem(bytes).unwrap(), bytes);
        let der = pem(b"\x30\x82\x01\x0a").unwrap_err();
        assert_eq!(der.kind(), ErrorKind::InvalidData);
    }

    #[test]
    fn endless_input_is_refused() {
        let error = read_bytes(io::repeat(b'a')).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::FileTooLarge);
    }
}
