//! Reads credentials and PEM files, as any editor or shell may have saved them.

use crate::sdk_error::{ErrorKind, SdkError};
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use zeroize::Zeroizing;

/// Maximum size in bytes of a credential or PEM file of the SDK.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// The text without white space around it.
pub(crate) fn read_text(path: &Path) -> Result<Zeroizing<String>, SdkError> {
    let read = || {
        let mut bytes = Zeroizing::new(Vec::with_capacity(8192));
        if File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)? as u64 == FILE_BYTES_MAX
        {
            return Err(io::Error::other("the file must be smaller than 4 MiB"));
        }
        let utf16 = |unit: fn([u8; 2]) -> u16| {
            let units = bytes.as_chunks().0.iter().copied().map(unit);
            char::decode_utf16(units).collect::<Result<String, _>>().ok()
        };
        let text = match bytes[..] {
            [0xff, 0xfe, ..] => utf16(u16::from_le_bytes),
            [0xfe, 0xff, ..] => utf16(u16::from_be_bytes),
            _ => str::from_utf8(&bytes).ok().map(str::to_owned),
        };
        let text = text
            .map(Zeroizing::new)
            .filter(|text| !text.contains('\0'))
            .ok_or_else(|| io::Error::other("the file is not UTF-8"))?;
        match text.trim_start_matches('\u{feff}').trim() {
            "" => Err(io::Error::other("the file is empty")),
            text => Ok(Zeroizing::new(text.to_owned())),
        }
    };
    read().map_err(|error| SdkError::new(ErrorKind::Config, error).about(path.display()))
}

/// A certificate with its key, in PEM.
pub(crate) fn read_identity(certificate: &Path, key: &Path) -> Result<Vec<u8>, SdkError> {
    let key = (key != certificate).then(|| read_text(key)).transpose()?;
    Ok([&read_text(certificate)?, "\n", &key.unwrap_or_default()].concat().into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_can_be_saved_on_windows() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            read_text(file.path()).map(|text| text.to_string()).ok()
        };
        assert_eq!(read(b"\xef\xbb\xbfid\r\n").unwrap(), "id");
        assert_eq!(read(b"\xff\xfei\0d\0\r\0\n\0").unwrap(), "id");
        assert_eq!([read(b"\n"), read(b"i\0d\0"), read(b"\xe4")], [None, None, None]);
    }
}
