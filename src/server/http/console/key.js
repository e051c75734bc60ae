// A key's page: its value, its siblings, the version on each replica, and the writes to it.
//
// A write that replaces the key names the version on this page, so it never overwrites a value that
// the user has not seen.

import { chosenLevel, isConditional, keyApi, keysLink, levelAdvice } from "./api.js";
import { keyName } from "./bytes.js";
import { badge, card, counted, empty, h, notice, show, size, table, time } from "./dom.js";
import { ask, editor, expect, expectUnchanged, failure } from "./editor.js";
import { elementsView } from "./elements.js";
import { stringView } from "./value.js";

const UNITS_MS = { seconds: 1e3, minutes: 60e3, hours: 3600e3, days: 86400e3 };
const STATES = {
  present: ["good", "present"],
  absent: ["info", "absent"],
  unknown: ["bad", "corrupt"],
  no_answer: ["bad", "no answer"],
};

/** After a write, `done` has its `text`, and the `count` of values that it should have left. */
export async function keyPage(root, visit, done = null) {
  const { bucket, parameters, mayWrite, isOrdered } = visit;
  const name = atob(parameters.get("key") ?? "");
  const api = keyApi(bucket, name);
  // The replicas come first, because the read repairs any that differ.
  const explained = await api.get("explain");
  const read = await api.siblings().catch((error) => ({ error, values: [] }));
  const values = valuesOf(read);
  // What the buttons act on. Siblings have no such value, unless a rule merges them.
  const value = read.merged !== undefined ? mergedValue(read, values)
    : values.length === 1 ? values[0] : undefined;
  const apply = (write, text, count) =>
    write.then(() => keyPage(root, visit, { text, count }).catch(visit.restart));
  const key = { root, api, name, mayWrite, isOrdered, read, apply };
  const content = read.error
    ? notice("bad", `The key cannot be read: ${read.error.message}.${levelAdvice(read.error)}`)
    : value || values.length === 0 ? await valueCard(key, value) : siblingsCard(key, values);
  show(root,
    h("div", { class: "title" },
      h("div", {},
        h("h1", { id: "key", class: "key" }, keyName(name)),
        h("p", { class: "subtitle" }, "Bucket ", h("a", { href: keysLink(bucket) }, bucket),
          ` \u00b7 partition ${explained.partition} \u00b7 slot ${explained.slot}`)),
      mayWrite && values.length > 0 && keyButtons(key, value)),
    done && outcomeNotice(done, read), content,
    read.merged !== undefined && mergedCard(key, values), replicasCard(explained));
}

function outcomeNotice({ text, count }, { error, values }) {
  if (error || count === undefined || count === values.length) return notice("good", text);
  return notice("warn", values.length === 0
    ? "The write was applied, but the key has expired or was deleted meanwhile."
    : "The write was applied, but another write arrived meanwhile.");
}

/**
 * The parameters and headers of a write that replaces just what this page has read. It reads the
 * key again, because a condition misses that one sibling has expired. A convergent bucket has no
 * conditions, nor has a node without a majority; there the context spares a write that arrives
 * after this check.
 */
async function onlyAsRead({ api, read, isOrdered }) {
  const now = await api.siblings();
  const stored = ({ context, isDegraded, ...rest }) => JSON.stringify(rest);
  expectUnchanged(stored(read) === stored(now));
  return isConditional(isOrdered, now)
    ? [{}, { "If-Match": `"${read.context}"` }] : [{ context: read.context }, {}];
}

async function replace(key, bytes, parameters) {
  const [context, headers] = await onlyAsRead(key);
  await key.api.put(bytes, { ...parameters, ...context }, headers);
}

/** A collection that is too large to be read at once has null for its `bytes`. */
function valuesOf({ values, expires_ms: expiries, type, types, length, bytes: total }) {
  return values.map(atob).map((bytes, index) => {
    const own = types?.[index] ?? (index === 0 && type || "string");
    const isLeftOut = own !== "string" && bytes === "null";
    const amount = !isLeftOut ? size(bytes.length)
      : index === 0 && `${counted(length, "element")} \u00b7 ${size(total)}`;
    const expiresMs = expiries?.[index] ?? undefined;
    return { type: own, bytes: isLeftOut ? null : bytes, expiresMs,
      facts: factsOf([own, amount], expiresMs) };
  });
}

const factsOf = (facts, expiresMs) =>
  [...facts, expiresMs && `expires ${time(expiresMs)}`].filter(Boolean).join(" \u00b7 ");

/** When the last of the values expires; undefined if one never does. */
function lastExpiryMs(values) {
  const times = values.map((value) => value.expiresMs);
  return times.includes(undefined) ? undefined : Math.max(...times);
}

/** What a merge rule makes of the siblings, and a plain read returns. */
function mergedValue({ merged }, values) {
  const [bytes, expiresMs] = [atob(merged), lastExpiryMs(values)];
  return { type: "string", bytes, expiresMs,
    facts: factsOf(["string", size(bytes.length), "merged by a rule"], expiresMs) };
}

/** A string or a JSON document is shown and edited as a whole. */
const isText = ({ type }) => type === "string" || type === "ReJSON-RL";

function keyButtons(key, value) {
  const button = (id, text, action) => h("button", { id, onclick: () => action(key, value) }, text);
  return h("div", { class: "actions" },
    value && [
      isText(value) && button("edit", "Edit", editText),
      key.isOrdered && button("expire", "Set expiry", expire),
      value.expiresMs !== undefined && button("persist", "Remove expiry", persist)],
    button("delete", "Delete", deleteKey));
}

