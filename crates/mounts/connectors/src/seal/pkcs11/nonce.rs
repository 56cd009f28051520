//! Chooses the nonce of AES-GCM. Most modules take the caller's. Some, such as AWS CloudHSM, accept
//! only zeros, which they replace with a nonce of their own.

/// Length of the nonce before the ciphertext.
pub(super) const NONCE_LEN: usize = 12;

/// The nonce, followed by the ciphertext. `module` encrypts, and may overwrite the nonce.
pub(super) fn encrypt<E>(
    mut random: [u8; NONCE_LEN],
    module: impl Fn(&mut [u8; NONCE_LEN]) -> Result<Vec<u8>, E>,
) -> Result<Vec<u8>, E> {
    let refusal = match module(&mut random) {
        Ok(ciphertext) => return Ok([&random[..], &ciphertext].concat()),
        Err(refusal) => refusal,
    };
    let mut own = [0; NONCE_LEN];
    match module(&mut own) {
        // A module that keeps the zeros would use one nonce for all keys, which breaks GCM.
        Ok(ciphertext) if own != [0; NONCE_LEN] => Ok([&own[..], &ciphertext].concat()),
        _ => Err(refusal),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RANDOM: [u8; NONCE_LEN] = [7; NONCE_LEN];

    /// A module that accepts only zeros, and replaces them with this byte.
    fn only_zeros(own: u8) -> Result<Vec<u8>, &'static str> {
        encrypt(RANDOM, |nonce| {
            if *nonce != [0; NONCE_LEN] {
                return Err("invalid parameter");
            }
            nonce.fill(own);
            Ok(vec![own])
        })
    }

    #[test]
    fn module_that_generates_the_nonce_gets_zeros() {
        assert_eq!(only_zeros(9), Ok(vec![9; NONCE_LEN + 1]));
        let usual = encrypt(RANDOM, |nonce| Ok::<_, ()>(vec![nonce[0]]));
        assert_eq!(usual, Ok(vec![7; NONCE_LEN + 1]));
    }

    #[test]
    fn ciphertext_with_a_nonce_of_zeros_is_discarded() {
        assert_eq!(only_zeros(0), Err("invalid parameter"));
    }
}
