//! Breaks the disks, clocks and links of real nodes.

use holdfast_shim_layout::{self as layout, clock, rule};
use holdfast_tests::Member;
use std::ffi::OsString;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tempfile::NamedTempFile;
use tokio::net::UdpSocket;

/// The control file of the library that changes a process's disk calls and clock.
pub(crate) struct Shim(NamedTempFile);

impl Shim {
    pub(crate) fn new() -> Self {
        let shim = Self(NamedTempFile::new().unwrap());
        shim.0.as_file().set_len(layout::PAGE_BYTES as u64).unwrap();
        shim.set(&[(layout::MAGIC_AT, layout::MAGIC)]);
        shim
    }

    pub(crate) fn variables(&self) -> Vec<(OsString, OsString)> {
        let library = holdfast_tests::shim_library().into();
        vec![("LD_PRELOAD".into(), library), (layout::CONTROL_ENV.into(), self.0.path().into())]
    }

    pub(crate) fn get(&self, word: usize) -> u64 {
        let mut bytes = [0; 8];
        self.0.as_file().read_exact_at(&mut bytes, word as u64 * 8).unwrap();
        u64::from_ne_bytes(bytes)
    }

    pub(crate) fn set(&self, words: &[(usize, u64)]) {
        for (word, value) in words {
            self.0.as_file().write_all_at(&value.to_ne_bytes(), *word as u64 * 8).unwrap();
        }
    }

    pub(crate) fn break_disk(&self, calls: u64, effect: u64, value: u64) {
        self.set(&[
            (rule::CALLS, calls),
            (rule::EFFECT, effect),
            (rule::VALUE, value),
            (rule::ACTIVE, 1),
        ]);
    }

    pub(crate) fn repair_disk(&self) {
        self.set(&[(rule::ACTIVE, 0)]);
    }

    pub(crate) fn shift_clock(&self, seconds: i64) {
        let offset = (seconds * 1_000_000_000).cast_unsigned();
        self.set(&[(clock::OFFSET_NS, offset), (clock::SPEED_PPM, 1_000_000), (clock::ACTIVE, 1)]);
    }
}

/// Carries the traffic between the members. While the flag is set, only that to and from the first one.
pub(super) async fn relay(members: &[Member]) -> Arc<AtomicBool> {
    let (mut sockets, is_cut) = (Vec::new(), Arc::new(AtomicBool::new(false)));
    for member in members {
        sockets.push((member.listen, Arc::new(UdpSocket::bind(member.advertised).await.unwrap())));
    }
    for to in 0..sockets.len() {
        let (sockets, is_cut) = (sockets.clone(), Arc::clone(&is_cut));
        tokio::spawn(async move {
            let mut packet = vec![0; 1 << 16];
            while let Ok((size, source)) = sockets[to].1.recv_from(&mut packet).await {
                let from = sockets.iter().position(|(listen, _)| *listen == source).unwrap();
                if from == 0 || to == 0 || !is_cut.load(Ordering::Relaxed) {
                    let _lost = sockets[from].1.send_to(&packet[..size], sockets[to].0).await;
                }
            }
        });
    }
    is_cut
}
