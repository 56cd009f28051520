//! Makes the copy of a plugin's file that is executed.
//!
//! The copy is in memory and sealed, and the checksum is that of the bytes in it. So no change of
//! the file or the directory after the check can change what runs.

use super::Program;
use data_encoding::HEXLOWER;
use rustix::fs::{MemfdFlags, Mode, OFlags, SealFlags, fcntl_add_seals, memfd_create};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::Path;

/// Maximum size of a plugin's file in bytes.
const FILE_BYTES_MAX: u64 = 512 * 1024 * 1024;

/// The inode, the size and the time of the last change of a file.
type FileState = (u64, u64, i64, i64);

/// The results for files by name and checksum, so that only a changed file is read again.
#[derive(Default)]
pub struct CheckedFiles(BTreeMap<(String, String), (FileState, Result<(), String>)>);

impl CheckedFiles {
    pub(super) fn check(&mut self, directory: &Path, program: &Program) -> Result<(), String> {
        let verify = || verified_copy(directory, program).map(drop);
        let Ok(facts) = directory.join(&program.command).metadata() else {
            return verify();
        };
        let state = (facts.ino(), facts.len(), facts.ctime(), facts.ctime_nsec());
        let key = (program.command.clone(), program.sha256.clone());
        let known = self.0.remove(&key).filter(|(then, _)| *then == state);
        let result = known.map_or_else(verify, |(_, result)| result);
        self.0.insert(key, (state, result.clone()));
        result
    }
}

/// The error says what is wrong with the file, but not what it contains.
pub(super) fn verified_copy(directory: &Path, program: &Program) -> Result<File, String> {
    let path = directory.join(&program.command);
    let shown = path.display();
    let unreadable = |error: io::Error| {
        format!("cannot read {shown}: {error}; every node needs the file in its plugins.directory")
    };
    let resolved = path.canonicalize().map_err(unreadable)?;
    if !resolved.starts_with(directory.canonicalize().map_err(unreadable)?) {
        return Err(format!("{shown} leads out of the plugin directory"));
    }
    let file = open(&resolved).map_err(unreadable)?;
    let facts = file.metadata().map_err(unreadable)?;
    if !facts.is_file() || facts.permissions().mode() & 0o111 == 0 {
        return Err(format!("{shown} is not an executable file"));
    }
    if facts.len() > FILE_BYTES_MAX {
        return Err(format!("{shown} has more than {FILE_BYTES_MAX} bytes"));
    }
    let failed = |error: io::Error| format!("cannot copy {shown} into memory: {error}");
    let copy = sealed_copy(file).map_err(failed)?;
    if checksum(&copy).map_err(failed)? != program.sha256 {
        return Err(format!(
            "{shown} does not have the registered SHA-256 checksum (checksums did not match)"
        ));
    }
    // An interpreter could not open the copy, and the checksum would not cover it.
    let mut magic = [0; 4];
    if copy.read_exact_at(&mut magic, 0).is_err() || magic != *b"\x7fELF" {
        return Err(format!("{shown} is not a Linux binary; scripts cannot run"));
    }
    Ok(copy)
}

/// Does not wait for the writer of a FIFO.
fn open(path: &Path) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NOFOLLOW | OFlags::NONBLOCK;
    Ok(rustix::fs::open(path, flags, Mode::empty())?.into())
}

fn sealed_copy(file: File) -> io::Result<File> {
    let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
    // Kernels before 6.3 do not know `EXEC`, and newer ones can be set to require it.
    let created = match memfd_create("plugin", flags | MemfdFlags::EXEC) {
        Err(rustix::io::Errno::INVAL) => memfd_create("plugin", flags),
        created => created,
    };
    let mut copy = File::from(created?);
    io::copy(&mut file.take(FILE_BYTES_MAX), &mut copy)?;
    let seals = SealFlags::WRITE | SealFlags::GROW | SealFlags::SHRINK | SealFlags::SEAL;
    fcntl_add_seals(&copy, seals)?;
    Ok(copy)
}

fn checksum(file: &File) -> io::Result<String> {
    let (mut hasher, mut buffer, mut offset) = (Sha256::new(), vec![0; 64 * 1024], 0);
    loop {
        let length = file.read_at(&mut buffer, offset)?;
        if length == 0 {
            return Ok(HEXLOWER.encode(&hasher.finalize()));
        }
        hasher.update(&buffer[..length]);
        offset += length as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{self, Permissions};
    use std::os::unix::fs::symlink;

    const BINARY: &[u8] = b"\x7fELF and more";

    fn install(directory: &Path, command: &str, content: &[u8], mode: u32) -> Program {
        let path = directory.join(command);
        fs::write(&path, content).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
        Program {
            command: command.to_owned(),
            sha256: HEXLOWER.encode(&Sha256::digest(content)),
            ..Program::default()
        }
    }

    #[test]
    fn verified_copy_cannot_change() {
        let directory = tempfile::tempdir().unwrap();
        let program = install(directory.path(), "a", BINARY, 0o755);
        let copy = verified_copy(directory.path(), &program).unwrap();
        fs::write(directory.path().join("a"), b"\x7fELF changed").unwrap();
        assert!(copy.write_at(b"x", 0).is_err() && copy.set_len(0).is_err());
        assert_eq!(checksum(&copy).unwrap(), program.sha256);
        let error = verified_copy(directory.path(), &program).unwrap_err();
        assert!(error.contains("checksums did not match"), "{error}");
    }

    #[test]
    fn only_binaries_within_the_directory_are_copied() {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("plugins");
        fs::create_dir(&directory).unwrap();
        let binary = install(parent.path(), "outside", BINARY, 0o755);
        let named = |command: &str| Program { command: command.to_owned(), ..binary.clone() };
        install(&directory, "inside", BINARY, 0o755);
        symlink("inside", directory.join("near")).unwrap();
        symlink("../outside", directory.join("far")).unwrap();
        verified_copy(&directory, &named("near")).unwrap();
        for (program, expected) in [
            (named("far"), "leads out"),
            (named("../outside"), "leads out"),
            (named("missing"), "every node needs"),
            (install(&directory, "a", BINARY, 0o644), "not an executable"),
            (install(&directory, "b", b"#!/bin/sh\n", 0o755), "scripts"),
        ] {
            let error = verified_copy(&directory, &program).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
