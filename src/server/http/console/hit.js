// Shows a hit of a search: its fields by name, or else its snippet, with the matches marked.

import { bytesOf, printable, textOf } from "./bytes.js";
import { counted, h } from "./dom.js";

const FIELDS_SHOWN = 8;
const VALUE_CHARACTERS = 80;
/** Of a value that is longer in base64, only the snippet is shown. */
const PARSED_CHARACTERS_MAX = 256 * 1024;

const shortened = (text) => printable(bytesOf(text), VALUE_CHARACTERS);

/** The fields that have a match, or whose names are in `asked`, come first. */
export function hitView(hit, asked) {
  const fields = hit.value.length > PARSED_CHARACTERS_MAX ? [] : fieldsOf(textOf(atob(hit.value)));
  if (!fields.some(({ path }) => path !== "")) return marked(hit, 0, Infinity);
  // A snippet has a line for each value, in the order of the fields.
  let [start, at] = [0, 0];
  for (const line of hit.snippet.split("\n")) {
    const end = start + [...line].length;
    const find = (from) => fields.findIndex((it, index) => index >= from && it.rest.includes(line));
    const next = find(at);
    at = next >= 0 ? next : find(0);
    if (at >= 0) {
      const field = fields[at];
      field.rest = field.rest.slice(field.rest.indexOf(line) + line.length);
      if (hit.highlights.some(([from, to]) => from < end && to > start)) {
        field.matches.push(marked(hit, start, end), " ");
      }
    }
    start = end + 1;
  }
  const rank = ({ path, matches }) => (matches.length > 0 ? 0 : 2 - asked.includes(`${path}:`));
  const shown = fields.sort((a, b) => rank(a) - rank(b)).slice(0, FIELDS_SHOWN);
  const hidden = fields.length - shown.length;
  return h("div", { class: "hit" },
    shown.map(({ path, text, matches }) => h("span", {},
      h("small", {}, `${shortened(path)}: `), matches.length > 0 ? matches : shortened(text))),
    hidden > 0 && h("small", {}, counted(hidden, "more value")));
}

/** The strings, numbers and booleans of a JSON text, with their paths; none if it is not JSON. */
function fieldsOf(json) {
  const walk = (path, value) => {
    if (Array.isArray(value)) return value.flatMap((element) => walk(path, element));
    if (typeof value !== "object") {
      return [{ path, text: String(value), rest: String(value), matches: [] }];
    }
    return Object.entries(value ?? {})
      .flatMap(([name, inner]) => walk(path === "" ? name : `${path}.${name}`, inner));
  };
  // Numbers stay as they are written, since a long one would be rounded.
  const exact = (_, value, context) => (typeof value === "number" && context?.source) || value;
  try {
    return walk("", JSON.parse(json.trim(), exact));
  } catch {
    return [];
  }
}

/** A range of the characters of a snippet. */
function marked({ snippet, highlights }, start, end) {
  const characters = [...snippet];
  const edges = [start, ...highlights.flat(), end].map((it) => Math.min(Math.max(it, start), end));
  return edges.slice(1).map((edge, index) => {
    const text = characters.slice(edges[index], edge).join("");
    return index % 2 === 1 && text !== "" ? h("mark", {}, text) : text;
  });
}
