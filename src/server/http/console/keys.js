// The lists of keys: search results, a bucket's keys, and the keys that have siblings.

import { base64Of, get, keyLink, keyName, printable } from "./api.js";
import { card, counted, empty, h, notice, show, table } from "./dom.js";

const PAGE_KEYS = 50;
/** The requests that one click may make, since a page of a filtered scan can be empty. */
const REQUESTS_MAX = 10;
const PREVIEW_CHARACTERS = 120;

const link = (bucket, key) => h("a", { class: "key", href: keyLink(bucket, key) }, keyName(key));

/** A large collection comes with its length in place of its value. */
const preview = ({ value, length }) => h("span", { class: "preview" },
  length === undefined ? printable(value, PREVIEW_CHARACTERS) : counted(length, "element"));

export async function keysPage(root, { bucket, parameters, isIndexed }) {
  const query = parameters.get("q") ?? "";
  const [values, keys] = [h("div", { id: "values" }), h("div", { id: "keys" })];
  const prefix = base64Of(query);
  show(root,
    h("h1", {}, query ? ["Results for ", h("q", {}, query)] : `Keys in ${bucket}`),
    query !== "" && card("Values", "by their words", values),
    card("Keys", query ? "that begin with it" : "in the order of the ring", keys,
      query !== "" && h("p", {}, h("a", { href: keyLink(bucket, prefix) }, "Open this key"))));
  await Promise.all([
    query && searchValues(values, bucket, query, isIndexed),
    paged(keys, ["Key", "Value"], "No keys.", async (cursor, limit) => {
      const page = await get("v1/scan",
        { bucket, prefix, cursor, limit, values: true, summarize: true, encoding: "base64" });
      const row = ({ key, type, ...shown }) =>
        [link(bucket, key), [type && h("small", {}, `${type} `), preview(shown)]];
      return [page.items.map(row), page.cursor];
    }),
  ]);
}

export async function conflictsPage(root, { bucket }) {
  const keys = h("div", { id: "conflicts" });
  show(root, h("h1", {}, `Conflicts in ${bucket}`),
    card("Keys with siblings", "written concurrently; open one to resolve it", keys));
  await paged(keys, ["Key", "Siblings", "Winner"], "No conflicts.", async (cursor, limit) => {
    const page =
      await get("v1/conflicts", { bucket, cursor, limit, summarize: true, encoding: "base64" });
    const row = ({ key, siblings }) =>
      [link(bucket, key), String(siblings.length), preview(siblings[0])];
    return [page.conflicts.map(row), page.cursor];
  });
}

async function searchValues(element, bucket, query, isIndexed) {
  if (!isIndexed) {
    return show(element, empty(["This bucket has no search index. Create one with ",
      h("code", {}, `peerage bucket set ${bucket} --search text`), "."]));
  }
  if (!/[\p{L}\p{N}]/u.test(query)) return show(element, empty("The query has no words."));
  try {
    const found = await get("v1/search",
      { bucket, query, limit: 20, fresh: true, allow_partial: true, encoding: "base64" });
    const rows = found.hits.map((hit) => [link(bucket, hit.key), highlighted(hit)]);
    show(element,
      found.partial && notice("warn", "Some partitions could not be searched."),
      found.warnings.map((warning) => notice("warn", warning)),
      rows.length === 0 ? empty("No value matches.") : table(["Key", "Match"], rows),
      found.total > rows.length && empty(`The best of ${counted(found.total, "value")}.`));
  } catch (error) {
    show(element, notice("warn", error.message));
  }
}

function highlighted({ snippet, highlights }) {
  const characters = [...snippet];
  const edges = [0, ...highlights.flat(), characters.length];
  return edges.slice(1).map((end, index) => {
    const text = characters.slice(edges[index], end).join("");
    return index % 2 === 1 ? h("mark", {}, text) : text;
  });
}

/** Shows a table that grows by a page at each click. `load` returns rows and the next cursor. */
async function paged(element, headings, nothing, load) {
  const rows = [];
  let cursor = "0";
  async function more() {
    const wanted = rows.length + PAGE_KEYS;
    let [requests, failure] = [0, null];
    try {
      do {
        const [found, next] = await load(cursor, wanted - rows.length);
        rows.push(...found);
        cursor = next;
      } while (cursor !== "0" && rows.length < wanted && ++requests < REQUESTS_MAX);
    } catch (error) {
      failure = error.message;
    }
    const onclick = (event) => {
      event.target.disabled = true;
      more();
    };
    const isComplete = cursor === "0" && !failure;
    show(element,
      rows.length > 0 ? table(headings, rows) : isComplete && empty(nothing),
      failure && notice("bad", failure),
      !isComplete && h("button", { onclick }, failure ? "Try again" : "Show more"));
  }
  await more();
}
