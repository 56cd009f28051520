// Ceremonies, their results and custody, as a key holder reads them.

import { armored, grouped } from "./bytes.js";
import { element, fileUrl } from "./page.js";

/** @import { Custody, Holder, Outcome, Pending, Result, Status } from "./session.js" */
/** @typedef {[label: string, value: Node | string]} Fact */

/** `consent` is what the holder must tick first. @type {Record<string, { title: string, text: string, button: string, done: string, consent?: string } | undefined>} */
export const KINDS = {
  unseal: {
    title: "Unseal the cluster",
    text: "Sealed nodes cannot serve secrets. Approve only if your operator has asked you to.",
    button: "Approve unsealing",
    done: "Enough holders have approved, and the nodes are being unsealed. Thank you.",
  },
  rekey: {
    title: "Replace the key shares",
    text: "This decides who can unseal the cluster from now on.",
    button: "Approve the new shares",
    done: "The new shares are created.",
    consent: "I expect this change, and have compared the fingerprint with another holder.",
  },
  "verify-shares": {
    title: "Verify your new share",
    text: "The new shares replace the old ones when every holder has verified theirs.",
    button: "Verify my new share",
    done: "The new shares are active. The old ones no longer work.",
  },
  "generate-root": {
    title: "Create a root token",
    text: "Whoever gets this token can read and change every secret.",
    button: "Approve the root token",
    done: "The root token is ready.",
    consent: "I have compared the fingerprint with the person who gets the token.",
  },
  recover: {
    title: "Recover the cluster",
    text: "The cluster continues without its lost nodes. Writes that only those have are lost. This cannot be undone.",
    button: "Approve the recovery",
    done: "The cluster is recovered.",
    consent: "My operator has confirmed that the lost nodes are shut down.",
  },
};

/** @type {Record<string, string>} */
export const KEY_NAMES = { passkey: "passkey", recovery: "recovery key", file: "key file", share: "plain share", ceremony: "in a ceremony" };

/** @type {Record<string, string>} */
const CAUSES = {
  start: "Nodes have started, restarted or joined.",
  seal: "⚠ An operator sealed the cluster, as in an attack. Ask whether the danger is over.",
  restore: "⚠ A backup was restored. Ask whether that was intended.",
};

/** @param {string} time */
export const localTime = (time) => new Date(time).toLocaleString([], { dateStyle: "medium", timeStyle: "short" });
/** @param {{ name: string | null, share: number }} holder */
const nameOf = (holder) => holder.name ?? `Share ${holder.share}`;
/** @param {string} text */
const code = (text) => element("code", {}, text);

/** @param {Holder} holder @param {Node | string} note @param {string} tone @param {string} tag */
const holderRow = (holder, note, tone, tag) => element("li", {},
  element("span", { className: "grow" }, element("strong", {}, nameOf(holder)), element("small", {}, note)),
  element("span", { className: `tag ${tone}` }, tag));

/** @param {Holder[]} before @param {Holder[]} after */
function holderChanges(before, after) {
  const rows = after.map((holder) => {
    const former = before.find((one) => one.name === holder.name);
    if (former?.fingerprint === holder.fingerprint) return holderRow(holder, "", "", "stays");
    return holderRow(holder, code(grouped(holder.fingerprint)), "changed", former ? "new keys" : "new");
  });
  const removed = before.filter((holder) => !after.some((one) => one.name === holder.name));
  return element("ul", { className: "entries" }, ...rows, ...removed.map((holder) => holderRow(holder, "", "removed", "removed")));
}

/** Why a ceremony cannot be approved here, or nothing. @param {Pending} pending @param {Status} status */
export function objection({ ceremony, proposed }, { holders, shares, you }) {
  if (!KINDS[ceremony.kind]) return "This page cannot describe this ceremony. Reload it.";
  if (ceremony.kind === "verify-shares" && !shares.some((share) => share.set === "next")) {
    return holders.next?.some((holder) => holder.name === you.name)
      ? "This is your old key. Tap Lock, and continue with your new passkey or your new recovery key."
      : "You are not among the new holders. Your key stops working when they have all verified their shares.";
  }
  const matches = String(proposed?.map((holder) => holder.fingerprint)) === String(ceremony.recipients);
  return ceremony.kind === "rekey" && ceremony.named && !matches ? "The new holders do not match this rekey. Tell your operator." : "";
}

