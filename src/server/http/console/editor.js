// The controls that change data: a text box for any bytes, and a dialog that sends one write.

import { bytesOf, escaped, formattedJson, isPlain, textOf, unescaped } from "./bytes.js";
import { h, notice, show } from "./dom.js";

const CHANGED = "condition_failed";

/**
 * A text box whose `read` returns bytes. Those that a text box would hide or alter, such as binary
 * data and carriage returns, are edited as escapes. With one row, it is for a name.
 */
export function editor(label, original = "", { rows = 1, id } = {}) {
  const isName = rows === 1;
  const box = h(isName ? "input" : "textarea",
    { id, rows: !isName && rows, "aria-label": label, spellcheck: "false", autocomplete: "off" });
  const escapes = h("input", { type: "checkbox", onchange: switchEscapes });
  const hint = h("small", { class: "hint" });
  const wasJson = !isName && isPlain(original) && formattedJson(textOf(original)) !== null;
  escapes.checked = !isPlain(original, isName);
  box.value = escapes.checked ? escaped(original, isName) : textOf(original);

  function read(hasEscapes = escapes.checked) {
    if (!box.value.isWellFormed()) throw new Error("the text has an incomplete character");
    return hasEscapes ? unescaped(box.value) : bytesOf(box.value);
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
  const element = h("div", { class: "editor" },
    h("div", { class: "actions" }, h("b", {}, label), hint,
      wasJson && h("button", { type: "button", class: "link", onclick: format }, "Format JSON"),
      h("label", { title: "Write any byte as \\xNN, and a backslash as \\\\" },
        escapes, "Escapes (\\xNN)")),
    box);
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
  return notice("bad", `${cause}. ${error.outcome === "unknown" && !error.wasRead
    ? "The change may have been applied; reload the page to see." : "Nothing was applied."}`);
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
  dialog.querySelector("input:not([type=checkbox]), textarea")?.focus();
}
