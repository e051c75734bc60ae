// The lists of keys: search results, a bucket's keys, and the keys that have siblings.

import { chosenLevel, get, keyLink, keysLink, levelAdvice } from "./api.js";
import { bytesOf, excerpt, keyName } from "./bytes.js";
import { createKey } from "./create.js";
import { card, counted, empty, h, notice, paged, show, sleep, table } from "./dom.js";
import { hitView } from "./hit.js";

const PREVIEW_CHARACTERS = 120;
/** A glob may have to pass many keys before it finds one. */
const LISTED = { summarize: true, encoding: "base64", timeout_ms: 10000 };
/** A scan gives whole values. After this much base64, one click lists only the names of keys. */
const PREVIEWED_CHARACTERS_MAX = 20e6;
const REFRESH_MS = 2000;
/** Finding conflicts scans a bucket, so the pause after it is at least this many times as long. */
const PAUSE_FACTOR = 10;

const COUNTS_SHOWN = 30;
/** The last two need a semantic index. */
const MODES = [["text", "All words"], ["any", "Any word"], ["semantic", "Meaning"],
  ["hybrid", "Words and meaning"]];

const link = (bucket, key) =>
  h("a", { class: "key", href: keyLink(bucket, atob(key)) }, keyName(atob(key)));

/** A large collection comes with its length in place of its value. */
const preview = ({ value, length }) => h("span", { class: "preview" }, length === undefined
  ? excerpt(value, PREVIEW_CHARACTERS) : counted(length, "element"));

const next = (page) => (page.cursor === "0" ? null : page.cursor);

