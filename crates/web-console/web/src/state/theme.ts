/** Light or dark: the system's preference, until the user picks one. */

export function restoreTheme(): void {
  document.documentElement.dataset.theme = localStorage.getItem("theme") ?? "";
}

export function toggleTheme(): void {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  localStorage.setItem("theme", (localStorage.getItem("theme") ?? system) === "dark" ? "light" : "dark");
  restoreTheme();
}
