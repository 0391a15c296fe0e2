// How data goes into a text area and back, byte for byte.
//
// A text area turns every line end into LF, hides a byte order mark, and cannot hold what is no UTF-8. So a
// leading mark and uniform CR LF are taken off and put back, and all that is still not plain text is escaped.

import { HIDDEN } from "/console/drawing.js";

const BOM = "\xef\xbb\xbf";

// Return the `text` to edit, `toBytes` for the edited text, and a `note` for the user.
export function formOf(data) {
  const raw = latin1(data);
  const bom = raw.startsWith(BOM) ? BOM : "";
  const hasCrLf = raw.includes("\r\n") && !/(?<!\r)\n/.test(raw);
  const rest = hasCrLf ? raw.slice(bom.length).replaceAll("\r\n", "\n") : raw.slice(bom.length);
  const text = decoded(rest);
  const isPlain = text !== null && text.search(HIDDEN) < 0;
  return {
    text: isPlain ? text : escaped(rest, text),
    toBytes: (edited) => toBytes(edited, { bom, hasCrLf, isEscaped: !isPlain }),
    note: [
      bom && "The data begins with a byte order mark, which is kept.",
      hasCrLf && "Lines end with CR LF, and are saved so.",
      !isPlain && "This data is not plain text. \\xNN stands for one byte, and \\\\ for a backslash.",
    ].filter(Boolean).join(" "),
  };
}

export function toBytes(text, { bom = "", hasCrLf, isEscaped }) {
  const typed = encoded(hasCrLf ? text.replaceAll("\n", "\r\n") : text);
  return bytesOf(bom + (isEscaped ? unescaped(typed) : typed));
}

// Here a `raw` string has one character for each byte.
const encoded = (text) => latin1(new TextEncoder().encode(text));

function decoded(raw) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytesOf(raw));
  } catch {
    return null;
  }
}

const inHex = (raw) => [...raw].map((byte) => `\\x${byte.charCodeAt(0).toString(16).padStart(2, "0")}`).join("");

const escaped = (raw, text) => (text === null
  ? raw.replaceAll("\\", "\\\\").replace(/[^\n -~]/g, inHex)
  : text.replaceAll("\\", "\\\\").replace(HIDDEN, (letter) => inHex(encoded(letter))));

const unescaped = (raw) => raw.replace(/\\(\\|x[0-9a-f]{2})?/gi, (_all, code) => {
  if (!code) throw new Error("the text has a lone backslash: write \\\\ for a backslash, or \\xNN for a byte");
  return code === "\\" ? code : String.fromCharCode(parseInt(code.slice(1), 16));
});

const latin1 = (data) => Array.from(data, (byte) => String.fromCharCode(byte)).join("");
const bytesOf = (raw) => Uint8Array.from(raw, (letter) => letter.charCodeAt(0));
export const toBase64 = (data) => btoa(latin1(data));
export const fromBase64 = (text) => bytesOf(atob(text));
