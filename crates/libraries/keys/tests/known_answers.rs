//! Keys, signatures and a ciphertext that Python's `cryptography` made with OpenSSL, and the vectors of RFC 8032.

use holdfast_keys::{
    Hash, KeyError, KeyType, MlDsaKey, MlDsaType, PrivateKey, PublicKey, RsaPadding, Scheme,
};

const MESSAGE: &[u8] = b"holdfast";

fn known(name: &str) -> Vec<u8> {
    let lines = include_str!("data/signatures.txt").lines();
    let found = lines.filter_map(|line| line.split_once(' ')).find(|(key, _)| *key == name);
    hex::decode(found.expect(name).1).expect("hexadecimal")
}

fn scheme(hash: Hash, padding: RsaPadding) -> Scheme {
    Scheme { hash, prehashed: false, padding }
}

const PSS: RsaPadding = RsaPadding::Pss { salt_length: None };

#[test]
fn rsa_agrees_with_openssl() {
    let pem = include_str!("data/rsa.pem");
    let key = PrivateKey::from_pem(pem).unwrap();
    assert_eq!(key.key_type(), KeyType::Rsa2048);
    assert_eq!(*key.traditional_pem().unwrap(), pem);
    let public = key.public_key().unwrap();
    let pkcs1 = scheme(Hash::Sha256, RsaPadding::Pkcs1v15);
    assert_eq!(key.sign(pkcs1, MESSAGE).unwrap(), known("RSA_PKCS1_SHA256"));
    let sha1 = scheme(Hash::Sha1, RsaPadding::Pkcs1v15);
    assert!(public.verify(sha1, MESSAGE, &known("RSA_PKCS1_SHA1")).unwrap());
    assert_eq!(key.sign(sha1, MESSAGE), Err(KeyError::UnsupportedScheme));
    let salted = |salt_length| scheme(Hash::Sha512, RsaPadding::Pss { salt_length });
    let signature = known("RSA_PSS_SHA512_20");
    assert!(public.verify(salted(Some(20)), MESSAGE, &signature).unwrap());
    assert!(!public.verify(salted(None), MESSAGE, &signature).unwrap());
    let longest = KeyType::Rsa2048.pss_salt_max(Hash::Sha512).unwrap();
    let signature = key.sign(salted(Some(longest)), MESSAGE).unwrap();
    assert!(public.verify(salted(Some(longest)), MESSAGE, &signature).unwrap());
    assert!(key.sign(salted(Some(longest + 1)), MESSAGE).is_err());
    let plaintext = key.decrypt_oaep(Hash::Sha256, &known("RSA_OAEP_SHA256"));
    assert_eq!(*plaintext.unwrap(), MESSAGE);
    let ciphertext = public.encrypt_oaep(Hash::Sha1, MESSAGE).unwrap();
    assert_eq!(*key.decrypt_oaep(Hash::Sha1, &ciphertext).unwrap(), MESSAGE);
    assert_eq!(key.decrypt_oaep(Hash::Sha256, &ciphertext).err(), Some(KeyError::Cipher));
}

#[test]
fn ecdsa_agrees_with_openssl_for_any_hash() {
    for (curve, pem) in [
        ("P256", include_str!("data/p256.pem")),
        ("P384", include_str!("data/p384.pem")),
        ("P521", include_str!("data/p521.pem")),
    ] {
        let key = PrivateKey::from_pem(pem).unwrap();
        assert!(key.key_type().name().ends_with(&curve.to_lowercase()));
        assert_eq!(*key.traditional_pem().unwrap(), pem);
        let public = key.public_key().unwrap();
        for (hash, name) in
            [(Hash::Sha1, "SHA1"), (Hash::Sha3_224, "SHA3_224"), (Hash::Sha512, "SHA512")]
        {
            let how = scheme(hash, PSS);
            let signature = known(&format!("{curve}_{name}"));
            assert!(public.verify(how, MESSAGE, &signature).unwrap(), "{curve} {name}");
            assert!(!public.verify(how, b"other", &signature).unwrap());
            let prehashed = Scheme { prehashed: true, ..how };
            let own = key.sign(prehashed, &hash.digest(MESSAGE)).unwrap();
            assert!(public.verify(how, MESSAGE, &own).unwrap());
            assert_eq!(key.sign(prehashed, MESSAGE), Err(KeyError::HashLength));
        }
    }
}

