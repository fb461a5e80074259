// The user's place in a view. The URL keeps the search (`q`) and the filter (`only`), and each entry of the browser's history
// keeps its scroll position.

/** @type {Map<string, string>} The last parameters of each address. */
const remembered = new Map();
/** The key of the current history entry in sessionStorage. */
let entry = "";
/** @type {number | null} The position to scroll to as soon as the content is long enough. */
let target = null;

/** Splits the URL's fragment. */
export const current = () => {
  const [address, query = ""] = location.hash.split(/\?(?=(?:q|only)=)/);
  return { address, parameters: new URLSearchParams(query) };
};

/** @param {string} query */
const replace = (query) => {
  const { address } = current();
  const hash = query ? `${address}?${query}` : address;
  remembered.set(address, query);
  if (hash !== location.hash) history.replaceState(history.state, "", hash);
};

/**
 * @param {"q" | "only"} name
 * @param {string} value Empty removes the parameter.
 */
export const setParameter = (name, value) => {
  const { parameters } = current();
  if (value) parameters.set(name, value);
  else parameters.delete(name);
  replace(String(parameters));
};

/**
 * Call this after each navigation. Returns whether the history entry is new.
 * @param {boolean} isReturn Whether a link leads back to an address, which then gets its last parameters.
 */
export const arrive = (isReturn) => {
  const isNew = !history.state;
  if (isNew) history.replaceState(`muster-scroll ${Math.random()}`, "");
  entry = history.state;
  target = isNew ? null : Number(sessionStorage.getItem(entry));
  const { address, parameters } = current();
  if (isNew && isReturn && parameters.size === 0) replace(remembered.get(address) ?? "");
  return isNew;
};

/** Call this after each draw. */
export const restoreScroll = () => {
  if (target === null) return;
  scrollTo(0, target);
  if (Math.abs(scrollY - target) < 1) target = null;
};

// The browser would restore the position before the content has loaded.
history.scrollRestoration = "manual";
addEventListener("scroll", () => target === null && sessionStorage.setItem(entry, String(scrollY)));
for (const input of ["wheel", "pointerdown", "keydown"]) addEventListener(input, () => (target = null), { passive: true });
