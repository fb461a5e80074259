// Builds elements and patches the DOM in place, which preserves focus, selection and scroll position. Strings are never
// parsed as markup.

const SVG_TAGS = new Set(["svg", "path", "rect", "title"]);
// A key can have a megabyte.
const BREAKABLE_MAX = 2_000;

/** h("a.row", { href }, "text", child, …). Attributes are optional; null, undefined and false are skipped. */
export const h = (name, ...children) => {
  const attributes = children[0]?.constructor === Object ? children.shift() : {};
  const [tag, ...classes] = name.split(".");
  const element = SVG_TAGS.has(tag) ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
  if (classes.length > 0) element.setAttribute("class", classes.join(" "));
  for (const [attribute, value] of Object.entries(attributes)) {
    if ((value ?? false) !== false) element.setAttribute(attribute, value === true ? "" : value);
  }
  element.append(...real(children));
  return element;
};

const real = (children) => children.flat(Infinity).filter((child) => (child ?? false) !== false);

/** Lets long names wrap at their punctuation instead of inside a word. */
export const breakable = (text) =>
  text?.length < BREAKABLE_MAX ? text.split(/(?<=\S{3}[./_:@=])(?=\w{2})/).map((part, at) => [at > 0 && h("wbr"), part]) : text;

/** Builds a table header. */
export const columns = (...names) =>
  h(
    "thead",
    h(
      "tr",
      names.map((name) => h("th", { scope: "col" }, name)),
    ),
  );

/** Patches the children of `element` to match `children`. Nodes with a data-key keep their identity when moved. */
export const show = (element, ...children) => {
  changeChildren(element, h("div", children));
};

const keyOf = (node) => node.dataset?.key;

const changeChildren = (element, next) => {
  const nextKeys = new Set(Array.from(next.childNodes, keyOf));
  const keyed = new Map();
  for (const child of [...element.childNodes]) {
    if (!keyOf(child)) continue;
    // Remove obsolete nodes first so that their siblings need not move: a moved node loses focus.
    if (nextKeys.has(keyOf(child))) keyed.set(keyOf(child), child);
    else child.remove();
  }
  let at = element.firstChild;
  for (const child of [...next.childNodes]) {
    const key = keyOf(child);
    const known = key ? keyed.get(key) : at && !keyOf(at) ? at : null;
    if (!known || known.nodeName !== child.nodeName) {
      element.insertBefore(child, at);
      continue;
    }
    if (known === at) at = at.nextSibling;
    else element.insertBefore(known, at);
    change(known, child);
  }
  while (at) {
    const stale = at;
    at = at.nextSibling;
    stale.remove();
  }
};

const change = (node, next) => {
  if (node.nodeType === Node.TEXT_NODE) {
    if (node.data !== next.data) node.data = next.data;
    return;
  }
  for (const { name } of [...node.attributes]) if (!next.hasAttribute(name)) node.removeAttribute(name);
  for (const { name, value } of next.attributes) if (node.getAttribute(name) !== value) node.setAttribute(name, value);
  changeChildren(node, next);
};
