/**
 * What the nodes of a chaos run evicted, as each noted it (chaos/preload/eviction-notes.ts). Without such a note no key may be
 * absent that a client did not delete.
 */
import { existsSync, readFileSync } from 'node:fs';

import type { Edit } from '../processes/edited-build.js';
import type { Eviction } from '../history/evictions.js';

/** Has a server tell what it is about to evict. */
export const TELL_EVICTIONS: Edit = {
  file: 'kv/requests/internal-commands.js',
  from: 'let removed = 0;',
  to: "let removed = 0;\n    if (kind === 'evict') globalThis.noteEvictions(context, count);",
};

/** A line of a node's notes. */
export interface NotedEviction {
  readonly key: string;
  readonly version: number;
  readonly value: string;
  /** Of the machine's monotonic clock, as text: too large for a number of JSON. */
  readonly atNs: string;
}

export function evictionsPath(data: string): string {
  return `${data}.evictions`;
}

/** `beganNs`: of the machine's monotonic clock when the history began. */
export function readEvictions(dataFolders: readonly string[], beganNs: bigint): Eviction[] {
  const files = dataFolders.map(evictionsPath).filter((file) => existsSync(file));
  return firstNotes(
    files.map((file) => readFileSync(file, 'utf8')),
    beganNs,
  );
}

/** Every replica notes the same evictions, and some again after a restart: the first note of each counts. */
export function firstNotes(texts: readonly string[], beganNs: bigint): Eviction[] {
  const found = new Map<string, Eviction>();
  for (const line of texts.flatMap((text) => text.split('\n'))) {
    const noted = parse(line);
    if (noted === null) continue;
    const { key, version, value } = noted;
    const atNs = Number(BigInt(noted.atNs) - beganNs);
    const name = `${version} ${key}`;
    if (atNs < (found.get(name)?.atNs ?? Infinity)) found.set(name, { key, value, atNs });
  }
  return [...found.values()];
}

/** Null for half a line, of a node that was killed while it wrote: it had not evicted anything yet. */
function parse(line: string): NotedEviction | null {
  if (!line.startsWith('{') || !line.endsWith('}')) return null;
  return JSON.parse(line) as NotedEviction;
}