export async function keysPage(root, visit) {
  const { bucket, parameters, isIndexed, mayWrite } = visit;
  const query = parameters.get("q") ?? "";
  const [databases, values, keys, matches] =
    ["databases", "values", "keys", "matches"].map((id) => h("div", { id }));
  const isGlob = /[*?[]/.test(query);
  const text = btoa(bytesOf(query));
  // A glob such as user:* is meant for keys, unless the bucket has an index.
  const searchesValues = query !== "" && (isIndexed || !isGlob);
  const cards = [searchesValues && card("Values", "by their words, or by fields as in size:>9",
    isIndexed && searchOptions(visit), values),
    [card("Keys", query ? "that begin with this text" : "in the order of the ring", keys,
      query !== ""
        && h("p", {}, h("a", { href: keyLink(bucket, bytesOf(query)) }, "Open this key"))),
    isGlob && card("Keys by pattern", "where *, ? and [ ] are wildcards", matches)]];
  // The text is taken as a pattern unasked only if no key has it in its name.
  async function findKeys() {
    const { isEmpty } = await listKeys(keys, { bucket, prefix: text });
    const onclick = () => listKeys(matches, { bucket, pattern: text });
    if (isGlob && isEmpty) await onclick();
    else show(matches, h("button", { onclick }, "Search by pattern"));
  }
  show(root,
    h("div", { class: "title" },
      h("h1", {}, query ? ["Results for ", h("q", {}, query)] : `Keys in ${bucket}`),
      mayWrite && h("button", { id: "create", onclick: () => createKey(root, visit) }, "New key")),
    databases, isGlob || !isIndexed ? cards.reverse() : cards);
  await Promise.all([searchesValues && searchValues(values, visit, query), findKeys()]);
  // Counting takes longer than a page of keys, and would hold it up.
  if (root.isConnected) await listDatabases(databases, bucket);
}

function listKeys(element, filter) {
  const row = ({ key, type, ...shown }) =>
    [link(filter.bucket, key), h("small", {}, type ?? "string"), preview(shown)];
  const nameRow = (key) =>
    [link(filter.bucket, key), "", h("small", {}, "not read, because the values above are large")];
  let previewed = 0;
  element.addEventListener("click", (event) => {
    if (event.target.matches(".more")) previewed = 0;
  }, { capture: true });
  async function load(cursor, limit) {
    const values = previewed < PREVIEWED_CHARACTERS_MAX;
    const page =
      await get("v1/scan", { ...filter, cursor, limit, values, level: chosenLevel(), ...LISTED });
    for (const { value } of page.items ?? []) previewed += value.length;
    return [values ? page.items.map(row) : page.keys.map(nameRow), next(page)];
  }
  const explain = (error) => `The keys cannot be listed: ${error.message}.${levelAdvice(error)}`;
  return paged(element, ["Key", "Type", "Value"], "No keys.", load, explain);
}

export async function conflictsPage(root, { bucket, restart }) {
  const keys = h("div", { id: "conflicts" });
  show(root, h("h1", {}, `Conflicts in ${bucket}`),
    card("Keys with siblings", "written concurrently; open one to resolve it", keys));
  const row = ({ key, siblings }) =>
    [link(bucket, key), String(siblings.length), preview(siblings[0])];
  async function load(cursor, limit) {
    const page = await get("v1/conflicts", { bucket, cursor, limit, ...LISTED });
    return [page.conflicts.map(row), next(page)];
  }
  const explain = (error) => `The list is not up to date: ${error.message}.`;
  let began = performance.now();
  const { reload } =
    await paged(keys, ["Key", "Siblings", "Newest value"], "No conflicts.", load, explain);
  for (;;) {
    await sleep(Math.max(REFRESH_MS, PAUSE_FACTOR * (performance.now() - began)));
    if (!root.isConnected) return;
    began = performance.now();
    const error = document.hidden ? null : await reload();
    if (error?.status === 401) return restart();
    // The time until a timeout says nothing about the cost of a scan.
    if (error) began = performance.now();
  }
}

/** The Redis databases that have keys, and every other bucket. */
async function listDatabases(element, bucket) {
  try {
    const { databases } = await get("v1/databases");
    const isShown = (it) => it.name === bucket || it.number === null || it.keys !== 0;
    show(element, databases.filter(isShown).map(({ name, number: index, keys }) => h("a",
      { href: keysLink(name), class: name === bucket && "current",
        title: index !== null && `Redis database ${index}` },
      h("b", {}, name), h("small", {}, keys === null ? "not counted" : counted(keys, "key")))));
  } catch (error) {
    show(element, notice("warn", `The databases cannot be listed: ${error.message}.`));
  }
}

/** The choice of mode, order and counted field. They are part of the page's address. */
function searchOptions({ bucket, parameters, isSemantic }) {
  const onsubmit = (event) => {
    event.preventDefault();
    const chosen = [...new FormData(event.target)].filter(([, value]) => value !== "");
    const search = [["bucket", bucket], ["q", parameters.get("q")], ...chosen];
    location.hash = `#/keys?${new URLSearchParams(search)}`;
  };
  const mode = h("select", { id: "mode", name: "mode", "aria-label": "Search by",
    onchange: (event) => event.target.form.requestSubmit() },
  MODES.slice(0, isSemantic ? MODES.length : 2).map(([value, text]) =>
    h("option", { value }, text)));
  mode.value = parameters.get("mode") ?? "text";
  const input = (name, placeholder) => h("input", { id: name, name, placeholder,
    "aria-label": placeholder, value: parameters.get(name) ?? "", spellcheck: "false" });
  return h("form", { class: "actions", onsubmit }, mode, input("sort", "Sort by: size or -size"),
    input("count_by", "Count by field"), h("button", {}, "Apply"));
}

async function searchValues(element, { bucket, parameters, isIndexed }, query) {
  if (!isIndexed) {
    return show(element, empty(["This bucket has no search index. Create one with ",
      h("code", {}, `peerage bucket set ${bucket} --search text`), "."]));
  }
  if (!/[\p{L}\p{N}]|^\*$/u.test(query)) return show(element, empty("The query has no words."));
  const options = ["mode", "sort", "count_by"].filter((name) => parameters.has(name))
    .map((name) => [name, parameters.get(name)]);
  const asked = `${query} ${parameters.get("sort") ?? ""}:`.replaceAll('"', "");
  const rows = [];
  const load = async (more) => {
    try {
      const found = await get("v1/search", { bucket, query, ...Object.fromEntries(options), ...more,
        limit: 20, allow_partial: true, level: chosenLevel(), encoding: "base64" });
      rows.push(...found.hits.map((hit) => [link(bucket, hit.key), hitView(hit, asked)]));
      const { cursor, counts = {}, unembedded } = found;
      show(element,
        found.partial && notice("warn", "Some values could not be searched."),
        unembedded > 0 && notice("warn", `${counted(unembedded, "value")} not embedded yet.`),
        found.warnings.map((warning) => notice("warn", warning)),
        Object.entries(counts).map(([field, values]) => h("p", { class: "counts" },
          h("b", {}, `${field}: `),
          values.slice(0, COUNTS_SHOWN).map((it) => `${it.value} (${it.count})`).join(", "),
          values.length > COUNTS_SHOWN && ", ...")),
        rows.length > 0 ? table(["Key", "Match"], rows)
          : !found.partial && !unembedded && empty("No value matches."),
        found.total > rows.length && empty(`${rows.length} of ${counted(found.total, "value")}.`),
        cursor !== undefined
          && h("button", { id: "more-hits", onclick: (event) => {
            event.target.disabled = true;
            load({ cursor });
          } }, "More"));
    } catch (error) {
      show(element, notice("warn", error.message));
    }
  };
  await load({});
}
