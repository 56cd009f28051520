// Elements, messages and input of the key holders' pages. Texts become text nodes, never markup.

import { browserProblem, parseKeyFile, passkeyProblem } from "./keys.js";

const KEY_FILE_BYTES_MAX = 64 * 1024;

/** @param {string} id */
export const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));
/** @param {string} id */
export const field = (id) => /** @type {HTMLInputElement} */ (byId(id));
/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/** The ID of the cluster that served the page. Empty before it is initialized. */
export const cluster = byId("holder").dataset.cluster ?? "";

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag @param {Partial<HTMLElementTagNameMap[Tag]>} properties @param {(Node | string)[]} children
 */
export function element(tag, properties, ...children) {
  const made = document.createElement(tag);
  Object.assign(made, properties);
  made.append(...children);
  return made;
}

/** @param {string} text */
export const fileUrl = (text) => URL.createObjectURL(new Blob([text], { type: "application/octet-stream" }));

/** @param {"good" | "warn" | "bad"} tone @param {string} text */
export function say(tone, text) {
  Object.assign(byId("message"), { className: `notice ${tone}`, textContent: text, hidden: !text });
  scrollTo(0, 0);
}

/** Shows one step of the page, and hides the others. @param {string} id */
export function step(id) {
  for (const one of document.querySelectorAll("[data-step]")) one.toggleAttribute("hidden", one.id !== id);
  say("good", "");
  byId("main").focus({ preventScroll: true });
}

/** An event handler that disables the page while it works, and shows its error. @param {() => unknown} work */
export const handler = (work) => async (/** @type {Event} */ event) => {
  event.preventDefault();
  field("holder").disabled = true;
  try {
    await work();
  } catch (error) {
    say("bad", messageOf(error));
  } finally {
    field("holder").disabled = false;
  }
};

/** Takes a key as a file or pasted, and removes it from the form. @param {(key: import("./hpke.js").KeyPair) => unknown} use */
export function onKeyFile(use) {
  byId("key-form").onsubmit = byId("key-file").onchange = handler(async () => {
    const file = field("key-file").files?.[0];
    const pasted = field("key-text").value;
    field("key-file").value = field("key-text").value = "";
    if (file && file.size > KEY_FILE_BYTES_MAX) throw new Error("This file is too large to be a recovery key.");
    await use(await parseKeyFile(file ? await file.text() : pasted, cluster));
  });
}

/** Unfolds the ways that need no passkey. @param {unknown} error @returns {never} */
export function offerOtherWays(error) {
  byId("other-ways").toggleAttribute("open", true);
  throw error;
}

/** Shows the first step, and says at once what cannot work here. */
export async function begin() {
  const fatal = await browserProblem();
  const problem = fatal || (await passkeyProblem());
  step(fatal ? "unsupported" : "start");
  if (!problem) return;
  say("warn", problem);
  field("passkey").disabled = true;
  byId("other-ways").toggleAttribute("open", true);
}
