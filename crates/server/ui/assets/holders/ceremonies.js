// The page on which a named holder takes part in ceremonies.
//
// Invariants: the key is only in `session`. A button approves the fingerprint of the card that it was created with. Polling
// never adds, replaces or reorders cards that can be approved: it asks the holder to look again.

import { grouped, toHex, toText } from "./bytes.js";
import { KEY_NAMES, KINDS, custodyList, facts, handouts, hasSucceeded, localTime, objection, outcomeRow, outcomeText, progress } from "./describe.js";
import { parseHolder, usePasskey } from "./keys.js";
import { begin, byId, cluster, element, field, handler, messageOf, offerOtherWays, onKeyFile, say, step } from "./page.js";
import { HolderSession, sharesFor } from "./session.js";

/** @import { Pending, Reply, Status } from "./session.js" */

const POLL_MS = 2000;
const DOUBLE_TAP_MS = 400;
const IDLE_MS_MAX = 15 * 60_000;
const wantsRecovery = new URLSearchParams(location.search).get("ceremony") === "recover";

/** @type {HolderSession | null} */
let session = null;
/** @type {Status} */
let status;
/** @type {{ fingerprint: string, card: HTMLFieldSetElement, approvals: HTMLElement }[]} */
let cards = [];
let lastUse = 0;

function lock() {
  if (!session) return;
  session = null;
  byId("token").textContent = "";
  byId("without-key").hidden = false;
  step("start");
}

function unlocked() {
  if (Date.now() - lastUse > IDLE_MS_MAX) lock();
  if (!session) throw new Error("This page has forgotten your key. Use it again to continue.");
  lastUse = Date.now();
  return session;
}

/** @param {import("./hpke.js").KeyPair} key */
async function unlock(key) {
  const opened = new HolderSession(key, cluster);
  ({ status } = await opened.send());
  session = opened;
  lastUse = Date.now();
  byId("without-key").hidden = true;
  step("unlocked");
  render();
}

/** Any loss of the quorum has a recovery plan, but most are transient. */
const offered = () => status.pending.filter((one) => one.ceremony.kind !== "recover" || wantsRecovery || one.approvals);

/** @param {Reply} reply @param {string} text */
function conclude(reply, text) {
  byId("handouts").append(...handouts(reply.result ?? {}));
  status = reply.status;
  render();
  say("good", text);
}

/** @param {"approve" | "cancel" | "start" | "withdraw"} action @param {string} kind @param {object} rest */
async function act(action, kind, rest) {
  const own = unlocked();
  // A node of an earlier release, which has no outcomes, refuses a second share.
  const shares = sharesFor(status, action === "approve" ? kind : undefined).slice(0, status.outcomes ? 2 : 1);
  const [share, other_share] = await Promise.all(shares.map((one) => own.decryptShare(one).then(toHex)));
  const reply = await own.send(() => ({ action, kind, share, other_share, ...rest }));
  // After the last approval, the other nodes still count as sealed for a moment. If one stays so, the next poll says it.
  const isLast = status.pending.some((one) => one.ceremony.kind === kind && one.participants.length + 1 >= one.required);
  if (action === "approve" && isLast && reply.result?.sealed === false) {
    reply.status.pending = reply.status.pending.filter((one) => one.ceremony.kind !== "unseal" || one.participants.length);
  }
  const isPending = reply.status.pending.some((one) => one.ceremony.kind === kind);
  const isComplete = kind === "unseal" ? !isPending : reply.result?.complete || reply.result?.recovered;
  const text = (isComplete && KINDS[kind]?.done) || "Your approval is counted.";
  for (const folded of byId("unlocked").querySelectorAll("details")) folded.open = false;
  conclude(reply, { approve: text, start: text, cancel: "The ceremony is canceled.", withdraw: "Your approval is withdrawn." }[action]);
  if (reply.result?.undelivered) say("bad", "Your approval has reached no sealed node. Tell your operator, and approve again when the node is back.")
  if (action === "withdraw" && reply.result?.nodes?.some((node) => node.error)) say("bad", "A node did not answer, and may still count your approval. Tell your operator.");
}

