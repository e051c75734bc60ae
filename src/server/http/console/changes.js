// The live list of changes: the newest events of a bucket's change feed.

import { chosenLevel, keyLink, post } from "./api.js";
import { bytesOf, excerpt, keyName } from "./bytes.js";
import { badge, card, counted, empty, h, notice, show, sleep, table } from "./dom.js";

const ROWS_MAX = 200;
const PREVIEW_CHARACTERS = 120;
const WAIT_MS = 5000;
/** The pause between polls bounds the work that a busy bucket causes in the browser. */
const PAUSE_MS = 200;
const RETRY_MS = 2000;
const TONES = new Map([["set", "good"], ["delete", "bad"]]);

function row(bucket, { event, key, value, type, length }) {
  const start = [new Date().toLocaleTimeString(undefined, { hour12: false }),
    badge(TONES.get(event) ?? "warn", event)];
  if (event === "reset") return [...start, "", "", "Changes were missed; keys are listed again."];
  const link = h("a", { class: "key", href: keyLink(bucket, atob(key)) }, keyName(atob(key)));
  if (event !== "set") return [...start, link, "", ""];
  const preview = length === undefined
    ? excerpt(value, PREVIEW_CHARACTERS) : counted(length, "element");
  return [...start, link, h("small", {}, type ?? "string"),
    h("span", { class: "preview" }, preview)];
}

export async function changesPage(root, { bucket, parameters }) {
  const prefix = parameters.get("prefix") ?? "";
  const [status, list] = ["feed-status", "changes"].map((id) => h("div", { id }));
  const input = h("input", { id: "prefix", value: prefix, placeholder: "Key prefix",
    "aria-label": "Key prefix", autocomplete: "off", spellcheck: "false" });
  const onsubmit = (event) => {
    event.preventDefault();
    location.hash = `#/changes?${new URLSearchParams({ bucket, prefix: input.value })}`;
  };
  let isPaused = false;
  const onclick = (event) => {
    isPaused = !isPaused;
    show(event.target, isPaused ? "Resume" : "Pause");
  };
  show(root,
    h("div", { class: "title" }, h("h1", {}, `Changes in ${bucket}`),
      h("form", { class: "actions", onsubmit },
        input, h("button", {}, "Filter"),
        h("button", { id: "pause", type: "button", onclick }, "Pause"))),
    card("Live", `the newest ${ROWS_MAX} first; states in between may be skipped`, status, list));

  const options =
    { bucket, prefix: btoa(bytesOf(prefix)), level: chosenLevel(), encoding: "base64" };
  let [rows, cursor] = [[], undefined];
  for (; root.isConnected; await sleep(PAUSE_MS)) {
    if (isPaused) continue;
    try {
      const batch = await post("v1/changes", { ...options, cursor, wait_ms: cursor && WAIT_MS });
      // The cursor stays, so these events come again after the pause.
      if (isPaused && cursor) continue;
      if (batch.events.length > 0 || !cursor) {
        const added = batch.events.slice(-ROWS_MAX).map((event) => row(bucket, event));
        rows = [...added.reverse(), ...rows].slice(0, ROWS_MAX);
        show(list, rows.length === 0 ? empty("Waiting for changes.")
          : table(["Seen", "Event", "Key", "Type", "Value"], rows));
      }
      cursor = batch.cursor;
      const isBehind = batch.events.length === 0 && !batch.caught_up;
      show(status, isBehind && notice("warn", "Some partitions have not answered yet."));
    } catch (error) {
      if (error.status < 500) throw error;
      show(status, notice("warn", `Retrying: ${error.message}.`));
      await sleep(RETRY_MS);
    }
  }
}
