// Keyboard shortcuts. The "Keyboard" dialog in index.html lists them.

const at = (id) => document.getElementById(id);
const [search, main] = [at("search"), at("main")];

/** Moves the focus by `by` rows, or to the first row if none has it. Returns false if there is no such row. */
const step = (by) => {
  const rows = [...main.querySelectorAll(".row")].filter((row) => row.checkVisibility());
  const now = rows.indexOf(document.activeElement);
  const next = now < 0 ? 0 : now + by;
  const target = next < 0 ? search : rows[next];
  target?.focus();
  return Boolean(target);
};

/** Installs the shortcuts. `leave` handles Escape. */
export const listen = (leave) => {
  document.addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]")) return;
    const isTyping = event.target.matches("input, textarea");
    const isArrow = event.key.startsWith("Arrow");
    const handler = {
      "/": () => search.focus(),
      "?": () => at("keyboard").showModal(),
      ArrowDown: () => step(1),
      ArrowUp: () => step(-1),
      Escape: leave,
    }[event.key];
    const tab = document.querySelectorAll("header nav a")[Number(event.key) - 1];
    const isShortcut = !isTyping || event.key === "Escape" || (event.target === search && isArrow);
    // Arrow keys scroll a focused value.
    if (!isShortcut || (event.target.matches("pre") && isArrow)) return;
    // They scroll the page if there is no row to move to.
    if (handler) {
      if (handler() !== false) event.preventDefault();
    } else if (tab) {
      tab.click();
    }
  });
  at("help").addEventListener("click", () => at("keyboard").showModal());
};
