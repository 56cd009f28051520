//! Time to encrypt a path component, and what a cipher that is keyed once would save.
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
    let (_, parent) = names.encrypt_component(&names.root(NamespaceId::ROOT, Class::Engine), b"a");
    let mut keyed = CmacSiv::<Aes256Enc>::new(&[1; 64].into());
    println!("bytes  NameCipher ns  keyed once ns");
    for length in [8, 24, 40, 64] {
        let (component, padded) = (vec![7; length], vec![7; (length / 16 + 1) * 16]);
        let (mut ours, mut once) = (f64::MAX, f64::MAX);
        for _ in 0..ROUNDS {
            ours = ours.min(nanoseconds(|| names.encrypt_component(&parent, &component)));
            once = once.min(nanoseconds(|| keyed.encrypt([[2; 16]], &padded)));
        }
        println!("{length:5} {ours:14.0} {once:14.0}");
    }
}
