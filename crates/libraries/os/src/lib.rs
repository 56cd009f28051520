//! What differs between Linux, macOS and Windows for the CLI and the agent.
//!
//! `unix` and `windows` export the same names, which `unix` documents. What a system lacks fails
//! with an error that names the systems that have it.

#![warn(clippy::undocumented_unsafe_blocks)]

mod output_file;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
use unix as system;
#[cfg(windows)]
use windows as system;

pub use output_file::{Destination, OutputFile, WriteMode};
pub use system::*;

/// The mode and the owner of a file.
#[derive(Clone, Copy)]
pub struct FileAccess {
    pub mode: u32,
    pub user: u32,
    pub group: u32,
}

/// Reads a file from an offset, whatever others read. On Windows, it moves the file's cursor.
pub struct ReadAt<'a> {
    pub file: &'a std::fs::File,
    pub offset: u64,
}

impl std::io::Read for ReadAt<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        #[cfg(unix)]
        let length = std::os::unix::fs::FileExt::read_at(self.file, buffer, self.offset)?;
        #[cfg(windows)]
        let length = std::os::windows::fs::FileExt::seek_read(self.file, buffer, self.offset)?;
        self.offset += length as u64;
        Ok(length)
    }
}
