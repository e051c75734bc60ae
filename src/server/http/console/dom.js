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

/** Shows the content unless the element has the same, which keeps selections and tooltips alive. */
export function update(element, content) {
  if (!element.firstChild?.isEqualNode(content)) show(element, content);
}

export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/**
 * Shows a table that grows by a page at each click. `load` takes a cursor and a number of rows, and
 * returns rows and the next cursor, which is null at the end. `explain` turns its error into text.
 * The result tells whether the table `isEmpty`, and can `reload` the pages that it has. A reload
 * that fails keeps the rows, and returns its error.
 */
export async function paged(element, headings, nothing, load, explain = (error) => error.message) {
  const [list, footer] = [h("div"), h("div")];
  let shown = { rows: [], cursor: undefined, pages: 0 };
  let turn = Promise.resolve();
  // One reading at a time, so that a reload and a click cannot list a row twice.
  const inTurn = (work) => () => (turn = turn.then(work));

  async function read(from, pages) {
    const rows = [...from.rows];
    const wanted = rows.length + pages * PAGE_ROWS;
    const deadline = performance.now() + pages * READING_MS;
    let { cursor } = from;
    try {
      while (cursor !== null && rows.length < wanted && performance.now() < deadline) {
        const [found, next] = await load(cursor, Math.min(wanted - rows.length, PAGE_ROWS));
        rows.push(...found);
        cursor = next;
      }
    } catch (error) {
      return { rows, cursor, pages: from.pages, error };
    }
    return { rows, cursor, pages: from.pages + pages };
  }

  function drawRows() {
    const { rows, cursor, error } = shown;
    return rows.length > 0 ? table(headings, rows)
      : h("div", {}, !error && empty(cursor === null ? nothing : "Nothing has matched so far."));
  }

  function drawFooter(error) {
    const onclick = (event) => {
      event.target.disabled = true;
      more();
    };
    return h("div", {}, error && notice("bad", explain(error)), shown.cursor !== null
      && h("button", { class: "more", onclick }, error ? "Try again" : "Show more"));
  }

  const more = inTurn(async () => {
    shown = await read(shown, 1);
    show(list, drawRows());
    show(footer, drawFooter(shown.error));
  });
  const reload = inTurn(async () => {
    const fresh = await read({ rows: [], pages: 0 }, Math.max(shown.pages, 1));
    if (!fresh.error) {
      shown = fresh;
      update(list, drawRows());
    }
    update(footer, drawFooter(fresh.error));
    return fresh.error;
  });
  show(element, list, footer);
  await more();
  return { isEmpty: shown.rows.length === 0, reload };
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
