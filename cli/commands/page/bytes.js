// Keys and values are byte strings: one character per byte, as atob() returns them. They compare and slice like bytes
// and can be used as map keys.

// Keeps a byte order mark, so that editing a value does not remove it.
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** Encodes text as a UTF-8 byte string. */
export const bytesOf = (text) => {
  let bytes = "";
  for (const byte of new TextEncoder().encode(text)) bytes += String.fromCharCode(byte);
  return bytes;
};

/** Decodes a byte string as UTF-8; returns null for binary data. */
export const textOf = (bytes) => {
  // 30 times faster than Uint8Array.from(), which is noticeable at a megabyte.
  const array = new Uint8Array(bytes.length);
  for (let at = 0; at < bytes.length; at++) array[at] = bytes.charCodeAt(at);
  try {
    const text = decoder.decode(array);
    // Control characters other than whitespace indicate binary data.
    return /[\u0000-\u0008\u000e-\u001f\u007f]/.test(text) ? null : text;
  } catch {
    return null;
  }
};

/** Formats bytes for a single line, escaping binary data as \x00. */
export const shown = (bytes) => {
  const text = textOf(bytes);
  if (text !== null) return text.replace(/[\t\r\n]/g, (char) => JSON.stringify(char).slice(1, -1));
  return bytes.replace(/[^ -~]/g, (char) => `\\x${char.charCodeAt(0).toString(16).padStart(2, "0")}`);
};

/** Returns the range end for a prefix; "\0" means no upper bound, as in etcd. */
export const endOf = (prefix) => {
  for (let at = prefix.length - 1; at >= 0; at--) {
    const code = prefix.charCodeAt(at);
    if (code < 255) return prefix.slice(0, at) + String.fromCharCode(code + 1);
  }
  return "\0";
};

/** Percent-encodes bytes for the URL fragment; `fromPath` decodes them. */
export const toPath = (bytes) =>
  bytes.replace(/[^A-Za-z0-9/._~:@,;=+-]/g, (char) => `%${char.charCodeAt(0).toString(16).padStart(2, "0")}`);
export const fromPath = (path) =>
  // A typed URL may contain multi-byte characters.
  path.replace(/%([0-9a-f]{2})|[^%]+|%/gi, (part, hex) =>
    hex ? String.fromCharCode(parseInt(hex, 16)) : bytesOf(part),
  );

/** Formats 16 bytes per line, like hexdump -C. */
export const hexOf = (bytes) => {
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const line = bytes.slice(at, at + 16);
    const codes = Array.from(line, (char) => char.charCodeAt(0).toString(16).padStart(2, "0"));
    const hex = `${codes.slice(0, 8).join(" ")}  ${codes.slice(8).join(" ")}`;
    lines.push(`${at.toString(16).padStart(8, "0")}  ${hex.padEnd(50)}${line.replace(/[^ -~]/g, ".")}`);
  }
  return lines.join("\n");
};