async function valueCard(key, value) {
  if (!value) return card("Value", null, empty("This key has no value."));
  if (isText(value)) return card("Value", value.facts, stringView(key.name, value.bytes));
  const edits = key.isOrdered ? "need a majority at every level" : "use the level of its bucket";
  return card("Value", value.facts, await elementsView(key, value.type, value.bytes),
    key.mayWrite && chosenLevel() && empty(`Edits of this ${value.type} ${edits}.`));
}

function editText(key, { type, bytes, expiresMs }) {
  const box = editor("Value", bytes, { rows: 14 });
  const write = () =>
    key.apply(replace(key, box.read(), { type, expires_at_ms: expiresMs }),
      "The value is saved.", 1);
  ask(key.root, { title: "Edit value", verb: "Save", isReady: box.isChanged, write,
    body: [box.element, expiresMs && h("small", {}, `It still expires ${time(expiresMs)}.`)] });
}

/** Lets the key expire in `ms`, or without it never. */
async function changeExpiry(key, { type, bytes, expiresMs }, ms) {
  // PEXPIRE and PERSIST would reach only one of the siblings in a merged value.
  if (type === "string" && key.isOrdered) return replace(key, bytes, { ttl: ms && ms / 1000 });
  if (!key.isOrdered) {
    expectUnchanged(valuesOf(await key.api.siblings())[0]?.expiresMs === expiresMs);
  }
  const [command, ...words] = ms ? ["PEXPIRE", String(ms)] : ["PERSIST"];
  const condition = key.isOrdered ? { old: String(expiresMs ?? -1) } : {};
  expectUnchanged(await key.api.run(command, words, condition));
}

function expire(key, value) {
  const amount = h("input", { type: "number", step: "any", "aria-label": "Time to live" });
  const unit = h("select", { "aria-label": "Unit" },
    Object.keys(UNITS_MS).map((it) => h("option", {}, it)));
  const ms = () => Math.round(amount.valueAsNumber * UNITS_MS[unit.value]);
  ask(key.root, { title: "Set expiry", verb: "Set expiry",
    body: h("div", { class: "actions" }, "Delete the key in", amount, unit),
    // Redis would delete the key at once for a time of 0 or less.
    isReady: () => ms() >= 1 && Number.isSafeInteger(ms()),
    write: () => key.apply(changeExpiry(key, value, ms()), "The expiry is set.") });
}

function persist(key, value) {
  ask(key.root, { title: "Remove the expiry?", verb: "Remove expiry",
    body: h("p", {}, "The key will stay until it is deleted."),
    write: () => key.apply(changeExpiry(key, value), "The expiry is removed.", 1) });
}

function deleteKey(key) {
  const always = h("input", { id: "always", type: "checkbox" });
  async function run() {
    const condition = always.checked ? [] : await onlyAsRead(key);
    expect(await key.api.delete(...condition), "the key is gone already");
  }
  ask(key.root, { title: "Delete this key?", verb: "Delete", isDestructive: true,
    body: [h("p", { class: "key excerpt" }, keyName(key.name)),
      h("label", { class: "option" }, always, "Even if it has changed since this page read it")],
    write: () => key.apply(run(), "The key is deleted.", 0) });
}

/** None of these siblings wins, and keeping one would lose what the others add. */
function mergedCard(key, values) {
  const siblings = values.map((value) => h("div", { class: "sibling" },
    h("div", { class: "actions" }, h("small", {}, value.facts)),
    stringView(key.name, value.bytes)));
  return card(counted(values.length, "concurrent value"),
    "a plain read merges them into the value above", h("div", { class: "siblings" }, siblings));
}

function siblingsCard(key, values) {
  const areStrings = values.every((value) => value.type === "string");
  const [outcome, fields] = [h("div"), h("fieldset")];
  async function resolve(read, { type, expiresMs }) {
    fields.disabled = true;
    try {
      const write = replace(key, read(), { type, expires_at_ms: expiresMs });
      await key.apply(write, "The conflict is resolved.", 1);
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
      : stringView(key.name, value.bytes)));
  show(fields, h("div", { class: "siblings" }, siblings),
    !key.mayWrite ? empty("Resolving them needs a token with the write role.")
      : areStrings && mergeForm(values, resolve),
    values[0].type !== "string"
      && empty(`The next write to this ${values[0].type} keeps the winner and drops the others.`),
    outcome);
  return card(counted(values.length, "concurrent value"),
    "a plain read returns the winner", fields);
}

/** It starts from the winner, and saves nothing until the user has changed that. */
function mergeForm(values, resolve) {
  const box = editor("Merged value", values[0].bytes, { rows: 3, id: "merged" });
  const expiresMs = lastExpiryMs(values);
  const save = h("button",
    { id: "save", class: "primary", disabled: "", onclick: () => resolve(box.read, { expiresMs }) },
    "Save merged value");
  const oninput = () => {
    save.disabled = !box.isChanged();
  };
  const expiry = expiresMs ? `expires ${time(expiresMs)}` : "does not expire";
  return h("div", { oninput }, box.element, h("div", { class: "actions" }, save,
    h("small", {}, `It replaces all of the values above, and ${expiry}.`)));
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
