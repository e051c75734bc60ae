// The dialog that creates a key of any type.

import { isConditional, keyApi, keyLink } from "./api.js";
import { h, show } from "./dom.js";
import { ask, editor, expect } from "./editor.js";
import { TYPES, newElement } from "./elements.js";

const STRING = {
  inputs: [["Value", 6]],
  add: ({ api, isOrdered, read }, [value], headers) => (isConditional(isOrdered, read)
    ? api.put(value, {}, headers) : api.put(value, { context: read.context })),
};

export function createKey(root, { bucket, isOrdered }) {
  const [name, boxes] = [editor("Key"), h("div")];
  const types = isOrdered ? ["string", ...Object.keys(TYPES)] : ["string", "hash", "set"];
  const type = h("select", { id: "type", "aria-label": "Type", onchange: showBoxes },
    types.map((it) => h("option", {}, it)));
  const kind = () => TYPES[type.value] ?? STRING;
  let element;
  function showBoxes() {
    element = newElement(kind());
    show(boxes, element.body);
  }
  async function write() {
    const [key, words] = [name.read(), element.read()];
    const api = keyApi(bucket, key);
    const read = await api.siblings();
    expect(read.values.length === 0, "this key exists already");
    await kind().add({ api, isOrdered, read }, words, isOrdered && { "If-None-Match": "*" });
    location.hash = keyLink(bucket, key);
  }
  showBoxes();
  ask(root, { title: `New key in ${bucket}`, verb: "Create", isReady: name.isChanged, write,
    body: [name.element, h("label", { class: "actions editor" }, h("b", {}, "Type"), type), boxes],
  });
}
