// Formats numbers, sizes and times as the command line does, and matches search queries.

export const number = (value) => Number(value).toLocaleString("en");

export const plural = (count, one) => `${number(count)} ${one}${Number(count) === 1 ? "" : "s"}`;

/** At most one decimal. Only zero is shown as 0. */
export const rounded = (value) => (value > 0 && value < 0.1 ? "<0.1" : number(value.toFixed(1)));

export const milliseconds = (ms) => {
  if (ms === null) return "–";
  return ms < 1000 ? `${ms || "<1"} ms` : `${rounded(ms / 1000)} s`;
};

export const size = (bytes) => {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let at = 0;
  let value = Number(bytes);
  while (value >= 1024 && at < units.length - 1) {
    value /= 1024;
    at += 1;
  }
  return `${at === 0 || value >= 100 ? Math.round(value) : value.toFixed(1)} ${units[at]}`;
};

/** Whether `text` contains every word of `query`, ignoring case. */
export const holds = (text, query) => {
  const all = text.toLowerCase();
  return query
    .toLowerCase()
    .split(/\s+/)
    .every((word) => all.includes(word));
};

/** Whether the texts in a row of the report contain every word of `query`. A URL stands for its host. */
export const matches = (row, query) => {
  if (!query) return true;
  const all = textsOf(row).toLowerCase();
  return query
    .toLowerCase()
    .split(/\s+/)
    .every((word) => spellings(word).some((spelling) => all.includes(spelling)));
};

const spellings = (word) => {
  const host = /^https?:\/\/([^/:?#]+)/.exec(word)?.[1];
  return host ? [word, host, host.replace(/^[^.]+\./, "*.")] : [word];
};

const textsOf = (value) => {
  if (typeof value !== "object") return typeof value === "string" ? value : "";
  return Object.entries(value ?? {}).map(([name, part]) => (UNSEEN.has(name) ? "" : textsOf(part))).join("\n");
};

// The fields that are not drawn as text.
const UNSEEN = new Set(["tone", "key", "since", "time", "url"]);

/** Seconds in one unit: 90s, 15m, 30h, 5d. */
export const duration = (seconds) => {
  const total = Math.max(0, Math.floor(seconds));
  if (total < 120) return `${total}s`;
  if (total < 7200) return `${Math.floor(total / 60)}m`;
  if (total < 172800) return `${Math.floor(total / 3600)}h`;
  return `${Math.floor(total / 86400)}d`;
};

/** Time since an RFC 3339 timestamp; "" if it is invalid. */
export const age = (instant) => {
  const at = Date.parse(instant ?? "");
  return Number.isNaN(at) ? "" : duration((Date.now() - at) / 1000);
};

/** The time of day, with the date unless it is today. */
export const clock = (at) => {
  const time = at.toTimeString().slice(0, 8);
  if (at.toDateString() === new Date().toDateString()) return time;
  return `${at.getFullYear()}-${String(at.getMonth() + 1).padStart(2, "0")}-${String(at.getDate()).padStart(2, "0")} ${time}`;
};
