// A key's page: its value, its siblings, the version on each replica, and the writes to it.
//
// A write that replaces the key names the version on this page, so it never overwrites a value that
// the user has not seen.

import { keyApi, keysLink } from "./api.js";
import { bytesOf, formattedJson, isPlain, keyName, printable, textOf } from "./bytes.js";
import { badge, card, counted, empty, h, notice, show, size, table, time } from "./dom.js";
import { ask, editor, failure } from "./editor.js";
import { elementsView } from "./elements.js";

const SHOWN_CHARACTERS = 65536;
const UNITS_MS = { seconds: 1e3, minutes: 60e3, hours: 3600e3, days: 86400e3 };
const STATES = {
  present: ["good", "present"],
  absent: ["info", "absent"],
  unknown: ["bad", "corrupt"],
  no_answer: ["bad", "no answer"],
};

export async function keyPage(root, visit, message = null) {
  const { bucket, parameters, mayWrite, isOrdered } = visit;
  const name = atob(parameters.get("key") ?? "");
  const api = keyApi(bucket, name);
  // The replicas come first, because the read repairs any that differ.
  const explained = await api.get("explain");
  const read = await api.get("kv", { siblings: true, summarize: true })
    .catch((error) => ({ error, values: [] }));
  const values = valuesOf(read);
  const reload = (outcome) => keyPage(root, visit, outcome).catch(visit.restart);
  const key = {
    root, api, name, mayWrite, isOrdered, reload, context: read.context,
    ifUnchanged: isOrdered && { "If-Match": `"${read.context}"` },
    apply: (write, text) => write.then(() => reload(notice("good", text))),
  };
  const content = read.error ? notice("bad", `The key cannot be read: ${read.error.message}.`)
    : values.length > 1 ? siblingsCard(key, values) : await valueCard(key, values[0]);
  show(root,
    h("div", { class: "title" },
      h("div", {},
        h("h1", { id: "key", class: "key" }, keyName(name)),
        h("p", { class: "subtitle" }, "Bucket ", h("a", { href: keysLink(bucket) }, bucket),
          ` \u00b7 partition ${explained.partition} \u00b7 slot ${explained.slot}`)),
      mayWrite && values.length > 0 && keyButtons(key, values)),
    message, content, replicasCard(explained));
}

/** A collection that is too large to be read at once has null for its `bytes`. */
function valuesOf({ values, expires_ms: expiries, type, types, length, bytes: total }) {
  return values.map(atob).map((bytes, index) => {
    const own = types?.[index] ?? (index === 0 && type || "string");
    const isLeftOut = own !== "string" && bytes === "null";
    const amount = !isLeftOut ? size(bytes.length)
      : index === 0 && `${counted(length, "element")} \u00b7 ${size(total)}`;
    const expiresMs = expiries?.[index] ?? undefined;
    const facts = [own, amount, expiresMs && `expires ${time(expiresMs)}`];
    return { type: own, bytes: isLeftOut ? null : bytes, expiresMs,
      facts: facts.filter(Boolean).join(" \u00b7 ") };
  });
}

function keyButtons(key, [winner, ...others]) {
  const button = (id, text, action) =>
    h("button", { id, onclick: () => action(key, winner) }, text);
  return h("div", { class: "actions" },
    others.length === 0 && [
      winner.type === "string" && button("edit", "Edit", editString),
      key.isOrdered && button("expire", "Set expiry", expire),
      winner.expiresMs !== undefined && button("persist", "Remove expiry", persist)],
    button("delete", "Delete", deleteKey));
}

async function valueCard(key, value) {
  if (!value) return card("Value", null, empty("This key has no value."));
  return card("Value", value.facts, value.type === "string" ? stringView(value.bytes)
    : await elementsView(key, value.type, value.bytes));
}

function stringView(bytes) {
  const stored = printable(bytes, SHOWN_CHARACTERS);
  const json = bytes.length <= SHOWN_CHARACTERS * 16 ? formattedJson(textOf(bytes) ?? "") : null;
  // Formatting has removed any carriage returns, but not the controls within strings.
  const formatted = json && printable(bytesOf(json), SHOWN_CHARACTERS);
  const text = h("pre", {}, formatted ?? stored);
  const onchange = (event) => show(text, event.target.checked ? formatted : stored);
  return [text, formatted !== null
    ? h("label", { class: "option" }, h("input", { type: "checkbox", checked: "", onchange }),
      "Show JSON formatted")
    : !isPlain(bytes) && h("small", {}, "Bytes that are not printable text are shown as escapes.")];
}

