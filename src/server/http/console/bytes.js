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

/** Browsers limit the number of arguments of a call. */
const ARGUMENTS_MAX = 8192;
const CHARACTER_BYTES_MAX = 4;

export function arrayOf(bytes) {
  const array = new Uint8Array(bytes.length);
  for (let index = 0; index < bytes.length; index++) array[index] = bytes.charCodeAt(index);
  return array;
}

export function bytesOfArray(array) {
  const pieces = [];
  for (let start = 0; start < array.length; start += ARGUMENTS_MAX) {
    pieces.push(String.fromCharCode.apply(null, array.subarray(start, start + ARGUMENTS_MAX)));
  }
  return pieces.join("");
}

export const bytesOf = (text) => bytesOfArray(new TextEncoder().encode(text));

/** The first offset from `offset` on that is not within a UTF-8 character. */
function boundary(bytes, offset) {
  const following = bytes.slice(offset, offset + CHARACTER_BYTES_MAX - 1);
  return offset + following.match(/^[\x80-\xbf]*/)[0].length;
}

/** Divides the bytes into parts of about `length`, without dividing a character. */
export function partsOf(bytes, length) {
  const parts = [];
  let start = 0;
  do {
    const end = boundary(bytes, start + length);
    parts.push(bytes.slice(start, end));
    start = end;
  } while (start < bytes.length);
  return parts;
}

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

const clipped = (text, limit) => (text.length > limit ? `${text.slice(0, limit)}\u2026` : text);

/** Enough bytes for more than `limit` characters. */
const head = (bytes, limit) => bytes.slice(0, boundary(bytes, (limit + 1) * CHARACTER_BYTES_MAX));

/** The start of a value for display. Its cost does not depend on the rest. */
export function printable(bytes, limit = Infinity) {
  const start = head(bytes, limit);
  return clipped(isPlain(start) ? textOf(start) : escaped(start), limit);
}

/** The start of the name of a field or member for display. */
export const printableName = (bytes, limit) => clipped(escaped(head(bytes, limit), true), limit);

/** The start of a value in base64, on one line. */
export function excerpt(base64, limit) {
  // Four digits of base64 hold three bytes, so these hold more than `head` takes.
  const start = atob(base64.slice(0, 4 * (limit + 1) * CHARACTER_BYTES_MAX));
  return printable(start, limit).replace(/\s+/g, " ");
}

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
