// Converts between bytes and what the user sees and types. Bytes are held as `atob` returns them:
// a string with one character from 0 to 255 for each.

const NAMED = new Map([["\n", "\\n"], ["\r", "\\r"], ["\t", "\\t"], ["\\", "\\\\"]]);
const UNNAMED = new Map([...NAMED].map(([character, name]) => [name, character]));
/** Control characters other than tab and line feed, and those that reorder text. */
const CONTROLS = /[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]/gu;
/** What would make two names look alike. */
const INVISIBLE = /^ | $|(?! )[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}]/gu;
/** Deeper JSON is shown as it is, because its indentation would grow quadratically. */
const JSON_DEPTH_MAX = 40;

export const arrayOf = (bytes) => Uint8Array.from(bytes, (it) => it.charCodeAt(0));

export const bytesOf = (text) =>
  Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join("");

/** The bytes as text, or null if they are not UTF-8. */
export function textOf(bytes) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(arrayOf(bytes));
  } catch {
    return null;
  }
}

const hex = (byte) => `\\x${byte.charCodeAt(0).toString(16).padStart(2, "0")}`;

const escapeOf = (character) => NAMED.get(character) ?? bytesOf(character).replace(/[^]/g, hex);

/** Text from which `unescaped` gets the same bytes. In a name, all that is invisible is escaped. */
export function escaped(bytes, isName) {
  const doubled = bytes.replaceAll("\\", "\\\\");
  const text = textOf(doubled)
    ?? doubled.replace(/[\t\n\x80-\xff]/g, (it) => NAMED.get(it) ?? hex(it));
  return text.replace(isName ? INVISIBLE : CONTROLS, escapeOf);
}

export function unescaped(text) {
  return bytesOf(text).replace(/\\(x[0-9a-fA-F]{2}|[^]?)/g, (whole, rest) => {
    if (rest.length === 3) return String.fromCharCode(parseInt(rest.slice(1), 16));
    if (UNNAMED.has(whole)) return UNNAMED.get(whole);
    throw new Error("a backslash must begin \\xNN, \\n, \\r, \\t or \\\\");
  });
}

/** Whether a text box shows all of the bytes, and gives them back unchanged. */
export const isPlain = (bytes, isName) =>
  textOf(bytes)?.search(isName ? INVISIBLE : CONTROLS) === -1;

export const clipped = (text, limit) =>
  (text.length > limit ? `${text.slice(0, limit)}\u2026` : text);

/** The start of a value for display. */
export const printable = (bytes, limit) =>
  clipped(isPlain(bytes) ? textOf(bytes) : escaped(bytes), limit);

export const keyName = (bytes) => escaped(bytes, true) || "(the empty key)";

/** An object or array with indentation, or null. Numbers and escapes stay as they are written. */
export function formattedJson(text) {
  if (!/^\s*[[{]/.test(text)) return null;
  try {
    JSON.parse(text);
  } catch {
    return null;
  }
  let [depth, deepest] = [0, 0];
  const line = () => `\n${"  ".repeat(Math.min(depth, JSON_DEPTH_MAX))}`;
  const tokens = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[[\]{},:]|\s+/g;
  const formatted = text.replace(tokens, (token) => {
    if (token === "{" || token === "[") {
      deepest = Math.max(deepest, ++depth);
      return token + line();
    }
    if (token === "}" || token === "]") {
      depth--;
      return line() + token;
    }
    if (token === ",") return token + line();
    if (token === ":") return ": ";
    return token.startsWith('"') ? token : token.replace(/\s/g, "");
  });
  return deepest > JSON_DEPTH_MAX ? null : formatted;
}
