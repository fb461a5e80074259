// The logged-in user and the key ranges they may read and write. The token stays in this tab: in memory, and in
// sessionStorage to survive a reload.

import { endOf } from "./bytes.js";
import { call, setToken } from "./gateway.js";

const STORAGE_KEY = "muster-login";
// Sorts after every key, because keys are byte strings.
const LAST = "\uffff";

/**
 * `name` is null when logged out. `readable` and `writable` are ranges [key, end). `isKnown` is false while the
 * permissions need to be fetched.
 */
export const account = { name: null, readable: [], writable: [], isKnown: false };

/** The server's session.json. `muster ui` can query every member and may supply a login. */
export let session = {};

/** Restores this tab's login, or uses the user of `muster ui`, which has a fresh token or a certificate. */
export const begin = async () => {
  session = await (await fetch("session.json", { cache: "no-store" })).json();
  const { user: name, token } = session;
  const kept = JSON.parse(sessionStorage.getItem(STORAGE_KEY));
  if (kept && kept.name !== name) await adopt(kept);
  else if (token || name) await adopt({ name, token });
};

export const logIn = async (name, password) => {
  setToken(null);
  const { token } = await call("auth/authenticate", { name, password });
  sessionStorage.setItem(STORAGE_KEY, JSON.stringify({ name, token }));
  await adopt({ name, token });
};

export const logOut = () => {
  sessionStorage.removeItem(STORAGE_KEY);
  setToken(null);
  Object.assign(account, { name: null, readable: [], writable: [] });
};

const adopt = async ({ name, token }) => {
  setToken(token);
  Object.assign(account, { name, isKnown: false });
  await loadPermissions();
};

/** Fetches the user's permissions, unless they are known or already being fetched. */
export const loadPermissions = async () => {
  const { name } = account;
  if (name === null || account.isKnown) return;
  account.isKnown = true;
  try {
    const permissions = await permissionsOf(name);
    const ranges = (kind) =>
      permissions.filter(({ permType }) => (permType ?? "READ").includes(kind)).map(({ range }) => range);
    if (account.name === name) Object.assign(account, { readable: ranges("READ"), writable: ranges("WRITE") });
  } catch (error) {
    // A user who may not read their own roles is treated as read-only. Other errors are retried.
    account.isKnown = error.status === 403;
  }
};

const permissionsOf = async (name) => {
  const { roles = [] } = await call("auth/user/get", { name });
  if (roles.includes("root")) return [{ permType: "READWRITE", range: ["", LAST] }];
  const replies = await Promise.all(roles.map((role) => call("auth/role/get", { role })));
  const all = replies.flatMap(({ perm = [] }) => perm);
  return all.map(({ permType, key = "", range_end: end = "" }) => ({ permType, range: rangeOf(atob(key), atob(end)) }));
};

// As in etcd: an empty end means a single key, "\0" means no upper bound.
const rangeOf = (key, end) => [key, end === "" ? `${key}\0` : end === "\0" ? LAST : end];

export const mayWrite = (key) => account.writable.some(([from, end]) => key >= from && key < end);

/**
 * Returns the readable ranges under `prefix`, in etcd's format. If no such range is known, returns the whole prefix
 * and leaves the decision to the store.
 */
export const readableBelow = (prefix) => {
  const [, last] = rangeOf(prefix, endOf(prefix));
  const parts = [];
  for (const [from, end] of account.readable.toSorted(([a], [b]) => (a < b ? -1 : 1))) {
    const part = [from > prefix ? from : prefix, end < last ? end : last];
    const before = parts.at(-1);
    if (part[0] >= part[1]) continue;
    if (before && part[0] <= before[1]) before[1] = part[1] > before[1] ? part[1] : before[1];
    else parts.push(part);
  }
  if (parts.length === 0) parts.push([prefix, last]);
  return parts.map(([from, end]) => [from, end === LAST ? "\0" : end]);
};
