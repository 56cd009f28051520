// The key holders' cryptography and parsers. The HPKE vectors are from RFC 9180, appendix A.1 (IETF Trust).

import assert from "node:assert/strict";
import test from "node:test";
import { hkdfSync } from "node:crypto";
import { armored, bytes, random, toHex } from "../assets/holders/bytes.js";
import { decrypt, encrypt, keyPair } from "../assets/holders/hpke.js";
import { browserProblem, checkName, keyFile, parseHolder, parseKeyFile, recipient, usePasskey } from "../assets/holders/keys.js";

const hex = (text) => bytes(Buffer.from(text, "hex"));
const INFO = "Ode on a Grecian Urn";
const PLAINTEXT = bytes("Beauty is truth, truth beauty");
const AAD = bytes("Count-0");
const CLUSTER = "11111111-2222-3333-4444-555555555555";

test("base mode decrypts vector A.1.1, and only in its context", async () => {
  const own = await keyPair(hex("4612c550263fc8ad58375df3f557aac531d26850903e55a9f23f21d8534e8ac8"));
  const message = hex("37fda3567bdbd628e88668c3c8d7e97d1d1253b6d4ea6d44c150f741f1bf4431" +
    "f938558b5d72f1a23810b4be2ab4f84331acc02fc97babc53a52ae8218a355a96d8770ac83d07bea87e13c512a");
  assert.deepEqual(await decrypt(own, INFO, message, AAD), PLAINTEXT);
  await assert.rejects(decrypt(own, "another", message, AAD));
});

test("auth mode produces vector A.1.3, and refuses a point of low order", async () => {
  const to = hex("1632d5c2f71c2b38d0a8fcc359355200caa8b1ffdf28618080466c909cb69b2e");
  const sender = await keyPair(hex("dc4a146313cce60a278a5323d321f051c5707e9c45ba21a3479fecdf76fc69dd"));
  const ephemeral = hex("ff4442ef24fbc3c1ff86375b0be1e77e88a0de1e79b30896d73411c5ff4c3518");
  assert.equal(toHex(await encrypt(to, sender, INFO, PLAINTEXT, AAD, ephemeral)),
    "23fb952571a14a25e3d678140cd0e5eb47a0961bb18afcf85896e5453c312e76" +
    "5fd92cc9d46dbf8943e72a07e42f363ed5f721212cd90bcfd072bfd9f44e06b80fd17824947496e21b680c141b");
  await assert.rejects(encrypt(new Uint8Array(32), sender, INFO, PLAINTEXT));
});

test("the derivation of a passkey's key never changes", async () => {
  const [context, first] = ["holdfast/holder/v1 passkey", random()];
  const get = async ({ publicKey }) => {
    assert.deepEqual([publicKey.extensions.prf.eval.first, publicKey.userVerification], [bytes(context), "required"]);
    return { getClientExtensionResults: () => ({ prf: { results: { first } } }) };
  };
  Object.defineProperty(globalThis, "navigator", { value: { credentials: { get } } });
  const expected = await keyPair(new Uint8Array(hkdfSync("sha256", first, "", context, 32)));
  assert.equal(recipient(await usePasskey()), recipient(expected));
});

test("a key file survives editors and password managers, but no typo", async () => {
  const secret = random();
  const file = keyFile(secret, "Zoë", CLUSTER);
  const utf16 = Buffer.from(`\ufeff${file}`, "utf16le").toString();
  for (const text of [file, utf16, file.replaceAll("\n", "\r\n"), file.replaceAll("\n", ""), file.toLowerCase()]) {
    assert.equal(recipient(await parseKeyFile(text, CLUSTER)), recipient(await keyPair(secret)));
    assert.throws(() => parseKeyFile(text, "other"), /another cluster/);
  }
  for (const text of [file.slice(0, -3), file.replace(/KEY-1./, "KEY-1B")]) assert.throws(() => parseKeyFile(text, CLUSTER), /mistyped/);
  for (const text of ["", file + file]) assert.throws(() => parseKeyFile(text, CLUSTER), /not a recovery key/);
  assert.throws(() => parseKeyFile("-----BEGIN AGE ENCRYPTED FILE-----", CLUSTER), /passphrase/);
});

test("a holder line needs a visible name and whole public keys", async () => {
  const key = recipient(await keyPair(random()));
  assert.equal((await parseHolder(` Zoë = ${key}\n`)).line, `Zoë=file:${key}`);
  for (const text of [key, `a=${key.slice(0, -1)}`, `a=${keyFile(random(), "a", "")}`]) await assert.rejects(parseHolder(text), /holder line/);
  for (const name of ["", "a=b", "a\u202e", "a".repeat(65)]) assert.throws(() => checkName(name), /visible/);
});

test("armor names the format, and PGP's has its checksum", () => {
  assert.equal(armored(btoa("123456789")).text, "-----BEGIN PGP MESSAGE-----\n\nMTIzNDU2Nzg5\n=Ic8C\n-----END PGP MESSAGE-----\n");
  assert.match(armored(btoa("age-encryption.org/v1".repeat(3))).text, /^-----BEGIN AGE ENCRYPTED FILE-----\n.{64}\n.{20}\n-----END/);
});

test("a browser without the curves is told so", async (t) => {
  globalThis.isSecureContext = true;
  assert.equal(await browserProblem(), "");
  t.mock.method(crypto.subtle, "importKey", () => Promise.reject(new Error("unsupported")));
  assert.match(await browserProblem(), /X25519/);
});

globalThis.document = {
  getElementById: () => ({ dataset: {} }),
  createElement: () => ({ append(...children) { this.children = children; } }),
};
const { handouts, objection } = await import("../assets/holders/describe.js");

test("a rekey is refused unless its fingerprint covers the names", () => {
  const pending = { ceremony: { kind: "rekey", named: true, recipients: ["a"] } };
  assert.equal(objection({ ...pending, proposed: [{ fingerprint: "a" }] }, {}), "");
  for (const proposed of [null, [{ fingerprint: "b" }]]) assert.match(objection({ ...pending, proposed }, {}), /do not match/);
});

test("the last holder gets exactly what must be passed on", () => {
  const shown = (result) => JSON.stringify([...handouts(result)]);
  const keys = ["ab".repeat(80), "cd".repeat(80)];
  const holders = [{ name: "Alice", needs_copy: false }, { name: "Bob", needs_copy: true }];
  assert.deepEqual(shown({ keys, keys_base64: keys, holders }).match(/Alice|Bob\.asc/g), ["Bob.asc"]);
  assert.match(shown({ keys: ["ab".repeat(33)], keys_base64: ["q6ur"] }), /(ab){33}/);
  assert.match(shown({ encoded_token: "q6ur" }), /q6ur/);
});
