// Calls the node's HTTP API. Keys and values travel as base64, so that any bytes survive.

import { arrayOf } from "./bytes.js";

const TOKEN = "peerage-token";
const TIMEOUT_MS = 15000;

/** The token lasts as long as the tab, and is sent to this node only. */
export function setToken(token) {
  if (token) sessionStorage.setItem(TOKEN, token);
  else sessionStorage.removeItem(TOKEN);
}

const unknown = (message, status) =>
  Object.assign(new Error(message), { status, outcome: "unknown" });

/**
 * Returns the `headers` and the JSON `body` of the node's response, or throws an error with the
 * problem's `status`, `code` and `outcome`.
 */
async function call(path, parameters = {}, options = {}) {
  const token = sessionStorage.getItem(TOKEN);
  const headers = { ...options.headers, ...(token && { Authorization: `Bearer ${token}` }) };
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  const given = Object.entries(parameters).filter(([, value]) => value != null);
  const url = `${path}?${new URLSearchParams(given)}`;
  const response = await fetch(url, { ...options, headers, signal }).catch(() => {
    throw unknown("this node does not answer");
  });
  const { ok, status } = response;
  const body = status === 204 ? {} : await response.json().catch(() => null);
  // A proxy's error or sign-in page does not say whether the node got the request.
  if (!(ok ? body : body?.detail && body.code)) {
    throw unknown(`the answer is incomplete or not from the node (status ${status})`, status);
  }
  if (!ok) {
    throw Object.assign(new Error(body.detail), { status, code: body.code, outcome: body.outcome });
  }
  if (response.headers.has("Peerage-Degraded")) dispatchEvent(new Event("degraded"));
  return { headers: response.headers, body };
}

export const get = async (path, parameters) => (await call(path, parameters)).body;

export const post = async (path, body) =>
  (await call(path, {}, { method: "POST", body: JSON.stringify(body) })).body;

/** The requests for one key, which is given as bytes. */
export function keyApi(bucket, key) {
  const path = `${encodeURIComponent(bucket)}/${encodeURIComponent(btoa(key))}`;
  const send = (route, parameters, options) =>
    call(`v1/${route}/${path}`, { ...parameters, encoding: "base64" }, options);
  // If the read before a write fails, the write is never sent.
  const read = (route, parameters) => send(route, parameters).then(({ body }) => body, (error) => {
    throw Object.assign(error, { wasRead: true });
  });
  return {
    get: read,
    siblings: () => read("kv", { siblings: true, summarize: true }),
    put: (bytes, parameters, headers) =>
      send("kv", parameters, { method: "PUT", body: arrayOf(bytes), headers }),
    /** Returns whether the key had a value. */
    async delete(parameters, headers) {
      const response = await send("kv", parameters, { method: "DELETE", headers });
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
