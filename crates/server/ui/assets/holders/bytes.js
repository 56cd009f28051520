// Bytes and their forms as text.

/** @typedef {Uint8Array<ArrayBuffer>} Bytes */

/** Concatenates bytes, and texts in UTF-8. @param {(string | Iterable<number>)[]} parts */
export const bytes = (...parts) =>
  new Uint8Array(parts.flatMap((part) => [...(typeof part === "string" ? new TextEncoder().encode(part) : part)]));

export const random = () => crypto.getRandomValues(new Uint8Array(32));
/** @param {Bytes} data */
export const toText = (data) => new TextDecoder().decode(data);
/** @param {Bytes} data */
export const toHex = (data) => Array.from(data, (byte) => byte.toString(16).padStart(2, "0")).join("");
/** @param {Bytes} data */
export const toBase64 = (data) => btoa(String.fromCharCode(...data));
/** @param {string} text */
export const fromBase64 = (text) => Uint8Array.from(atob(text), (character) => character.charCodeAt(0));

/** The first half of a text's SHA-256. @param {string} text */
export const fingerprint = async (text) => toHex(new Uint8Array(await crypto.subtle.digest("SHA-256", bytes(text)), 0, 16));
/** @param {string} digits */
export const grouped = (digits) => digits.replace(/(.{4})(?=.)/g, "$1 ");

const BECH32 = "qpzry9x8gf2tvdw0s3jn54khce6mua7l";
const BECH32_GENERATOR = [0x3b6a57b2, 0x26508e6d, 0x1ea119fa, 0x3d4233dd, 0x2a1462b3];

/** Splits the bits into groups of another width. @param {number[]} values @param {number} from @param {number} to */
function regroup(values, from, to) {
  const bits = values.map((value) => value.toString(2).padStart(from, "0")).join("");
  return (bits.match(new RegExp(`.{1,${to}}`, "g")) ?? []).map((group) => parseInt(group.padEnd(to, "0"), 2));
}

/** Bech32 (BIP 173), in which age writes keys. @param {string} prefix @param {Bytes} key */
export function toBech32(prefix, key) {
  const words = regroup([...key], 8, 5);
  const head = bytes(prefix);
  let sum = 1;
  for (const word of bytes(head.map((byte) => byte >> 5), [0], head.map((byte) => byte & 31), words, new Uint8Array(6))) {
    const top = sum >> 25;
    sum = BECH32_GENERATOR.reduce((rest, term, bit) => ((top >> bit) & 1 ? rest ^ term : rest), ((sum & 0x1ffffff) << 5) ^ word);
  }
  return `${prefix}1${[...words, ...regroup([sum ^ 1], 30, 5)].map((word) => BECH32[word]).join("")}`;
}

/** A key of 32 bytes, or null if the text is mistyped. @param {string} prefix @param {string} text */
export function fromBech32(prefix, text) {
  const words = [...text.slice(prefix.length + 1)].map((character) => BECH32.indexOf(character));
  const key = bytes(regroup(words, 5, 8).slice(0, 32));
  return key.length === 32 && toBech32(prefix, key) === text ? key : null;
}

/** An age file or a PGP message in ASCII armor. @param {string} base64 */
export function armored(base64) {
  /** @param {string} label @param {string} body */
  const block = (label, body) => `-----BEGIN ${label}-----\n${body}-----END ${label}-----\n`;
  const lines = base64.replace(/.{1,64}/g, "$&\n");
  if (atob(base64).startsWith("age-encryption.org/")) return { extension: "age", text: block("AGE ENCRYPTED FILE", lines) };
  // GnuPG 2.2 needs the CRC-24 of RFC 4880, section 6.1.
  let sum = 0xb704ce;
  for (const byte of fromBase64(base64)) {
    sum ^= byte << 16;
    for (let bit = 0; bit < 8; bit++) sum = (sum << 1) ^ (sum & 0x800000 ? 0x1864cfb : 0);
  }
  return { extension: "asc", text: block("PGP MESSAGE", `\n${lines}=${toBase64(bytes(regroup([sum], 24, 8)))}\n`) };
}