/** @param {Pending} pending */
function hasApproved({ ceremony, participants, set_id }, at = status) {
  const own = sharesFor(at, ceremony.kind).find((share) => !set_id || share.set_id === set_id);
  return participants.some((one) => one.share === own?.share);
}

/** What a holder who disagrees can do. @param {Pending} pending */
function wayOut(pending) {
  const { fingerprint, own, ceremony: { kind, nodes } } = pending;
  /** @param {"cancel" | "withdraw"} action @param {string} label */
  const button = (action, label) => element("button", { className: "bad wide", onclick: handler(() => act(action, kind, { fingerprint, nodes })) }, label);
  const withdraw = hasApproved(pending) && kind !== "verify-shares" && kind !== "recover" ? button("withdraw", "Withdraw my approval") : "";
  if (own) return element("div", {}, button("cancel", "Cancel my proposal"), withdraw);
  if (withdraw) return withdraw;
  return element("p", {}, "Do not approve it. Call your operator and the other holders now: one holder cannot cancel it.");
}

/** @param {Pending} pending @param {number} at @param {Pending[]} all */
function ceremonyCard(pending, at, all) {
  const { fingerprint, ceremony: { kind, nodes } } = pending;
  const id = `ceremony-${kind}${all.findIndex((one) => one.ceremony.kind === kind) === at ? "" : `-${at}`}`;
  const { title = kind, text = "", button = "", consent = "" } = KINDS[kind] ?? {};
  const problem = objection(pending, status);
  const approvals = element("div", { className: "approvals" });
  const card = element("fieldset", { className: "card", id }, element("h2", {}, title), element("p", {}, text));
  card.append(problem ? element("p", { className: "notice bad" }, problem) : facts(pending, status), approvals);
  if (!problem && !hasApproved(pending)) {
    // The second half of a double tap must not hit a button that has just appeared.
    const approve = element("button", { className: "primary wide", disabled: true }, button);
    setTimeout(() => (approve.disabled = false), DOUBLE_TAP_MS);
    card.append(element("form", { onsubmit: handler(() => act("approve", kind, { fingerprint, nodes })) },
      consent && element("label", { className: "check" }, element("input", { type: "checkbox", required: true }), consent),
      approve));
  }
  card.append(element("details", {}, element("summary", {}, "I did not expect this"), wayOut(pending)));
  return { fingerprint, card, approvals };
}

function render() {
  cards = offered().map(ceremonyCard);
  byId("ceremonies").replaceChildren(...cards.map(({ card }) => card));
  const leaving = field("leaving").value;
  const { holders, next } = status.holders;
  const names = (next?.[0].name ? next : holders).map(({ name }) => new Option(name ?? "", name ?? "", false, name === leaving));
  byId("leaving").replaceChildren(new Option("Choose…", ""), ...names);
  update();
}

/** Leaves equal content alone, so that a selection survives. @param {HTMLElement} place @param {HTMLElement[]} content */
function fill(place, content) {
  if (place.textContent !== content.map((one) => one.textContent).join("")) place.replaceChildren(...content);
}

