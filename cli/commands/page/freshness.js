// Tracks the requests whose results are on the screen, so that old data never looks live.

// 10 s: a request that takes longer than this counts as failed until it is answered.
const SLOW_MS = 10_000;

/** @type {Map<string, { failure?: string }>} The latest request of each source. */
const requests = new Map();
let notify = () => {};

/** @param {() => void} listener */
export const onStale = (listener) => {
  notify = listener;
};

/** Why the screen is out of date, if it is. */
export const staleReason = () => [...requests.values()].find(({ failure }) => failure)?.failure;

/** @param {string} [source] A source whose data has left the screen; by default all. */
export const forget = (source) => {
  if (source) requests.delete(source);
  else requests.clear();
  notify();
};

/**
 * Runs a request. Its failure counts until a later request of the same source succeeds.
 * @template T
 * @param {string} source
 * @param {() => Promise<T>} work
 * @returns {Promise<T | undefined>} undefined after a failure
 */
export const attempt = async (source, work) => {
  const request = { ...requests.get(source) };
  requests.set(source, request);
  /** @param {string} [failure] */
  const settle = (failure) => {
    request.failure = failure;
    notify();
  };
  const timer = setTimeout(() => settle("no response yet"), SLOW_MS);
  try {
    const result = await work();
    settle();
    return result;
  } catch (error) {
    settle((error instanceof Error && error.message) || "the request failed");
    return undefined;
  } finally {
    clearTimeout(timer);
  }
};
