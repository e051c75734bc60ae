// Calls the node's HTTP API. Keys and values travel as base64, so that any bytes survive.

const TOKEN = "peerage-token";
const TIMEOUT_MS = 15000;

/** The token lasts as long as the tab, and is sent to this node only. */
export function setToken(token) {
  if (token) sessionStorage.setItem(TOKEN, token);
  else sessionStorage.removeItem(TOKEN);
}

/** Returns the response, or throws an error with the problem's `status` and `code`. */
export async function call(path, parameters = {}, options = {}) {
  const token = sessionStorage.getItem(TOKEN);
  const headers = token ? { Authorization: `Bearer ${token}` } : {};
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  const url = `${path}?${new URLSearchParams(parameters)}`;
  const response = await fetch(url, { headers, signal, ...options }).catch(() => {
    throw new Error("this node does not answer");
  });
  if (response.ok) return response;
  const problem = await response.json().catch(() => ({ detail: response.statusText }));
  throw Object.assign(new Error(problem.detail), { status: response.status, code: problem.code });
}

export const get = async (path, parameters) => (await call(path, parameters)).json();

export const bytesOf = (base64) => Uint8Array.from(atob(base64), (it) => it.charCodeAt(0));

export const base64Of = (text) =>
  btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(""));

/** The bytes as text, or null if they are not UTF-8. */
export function textOf(bytes) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return null;
  }
}

const escaped = (code) => `\\x${code.toString(16).padStart(2, "0")}`;

/** The start of some bytes for display, with binary data and control characters escaped. */
export function printable(base64, limit = 4096) {
  const bytes = bytesOf(base64);
  const latin = (byte) => (byte < 0x7f ? String.fromCharCode(byte) : escaped(byte));
  const text = textOf(bytes) ?? Array.from(bytes.subarray(0, limit + 1), latin).join("");
  return (text.length > limit ? `${text.slice(0, limit)}\u2026` : text)
    .replace(/[\x00-\x08\x0b-\x1f\x7f]/g, (it) => escaped(it.charCodeAt(0)))
    .replace(/[\u202a-\u202e\u2066-\u2069]/g, (it) => `\\u${it.charCodeAt(0).toString(16)}`);
}

export const keyName = (key) => printable(key) || "(the empty key)";

export const keyLink = (bucket, key) => `#/key?${new URLSearchParams({ bucket, key })}`;
