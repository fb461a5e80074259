// Formats values for display and compares them.

import { hexOf, textOf } from "./bytes.js";
import { diff } from "./diff.js";

// 128 KiB: a few thousand lines, compared within milliseconds.
const COMPARED_BYTES_MAX = 128 * 1024;

/** Returns the display text and a note on its format. `kept` is the displayed prefix of a long value. */
export const readable = (value, kept = value) => {
  const text = textOf(value);
  if (text === null) return { text: hexOf(kept), kind: "Binary value, shown in hexadecimal." };
  // Truncate by characters; truncating bytes could split one.
  if (kept !== value) return { text: text.slice(0, kept.length) };
  return isJson(text) ? { text: indentJson(text), kind: "JSON, formatted for display." } : { text };
};

/** Returns the result of diff(), or null if a value is too large. */
export const changes = (before, after) =>
  Math.max(before.length, after.length) > COMPARED_BYTES_MAX ? null : diff(readable(before).text, readable(after).text);

const isJson = (text) => {
  if (!/^\s*[[{]/.test(text)) return false;
  try {
    // trim() also removes a byte order mark.
    JSON.parse(text.trim());
    return true;
  } catch {
    return false;
  }
};

// Indents JSON textually, because a round trip through JSON.parse would round large numbers.
const indentJson = (text) => {
  let depth = 0;
  // At most 32 levels, or a small but deeply nested value would produce huge output.
  const line = () => `\n${"  ".repeat(Math.min(depth, 32))}`;
  return text.replace(/"(?:[^"\\]|\\.)*"|\s+|[[{]\s*[\]}]|[[\]{},:]/g, (part) => {
    if (part[0] === '"') return part;
    if (/^\s/.test(part)) return "";
    if (part.length > 1) return part[0] + part.at(-1);
    if (part === "{" || part === "[") {
      depth += 1;
      return part + line();
    }
    if (part === "}" || part === "]") {
      depth -= 1;
      return line() + part;
    }
    return part === "," ? part + line() : ": ";
  });
};
