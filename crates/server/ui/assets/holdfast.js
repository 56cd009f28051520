// Makes the pages more comfortable. Everything that matters also works without it.
//
// Values of secrets are only in variables and in the page while they are shown, never in the browser's storage.
"use strict";

document.documentElement.classList.add("js");

const HIDE_AFTER_MS = 60_000;
const FILTER_FROM_ROWS = 20;

// The answer to a form can contain something that is shown only once. A second click would replace it by the next answer.
let sent = false;
addEventListener("submit", (event) => {
  if (event.defaultPrevented || event.target.getAttribute("method") !== "post") return;
  if (sent) event.preventDefault();
  // A download leaves the page as it is.
  sent = !["download", "read"].includes(event.target.dataset.do);
});
addEventListener("pageshow", () => {
  sent = false;
});

/** Asks for values of the secret on this page, with the form that also works without scripts. */
async function values(form, key) {
  const fields = new URLSearchParams(new FormData(form));
  fields.set("do", "reveal");
  if (key !== undefined) fields.set("key", key);
  const response = await fetch(form.action, { method: "POST", body: fields, headers: { accept: "application/json" }, redirect: "error" });
  if (!response.ok || !response.headers.get("content-type").startsWith("application/json")) throw new Error("refused");
  return (await response.json()).values;
}

function show(row, text) {
  const place = row.querySelector("dd");
  const button = row.querySelector("[data-show]");
  const dots = place.firstElementChild;
  const shown = document.createElement("pre");
  shown.tabIndex = 0;
  shown.textContent = text;
  place.replaceChildren(shown);
  const hide = () => {
    clearTimeout(timer);
    place.replaceChildren(dots);
    if (button) label(button, "Reveal");
    delete row.hide;
  };
  const timer = setTimeout(hide, HIDE_AFTER_MS);
  row.hide = hide;
  if (button) label(button, "Hide");
}

function label(button, text) {
  button.title = text;
  button.setAttribute("aria-label", `${text} ${button.value}`);
}

async function copy(button, text) {
  await navigator.clipboard.writeText(text);
  button.classList.add("copied");
  announce("Copied");
  setTimeout(() => button.classList.remove("copied"), 1500);
}

/** Tells users of screen readers what has happened. */
function announce(text) {
  let place = document.getElementById("announced");
  if (!place) {
    place = document.createElement("p");
    place.id = "announced";
    place.className = "skip";
    place.setAttribute("role", "status");
    document.body.append(place);
  }
  place.textContent = text;
}

for (const form of document.querySelectorAll("[data-secret]")) {
  const rows = [...form.querySelectorAll("[data-key]")];
  form.addEventListener("submit", async (event) => {
    const button = event.submitter;
    event.preventDefault();
    try {
      if (button.hasAttribute("data-show")) {
        const row = button.closest("[data-key]");
        if (row.hide) row.hide();
        else show(row, (await values(form, row.dataset.key))[row.dataset.key] ?? "");
      } else if (rows.some((row) => row.hide)) {
        rows.forEach((row) => row.hide?.());
        button.lastElementChild.textContent = "Reveal all";
      } else {
        const all = await values(form);
        rows.forEach((row) => show(row, all[row.dataset.key] ?? ""));
        button.lastElementChild.textContent = "Hide all";
      }
    } catch {
      // The page with the error, or the login. `submit` leaves out the button, which tells which value is to be shown.
      const field = document.createElement("input");
      field.type = "hidden";
      field.name = button.name;
      field.value = button.value;
      form.append(field);
      form.submit();
      field.remove();
    }
  });
  for (const button of form.querySelectorAll("[data-copy-key]")) {
    button.addEventListener("click", async () => {
      const row = button.closest("[data-key]");
      const shown = row.querySelector("pre");
      try {
        await copy(button, shown ? shown.textContent : (await values(form, row.dataset.key))[row.dataset.key]);
      } catch {
        announce("Could not copy");
      }
    });
  }
}

for (const button of document.querySelectorAll("[data-copy]")) {
  button.addEventListener("click", () => copy(button, document.getElementById(button.dataset.copy).textContent));
}

for (const button of document.querySelectorAll("[data-copy-near]")) {
  button.addEventListener("click", () => copy(button, button.closest("[data-copyable]").querySelector("code").textContent));
}

