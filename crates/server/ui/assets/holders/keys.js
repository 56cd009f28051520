// A holder's X25519 keys: derived from a passkey's PRF value, or read from an age key file.

import { bytes, fingerprint, fromBech32, random, toBech32 } from "./bytes.js";
import { hkdf, importPrivateKey, keyPair } from "./hpke.js";

/** @import { Bytes } from "./bytes.js" */
/** @import { KeyPair } from "./hpke.js" */

/** Never change this: every enrolled passkey would then give another key. */
const PASSKEY_CONTEXT = "holdfast/holder/v1 passkey";
const PRF = { prf: { eval: { first: bytes(PASSKEY_CONTEXT) } } };
const NO_PRF = "This browser or passkey lacks the PRF extension, which Holdfast needs to derive your key.";
const PRIVATE_PREFIX = "age-secret-key-";

/** @param {KeyPair} key */
export const recipient = (key) => toBech32("age", key.publicKey);

/** @param {{ name: string | null, keys: { kind: string, recipient: string }[] }} holder */
export const holderLine = ({ name, keys }) => `${name}=${keys.map((key) => `${key.kind}:${key.recipient}`).join(",")}`;

/** The rules of `recipients/named_holder.rs`. @param {string} name */
export function checkName(name) {
  if (!/^[^=\p{Cc}\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff]{1,64}$/u.test(name) || name.toLowerCase().includes(PRIVATE_PREFIX)) {
    throw new Error("The name must have 1 to 64 visible characters, and no “=”.");
  }
  return name;
}

/** Reads a holder line with age keys. @param {string} text */
export async function parseHolder(text) {
  const [, name = "", list = ""] = /^(.*?)=(.*)$/s.exec(text) ?? [];
  const keys = list.replace(/\s/g, "").split(",").map((key) => {
    const [, kind = "file", recipient = ""] = /^(?:(passkey|recovery|file):)?(age1.*)$/.exec(key) ?? [];
    if (!fromBech32("age", recipient)) throw new Error("This is not a complete holder line. Paste the whole line from the enrollment.");
    return { kind, recipient };
  });
  const line = holderLine({ name: checkName(name.trim()), keys });
  return { name: name.trim(), line, fingerprint: await fingerprint(line) };
}

/** @param {Bytes} secret @param {string} name @param {string} cluster Empty before the cluster is initialized. */
export const keyFile = (secret, name, cluster) =>
  `# Holdfast key of ${name}. Keep it secret.\n${cluster && `# cluster: ${cluster}\n`}${toBech32(PRIVATE_PREFIX, secret).toUpperCase()}\n`;

/** Reads a key file, which may have lost its line breaks or be in UTF-16. @param {string} file @param {string} cluster */
export function parseKeyFile(file, cluster) {
  const text = file.toLowerCase().replace(/[\s\0]/g, "");
  if (/age-encryption\.org|beginageencryptedfile/.test(text)) {
    throw new Error("This file is encrypted. Use a key file with a passphrase in a terminal: holdfast ceremony --key FILE");
  }
  const found = text.match(/age-secret-key-1\w{0,58}/g);
  if (found?.length !== 1) throw new Error("This is not a recovery key. A recovery key has one line that starts with AGE-SECRET-KEY-1.");
  const secret = fromBech32(PRIVATE_PREFIX, found[0]);
  if (!secret) throw new Error("This key is incomplete or mistyped. Copy it again.");
  const own = Array.from(text.matchAll(/#cluster:([\da-f-]{36})/g), ([, id]) => id);
  if (own.length && !own.includes(cluster)) throw new Error(`This key is for another cluster, ${own}. Nothing was sent. Check the link with your operator.`);
  return keyPair(secret);
}

/** Why no key works in this page, or nothing. */
export async function browserProblem() {
  if (!isSecureContext) return "This page was not loaded over HTTPS, so it cannot use keys. Ask your operator for an https:// link.";
  try {
    await Promise.all([keyPair(random()), importPrivateKey("Ed25519", random())]);
    return "";
  } catch {
    return "This browser lacks the cryptography that Holdfast needs (X25519 and Ed25519). Update it, or use another browser.";
  }
}

/** Why no passkey works in this page, as far as that is known without trying one, or nothing. */
export async function passkeyProblem() {
  if (/^[\d.]+$|^\[/.test(location.hostname)) return "Passkeys do not work at an IP address. Ask your operator for a link with a host name.";
  if (!window.PublicKeyCredential) return "This browser has no passkeys. If the link opened inside an app, open it in your usual browser.";
  const capabilities = await PublicKeyCredential.getClientCapabilities?.().catch(() => null);
  return capabilities?.["extension:prf"] === false ? NO_PRF : "";
}

/** @param {Promise<Credential | null>} request */
async function askAuthenticator(request) {
  const credential = /** @type {PublicKeyCredential} */ (await request.catch((cause) => {
    // For privacy, browsers report nearly all other failures alike.
    const text = cause.name === "SecurityError" || /certificate/i.test(cause.message)
      ? "Passkeys need a host name with a certificate that this browser trusts, and this site has none. Tell your operator."
      : `No passkey was used. The request was canceled, or this device has no passkey for ${location.hostname} or no screen lock.`;
    throw new Error(text, { cause });
  }));
  const { prf } = credential.getClientExtensionResults();
  const value = new Uint8Array(/** @type {ArrayBuffer} */ (prf?.results?.first));
  const key = value.length === 32 ? await keyPair(await hkdf(value, PASSKEY_CONTEXT)) : null;
  if (!key && !prf?.enabled) throw new Error(NO_PRF);
  return { id: credential.rawId, key };
}

/** Some authenticators give the key only when the passkey is first used. @param {string} label */
export function createPasskey(label) {
  return askAuthenticator(navigator.credentials.create({ publicKey: {
    rp: { name: "Holdfast" },
    // An authenticator overwrites a passkey with the same user ID, which may be in use.
    user: { id: random(), name: label, displayName: label },
    challenge: random(),
    pubKeyCredParams: [-8, -7, -257].map((alg) => ({ type: "public-key", alg })),
    authenticatorSelection: { residentKey: "required", requireResidentKey: true, userVerification: "required" },
    extensions: PRF,
  } }));
}

/** Nobody verifies the signature: the derived key is the proof. @param {ArrayBuffer} [id] By default, the holder chooses. */
export async function usePasskey(id) {
  const { key } = await askAuthenticator(navigator.credentials.get({ publicKey: {
    challenge: random(),
    allowCredentials: id ? [{ type: "public-key", id }] : [],
    userVerification: "required",
    extensions: PRF,
  } }));
  if (!key) throw new Error(NO_PRF);
  return key;
}