/** @param {Pending} pending @param {Status} status @returns {Generator<Fact>} */
function* parameters(pending, { holders, recovery }) {
  const { kind, shares, threshold, recipients = [], named, verify, backup, ttl, recipient, nodes = [], cause, sealed_at, ...others } = pending.ceremony;
  if (pending.proposed_by) yield ["Proposed by", pending.proposed_by];
  if (cause) yield ["Cause", CAUSES[cause] ?? cause];
  if (sealed_at) yield ["Sealed at", localTime(sealed_at)];
  if (kind === "unseal") yield ["Sealed nodes", pending.sealed_nodes?.join(", ") ?? ""];
  const silent = nodes.filter((node) => !pending.sealed_nodes?.includes(node));
  if (silent.length) yield ["Also, if they answer", silent.join(", ")];
  if (shares) yield ["Needed to unseal", `${threshold ?? pending.new_threshold} of ${shares} holders (now ${holders.threshold} of ${holders.holders.length})`];
  if (kind === "verify-shares" && holders.next) yield ["Holders", holderChanges(holders.holders, holders.next)];
  if (kind === "rekey") {
    if (named) yield ["Holders", holderChanges(holders.holders, pending.proposed ?? [])];
    else yield ["Warning", "All named holders are removed, and your passkey stops working."];
    const returning = holders.holders.filter((one) => recipients.includes(one.fingerprint) && holders.next?.every((next) => next.fingerprint !== one.fingerprint));
    if (holders.next) yield ["Warning", "This replaces the new shares that wait for verification."];
    if (returning.length) yield ["Warning", `It undoes the removal of the keys of ${returning.map(nameOf).join(", ")}.`];
    if (!named) yield ["Encrypted to", recipients.join("\n") || "Nobody: the last holder to approve sees all shares in plaintext"];
    if (new Set(recipients).size < recipients.length) yield ["Warning", "One recipient gets several shares."];
    yield ["Verification", verify ? "Required" : "Not required"];
    yield ["Backup of shares", backup ? "Yes, encrypted" : "No"];
  }
  if (kind === "generate-root") {
    const stranger = recipient ? `A key that is no holder's: ${recipient}` : "Whoever started this and has its one-time password";
    yield ["Token goes to", pending.recipient_name ?? stranger];
    yield ["Token is valid for", ttl ? `${Math.ceil(Number(ttl) / 60)} min` : "An unlimited time"];
  }
  if (kind === "recover" && recovery) {
    for (const node of recovery.members) yield [`Node ${node.node_id} (${node.region})`, node.stays ? "Stays" : "Removed permanently"];
    const lost = Math.max(...recovery.members.map((node) => node.last_index ?? 0)) - recovery.last_index;
    yield ["Data is kept up to", `${localTime(recovery.last_time)} (entry ${recovery.last_index})`];
    if (lost > 0) yield ["Writes lost", `At least ${lost}`];
  }
  // The holder also approves parameters that a newer node has added.
  for (const [name, value] of Object.entries(others)) if (name !== "id" && name !== "last_seal") yield [name, JSON.stringify(value)];
  if (pending.expires) yield ["Approve before", localTime(pending.expires)];
  yield ["Fingerprint", code(grouped(pending.fingerprint))];
  // The form for plain shares shows only this one.
  if (kind === "unseal") yield ["Share set", code(grouped(holders.share_set))];
}

/** @param {Pending} pending @param {Status} status */
export const facts = (pending, status) => element("dl", { className: "values" },
  ...Array.from(parameters(pending, status), ([label, value]) =>
    element("div", {}, element("dt", {}, label), element("dd", { className: "lines" }, value))));

/** Who has approved, and whom to call. @param {Pending} pending @param {Status} status */
export function progress({ participants, required, waiting_for }, { you }) {
  const others = waiting_for.filter((name) => name !== you.name);
  return [
    element("p", { className: "progress" },
      element("strong", {}, `${participants.length} of ${required} approvals`),
      ...participants.map((holder) => element("span", { className: "share given" }, `✓ ${nameOf(holder)}`))),
    element("p", { className: "muted" }, others.length ? `Whom to call: ${others.join(", ")}` : "Nobody else is left to call."),
  ];
}