for (const value of document.querySelectorAll("[data-masked]")) {
  value.addEventListener("toggle", () => {
    value.firstElementChild.textContent = value.open ? "Hide" : "Reveal";
  });
}

/** Adds one filter above long lists. It sees only the rows of this page, not those of the next. */
function addFilter(lists) {
  if (lists.flatMap((list) => [...list.children]).length < FILTER_FROM_ROWS) return;
  const field = document.createElement("input");
  field.type = "search";
  field.placeholder = "Filter this page";
  field.setAttribute("aria-label", field.placeholder);
  const count = document.createElement("span");
  count.className = "hint";
  count.setAttribute("role", "status");
  const filter = document.createElement("p");
  filter.className = "row filter";
  filter.append(field, count);
  lists[0].parentElement.before(filter);
  field.addEventListener("input", () => {
    const wanted = field.value.trim().toLowerCase();
    let shown = 0;
    let all = 0;
    for (const list of lists) {
      const rows = [...list.children];
      for (const row of rows) row.hidden = !row.textContent.toLowerCase().includes(wanted);
      const matches = rows.filter((row) => !row.hidden).length;
      list.parentElement.hidden = matches === 0 && !list.parentElement.querySelector("[rel=next]");
      shown += matches;
      all += rows.length;
    }
    count.textContent = wanted ? `${shown} of ${all} on this page` : "";
  });
}

// In a form, such as the policy editor, Enter in the filter would submit the form.
addFilter([...document.querySelectorAll("main .entries:not(form *, aside *)")]);

// On a narrow phone the navigation scrolls sideways.
const currentTab = document.querySelector(".tabs [aria-current]");
if (currentTab) currentTab.parentElement.scrollLeft = currentTab.offsetLeft - innerWidth / 2;

for (const rows of document.querySelectorAll("[data-rows]")) {
  const remove = (event) => {
    const button = event.target.closest("[data-remove]");
    if (button) button.parentElement.remove();
  };
  rows.addEventListener("click", remove);
  const empty = rows.lastElementChild.cloneNode(true);
  document.querySelector("[data-add]").addEventListener("click", () => {
    const row = empty.cloneNode(true);
    rows.append(row);
    row.querySelector("[name=key]").focus();
  });
}

/** A link that someone has shared: its code is after `#`, which browsers do not send. */
for (const form of document.querySelectorAll("[data-open]")) {
  const take = () => {
    const code = location.hash.slice(1);
    if (!code) return;
    form.querySelector("[name=code]").value = code;
    form.querySelector("[data-code]").hidden = true;
    history.replaceState(null, "", location.pathname + location.search);
  };
  take();
  addEventListener("hashchange", take);
}

for (const place of document.querySelectorAll("[data-live]")) {
  const refresh = async () => {
    if (document.hidden) return;
    try {
      const response = await fetch(place.dataset.live, { redirect: "error" });
      if (!response.ok) return;
      const page = new DOMParser().parseFromString(await response.text(), "text/html");
      place.replaceChildren(...page.body.childNodes);
    } catch {
      // The node may be restarting. The next attempt is soon.
    }
  };
  setInterval(refresh, Number(place.dataset.every) * 1000);
}

/** Shows what others have done, unless the user is typing or waits for an answer. */
for (const place of document.querySelectorAll("[data-watch]")) {
  const check = async () => {
    const typed = [...document.querySelectorAll("main input:not([type=hidden]), main textarea")].some((field) => field.value !== field.defaultValue);
    if (document.hidden || typed || sent) return;
    try {
      const response = await fetch(place.dataset.watch, { redirect: "error" });
      const changed = response.ok && (await response.text()) !== place.dataset.state;
      if (changed && !sent) location.assign(location.pathname);
    } catch {
      // The node may be restarting. The next attempt is soon.
    }
  };
  setInterval(check, 3000);
}

document.addEventListener("keydown", (event) => {
  const typing = event.target.closest("input, textarea, select");
  if (event.key === "/" && !typing && !event.ctrlKey && !event.metaKey) {
    const find = document.querySelector("[data-find]");
    if (find) {
      event.preventDefault();
      find.focus();
      find.select();
    }
  }
});

// A page that the browser shows again after "Back" must not contain values.
addEventListener("pagehide", () => {
  document.querySelectorAll("[data-key]").forEach((row) => row.hide?.());
  document.querySelectorAll("[data-masked]").forEach((value) => value.parentElement.replaceChildren("No longer shown."));
});
