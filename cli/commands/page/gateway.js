// Client for the store's JSON gateway (POST /v3/…), the page's source of keys, and for the page's report. The store
// authorizes each request as the current user.

// 10 s: longer than the store takes to report that it has no leader.
const TIMEOUT_MS = 10_000;
// 40 s: the store allows 30 s for the upload.
const REPORT_TIMEOUT_MS = 40_000;

/** An error response, or no response (status 0). */
export class RequestError extends Error {
  constructor(message, status = 0) {
    super(message.replace(/^etcdserver: /, ""));
    this.status = status;
  }

  /** Whether logging in, or logging in again, would fix the error. */
  get needsLogin() {
    // "CommonName": the gateway does not accept a client certificate as a login.
    return /user name is empty|invalid auth token|revision of auth store is old|CommonName of client/.test(this.message);
  }
}

const headers = new Headers({ "content-type": "application/json" });

/** Sets the token for all later requests; null removes it. */
export const setToken = (token) => {
  if (token) headers.set("authorization", token);
  else headers.delete("authorization");
};

const post = async (path, body, signal, more = {}) => {
  const all = new Headers(headers);
  for (const [name, value] of Object.entries(more)) all.set(name, value);
  let response;
  try {
    response = await fetch(path, { method: "POST", headers: all, body, signal, cache: "no-store" });
  } catch (error) {
    throw new RequestError(`no response (${error.message})`);
  }
  if (response.ok) return response;
  const text = await response.text();
  let message = text.trim() || response.statusText;
  try {
    const parsed = JSON.parse(text);
    message = parsed.message ?? parsed.error?.message ?? parsed.error ?? message;
  } catch {
    // A proxy's error page may not be JSON.
  }
  throw new RequestError(message, response.status);
};

/** Sends one unary request, without retries. */
export const call = (path, request = {}, more = {}) => exchange(`../v3/${path}`, request, TIMEOUT_MS, more);

/** Has the server judge keys; see report.js. */
export const judge = (question) => exchange("report", question, REPORT_TIMEOUT_MS);

/** Returns a member's metrics, or "" if they are not available. */
export const metrics = async (more) => {
  const options = { headers: { ...Object.fromEntries(headers), ...more }, signal: AbortSignal.timeout(TIMEOUT_MS) };
  return fetch("../metrics", options).then((response) => (response.ok ? response.text() : "")).catch(() => "");
};

const exchange = async (path, request, timeoutMs, more) => {
  const response = await post(path, JSON.stringify(request), AbortSignal.timeout(timeoutMs), more);
  try {
    return await response.json();
  } catch (error) {
    throw new RequestError(`incomplete response (${error.message})`);
  }
};

/** Sends requests on one stream and yields the responses until `signal` aborts. */
export async function* stream(path, requests, signal) {
  const response = await post(`../v3/${path}`, requests.map((request) => JSON.stringify(request)).join("\n"), signal);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let pieces = [];
  try {
    for (;;) {
      const { done, value } = await reader.read();
      if (done) return;
      const lines = value.split("\n");
      const last = lines.pop();
      if (lines.length > 0) {
        lines[0] = pieces.join("") + lines[0];
        pieces = [];
      }
      pieces.push(last);
      for (const line of lines) {
        if (!line) continue;
        const { result, error } = JSON.parse(line);
        if (error) throw new RequestError(error.message ?? "the store closed the stream", error.http_code ?? 500);
        yield result;
      }
    }
  } catch (error) {
    throw error instanceof RequestError ? error : new RequestError(`the stream was interrupted (${error.message})`);
  } finally {
    // Also runs when the caller stops iterating; the store would otherwise keep streaming.
    reader.cancel().catch(() => {});
  }
}

/** Decodes a key-value pair into byte strings and numbers. */
export const pairOf = (kv) => ({
  key: atob(kv.key ?? ""),
  value: atob(kv.value ?? ""),
  created: Number(kv.create_revision ?? 0),
  revision: Number(kv.mod_revision ?? 0),
  version: Number(kv.version ?? 0),
  lease: kv.lease && kv.lease !== "0" ? BigInt(kv.lease) : null,
});

/** Reads the range [key, end); an empty `end` reads a single key. */
export const range = async (key, end, options = {}) => {
  const request = { key: btoa(key || "\0"), ...options };
  if (end) request.range_end = btoa(end);
  const reply = await call("kv/range", request);
  return {
    revision: Number(reply.header?.revision ?? 0),
    cluster: reply.header?.cluster_id,
    pairs: (reply.kvs ?? []).map(pairOf),
    more: reply.more ?? false,
    count: Number(reply.count ?? 0),
  };
};
