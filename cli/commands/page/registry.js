// The URLs of the registry's entries, and its records (layouts `native` and `registrator`) as the journal compares them.
// docs/reference/registrator.md describes the layouts.

import { bytesOf, shown, textOf, toPath } from "./bytes.js";

/** The default prefix of the records. */
export const REGISTRY = "/services/";

/** The URL of the list `routes` or `services`. */
export const toList = (section, prefix) => `#/${section}${prefix === REGISTRY ? "" : `/${toPath(prefix)}`}`;

/** The URL of one `route` or `service`. */
export const toEntry = (section, prefix, name) => `${toList(section, prefix)}/${toPath(bytesOf(name))}`;

export const toHost = (name) => toEntry("host", REGISTRY, name);

export const json = (bytes) => {
  const text = textOf(bytes);
  if (!text?.startsWith("{")) return null;
  try {
    return JSON.parse(text);
  } catch {
    return null;
  }
};

const parts = (names, value) => Object.fromEntries(names.split(" ").map((name) => [name, value]));

// The fields that the page reads, with their defaults.
const RECORD = {
  ...parts("name instance address node updated_at", ""),
  port: 0,
  state: "up",
  container: parts("name image started_at", ""),
};

/** Coerces untrusted JSON to the shape of `form`. An invalid field gets its default; an invalid object becomes null. */
export const coerce = (form, input) => {
  if (Array.isArray(form)) {
    const items = Array.isArray(input) ? input : [];
    return items.filter((item) => item && typeof item === typeof form[0]).map((item) => coerce(form[0], item));
  }
  if (typeof form !== "object") return typeof input === typeof form ? input : form;
  if (input === null || typeof input !== "object") return null;
  const known = Object.entries(form).map(([name, part]) => [name, coerce(part, input[name])]);
  return { ...input, ...Object.fromEntries(known) };
};

// The address and the port of `10.0.0.5:80` or `[::1]:80`.
const ADDRESS = /^(?:[\d.]+|\[[\da-f:.]+\]):\d+$/i;

/** Parses a pair under `prefix` as an instance; returns null if it is not one. */
export const instanceOf = (prefix, { key, value }) => {
  const path = shown(key.slice(prefix.length));
  const cut = path.lastIndexOf("/");
  if (cut < 1) return null;
  const [service, id] = [path.slice(0, cut), path.slice(cut + 1)];
  const record = coerce(RECORD, json(value));
  if (record?.name === service && record.instance === id && record.address && record.port) {
    const host = record.address.includes(":") ? `[${record.address}]` : record.address;
    return { key, service, id, address: `${host}:${record.port}`, state: record.state, node: record.node, record };
  }
  return ADDRESS.test(value) ? { key, service, id, address: value, state: "up", record: null } : null;
};

// Fields that change with others, or that mean nothing to an operator. An update moves the priority by one.
const UNTOLD = new Set(["updated_at", "health", "container", "origin", "addresses"]);

/** Describes the changes between two instances: `up → draining`, `weight 100 → 50`. */
export const differences = (before, after) => {
  if (!before.record || !after.record)
    return before.address === after.address ? [] : [`${before.address} → ${after.address}`];
  const changes = [];
  for (const name of new Set([...Object.keys(before.record), ...Object.keys(after.record)])) {
    const [was, is] = [before.record[name], after.record[name]];
    if (name === "container" && was?.started_at !== is?.started_at) changes.push("restarted");
    if (UNTOLD.has(name) || (name === "priority" && Math.abs(is - was) === 1) || JSON.stringify(was) === JSON.stringify(is)) continue;
    if (name === "state") changes.unshift(`${was} → ${is}`);
    else if (typeof is === "object" || typeof was === "object") changes.push(name);
    else changes.push(`${name} ${was ?? "–"} → ${is ?? "–"}`);
  }
  return changes;
};
