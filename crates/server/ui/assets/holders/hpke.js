// Single-shot HPKE (RFC 9180) in base and auth mode: DHKEM(X25519, HKDF-SHA256), HKDF-SHA256, AES-128-GCM.
// A message is the encapsulated key, followed by the ciphertext. `crypto/holder.rs` is the node's side.

import { bytes, random } from "./bytes.js";

/** @import { Bytes } from "./bytes.js" */
/** @typedef {{ privateKey: CryptoKey, publicKey: Bytes }} KeyPair */

const KEM_SUITE = bytes("KEM", [0, 0x20]);
const SUITE = bytes("HPKE", [0, 0x20, 0, 1, 0, 1]);
const NO_SALT = new Uint8Array(32);
const BASE_POINT = bytes([9], new Uint8Array(31));
const MODE_BASE = 0;
const MODE_AUTH = 2;

/** @param {Bytes} key @param {Bytes} data */
async function hmac(key, data) {
  const imported = await crypto.subtle.importKey("raw", key, { name: "HMAC", hash: "SHA-256" }, false, ["sign"]);
  return new Uint8Array(await crypto.subtle.sign("HMAC", imported, data));
}

/** HKDF-SHA256 without a salt, 32 bytes. @param {Bytes} secret @param {string} info */
export const hkdf = async (secret, info) => hmac(await hmac(NO_SALT, secret), bytes(info, [1]));

/** @type {(suite: Bytes, salt: Bytes, label: string, input: Bytes | string) => Promise<Bytes>} */
const labeledExtract = (suite, salt, label, input) => hmac(salt, bytes("HPKE-v1", suite, label, input));

/** At most 32 bytes. @type {(suite: Bytes, key: Bytes, label: string, info: Bytes, length: number) => Promise<Bytes>} */
const labeledExpand = async (suite, key, label, info, length) =>
  (await hmac(key, bytes([0, length], "HPKE-v1", suite, label, info, [1]))).slice(0, length);

/** A key that scripts cannot export. WebCrypto takes it only in PKCS #8. @param {"X25519" | "Ed25519"} curve @param {Bytes} secret */
export function importPrivateKey(curve, secret) {
  const signs = curve === "Ed25519";
  const header = [0x30, 46, 2, 1, 0, 0x30, 5, 6, 3, 43, 101, signs ? 112 : 110, 4, 34, 4, 32];
  return crypto.subtle.importKey("pkcs8", bytes(header, secret), curve, false, [signs ? "sign" : "deriveBits"]);
}

/** WebCrypto rejects points of low order. @param {CryptoKey} privateKey @param {Bytes} publicKey */
async function dh(privateKey, publicKey) {
  const point = await crypto.subtle.importKey("raw", publicKey, "X25519", true, []);
  return new Uint8Array(await crypto.subtle.deriveBits({ name: "X25519", public: point }, privateKey, 256));
}

/** @param {Bytes} secret @returns {Promise<KeyPair>} */
export async function keyPair(secret) {
  const privateKey = await importPrivateKey("X25519", secret);
  return { privateKey, publicKey: await dh(privateKey, BASE_POINT) };
}

/** Sections 4.1 and 5.1. @param {number} mode @param {Bytes} agreed @param {Bytes} kemContext @param {string} info */
async function keySchedule(mode, agreed, kemContext, info) {
  const extracted = await labeledExtract(KEM_SUITE, NO_SALT, "eae_prk", agreed);
  const shared = await labeledExpand(KEM_SUITE, extracted, "shared_secret", kemContext, 32);
  const pskIdHash = await labeledExtract(SUITE, NO_SALT, "psk_id_hash", "");
  const context = bytes([mode], pskIdHash, await labeledExtract(SUITE, NO_SALT, "info_hash", info));
  const secret = await labeledExtract(SUITE, shared, "secret", "");
  const key = await labeledExpand(SUITE, secret, "key", context, 16);
  return {
    key: await crypto.subtle.importKey("raw", key, "AES-GCM", false, ["encrypt", "decrypt"]),
    iv: await labeledExpand(SUITE, secret, "base_nonce", context, 12),
  };
}

/**
 * Encrypts in auth mode, which proves the sender's key. Only the RFC's vectors set the last two parameters.
 * @param {Bytes} to @param {KeyPair} sender @param {string} info @param {Bytes} plaintext
 */
export async function encrypt(to, sender, info, plaintext, additionalData = bytes(), ephemeralSecret = random()) {
  const ephemeral = await keyPair(ephemeralSecret);
  const agreed = bytes(await dh(ephemeral.privateKey, to), await dh(sender.privateKey, to));
  const { key, iv } = await keySchedule(MODE_AUTH, agreed, bytes(ephemeral.publicKey, to, sender.publicKey), info);
  return bytes(ephemeral.publicKey, new Uint8Array(await crypto.subtle.encrypt({ name: "AES-GCM", iv, additionalData }, key, plaintext)));
}

/** Decrypts in base mode. @param {KeyPair} own @param {string} info @param {Bytes} message */
export async function decrypt(own, info, message, additionalData = bytes()) {
  const encapsulated = message.slice(0, 32);
  const { key, iv } = await keySchedule(MODE_BASE, await dh(own.privateKey, encapsulated), bytes(encapsulated, own.publicKey), info);
  return new Uint8Array(await crypto.subtle.decrypt({ name: "AES-GCM", iv, additionalData }, key, message.slice(32)));
}
