// The page on which a named holder takes part in ceremonies.
//
// Invariants: the key is only in `session`. A button approves the fingerprint of the card that it was created with. Polling
// never adds, replaces or reorders cards that can be approved: it asks the holder to look again.

import { grouped, toHex, toText } from "./bytes.js";
import { KEY_NAMES, KINDS, custodyList, facts, handouts, localTime, objection, progress } from "./describe.js";
import { parseHolder, usePasskey } from "./keys.js";
import { begin, byId, cluster, element, field, handler, messageOf, offerOtherWays, onKeyFile, say, step } from "./page.js";
import { HolderSession, shareFor } from "./session.js";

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

/** @param {"approve" | "cancel" | "start"} action @param {string} kind @param {object} rest */
async function act(action, kind, rest) {
  const own = unlocked();
  const share = toHex(await own.decryptShare(shareFor(status, action === "approve" ? kind : undefined)));
  const reply = await own.send(() => ({ action, kind, share, ...rest }));
  // After the last approval, the other nodes still count as sealed for a moment. If one stays so, the next poll says it.
  const isLast = status.pending.some((one) => one.ceremony.kind === kind && one.participants.length + 1 >= one.required);
  if (isLast && reply.result?.sealed === false) {
    reply.status.pending = reply.status.pending.filter((one) => one.ceremony.kind !== "unseal" || one.participants.length);
  }
  const isPending = reply.status.pending.some((one) => one.ceremony.kind === kind);
  const isComplete = kind === "unseal" ? !isPending : reply.result?.complete || reply.result?.recovered;
  const text = (isComplete && KINDS[kind]?.done) || "Your approval is counted.";
  for (const folded of byId("unlocked").querySelectorAll("details")) folded.open = false;
  conclude(reply, action === "cancel" ? "The ceremony is canceled." : text);
}

/** @param {Pending} pending */
function hasApproved({ ceremony, participants }) {
  return participants.some((one) => one.share === shareFor(status, ceremony.kind)?.share);
}

/** @param {Pending} pending */
function ceremonyCard(pending) {
  const { fingerprint, ceremony: { kind } } = pending;
  const { title = kind, text = "", button = "", consent = "" } = KINDS[kind] ?? {};
  const problem = objection(pending, status);
  const approvals = element("div", { className: "approvals" });
  const card = element("fieldset", { className: "card", id: `ceremony-${kind}` }, element("h2", {}, title), element("p", {}, text));
  card.append(problem ? element("p", { className: "notice bad" }, problem) : facts(pending, status), approvals);
  if (!problem && shareFor(status, kind) && !hasApproved(pending)) {
    // The second half of a double tap must not hit a button that has just appeared.
    const approve = element("button", { className: "primary wide", disabled: true }, button);
    setTimeout(() => (approve.disabled = false), DOUBLE_TAP_MS);
    card.append(element("form", { onsubmit: handler(() => act("approve", kind, { fingerprint })) },
      consent && element("label", { className: "check" }, element("input", { type: "checkbox", required: true }), consent),
      approve));
  }
  if (kind !== "unseal" && kind !== "recover") {
    card.append(element("details", {}, element("summary", {}, "I did not expect this"),
      element("button", { className: "bad wide", onclick: handler(() => act("cancel", kind, { fingerprint })) }, "Cancel it for everybody")));
  }
  return { fingerprint, card, approvals };
}

function render() {
  cards = offered().map(ceremonyCard);
  byId("ceremonies").replaceChildren(...cards.map(({ card }) => card));
  const leaving = field("leaving").value;
  const names = status.holders.holders.map(({ name }) => new Option(name ?? "", name ?? "", false, name === leaving));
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
    const lacksButton = current && !card.querySelector("form, .notice") && shareFor(status, current.ceremony.kind) && !hasApproved(current);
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
  fill(byId("custody"), custodyList(status.holders));
  byId("root-token").hidden = !status.root_token;
  if (byId("token").dataset.id !== status.root_token?.id) byId("token").textContent = "";
  byId("token-expires").textContent = status.root_token ? localTime(status.root_token.expires) : "";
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
