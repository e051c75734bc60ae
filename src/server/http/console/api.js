// Calls the node's HTTP API. Keys and values travel as base64, so that any bytes survive.

import { arrayOf } from "./bytes.js";

const TOKEN = "peerage-token";
const TIMEOUT_MS = 15000;

/** The token lasts as long as the tab, and is sent to this node only. */
export function setToken(token) {
  if (token) sessionStorage.setItem(TOKEN, token);
  else sessionStorage.removeItem(TOKEN);
}

/** Returns the response, or throws an error with the problem's `status`, `code` and `outcome`. */
async function call(path, parameters = {}, options = {}) {
  const token = sessionStorage.getItem(TOKEN);
  const headers = { ...options.headers, ...(token && { Authorization: `Bearer ${token}` }) };
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  const given = Object.entries(parameters).filter(([, value]) => value != null);
  const url = `${path}?${new URLSearchParams(given)}`;
  const response = await fetch(url, { ...options, headers, signal }).catch(() => {
    throw Object.assign(new Error("this node does not answer"), { outcome: "unknown" });
  });
  if (response.ok) return response;
  // A proxy's error does not say whether the node got the request.
  const { detail, code, outcome } =
    await response.json().catch(() => ({ detail: response.statusText, outcome: "unknown" }));
  throw Object.assign(new Error(detail), { status: response.status, code, outcome });
}

export const get = async (path, parameters) => (await call(path, parameters)).json();

export const post = async (path, body) =>
  (await call(path, {}, { method: "POST", body: JSON.stringify(body) })).json();

/** The requests for one key, which is given as bytes. */
export function keyApi(bucket, key) {
  const path = `${encodeURIComponent(bucket)}/${encodeURIComponent(btoa(key))}`;
  const send = (route, parameters, options) =>
    call(`v1/${route}/${path}`, { ...parameters, encoding: "base64" }, options);
  return {
    get: async (route, parameters) => (await send(route, parameters)).json(),
    put: (bytes, parameters, headers) =>
      send("kv", parameters, { method: "PUT", body: arrayOf(bytes), headers }),
    delete: (headers) => send("kv", {}, { method: "DELETE", headers }),
    /** Runs a Redis command on the key, if the element has the value `old`. Returns its reply. */
    async run(command, words = [], old = undefined) {
      const edit = { command, arguments: words.map((word) => btoa(word)) };
      if (old !== undefined) edit.if_value = btoa(old);
      const response = await send("kv", {}, { method: "PATCH", body: JSON.stringify(edit) });
      return (await response.json()).result;
    },
  };
}

export const keyLink = (bucket, key) => `#/key?${new URLSearchParams({ bucket, key: btoa(key) })}`;

export const keysLink = (bucket) => `#/keys?${new URLSearchParams({ bucket })}`;