#[test]
fn ed25519_matches_rfc_8032() {
    let seed = "4ccd089b28ff96da9db6c346ec114e0f5b8a319f35aba624da8cf6ed4fb8a6fb";
    let mut random = |buffer: &mut [u8]| buffer.copy_from_slice(&hex::decode(seed).unwrap());
    let key = PrivateKey::generate(KeyType::Ed25519, &mut random).unwrap();
    let public = key.public_key().unwrap();
    let raw = hex::encode(public.ed25519_bytes().unwrap());
    assert_eq!(raw, "3d4017c3e843895a92b70aa74d1b7ebc9c982ccf2ec4968cc0cd55f12af4660c");
    let signature = key.sign(scheme(Hash::Sha256, PSS), &[0x72]).unwrap();
    assert!(hex::encode(&signature).starts_with("92a009a9f0d4cab8720e820b5f642540"));
    assert!(public.verify(scheme(Hash::Sha1, PSS), &[0x72], &signature).unwrap());
}

#[test]
fn generated_keys_survive_every_encoding() {
    for key_type in [KeyType::EcdsaP256, KeyType::EcdsaP384, KeyType::EcdsaP521, KeyType::Ed25519] {
        let mut count = 0_u8;
        let mut random = |buffer: &mut [u8]| {
            // The first number is above the order of each curve, so the second one is used.
            count = count.wrapping_sub(1);
            buffer.fill(count);
        };
        let key = PrivateKey::generate(key_type, &mut random).unwrap();
        let public = key.public_key().unwrap();
        assert_eq!(KeyType::from_name(key_type.name()), Some(key_type));
        for copy in [
            PrivateKey::from_der(key.pkcs8_der()),
            PrivateKey::from_pem(&key.pkcs8_pem()),
            PrivateKey::from_der(&key.traditional_der().unwrap()),
        ] {
            let copy = copy.unwrap();
            assert_eq!(copy.key_type(), key_type);
            assert!(copy.pkcs8_der() == key.pkcs8_der());
        }
        assert_eq!(PublicKey::from_spki_pem(&public.spki_pem()).unwrap(), public);
    }
    assert!(PrivateKey::from_der(b"0").is_err() && PublicKey::from_spki_der(&[0x30; 60]).is_err());
}

#[test]
fn ml_dsa_signatures_verify() {
    for key_type in [MlDsaType::MlDsa44, MlDsaType::MlDsa65, MlDsaType::MlDsa87] {
        let key = MlDsaKey::generate(key_type, &mut |seed| seed.fill(7));
        let public = key.public_key().unwrap();
        let signature = key.sign(MESSAGE).unwrap();
        assert!(key_type.verify(&public, MESSAGE, &signature));
        assert!(!key_type.verify(&public, b"other", &signature));
    }
}

#[test]
fn exported_forms_of_hardware_security_modules_are_read() {
    let rsa = PrivateKey::from_pem(include_str!("data/rsa.pem")).unwrap();
    let mut pss = rsa.pkcs8_der().to_vec();
    // The last byte of the algorithm's identifier.
    pss[19] = 10;
    let read = PrivateKey::from_exported_der(&pss).unwrap();
    assert_eq!(read.pkcs8_der(), rsa.pkcs8_der());

    let seed = "07".repeat(32);
    let expected = PrivateKey::from_ed25519_seed(&[7; 32]).unwrap();
    let ec = format!("042730250201010420{seed}");
    for (der, is_ed25519) in [
        (format!("3042020100301406072a8648ce3d020106092b06010401da470f01{ec}"), true),
        (format!("303c020100300e06072a8648ce3d020106032b6570{ec}"), true),
        (format!("3033020100300506032b656e{ec}"), true),
        (format!("302c0201010420{seed}a00506032b656e"), true),
        // secp256k1, and a real X25519 key.
        (format!("303e020100301006072a8648ce3d020106052b8104000a{ec}"), false),
        (format!("302e020100300506032b656e04220420{seed}"), false),
    ] {
        let read = PrivateKey::from_exported_der(&hex::decode(&der).unwrap());
        let is_read = read.is_ok_and(|key| key.pkcs8_der() == expected.pkcs8_der());
        assert_eq!(is_read, is_ed25519, "{der}");
    }
}
