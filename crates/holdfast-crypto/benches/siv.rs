//! Compares the encryption of a path segment with the `aes-siv` crate: `cargo bench -p holdfast-crypto`.
//!
//! The candidates take turns in short rounds and the fastest round counts, so other load on the
//! machine does not change the ratio.

use aes::Aes256Enc;
use aes_siv::KeyInit;
use aes_siv::siv::CmacSiv;
use holdfast_crypto::NameCipher;
use holdfast_memory::SecretKey;
use holdfast_types::{Class, NamespaceId};
use std::hint::black_box;
use std::time::Instant;

const ROUNDS: usize = 500;
const CALLS: u32 = 500;

fn nanoseconds<T>(mut call: impl FnMut() -> T) -> f64 {
    let start = Instant::now();
    (0..CALLS).for_each(|_| drop(black_box(call())));
    start.elapsed().as_secs_f64() * 1e9 / f64::from(CALLS)
}

#[expect(clippy::print_stdout, reason = "the table is the result")]
fn main() {
    let names = NameCipher::new(&SecretKey::from_bytes(&mut [1; 32]));
    let (_, parent) = names.encrypt_segment(&names.root(NamespaceId::ROOT, Class::Engine), b"a");
    let new = || CmacSiv::<Aes256Enc>::new(black_box(&[1; 64].into()));
    let mut exclusive = new();
    println!("bytes  ours ns  crate, keyed once  crate, keyed per call");
    for length in [8, 24, 40, 64] {
        let (segment, padded) = (vec![7; length], vec![7; (length / 16 + 1) * 16]);
        let mut best = [f64::MAX; 3];
        for _ in 0..ROUNDS {
            let round = [
                nanoseconds(|| names.encrypt_segment(&parent, black_box(&segment))),
                nanoseconds(|| exclusive.encrypt([[2; 16]], black_box(&padded))),
                nanoseconds(|| new().encrypt([[2; 16]], black_box(&padded))),
            ];
            best = std::array::from_fn(|at| best[at].min(round[at]));
        }
        let [ours, once, per_call] = best;
        println!("{length:5} {ours:8.0} {once:18.0} {per_call:22.0}");
    }
}
