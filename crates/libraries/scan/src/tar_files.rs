//! Reads the files of a tar archive as a stream, with limits on what its headers can allocate.

use std::io::{self, Read};
use tar::{Archive, Entry, EntryType, PaxExtensions};

/// Maximum size in bytes of an extended header in a scanned tar archive. Go, in which container
/// engines are written, has an equal limit.
const PROPERTIES_BYTES_MAX: u64 = 1 << 20;
/// Maximum length in bytes of a file name in a scanned archive. Longer tar names are truncated.
pub(crate) const NAME_BYTES_MAX: usize = 4 << 10;

/// Calls `visit` with the name and content of each file, also in archives that were appended.
pub(crate) fn for_each_file(
    from: &mut dyn Read,
    visit: &mut dyn FnMut(String, &mut dyn Read) -> io::Result<()>,
) -> io::Result<()> {
    let mut archive = Archive::new(from);
    archive.set_ignore_zeros(true);
    let mut name = None;
    // Raw entries, because long names would be read without a limit.
    for entry in archive.entries()?.raw(true) {
        let mut entry = entry?;
        match entry.header().entry_type() {
            EntryType::GNULongName | EntryType::XHeader => name = long_name(&mut entry)?.or(name),
            EntryType::GNULongLink => {}
            kind if kind.is_file() || entry.size() > 0 => {
                let name = name.take().unwrap_or_else(|| entry.path_bytes().into_owned());
                visit(String::from_utf8_lossy(&name).into_owned(), &mut entry)?;
            }
            _ => name = None,
        }
    }
    Ok(())
}

/// The name of the next file, if it does not fit into its header.
fn long_name<R: Read>(entry: &mut Entry<'_, R>) -> io::Result<Option<Vec<u8>>> {
    if entry.size() > PROPERTIES_BYTES_MAX {
        return Err(io::Error::other("the properties of a file are too long"));
    }
    let is_plain = entry.header().entry_type() == EntryType::GNULongName;
    let mut text = Vec::new();
    entry.read_to_end(&mut text)?;
    if is_plain {
        text.retain(|byte| *byte != 0);
        text.truncate(NAME_BYTES_MAX);
        return Ok(Some(text));
    }
    let mut name = None;
    for property in PaxExtensions::new(&text).flatten() {
        match property.key_bytes() {
            b"path" => {
                let path = property.value_bytes();
                name = Some(path.iter().copied().take(NAME_BYTES_MAX).collect());
            }
            // Raw entries have the size in the header, so what follows would be read at the wrong place.
            b"size" => {
                return Err(io::Error::other("files of more than 8 GiB cannot be read"));
            }
            _ => {}
        }
    }
    Ok(name)
}