function editString(key, { bytes, expiresMs }) {
  const box = editor("Value", bytes, { rows: 14 });
  const write = () => key.apply(
    key.api.put(box.read(), { expires_at_ms: expiresMs }, key.ifUnchanged), "The value is saved.");
  ask(key.root, { title: "Edit value", verb: "Save", isReady: box.isChanged, write,
    body: [box.element, expiresMs && h("small", {}, `It still expires ${time(expiresMs)}.`)] });
}

function expire(key) {
  const amount = h("input", { type: "number", step: "any", "aria-label": "Time to live" });
  const unit = h("select", { "aria-label": "Unit" },
    Object.keys(UNITS_MS).map((it) => h("option", {}, it)));
  const ms = () => Math.round(amount.valueAsNumber * UNITS_MS[unit.value]);
  async function run() {
    if (!await key.api.run("PEXPIRE", [String(ms())])) throw new Error("the key is gone");
  }
  ask(key.root, { title: "Set expiry", verb: "Set expiry",
    body: h("div", { class: "actions" }, "Delete the key in", amount, unit),
    // Redis would delete the key at once for a time of 0 or less.
    isReady: () => ms() >= 1 && Number.isSafeInteger(ms()),
    write: () => key.apply(run(), "The expiry is set.") });
}

function persist(key) {
  ask(key.root, { title: "Remove the expiry?", verb: "Remove expiry",
    body: h("p", {}, "The key will stay until it is deleted."),
    write: () => key.apply(key.api.run("PERSIST"), "The expiry is removed.") });
}

function deleteKey(key) {
  const always = h("input", { id: "always", type: "checkbox" });
  ask(key.root, { title: "Delete this key?", verb: "Delete", isDestructive: true,
    body: [h("p", { class: "key excerpt" }, keyName(key.name)), key.isOrdered
      && h("label", { class: "option" }, always, "Even if it has changed since this page read it")],
    write: () =>
      key.apply(key.api.delete(!always.checked && key.ifUnchanged), "The key is deleted."),
  });
}

function siblingsCard(key, values) {
  const areStrings = values.every((value) => value.type === "string");
  const [outcome, fields] = [h("div"), h("fieldset")];
  // The context replaces the values on this page and keeps later ones. A collection cannot be
  // written with one, so then the key must be unchanged.
  async function resolve(read, { type, expiresMs } = {}) {
    fields.disabled = true;
    try {
      const response = await (areStrings
        ? key.api.put(read(), { context: key.context, expires_at_ms: expiresMs })
        : key.api.put(read(), { type, expires_at_ms: expiresMs }, key.ifUnchanged));
      await key.reload(response.headers.has("Peerage-Siblings")
        ? notice("warn", "Saved, but another write arrived meanwhile.")
        : notice("good", "The conflict is resolved."));
    } catch (error) {
      show(outcome, failure(error));
      fields.disabled = false;
    }
  }
  const siblings = values.map((value, index) => h("div", { class: "sibling" },
    h("div", { class: "actions" },
      index === 0 ? badge("good", "winner") : badge("warn", "sibling"),
      h("small", {}, value.facts),
      key.mayWrite && value.bytes !== null
        && h("button", { onclick: () => resolve(() => value.bytes, value) }, "Keep this value")),
    value.bytes === null ? empty("It is too large to be shown or kept here.")
      : stringView(value.bytes)));
  show(fields, h("div", { class: "siblings" }, siblings),
    !key.mayWrite ? empty("Resolving them needs a token with the write role.")
      : areStrings && mergeForm(values[0].bytes, resolve),
    values[0].type !== "string"
      && empty(`The next write to this ${values[0].type} keeps the winner and drops the others.`),
    outcome);
  return card(counted(values.length, "concurrent value"),
    "a plain read returns the winner", fields);
}

/** It starts from the winner, and saves nothing until the user has changed that. */
function mergeForm(winner, resolve) {
  const box = editor("Merged value", winner, { rows: 3, id: "merged" });
  const save = h("button",
    { id: "save", class: "primary", disabled: "", onclick: () => resolve(box.read) },
    "Save merged value");
  const oninput = () => {
    save.disabled = !box.isChanged();
  };
  return h("div", { oninput }, box.element, h("div", { class: "actions" }, save,
    h("small", {}, "It replaces all of the values above, and does not expire.")));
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
