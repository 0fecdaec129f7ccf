// The token, the route and the theme.
import { Store } from "./store";

const TOKEN_KEY = "tidegate-token";
const THEME_KEY = "tidegate-theme";

/** `rejected` explains why the last token is no longer used. */
export const session = new Store<{ token: string | null; rejected?: string }>({
  token: sessionStorage.getItem(TOKEN_KEY),
});

export function signIn(token: string) {
  sessionStorage.setItem(TOKEN_KEY, token);
  session.set({ token });
}

export function signOut(rejected?: string) {
  sessionStorage.removeItem(TOKEN_KEY);
  session.set({ token: null, rejected });
}

export type Query = Record<string, string | number | undefined>;

/** Appends the parameters that are not empty. */
export function withQuery(path: string, query: Query): string {
  const set = Object.entries(query).filter(([, value]) => value);
  return set.length
    ? `${path}?${new URLSearchParams(set.map(([key, value]) => [key, String(value)])).toString()}`
    : path;
}

function readRoute() {
  if (location.hash.startsWith("#token=")) {
    const token = location.hash.slice("#token=".length);
    history.replaceState(null, "", "#/");
    signIn(token);
  }
  const [path = "", query] = location.hash.split("?");
  const [, view = "", name = ""] = path.split("/");
  return { view, name, query: new URLSearchParams(query) };
}

export const route = new Store(readRoute());
addEventListener("hashchange", () => route.set(readRoute()));

/** Keeps a view's filters in the address, without adding to the browser's history. */
export function setQuery(query: Query) {
  const all = { ...Object.fromEntries(route.value.query), ...query };
  history.replaceState(null, "", withQuery(location.hash.split("?")[0] || "#/", all));
  route.set(readRoute());
}

const prefersDark = matchMedia("(prefers-color-scheme: dark)");
const readTheme = () => localStorage.getItem(THEME_KEY) ?? (prefersDark.matches ? "dark" : "light");
const applyTheme = (name: string) => (document.documentElement.dataset.theme = name);

export const theme = new Store(readTheme());
applyTheme(theme.value);
theme.subscribe(applyTheme);
prefersDark.addEventListener("change", () => theme.set(readTheme()));

export function toggleTheme() {
  localStorage.setItem(THEME_KEY, theme.value === "dark" ? "light" : "dark");
  theme.set(readTheme());
}
