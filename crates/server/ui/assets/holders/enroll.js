// Enrollment creates a holder's keys and checks that each works. It sends nothing to the cluster.

import { fingerprint, grouped, random } from "./bytes.js";
import { keyPair } from "./hpke.js";
import { checkName, createPasskey, holderLine, keyFile, recipient, usePasskey } from "./keys.js";
import { begin, byId, cluster, field, fileUrl, handler, offerOtherWays, onKeyFile, step } from "./page.js";

/** @param {string} name */
async function enrollPasskey(name) {
  const time = new Date().toLocaleString([], { dateStyle: "medium", timeStyle: "short" });
  const created = await createPasskey(`${name} (key holder, ${time})`).catch(offerOtherWays);
  step("check");
  byId("check-passkey").onclick = handler(async () => {
    created.key ??= await usePasskey(created.id);
    if (recipient(await usePasskey(created.id)) !== recipient(created.key)) {
      step("start");
      offerOtherWays(new Error("This passkey gave two different keys, so it would fail in a ceremony. Use another one."));
    }
    await enrollKeyFile(name, [{ kind: "passkey", recipient: recipient(created.key) }]);
  });
}

/** @param {string} name @param {import("./session.js").HolderKey[]} passkeys */
async function enrollKeyFile(name, passkeys) {
  const secret = random();
  const own = { kind: passkeys.length ? "recovery" : "file", recipient: recipient(await keyPair(secret)) };
  const text = keyFile(secret, name, cluster);
  const href = fileUrl(text);
  secret.fill(0);
  byId("recovery-key").textContent = text;
  Object.assign(byId("download"), { href, download: `holdfast-recovery-key-${own.recipient.slice(-6)}.txt` });
  byId("only-key").hidden = passkeys.length > 0;
  step("save");
  onKeyFile(async (key) => {
    if (recipient(key) !== own.recipient) throw new Error("This is another key. Choose the one that you have just saved.");
    URL.revokeObjectURL(href);
    byId("recovery-key").textContent = "";
    const line = holderLine({ name, keys: [...passkeys, own] });
    byId("fingerprint").textContent = grouped(await fingerprint(line));
    byId("line").textContent = line;
    step("enrolled");
  });
}

const typedName = () => checkName(field("name").value.trim());

byId("name-form").onsubmit = handler(() => enrollPasskey(typedName()));
byId("without-passkey").onclick = handler(() => enrollKeyFile(typedName(), []));
byId("saved").onclick = () => step("give-back");
byId("save-again").onclick = () => step("save");
await begin();
