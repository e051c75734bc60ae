// Calls the node's HTTP API. Keys and values travel as base64, so that any bytes survive.

import { arrayOf } from "./bytes.js";

const TOKEN = "peerage-token";
const LEVEL = "peerage-level";
const TIMEOUT_MS = 15000;
/** A large body extends the timeout by the time that it takes at this rate. */
const SLOW_BYTES_PER_MS = 100;
/** The spaces, invisible characters and typographic quotes that come with a copied token. */
const AROUND_TOKEN = /^[\s\p{Cf}\p{Pi}\p{Pf}\u201a\u201e]+|[\s\p{Cf}\p{Pi}\p{Pf}]+$/gu;
/** The levels that never wait for a majority of a key's replicas. */
const WEAK_LEVELS = ["one", "sloppy", "local"];

function store(name, value) {
  if (value) sessionStorage.setItem(name, value);
  else sessionStorage.removeItem(name);
}

/** The token lasts as long as the tab, and is sent to this node only. */
export const setToken = (token) => store(TOKEN, token?.replace(AROUND_TOKEN, ""));

/** The consistency level lasts as long as the tab. Without one, each bucket's own applies. */
export const chooseLevel = (level) => store(LEVEL, level);

export const chosenLevel = () => sessionStorage.getItem(LEVEL);

/**
 * Whether a write that follows this read has a condition, which needs a majority. Otherwise it has
 * the read's context, so a write that arrives in between stays as a sibling.
 */
export const isConditional = (isOrdered, { linearizable, isDegraded }) =>
  isOrdered && (linearizable || !(isDegraded || WEAK_LEVELS.includes(chosenLevel())));

/** The sentence to add to an error if a weaker level may avoid it, with a space before it. */
export const levelAdvice = ({ code }) => (code === "unavailable" && chosenLevel() !== "available"
  ? ' The level "available" needs no majority.' : "");

function authorization() {
  const token = sessionStorage.getItem(TOKEN);
  // `fetch` would fail on such a header as it does when the node is down.
  if (token && /[^ -~]/.test(token)) {
    const message = "The token has a character that no token has. Copy it again as plain text.";
    throw Object.assign(new Error(message), { status: 401 });
  }
  return token && { Authorization: `Bearer ${token}` };
}

const unknown = (message, status) =>
  Object.assign(new Error(message), { status, outcome: "unknown" });

/**
 * Returns the `headers` and the JSON `body` of the node's response and whether it `isDegraded`, or
 * throws an error with the problem's `status`, `code` and `outcome`.
 */
async function call(path, parameters = {}, options = {}) {
  const headers = { ...options.headers, ...authorization() };
  const controller = new AbortController();
  let timer;
  function allowFor(bytes) {
    clearTimeout(timer);
    timer = setTimeout(() => controller.abort(), TIMEOUT_MS + bytes / SLOW_BYTES_PER_MS);
  }
  allowFor(options.body?.length ?? 0);
  const { signal } = controller;
  const given = Object.entries(parameters).filter(([, value]) => value != null);
  const url = `${path}?${new URLSearchParams(given)}`;
  const response = await fetch(url, { ...options, headers, signal }).catch(() => {
    throw unknown("this node does not answer");
  });
  const { ok, status } = response;
  allowFor(Number(response.headers.get("Content-Length")));
  const body = status === 204 ? {} : await response.json().catch(() => null);
  clearTimeout(timer);
  // A proxy's error or sign-in page does not say whether the node got the request.
  if (!(ok ? body : body?.detail && body.code)) {
    throw unknown(`the answer is incomplete or not from the node (status ${status})`, status);
  }
  if (!ok) {
    throw Object.assign(new Error(body.detail), { status, code: body.code, outcome: body.outcome });
  }
  const isDegraded = response.headers.has("Peerage-Degraded");
  if (isDegraded) dispatchEvent(new Event("degraded"));
  return { headers: response.headers, body, isDegraded };
}

export const get = async (path, parameters) => (await call(path, parameters)).body;

export const post = async (path, body) =>
  (await call(path, {}, { method: "POST", body: JSON.stringify(body) })).body;

/** The requests for one key, which is given as bytes. `get` and `run` cannot take a level. */
export function keyApi(bucket, key) {
  const path = `${encodeURIComponent(bucket)}/${encodeURIComponent(btoa(key))}`;
  const send = (route, parameters, options) =>
    call(`v1/${route}/${path}`, { ...parameters, encoding: "base64" }, options);
  // If the read before a write fails, the write is never sent.
  const read = (route, parameters) => send(route, parameters).then(
    ({ body, isDegraded }) => ({ ...body, isDegraded }),
    (error) => {
      throw Object.assign(error, { wasRead: true });
    });
  const level = chosenLevel();
  return {
    get: read,
    siblings: () => read("kv", { siblings: true, summarize: true, level }),
    put: (bytes, parameters, headers) =>
      send("kv", { ...parameters, level }, { method: "PUT", body: arrayOf(bytes), headers }),
    /** Returns whether the key had a value. */
    async delete(parameters, headers) {
      const response = await send("kv", { ...parameters, level }, { method: "DELETE", headers });
      return response.headers.get("Peerage-Deleted") === "true";
    },
    /** Runs a Redis command on the key, if the element has the value `old`. Returns its reply. */
    async run(command, words = [], { old, headers } = {}) {
      const edit = { command, arguments: words.map((word) => btoa(word)) };
      if (old !== undefined) edit.if_value = btoa(old);
      const response =
        await send("kv", {}, { method: "PATCH", body: JSON.stringify(edit), headers });
      return response.body.result;
    },
  };
}

export const keyLink = (bucket, key) => `#/key?${new URLSearchParams({ bucket, key: btoa(key) })}`;

export const keysLink = (bucket) => `#/keys?${new URLSearchParams({ bucket })}`;
