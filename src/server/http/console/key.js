// A key's page: its values, the version on each replica, and the resolution of siblings.

import { bytesOf, call, get, keyName, printable, textOf } from "./api.js";
import { badge, card, counted, empty, h, notice, show, size, table, time } from "./dom.js";

const STATES = {
  present: ["good", "present"],
  absent: ["info", "absent"],
  unknown: ["bad", "corrupt"],
  no_answer: ["bad", "no answer"],
};

export async function keyPage(root, visit, message = null) {
  const { bucket, parameters, mayWrite } = visit;
  const key = parameters.get("key") ?? "";
  const path = `${encodeURIComponent(bucket)}/${encodeURIComponent(key)}`;
  // The replicas come first, because the read repairs any that differ.
  const explained = await get(`v1/explain/${path}`, { encoding: "base64" });
  const read = await get(`v1/kv/${path}`,
    { siblings: true, summarize: true, encoding: "base64" })
    .then(async (found) => {
      if (found.length === undefined) return found;
      const { value } = await get(`v1/part/${path}`, { encoding: "base64" });
      return { ...found, values: [value, ...found.values.slice(1)] };
    })
    .catch((error) => ({ error }));

  // The context makes the write replace the values on this page, and no later ones.
  async function resolve(body, expiresMs) {
    for (const button of root.querySelectorAll("button")) button.disabled = true;
    const options = { context: read.context, encoding: "base64" };
    if (expiresMs) options.ttl = Math.max(expiresMs - Date.now(), 1) / 1000;
    const outcome = await call(`v1/kv/${path}`, options, { method: "PUT", body }).then(
      (response) => response.headers.has("Peerage-Siblings")
        ? notice("warn", "Saved, but another write arrived meanwhile.")
        : notice("good", "The conflict is resolved."),
      (error) => notice("bad", `The write failed: ${error.message}.`));
    await keyPage(root, visit, outcome).catch(visit.restart);
  }

  show(root,
    h("h1", { id: "key", class: "key" }, keyName(key)),
    h("p", { class: "subtitle" },
      `Bucket ${bucket} \u00b7 partition ${explained.partition} \u00b7 slot ${explained.slot}`),
    message,
    read.error ? notice("bad", `The key cannot be read: ${read.error.message}.`)
      : valuesCard(read, mayWrite && !read.type && resolve),
    replicasCard(explained));
}

function valuesCard({ values, expires_ms: expiries, type, types, length, bytes }, resolve) {
  if (values.length === 0) return card("Value", null, empty("This key has no value."));
  const isString = (index) => !types || types[index] === "string";
  const facts = (index) => [types?.[index] ?? (index === 0 && type),
    index === 0 && length !== undefined
      ? `${counted(length, "element")} \u00b7 ${size(bytes)} \u00b7 only the first part is shown`
      : size(bytesOf(values[index]).length),
    expiries?.[index] && `expires ${time(expiries[index])}`].filter(Boolean).join(" \u00b7 ");
  const shown = (value) => h("pre", {}, printable(value, 65536));
  if (values.length === 1) return card("Value", facts(0), shown(values[0]));
  const siblings = values.map((value, index) => h("div", { class: "sibling" },
    h("div", { class: "actions" },
      index === 0 ? badge("good", "winner") : badge("warn", "sibling"),
      h("small", {}, facts(index)),
      // Keeping a collection would store its JSON text as a string.
      resolve && isString(index) && h("button",
        { onclick: () => resolve(bytesOf(value), expiries?.[index]) }, "Keep this value")),
    shown(value)));
  const editor = h("textarea", { id: "merged", rows: 3, "aria-label": "Merged value" },
    textOf(bytesOf(values[0])) ?? "");
  const save = h("button", { id: "save", class: "primary", onclick: () => resolve(editor.value) },
    "Save merged value");
  return card(counted(values.length, "concurrent value"), "a plain read returns the winner",
    h("div", { class: "siblings" }, siblings),
    resolve
      ? [editor, h("div", { class: "actions" }, save,
        h("small", {}, "It replaces all of the values above, and does not expire."))]
      : empty(type ? `The next write to this ${type} keeps the winner and drops the others.`
        : "Resolving them needs a token with the write role."));
}

function replicasCard({ replicas, versions }) {
  const version = ({ dot, written_ms: writtenMs, bytes }) => {
    const known = versions.find((it) => it.dot === dot);
    const leader = known?.leader ? ` via ${known.leader}` : "";
    return h("div", { title: known?.why },
      h("code", {}, dot),
      h("small", {}, `${size(bytes)}, written ${time(writtenMs)}${leader}`),
      known?.fate === "replaced" && badge("warn", "outdated"));
  };
  const rows = replicas.map((replica) => [
    h("b", {}, replica.name),
    badge(...(STATES[replica.state] ?? ["info", replica.state])),
    replica.versions.map(version),
    replica.came,
  ]);
  return card("Replicas", "in preference order",
    table(["Node", "State", "Versions", "Arrived by"], rows));
}
