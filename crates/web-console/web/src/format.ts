/** Durations and quantities as kubectl prints them. */

const SECONDS: Record<string, number> = { y: 31_536_000, d: 86_400, h: 3600, m: 60, s: 1 };
const SUFFIXES: Record<string, number> = {
  "": 1,
  n: 1e-9,
  u: 1e-6,
  m: 1e-3,
  k: 1e3,
  M: 1e6,
  G: 1e9,
  T: 1e12,
  P: 1e15,
  E: 1e18,
  Ki: 2 ** 10,
  Mi: 2 ** 20,
  Gi: 2 ** 30,
  Ti: 2 ** 40,
  Pi: 2 ** 50,
  Ei: 2 ** 60,
};

export function formatAge(milliseconds: number): string {
  const seconds = Math.max(0, milliseconds / 1000);
  const [unit, size] = Object.entries(SECONDS).find(([, size]) => seconds >= 2 * size) ?? ["s", 1];
  return `${Math.floor(seconds / size)}${unit}`;
}

/** Seconds, or NaN. */
export function parseAge(text: string): number {
  if (!/^(\d+[ydhms])+$/.test(text)) return NaN;
  return sum(
    [...text.matchAll(/(\d+)(\w)/g)].map(([, count, unit = ""]) => Number(count) * (SECONDS[unit] ?? 0)),
  );
}

/** Base units, or NaN. */
export function parseQuantity(text = "0"): number {
  const [, number, suffix = ""] = /^([+-]?[\d.]+(?:[eE][+-]?\d+)?)([a-zA-Z]*)$/.exec(text) ?? [];
  return Number(number) * (SUFFIXES[suffix] ?? NaN);
}

export function formatCpu(cores: number): string {
  return cores >= 1 ? String(round(cores, 2)) : `${round(cores * 1000, cores < 0.01 ? 1 : 0)}m`;
}

export function formatMemory(bytes: number): string {
  return bytes >= 2 ** 30
    ? `${round(bytes / 2 ** 30, 1)}Gi`
    : `${round(bytes / 2 ** 20, bytes < 2 ** 24 ? 1 : 0)}Mi`;
}

export function formatTime(time: string | number): string {
  const date = new Date(time);
  const isToday = date.toDateString() === new Date().toDateString();
  const day = isToday ? "" : `${date.toDateString().slice(4, 10)} `;
  return day + date.toTimeString().slice(0, 8);
}

export function sum(numbers: number[]): number {
  return numbers.reduce((total, number) => total + number, 0);
}

/** Matches text that contains every word of the query, and no word that follows `!`. */
export function matcher(query: string): (text: string) => boolean {
  const words = query
    .toLowerCase()
    .split(/\s+/)
    .filter((word) => word && word !== "!");
  return (text) => {
    const lower = text.toLowerCase();
    return words.every((word) =>
      word.startsWith("!") ? !lower.includes(word.slice(1)) : lower.includes(word),
    );
  };
}

function round(number: number, digits: number): number {
  return Number(number.toFixed(digits));
}
