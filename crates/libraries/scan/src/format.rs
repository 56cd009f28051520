//! Recognises archives and compressed files by their first bytes. Names of files do not count.

/// Enough of a file to recognise its format: one tar header.
pub(crate) const START_BYTES: usize = 512;

/// Formats that can hide text, and for which there is no decoder here.
const UNSUPPORTED: [(&[u8], &str); 19] = [
    (b"\xfd7zXZ\0", "xz"),
    (b"\x5d\0\0\x80\0", "lzma"),
    (b"\x28\xb5\x2f\xfd", "zstd"),
    (b"\x50\x2a\x4d\x18", "zstd"),
    (b"7z\xbc\xaf\x27\x1c", "7z"),
    (b"Rar!\x1a\x07", "RAR"),
    (b"\x04\x22\x4d\x18", "LZ4"),
    (b"LZIP\x01", "lzip"),
    (b"\x89LZO\0", "lzop"),
    (b"\x1f\x9d\x90", "compress (.Z)"),
    (b"\xff\x06\0\0sNaPpY", "Snappy"),
    (b"MSCF\0\0\0\0", "CAB"),
    (b"\xed\xab\xee\xdb", "RPM"),
    (b"!<arch>\ndebian-binary", "deb"),
    (b"xar!\0", "xar"),
    (b"PACK\0\0\0\x02", "Git pack"),
    (b"%PDF-", "PDF"),
    (b"\xff\xfe\0\0", "UTF-32"),
    (b"\0\0\xfe\xff", "UTF-32"),
];

/// What a file is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Gzip,
    Zlib,
    Tar,
    Zip,
    /// With the name of the format.
    Unsupported(&'static str),
    Other,
}

impl Format {
    pub(crate) fn of(start: &[u8]) -> Self {
        match start {
            _ if is_tar_header(start) => Self::Tar,
            [0x1f, 0x8b, ..] => Self::Gzip,
            [0x78, 0x01 | 0x9c | 0xda, ..] => Self::Zlib,
            [b'P', b'K', 3, 4, ..] => Self::Zip,
            [b'B', b'Z', b'h', _, b'1', b'A', b'Y', ..] => Self::Unsupported("bzip2"),
            [b'h', b's', b'q', b's', _, _, _, 0, ..] => Self::Unsupported("SquashFS"),
            _ => UNSUPPORTED
                .iter()
                .find(|(magic, _)| start.starts_with(magic))
                .map_or(Self::Other, |(_, name)| Self::Unsupported(name)),
        }
    }
}

/// By the checksum: old archives lack the word `ustar`, and a text can have it in that place.
fn is_tar_header(start: &[u8]) -> bool {
    let Some(block) = start.get(..START_BYTES) else {
        return false;
    };
    let mut header = tar::Header::from_byte_slice(block).clone();
    let stored = header.cksum().ok();
    header.set_cksum();
    stored.is_some() && stored == header.cksum().ok()
}
