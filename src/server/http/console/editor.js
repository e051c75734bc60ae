// The controls that change data: a text box for any bytes, and a dialog that sends one write.

import { levelAdvice } from "./api.js";
import { bytesOf, bytesOfArray, escaped, formattedJson, isPlain, textOf, unescaped }
  from "./bytes.js";
import { h, notice, show, size } from "./dom.js";
import { downloadLink } from "./value.js";

const CHANGED = "condition_failed";
/** With more, a text box makes the browser stall at every keystroke. */
const BOX_BYTES_MAX = 256 * 1024;
/** No node stores a larger value. */
const FILE_BYTES_MAX = 16 * 1024 * 1024;

/**
 * A text box whose `read` returns bytes. Those that a text box would hide or alter, such as binary
 * data and carriage returns, are edited as escapes. With one row, it is for a name. Bytes that are
 * too many for the box are kept outside it, and can be downloaded and replaced by a file.
 */
export function editor(label, original = "", { rows = 1, id } = {}) {
  const isName = rows === 1;
  const box = h(isName ? "input" : "textarea",
    { id, rows: !isName && rows, "aria-label": label, spellcheck: "false", autocomplete: "off" });
  const escapes = h("input", { type: "checkbox", onchange: switchEscapes });
  const file = h("input", { type: "file", hidden: "", onchange: loadFile });
  const [hint, tools, content] =
    [h("small", { class: "hint" }), h("span", { class: "actions" }), h("div")];
  const link = (text, onclick) => h("button", { type: "button", class: "link", onclick }, text);
  const announce = () => content.dispatchEvent(new Event("input", { bubbles: true }));
  let large, wasJson;

  function fill(bytes) {
    large = bytes.length > BOX_BYTES_MAX ? bytes : null;
    const boxed = large ? "" : bytes;
    wasJson = !isName && isPlain(boxed) && formattedJson(textOf(boxed)) !== null;
    escapes.checked = !isPlain(boxed, isName);
    box.value = escapes.checked ? escaped(boxed, isName) : textOf(boxed);
    hint.textContent = "";
    show(tools, (large || !isName) && link("Load a file", () => file.click()),
      large ? [link("Clear", () => replaceWith("")), downloadLink(label, large)] : [
        wasJson && link("Format JSON", format),
        h("label", { title: "Write any byte as \\xNN, and a backslash as \\\\" },
          escapes, "Escapes (\\xNN)")]);
    show(content, !large ? box : h("p", { class: "empty large" },
      `${size(large.length)} is too much for a text box. To change the value, load a file.`));
  }

  function replaceWith(bytes) {
    fill(bytes);
    announce();
  }

  async function loadFile() {
    const [chosen] = file.files;
    try {
      expect(chosen.size <= FILE_BYTES_MAX, `a value has at most ${size(FILE_BYTES_MAX)}`);
      replaceWith(bytesOfArray(new Uint8Array(await chosen.arrayBuffer())));
    } catch (error) {
      hint.textContent = `the file is not loaded: ${error.message}`;
    }
    // Otherwise the same file could not be chosen again.
    file.value = "";
  }

  const parse = (text, hasEscapes) => {
    expect(text.isWellFormed(), "the text has an incomplete character");
    return hasEscapes ? unescaped(text) : bytesOf(text);
  };

  const read = (hasEscapes = escapes.checked) => large ?? parse(box.value, hasEscapes);

  function paste(event) {
    const text = event.clipboardData.getData("text/plain");
    if (text.length <= BOX_BYTES_MAX) return;
    event.preventDefault();
    const { value, selectionStart: start, selectionEnd: end } = box;
    try {
      replaceWith(parse(value.slice(0, start) + text + value.slice(end), escapes.checked));
    } catch (error) {
      hint.textContent = `the text is not pasted: ${error.message}`;
    }
  }

  function switchEscapes() {
    try {
      const bytes = read(!escapes.checked);
      if (!escapes.checked && !isPlain(bytes, isName)) throw new Error("these bytes need escapes");
      box.value = escapes.checked ? escaped(bytes, isName) : textOf(bytes);
      hint.textContent = "";
    } catch (error) {
      escapes.checked = !escapes.checked;
      hint.textContent = error.message;
    }
  }

  function format() {
    box.value = formattedJson(box.value) ?? box.value;
    box.dispatchEvent(new Event("input", { bubbles: true }));
  }

  function isChanged() {
    try {
      return read() !== original;
    } catch {
      return true;
    }
  }

  box.addEventListener("input", () => {
    const isBroken = wasJson && !escapes.checked && formattedJson(box.value) === null;
    hint.textContent = isBroken ? "no longer valid JSON" : "";
  });
  box.addEventListener("paste", paste);
  fill(original);
  const element = h("div", { class: "editor" },
    h("div", { class: "actions" }, h("b", {}, label), hint, tools), content, file);
  return { element, read, isChanged };
}

/** Ends a write of which nothing was applied, unless `isDone`. */
export function expect(isDone, why) {
  if (!isDone) throw new Error(why);
}

/** Ends a write as the node does when its condition fails, unless `isUnchanged`. */
export function expectUnchanged(isUnchanged) {
  if (!isUnchanged) throw Object.assign(new Error("the key has changed"), { code: CHANGED });
}

/** What to tell the user about a write that failed. */
export function failure(error) {
  const cause = error.code === CHANGED
    ? "The key has changed or expired since this page read it; reload the page"
    : `${error.message[0].toUpperCase()}${error.message.slice(1).replace(/\.$/, "")}`;
  const outcome = error.outcome === "unknown" && !error.wasRead
    ? "The change may have been applied; reload the page to see." : "Nothing was applied.";
  return notice("bad", `${cause}. ${outcome}${error.wasRead ? levelAdvice(error) : ""}`);
}

/**
 * Asks before a write. `write` runs on confirmation; if it fails, the dialog stays open with what
 * was typed. Until `isReady` holds, the dialog cannot be confirmed.
 */
export function ask(root, { title, body, verb, isDestructive, isReady = () => true, write }) {
  const [outcome, fields] = [h("div"), h("fieldset")];
  const confirm = h("button", { id: "confirm", class: isDestructive ? "danger" : "primary" }, verb);
  const cancel = h("button", { type: "button", onclick: () => dialog.close() }, "Cancel");
  const oninput = () => {
    confirm.disabled = !isReady();
  };
  async function onsubmit(event) {
    event.preventDefault();
    fields.disabled = true;
    try {
      await write();
      dialog.close();
    } catch (error) {
      show(outcome, failure(error));
    }
    fields.disabled = false;
  }
  show(fields, h("h2", {}, title), body, outcome, h("div", { class: "actions" }, cancel, confirm));
  // The outcome of a write in flight must still be seen.
  const oncancel = (event) => fields.disabled && event.preventDefault();
  const dialog = h("dialog", { "aria-label": title, oncancel, onclose: () => dialog.remove() },
    h("form", { onsubmit, oninput }, fields));
  oninput();
  root.append(dialog);
  dialog.showModal();
  dialog.querySelector("input:not([type=checkbox], [type=file]), textarea")?.focus();
}
