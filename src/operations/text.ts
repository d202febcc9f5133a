/** Pure functions that format counts, sizes and durations. */
const UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];

/** `1 shard`, `3 shards`. */
export function count(amount: number, one: string, many = `${one}s`): string {
  return `${amount} ${amount === 1 ? one : many}`;
}

/** The meta group has id 0. */
export function shardName(id: number): string {
  return id === 0 ? 'meta' : String(id);
}

/** In the largest unit that gives at least 1: `45.2 MiB`. */
export function bytesText(bytes: number): string {
  const power = Math.min(UNITS.length - 1, Math.max(0, Math.floor(Math.log2(bytes || 1) / 10)));
  return `${(bytes / 1024 ** power).toFixed(power === 0 ? 0 : 1)} ${UNITS[power]}`;
}

/** Rounded up: `4 s`, `3 min`, `2 h 5 min`. */
export function durationText(ms: number): string {
  const seconds = Math.ceil(ms / 1000);
  const minutes = Math.ceil(seconds / 60);
  if (seconds < 100) return `${seconds} s`;
  return minutes < 60 ? `${minutes} min` : `${Math.floor(minutes / 60)} h ${minutes % 60} min`;
}

/** Ascending numbers as ranges: `1-4, 7`. */
export function rangesText(numbers: readonly number[]): string {
  const runs: [number, number][] = [];
  for (const number of numbers) {
    const last = runs.at(-1);
    if (last !== undefined && last[1] === number - 1) last[1] = number;
    else runs.push([number, number]);
  }
  return runs.map(([from, to]) => (from === to ? `${from}` : `${from}-${to}`)).join(', ');
}

/** Quotes the text as one shell word. */
export function shellWord(text: string): string {
  return /^[\w:./@%+=,-]+$/.test(text) ? text : `'${text.replaceAll("'", String.raw`'\''`)}'`;
}

export function rateText(bytes: number, elapsedMs: number): string {
  return `${bytesText(Math.round((bytes * 1000) / Math.max(1, elapsedMs)))}/s`;
}

/** `12 keys (3.0 KiB)`. */
export function keysText({ keys, bytes }: { readonly keys: number; readonly bytes: number }): string {
  return `${count(keys, 'key')} (${bytesText(bytes)})`;
}

/** In UTC with milliseconds, as accepted by `quorate restore --at`. */
export function timeText(wallMs: number): string {
  return new Date(wallMs).toISOString();
}
