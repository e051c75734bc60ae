// The elements of hashes, sets, lists, sorted sets and streams: a table, and the edits of one.
//
// An edit changes one element with a Redis command. The collection is never written back whole, so
// it keeps its type, its expiry, and what others have changed meanwhile. An edit is refused if its
// element has changed or the key is gone. The node checks that in the same step; a convergent
// bucket cannot, so there the page checks just before.

import { bytesOf, printable, printableName } from "./bytes.js";
import { h, paged } from "./dom.js";
import { ask, editor, expect, expectUnchanged } from "./editor.js";
import { downloadLink } from "./value.js";

const CELL_CHARACTERS = 2000;

/** The strings of a flat JSON object or array. `JSON.parse` would reorder numeric names. */
const strings = (json) => (json.match(/"[^"\\]*(?:\\.[^"\\]*)*"/g) ?? []).map(JSON.parse);

const pairs = (json) =>
  strings(json).flatMap((name, index, all) => (index % 2 === 0 ? [[name, all[index + 1]]] : []));

/** An element that is cut off can be downloaded. */
const cell = (bytes, text) => [h("span", { class: "preview" }, text),
  text.length > CELL_CHARACTERS && downloadLink("element", bytes)];

const name = (bytes) => cell(bytes, printableName(bytes, CELL_CHARACTERS));

const value = (bytes) => cell(bytes, printable(bytes, CELL_CHARACTERS));

const HAS_MEMBER = "the set has this member already";

/**
 * For each type: how its JSON becomes elements, their cells, and its commands. `inputs` are the
 * label and height of each box for a new element, and `edited` gives the box for an existing one.
 * A convergent bucket has no conditional writes, so there `isOrdered` is false. `add` sends its
 * `headers`, which say whether the key must exist, and `remove` returns how many it has removed.
 */
export const TYPES = {
  hash: {
    noun: "field",
    headings: ["Field", "Value"],
    parse: pairs,
    cells: ([field, text]) => [name(field), value(text)],
    inputs: [["Field", 1], ["Value", 6]],
    add: async ({ api, isOrdered }, words, headers) => (isOrdered
      ? expect(await api.run("HSETNX", words, { headers }), "the hash has this field already")
      : api.run("HSET", words)),
    edited: ([, text]) => editor("Value", text, { rows: 10 }),
    change: ({ api, isOrdered }, [field, old], text) =>
      api.run("HSET", [field, text], isOrdered ? { old } : {}),
    remove: ({ api, isOrdered }, [field, old]) =>
      api.run("HDEL", [field], isOrdered ? { old } : {}),
  },
  set: {
    noun: "member",
    headings: ["Member"],
    parse: (json) => strings(json).map((member) => [member]),
    cells: ([member]) => [name(member)],
    inputs: [["Member", 1]],
    add: async ({ api }, words, headers) =>
      expect(await api.run("SADD", words, { headers }), HAS_MEMBER),
    edited: ([member]) => editor("Member", member),
    async change(key, [old], member) {
      if (key.isOrdered) return expect(await key.api.run("SRENAME", [old, member]), HAS_MEMBER);
      await this.add(key, [member]);
      await key.api.run("SREM", [old]).catch((error) => {
        const message = `the new member was added, but the old one may remain: ${error.message}`;
        throw Object.assign(new Error(message), { outcome: "unknown" });
      });
    },
    remove: ({ api }, [member]) => api.run("SREM", [member]),
  },
  list: {
    noun: "element",
    headings: ["Index", "Element"],
    parse: (json, first) => strings(json).map((text, index) => [String(first + index), text]),
    cells: ([index, text]) => [index, value(text)],
    inputs: [["Element, added at the end", 6]],
    add: ({ api }, words, headers) => api.run("RPUSH", words, { headers }),
    edited: ([, text]) => editor("Element", text, { rows: 10 }),
    change: ({ api }, [index, old], text) => api.run("LSET", [index, text], { old }),
    remove: ({ api }, [index, old]) => api.run("LDEL", [index], { old }),
  },
  zset: {
    noun: "member",
    headings: ["Member", "Score"],
    parse: pairs,
    cells: ([member, score]) => [name(member), score],
    inputs: [["Member", 1], ["Score", 1]],
    add: async ({ api }, [member, score], headers) =>
      expect(await api.run("ZADD", ["NX", score, member], { headers }), HAS_MEMBER),
    edited: ([, score]) => editor("Score", score),
    change: ({ api }, [member, old], score) => api.run("ZADD", [score, member], { old }),
    remove: ({ api }, [member, old]) => api.run("ZREM", [member], { old }),
  },
  stream: {
    noun: "entry",
    headings: ["Id", "Fields"],
    parse: (json) => JSON.parse(json).entries.map(({ id, fields }) => [id, ...fields.flat()]),
    cells: ([id, ...words]) => [h("code", {}, id), words.map((field, index) => index % 2 === 0
      && h("div", { class: "pair" }, name(field), value(words[index + 1])))],
    inputs: [["Field", 1], ["Value", 3]],
    repeatsInputs: true,
    add: ({ api }, words, headers) => api.run("XADD", ["*", ...words], { headers }),
    remove: ({ api }, [id]) => api.run("XDEL", [id]),
  },
};

/** The boxes for a new element. `read` returns their bytes. */
export function newElement({ inputs, repeatsInputs }) {
  const [boxes, holder] = [[], h("div")];
  function addBoxes() {
    boxes.push(...inputs.map(([label, rows]) => editor(label, "", { rows })));
    holder.append(...boxes.slice(-inputs.length).map((box) => box.element));
  }
  addBoxes();
  return {
    body: [holder, repeatsInputs
      && h("button", { type: "button", class: "link", onclick: addBoxes }, "Another field")],
    // A further field that was left blank is not wanted.
    read: () => boxes.filter((_, index) => index < inputs.length
      || boxes[index].isChanged() || boxes[index ^ 1].isChanged()).map((box) => box.read()),
    isChanged: () => boxes.some((box) => box.isChanged()),
  };
}

/** The table of a collection. `json` is all of it, or null if it must be read in parts. */
export async function elementsView(key, type, json) {
  const [elements, table] = [[], h("div", { id: "elements", class: type })];
  const kind = TYPES[type];
  let [cursor, isComplete, reading] = [undefined, false, null];
  async function readPart() {
    const part =
      json === null ? await key.api.get("part", { cursor }) : { value: btoa(json), type };
    expect(part.type === type, "the key has another type now; reload the page");
    for (const element of kind.parse(atob(part.value), elements.length)) elements.push(element);
    [cursor, isComplete] = [part.cursor, part.cursor === undefined];
  }
  const row = (element) => [...kind.cells(element), ...(key.mayWrite ? [buttons(element)] : [])];
  const buttons = (element) => h("div", { class: "actions" },
    kind.change
      && h("button", { class: "link", onclick: () => change(key, kind, element) }, "Edit"),
    h("button", { class: "link", onclick: () => remove(key, kind, element) }, "Remove"));
  function list(wanted) {
    const rows = h("div");
    table.replaceChildren(rows);
    const headings = [...kind.headings, ...(key.mayWrite ? [""] : [])];
    return paged(rows, headings, "No elements.", async (from, limit) => {
      let index = Number(from ?? 0);
      if (index === elements.length && !isComplete) {
        // The table of an earlier filter may be reading the same part.
        await (reading ??= readPart().finally(() => { reading = null; }));
      }
      const found = [];
      for (; index < elements.length && found.length < limit; index++) {
        if (elements[index].some((it) => it.includes(wanted))) found.push(row(elements[index]));
      }
      return [found, isComplete && index === elements.length ? null : index];
    });
  }
  await list("");
  const filter = h("input", { id: "filter", type: "search", placeholder: "Filter",
    "aria-label": "Filter", oninput: () => list(bytesOf(filter.value)) });
  return [h("div", { class: "actions toolbar" }, filter,
    key.mayWrite && h("button", { id: "add", onclick: () => add(key, kind) }, `Add ${kind.noun}`)),
  table];
}

/** The element of a hash or set that has this name now, if any. It fails if the key is gone. */
async function findStored({ api }, kind, wanted) {
  const find = (json) => kind.parse(atob(json)).find(([it]) => it === wanted);
  const { values: [json], type } = await api.siblings();
  expectUnchanged(TYPES[type] === kind);
  if (atob(json) !== "null") return find(json);
  let cursor;
  do {
    const part = await api.get("part", { cursor });
    expectUnchanged(part.type === type);
    const found = find(part.value);
    if (found) return found;
    cursor = part.cursor;
  } while (cursor !== undefined);
  return undefined;
}

/** Stands in for the condition of an edit in a convergent bucket. */
async function checkStored(key, kind, element) {
  if (key.isOrdered) return;
  const stored = await findStored(key, kind, element[0]);
  expectUnchanged(stored?.every((it, index) => it === element[index]));
}

function add(key, kind) {
  const { body, read, isChanged } = newElement(kind);
  async function run() {
    const words = read();
    expect(key.isOrdered || !await findStored(key, kind, words[0]),
      `this ${kind.noun} exists already`);
    // Redis would create a key that has expired again, without its expiry.
    await kind.add(key, words, key.isOrdered && { "If-Match": "*" });
  }
  ask(key.root, { title: `Add ${kind.noun}`, body, verb: "Add", isReady: isChanged,
    write: () => key.apply(run(), `The ${kind.noun} is added.`, 1) });
}

function change(key, kind, element) {
  const box = kind.edited(element);
  async function run() {
    await checkStored(key, kind, element);
    await kind.change(key, element, box.read());
  }
  ask(key.root, {
    title: `Edit ${kind.noun}`,
    body: [kind.headings.length > 1 && h("p", {}, `${kind.headings[0]} `, name(element[0])),
      box.element],
    verb: "Save",
    isReady: box.isChanged,
    write: () => key.apply(run(), `The ${kind.noun} is saved.`, 1),
  });
}

function remove(key, kind, element) {
  async function run() {
    await checkStored(key, kind, element);
    expectUnchanged(await kind.remove(key, element));
  }
  ask(key.root, {
    title: `Remove this ${kind.noun}?`,
    body: kind.cells(element).map((it) => h("p", { class: "excerpt" }, it)),
    verb: "Remove",
    isDestructive: true,
    write: () => key.apply(run(), `The ${kind.noun} is removed.`),
  });
}
