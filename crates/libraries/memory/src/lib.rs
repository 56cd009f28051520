//! Locked memory for secrets, and process hardening. The only crate of the server with unsafe code.
//!
//! Keys are stored in small slots of locked pages ([`SecretKey`], [`SecretBytes`], [`SecretBox`]). Where
//! `memfd_secret` is allowed, the kernel cannot read these pages. Otherwise they are locked and excluded from core
//! dumps, and if that fails too, they are ordinary memory. [`protection()`] returns which applies. A slot is wiped when
//! it is freed. Plaintext of any length is stored in a [`SecretBuf`].
//!
//! This keeps secrets out of swap, core files, `/proc` and freed heap memory. It does not protect against root on the
//! host.
//!
//! # Caller contract
//! 1. Call [`harden_process`] (or [`harden_launcher`]) at the start of `main`, before reading the configuration, and
//!    report its result.
//! 2. Never pass a secret's address to a system call (`read`, `write`, `getrandom`), because the kernel may be unable
//!    to access it. Copy through a buffer on the stack and wipe the buffer, as [`SecretBytes::from_bytes`] does.
//! 3. Install [`ZeroizingAllocator`] in every binary that handles plaintext. It also wipes memory that types cannot,
//!    such as the old block of a `Vec` that has grown, and buffers of libraries.

#![warn(missing_docs, clippy::undocumented_unsafe_blocks)]

#[cfg(target_os = "linux")]
mod child;
#[cfg_attr(
    all(windows, target_env = "gnu"),
    expect(
        clippy::missing_const_for_thread_local,
        reason = "it is const, but std expands it otherwise here"
    )
)]
mod free_lists;
#[cfg(target_os = "linux")]
mod hardening;
#[cfg(target_os = "linux")]
mod pages;
#[cfg(not(target_os = "linux"))]
mod portable;
mod protection;
mod secret_box;
mod secret_buf;
mod secret_bytes;
mod slab;
mod zeroizing_allocator;

#[cfg(not(target_os = "linux"))]
use portable::{explicit_bzero, map_run};
#[cfg(target_os = "linux")]
use {libc::explicit_bzero, pages::map_run};

#[cfg(target_os = "linux")]
pub use child::{confine_child, sandbox_child};
#[cfg(target_os = "linux")]
pub use hardening::{
    DeathSignal, harden_launcher, harden_process, keep_new_files_private, parent_death_signal,
    raise_nofile_limit,
};
#[cfg(not(target_os = "linux"))]
pub use portable::{harden_process as harden_launcher, harden_process};
pub use protection::{Hardening, Protection};
pub use secret_box::SecretBox;
pub use secret_buf::SecretBuf;
pub use secret_bytes::{SecretBytes, SecretKey};
pub use slab::protection;
pub use zeroizing_allocator::ZeroizingAllocator;
