// Builds elements and formats numbers. Strings become text nodes, never markup.

const SVG = "http://www.w3.org/2000/svg";
const PAGE_ROWS = 50;
/** How long one click may go on reading, since a page of a filtered scan can be empty. */
const READING_MS = 5000;

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (value !== false && value !== undefined) element.setAttribute(name, value);
  }
  show(element, ...children);
  return element;
}

/** Replaces an element's children. Lists are flattened, and false or null is left out. */
export function show(element, ...children) {
  element.replaceChildren(...children.flat(Infinity).filter((it) => it !== false && it != null));
}

export const h = (tag, attributes = {}, ...children) =>
  fill(document.createElement(tag), attributes, children);

export const svg = (tag, attributes = {}, ...children) =>
  fill(document.createElementNS(SVG, tag), attributes, children);

export const card = (title, hint, ...children) =>
  h("section", { class: "card" }, h("h2", {}, title, hint && h("small", {}, hint)), children);

export const badge = (kind, text) => h("span", { class: `badge ${kind}` }, text);

export const notice = (kind, text) => h("p", { class: `notice ${kind}`, role: "status" }, text);

export const empty = (text) => h("p", { class: "empty" }, text);

export function table(headings, rows) {
  const head = h("tr", {}, headings.map((heading) => h("th", {}, heading)));
  const body = rows.map((cells) => h("tr", {}, cells.map((cell) => h("td", {}, cell))));
  return h("div", { class: "scroll" }, h("table", {}, h("thead", {}, head), h("tbody", {}, body)));
}

/**
 * Shows a table that grows by a page at each click. `load` takes a cursor and a number of rows, and
 * returns rows and the next cursor, which is null at the end.
 */
export async function paged(element, headings, nothing, load) {
  const rows = [];
  let cursor;
  async function more() {
    const [wanted, deadline] = [rows.length + PAGE_ROWS, performance.now() + READING_MS];
    let failure = null;
    try {
      do {
        const [found, next] = await load(cursor, wanted - rows.length);
        rows.push(...found);
        cursor = next;
      } while (cursor !== null && rows.length < wanted && performance.now() < deadline);
    } catch (error) {
      failure = error.message;
    }
    const onclick = (event) => {
      event.target.disabled = true;
      more();
    };
    show(element,
      rows.length > 0 ? table(headings, rows)
        : !failure && empty(cursor === null ? nothing : "Nothing has matched so far."),
      failure && notice("bad", failure),
      cursor !== null
        && h("button", { class: "more", onclick }, failure ? "Try again" : "Show more"));
  }
  await more();
}

export const number = (value) => Math.round(value).toLocaleString("en-US");

export const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;

export function size(bytes) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), units.length - 1);
  return `${(bytes / 1024 ** power).toFixed(power > 0 ? 1 : 0)} ${units[power]}`;
}

export function duration(ms) {
  const units = [["d", 86400e3], ["h", 3600e3], ["min", 60e3], ["s", 1e3]];
  const [unit, length] = units.find(([, length]) => ms >= length) ?? units.at(-1);
  return `${Math.max(0, Math.floor(ms / length))} ${unit}`;
}

export const time = (unixMs) => new Date(unixMs).toLocaleString(undefined, { hour12: false });
