// Shows a value of any size, one part at a time, and offers it as a file.

import { arrayOf, bytesOf, formattedJson, isPlain, partsOf, printable, textOf } from "./bytes.js";
import { h, show } from "./dom.js";

/** A browser takes seconds to lay out a few megabytes of text. */
const PART_BYTES = 65536;
const FORMATTED_BYTES_MAX = 1024 * 1024;
const FILE_NAME_CHARACTERS = 100;
/** How long the browser has to begin a download. */
const DOWNLOAD_MS = 60000;

/** A link that saves the bytes in a file, which is named after the bytes in `name`. */
export function downloadLink(name, bytes) {
  const file = printable(name, FILE_NAME_CHARACTERS).replace(/[^\p{L}\p{N}._-]+/gu, "_");
  function onclick(event) {
    event.preventDefault();
    // With another type, the browser might show stored markup as a page of this node.
    const blob = new Blob([arrayOf(bytes)], { type: "application/octet-stream" });
    const href = URL.createObjectURL(blob);
    h("a", { href, download: file || "value" }).click();
    setTimeout(() => URL.revokeObjectURL(href), DOWNLOAD_MS);
  }
  return h("a", { class: "download", href: location.hash, onclick }, "Download");
}

export function stringView(name, bytes) {
  const json = bytes.length <= FORMATTED_BYTES_MAX ? formattedJson(textOf(bytes) ?? "") : null;
  const view = h("div");
  // Formatting has removed any carriage returns, but not the controls within strings.
  const draw = (isFormatted) =>
    showPart(view, partsOf(isFormatted ? bytesOf(json) : bytes, PART_BYTES), 0);
  const onchange = (event) => draw(event.target.checked);
  draw(json !== null);
  return [view, h("div", { class: "actions option" },
    json !== null && h("label", {}, h("input", { type: "checkbox", checked: "", onchange }),
      "Show JSON formatted"),
    downloadLink(name, bytes))];
}

function showPart(view, parts, index) {
  const last = parts.length - 1;
  const button = (text, target) => h("button", { class: "link", disabled: target === index && "",
    onclick: () => showPart(view, parts, target) }, text);
  show(view, h("pre", {}, printable(parts[index])),
    !isPlain(parts[index])
      && h("small", {}, "Bytes that are not printable text are shown as escapes."),
    last > 0 && h("div", { class: "actions option parts" },
      button("First", 0), button("Previous", Math.max(index - 1, 0)),
      `Part ${index + 1} of ${parts.length}`,
      button("Next", Math.min(index + 1, last)), button("Last", last)));
}
