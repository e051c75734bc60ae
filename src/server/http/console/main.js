// Signs the user in, and shows the page that the address names.

import { chooseLevel, chosenLevel, get, setToken } from "./api.js";
import { changesPage } from "./changes.js";
import { card, h, notice, show } from "./dom.js";
import { keyPage } from "./key.js";
import { conflictsPage, keysPage } from "./keys.js";
import { overviewPage } from "./overview.js";

const PAGES = new Map([["keys", keysPage], ["conflicts", conflictsPage], ["key", keyPage],
  ["changes", changesPage]]);
const RETRY_MS = 2000;
/** The buckets of the Redis databases, which exist without being created. */
const DATABASES = Array.from({ length: 16 }, (_, number) => (number ? `db${number}` : "default"));

const [main, bucketBox, levelBox, queryBox, signOut] =
  ["page", "bucket", "level", "query", "sign-out"].map((id) => document.getElementById(id));

function address() {
  const [name, query] = location.hash.slice(2).split("?");
  return [name, new URLSearchParams(query)];
}

function go(name, parameters) {
  const hash = `#/${name}?${new URLSearchParams(parameters)}`;
  if (hash === location.hash) route();
  else location.hash = hash;
}

/** Each visit draws into an element of its own, so a late answer cannot touch the next page. */
async function route() {
  const [name, parameters] = address();
  const root = h("div", { class: "page" });
  show(main, root);
  levelBox.value = chosenLevel() ?? "";
  for (const link of document.querySelectorAll("nav a")) {
    link.classList.toggle("current", link.dataset.page === (name === "key" ? "keys" : name));
  }
  try {
    const { tokens, role, scope } = await get("v1/access");
    signOut.hidden = !(tokens && role);
    document.querySelector("nav a").hidden = Boolean(scope);
    if (!role) return signIn(root);
    if (scope?.buckets.length === 0) {
      return show(root, notice("warn", `This token has no keys; it is limited to ${scope.text}.`));
    }
    // The first page describes the whole cluster.
    if (scope && !PAGES.has(name)) return location.replace("#/keys");
    const { buckets } = await get("v1/buckets");
    const known = scope?.buckets ?? [...DATABASES, ...buckets.map((it) => it.name)];
    const bucket = parameters.get("bucket")
      ?? (known.includes(bucketBox.value) ? bucketBox.value : known[0]);
    const names = new Set([...known, bucket]);
    show(bucketBox, [...names].map((it) => h("option", {}, it)));
    bucketBox.value = bucket;
    if (name === "keys") queryBox.value = parameters.get("q") ?? "";
    const { search = "off", convergent } = buckets.find((it) => it.name === bucket) ?? {};
    const visit = { bucket, parameters, isIndexed: search !== "off", isOrdered: !convergent,
      isSemantic: search === "semantic", mayWrite: role !== "read", restart: route };
    await (PAGES.get(name) ?? overviewPage)(root, visit);
  } catch (error) {
    if (error.status === 401 || error.status === 429) return signIn(root, error.message);
    show(root, notice("bad", `This page cannot be shown: ${error.message}.`));
    if (error.outcome === "unknown" || error.status >= 500) {
      setTimeout(() => root.isConnected && route(), RETRY_MS);
    }
  }
}

function signIn(root, why) {
  setToken(null);
  show(bucketBox, h("option", {}, DATABASES[0]));
  const input = h("input",
    { id: "token", type: "password", autocomplete: "off", "aria-label": "Token", required: "" });
  const onsubmit = (event) => {
    event.preventDefault();
    setToken(input.value);
    route();
  };
  root.classList.add("narrow");
  show(root, card("Sign in", null,
    h("p", {}, "This node requires a token from ", h("code", {}, "peerage token create"), "."),
    why && notice("bad", why),
    h("form", { class: "actions", onsubmit },
      input, h("button", { class: "primary" }, "Sign in"))));
  input.focus();
}

document.getElementById("search").addEventListener("submit", (event) => {
  event.preventDefault();
  go("keys", { bucket: bucketBox.value, q: queryBox.value });
});
bucketBox.addEventListener("change", () => {
  const [name] = address();
  go(["conflicts", "changes"].includes(name) ? name : "keys", { bucket: bucketBox.value });
});
levelBox.addEventListener("change", () => {
  chooseLevel(levelBox.value);
  route();
});
signOut.addEventListener("click", () => {
  setToken(null);
  route();
});
addEventListener("degraded", () => {
  if (main.querySelector("#degraded")) return;
  main.prepend(h("div", { id: "degraded" }, notice("warn",
    "This node has answered without a majority, so keys and recent changes may be missing.")));
});
addEventListener("hashchange", route);
route();
