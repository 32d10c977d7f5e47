// Light or dark theme: that of the system, unless the user chooses one.

const KEY = "wattle-theme";
const THEMES = ["system", "light", "dark"];

export function current() {
  const chosen = localStorage.getItem(KEY) ?? "";
  return THEMES.includes(chosen) ? chosen : "system";
}

export function next() {
  localStorage.setItem(KEY, THEMES[(THEMES.indexOf(current()) + 1) % THEMES.length] ?? "system");
  apply();
}

export function apply() {
  document.documentElement.dataset["theme"] = current();
}