/** Updates everything except what the holder is asked to approve. */
function update() {
  const pending = offered();
  let isOutdated = pending.length !== cards.length;
  for (const { fingerprint, card, approvals } of cards) {
    const current = pending.find((one) => one.fingerprint === fingerprint);
    card.disabled = !current;
    if (current) fill(approvals, progress(current, status));
    // A node that restarts forgets approvals, and the holder then needs the button again.
    const lacksButton = current && !card.querySelector("form, .notice") && !hasApproved(current);
    if (!current || lacksButton) isOutdated = true;
  }
  byId("changed").hidden = !isOutdated;
  byId("offline").hidden = true;
  byId("you").textContent = `${status.you.name}, with your ${KEY_NAMES[status.you.kind]}`;
  byId("idle").hidden = cards.length > 0;
  const health = status.has_leader ? "The cluster is unsealed." : "The cluster has no leader at the moment.";
  const [title, text] = isOutdated ? ["A ceremony waits for your approval", "Tap “Show it” below."] : ["Nothing waits for your approval", health];
  fill(byId("idle"), [element("h2", {}, title), element("p", { className: "muted" }, text)]);
  byId("prove").hidden = byId("more").hidden = status.sealed;
  byId("history").hidden = !status.outcomes?.length;
  fill(byId("outcomes"), status.outcomes?.map(outcomeRow) ?? []);
  fill(byId("custody"), custodyList(status.holders));
  byId("root-token").hidden = !status.root_token;
  if (byId("token").dataset.id !== status.root_token?.id) byId("token").textContent = "";
  byId("token-expires").textContent = status.root_token ? localTime(status.root_token.expires) : "";
}

/** Replaces "Your approval is counted" when that is no longer the latest news. @param {Status} before */
function announceChanges(before) {
  for (const former of before.pending.filter((one) => one.ceremony.id && hasApproved(one, before))) {
    const { kind, id } = former.ceremony;
    const current = status.pending.find(({ ceremony }) => ceremony.kind === kind && ceremony.id === id);
    const ended = status.outcomes?.find((one) => one.id === id);
    if (ended) say(hasSucceeded(ended) ? "good" : "bad", outcomeText(ended));
    else if (!current) say("bad", "The ceremony is no longer pending, and this node does not know how it ended. Look again later.");
    else if (!hasApproved(current)) say("bad", "Your approval no longer counts. Approve again.");
  }
}

async function poll() {
  if (Date.now() - lastUse > IDLE_MS_MAX) lock();
  const before = status;
  // The reply to an action of the holder is newer than that to a poll which began earlier.
  const isWanted = () => status === before && !field("holder").disabled && !document.hidden;
  try {
    const reply = isWanted() && (await session?.send());
    if (!reply || !isWanted()) return;
    status = reply.status;
    announceChanges(before);
    if (cards.length && !offered().length) render();
    else update();
  } catch (error) {
    Object.assign(byId("offline"), { hidden: !isWanted(), textContent: `${messageOf(error)} This page keeps trying.` });
  } finally {
    setTimeout(poll, POLL_MS);
  }
}

onKeyFile(unlock);
byId("passkey").onclick = handler(() => usePasskey().then(unlock).catch(offerOtherWays));
byId("lock").onclick = lock;
byId("look-again").onclick = handler(async () => conclude(await unlocked().send(), ""));
byId("prove").onclick = handler(async () => conclude(await unlocked().prove(status.shares[0]), "Your key works, and the proof is recorded."));
byId("start-root").onclick = handler(() => act("start", "generate-root", { parameters: {} }));
byId("show-token").onclick = handler(async () => {
  if (!status.root_token) return;
  const { id, encrypted } = status.root_token;
  byId("token").textContent = toText(await unlocked().decrypt("token", id, encrypted));
  byId("token").dataset.id = id;
});
byId("joining").oninput = async () => {
  field("compared").checked = false;
  const holder = parseHolder(field("joining").value);
  byId("joining-fingerprint").textContent = await holder.then(({ name, fingerprint }) => `${name}\n${grouped(fingerprint)}`, messageOf);
};
byId("replace").onsubmit = handler(async () => {
  const { line } = await parseHolder(field("joining").value);
  await act("start", "rekey", { parameters: { replace: field("leaving").value, holders: [line] } });
  field("compared").checked = false;
});
// The browser can show this page again after "Back".
addEventListener("pagehide", () => {
  lock();
  byId("handouts").replaceChildren();
});
await begin();
await poll();
