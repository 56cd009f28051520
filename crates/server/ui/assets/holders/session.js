// A named holder's encrypted requests to a cluster. A share is decrypted for one request, and is not kept.

import { bytes, fingerprint, fromBase64, toBase64, toText } from "./bytes.js";
import { decrypt, encrypt, hkdf, importPrivateKey } from "./hpke.js";
import { holderLine, recipient } from "./keys.js";

/**
 * @typedef {{ kind: string, recipient: string, last_proof?: string | null }} HolderKey
 * @typedef {{ share: number, name: string | null, fingerprint: string, keys: HolderKey[], last_proof: string | null,
 *   proved_with: string | null, recent: boolean, recovery_recent?: boolean }} Holder
 * @typedef {{ share_set: string, threshold: number, holders: Holder[], recent: number | null, wanted: number, days: number,
 *   next: Holder[] | null, proposed: Holder[] | null, revived?: string[], backup?: { opens: boolean, obstacles: string[] } | null }} Custody
 * @typedef {{ kind: string, recipients?: string[], nodes?: number[], cause?: string, sealed_at?: string | null,
 *   [parameter: string]: unknown }} Ceremony
 * @typedef {{ ceremony: Ceremony, fingerprint: string, required: number, approvals?: number, waiting_for: string[],
 *   participants: { share: number, name: string | null }[], recipient_name?: string | null, sealed_nodes?: number[],
 *   new_threshold?: number, expires?: string, set_id?: string, proposed?: Holder[], proposed_by?: string | null, own?: boolean }} Pending
 * @typedef {{ kind: string, id: string, outcome: string, time: string, by: string[] }} Outcome
 * @typedef {{ last_index: number, last_time: string,
 *   members: { node_id: number, region: string, stays: boolean, last_index: number | null }[] }} RecoveryPlan
 * @typedef {{ set: string, set_id: string, share: number, encrypted: string }} EncryptedShare
 * @typedef {{ cluster_id: string, cluster_name: string, sealed: boolean, has_leader: boolean, pending: Pending[],
 *   recovery: RecoveryPlan | null, you: { name: string, kind: string }, holders: Custody, shares: EncryptedShare[],
 *   root_token: { id: string, encrypted: string, expires: string } | null, outcomes?: Outcome[], proposals?: boolean }} Status
 * @typedef {{ sealed?: boolean, complete?: boolean, recovered?: boolean, keys?: string[], keys_base64?: string[],
 *   holders?: { name: string, needs_copy: boolean }[], encoded_token?: string, pgp_fingerprint?: string,
 *   nodes?: { node_id: number, error?: string }[], undelivered?: boolean }} Result
 * @typedef {{ status: Status, result: Result | null }} Reply
 */

const REQUEST_MS_MAX = 60_000;

/** @param {string} route @param {object} [body] */
async function call(route, body) {
  const post = body && { method: "POST", body: JSON.stringify(body), headers: { "content-type": "application/json" } };
  const signal = AbortSignal.timeout(REQUEST_MS_MAX);
  const response = await fetch(`/v1/sys/ceremonies/${route}`, { ...post, signal, cache: "no-store", redirect: "error" }).catch((cause) => {
    throw new Error("The cluster does not answer. Check your connection, and your VPN if you need one.", { cause });
  });
  const reply = await response.json().catch(() => null);
  if (response.ok && reply) return reply;
  throw new Error(`The cluster answered: ${reply?.errors?.join("; ") || `HTTP status ${response.status}`}.`);
}

/** The holder's shares for a ceremony: one of each valid set. @param {Status} status @param {string} [kind] */
export const sharesFor = (status, kind) => status.shares.filter((share) => kind !== "verify-shares" || share.set === "next");

export class HolderSession {
  #key;
  #cluster;

  /** @param {import("./hpke.js").KeyPair} key @param {string} cluster The ID that the holder has seen. */
  constructor(key, cluster) {
    this.#key = key;
    this.#cluster = cluster;
  }

  /** @param {string} purpose @param {string} subject */
  #context(purpose, subject) {
    return `holdfast/holder/v1 ${purpose} ${this.#cluster} ${subject}`;
  }

  /** @param {"share" | "token" | "reply"} purpose @param {string} subject @param {string} message */
  decrypt(purpose, subject, message) {
    return decrypt(this.#key, this.#context(purpose, subject), fromBase64(message)).catch((cause) => {
      throw new Error(`Your key does not decrypt the ${purpose} that the cluster sent. Tell your operator.`, { cause });
    });
  }

  /** @param {EncryptedShare} share */
  decryptShare(share) {
    return this.decrypt("share", share.set_id, share.encrypted);
  }

  /** @param {(challenge: string) => object | Promise<object>} request @returns {Promise<Reply>} */
  async send(request = () => ({ action: "status" })) {
    const { cluster_id, node_key, challenge } = await call("challenge");
    if (cluster_id !== this.#cluster) throw new Error("Another cluster now answers at this address. Nothing was sent. Tell your operator.");
    const plaintext = bytes(JSON.stringify(await request(challenge)));
    const message = await encrypt(fromBase64(node_key), this.#key, this.#context("request", challenge), plaintext);
    const answer = await call("holder", { challenge, recipient: recipient(this.#key), message: toBase64(message) });
    /** @type {Reply} */
    const reply = JSON.parse(toText(await this.decrypt("reply", challenge, answer.reply)));
    // Fingerprints are computed here, so that they cover exactly what the page shows.
    for (const pending of reply.status.pending) {
      pending.fingerprint = await fingerprint(JSON.stringify(pending.ceremony));
      pending.proposed ??= reply.status.holders.proposed ?? [];
      for (const holder of pending.proposed) holder.fingerprint = await fingerprint(holderLine(holder));
    }
    return reply;
  }

  /** Proves custody with a signature, without sending the share. @param {EncryptedShare} share */
  async prove(share) {
    const key = await importPrivateKey("Ed25519", await hkdf(await this.decryptShare(share), "holdfast/holder/v1 custody"));
    return this.send(async (challenge) => {
      const signature = await crypto.subtle.sign("Ed25519", key, bytes(this.#context("proof", `${share.set_id} ${challenge}`)));
      return { action: "prove", set_id: share.set_id, signature: toBase64(new Uint8Array(signature)) };
    });
  }
}