/** @param {Outcome} ended */
export const hasSucceeded = ({ outcome }) => outcome === "completed" || outcome === "approved";

/** @param {Outcome} ended */
export function outcomeText({ kind, outcome, by }) {
  /** @type {Record<string, string>} */
  const effects = { superseded: "Another change of the shares took its place.", reset: "Every holder must verify again." };
  if (kind === "verify-shares") Object.assign(effects, { completed: KINDS[kind]?.done, cancelled: "The new shares were discarded, and no key was revoked." });
  return `${KINDS[kind]?.title ?? kind}: ${outcome}${by?.length ? ` by ${by.join(", ")}` : ""}. ${effects[outcome] ?? ""}`;
}

/** @param {Outcome} ended */
export const outcomeRow = (ended) => element("li", {},
  element("span", { className: "grow" }, outcomeText(ended), element("small", {}, localTime(ended.time))),
  element("span", { className: `tag ${hasSucceeded(ended) ? "good" : "warn"}` }, ended.outcome));

/** @param {Custody} custody */
export function custodyList({ holders, recent, wanted, days, threshold, share_set, backup, revived }) {
  const rows = holders.map((holder) => {
    if (recent === null) return holderRow(holder, "", "", "unknown");
    if (revived?.includes(holder.name ?? "")) return holderRow(holder, "A restore has brought back removed keys.", "removed", "replace again");
    const last = holder.last_proof ? `${localTime(holder.last_proof)}, ${KEY_NAMES[holder.proved_with ?? ""] ?? holder.proved_with}` : "No proof yet";
    const keys = holder.keys.length > 1 ? holder.keys : [];
    const lines = keys.map((key) => `${KEY_NAMES[key.kind] ?? key.kind}: ${key.last_proof ? localTime(key.last_proof) : "never"}`);
    const note = (keys.some((key) => key.last_proof === holder.last_proof) ? lines : [last, ...lines]).join("\n");
    if (holder.recent && holder.recovery_recent === false) return holderRow(holder, note, "warn", "recovery key due");
    return holder.recent ? holderRow(holder, note, "good", "proven") : holderRow(holder, note, "warn", "due");
  });
  const summary = recent === null
    ? "Proofs are not available while this node is sealed."
    : `${recent} of ${holders.length} holders have proved custody in the last ${days} days.${recent < wanted ? ` At least ${wanted} should.` : ""}`;
  return [
    element("p", {}, summary),
    element("p", { className: `notice ${backup?.opens ? "good" : "warn"}`, hidden: !backup },
      `Can you open the newest backup without passkeys? ${backup?.opens ? "Yes, if its file is intact" : `Not proven: ${backup?.obstacles.join("; ")}`}.`),
    element("ul", { className: "entries" }, ...rows),
    element("p", { className: "hint" }, `Unsealing takes ${threshold}. Share set: `, code(grouped(share_set))),
  ];
}

/** @param {string} title @param {string} advice @param {string} value @param {boolean} isEncrypted */
function handout(title, advice, value, isEncrypted) {
  const file = isEncrypted && armored(value);
  return element("section", { className: "card" }, element("h2", {}, title), element("p", {}, `${advice} It is not shown again.`), file
    ? element("a", { className: "button wide", href: fileUrl(file.text), download: `${title}.${file.extension}` }, "Save the encrypted file")
    : element("p", { className: "command" }, code(value)));
}

/** What the last holder to approve must pass on to people whose keys the cluster does not know. @param {Result} result */
export function* handouts({ keys, keys_base64, holders, encoded_token, pgp_fingerprint }) {
  for (const [at, share] of (keys ?? []).entries()) {
    if (holders?.[at]?.needs_copy === false) continue;
    const encrypted = share.length > 66 && keys_base64?.[at];
    yield handout(`Share of ${holders?.[at]?.name ?? `holder ${at + 1}`}`, "Pass it to its holder now.", encrypted || share, Boolean(encrypted));
  }
  if (encoded_token) yield handout("Encoded token", "Pass it to the person who started the ceremony.", encoded_token, Boolean(pgp_fingerprint));
}
