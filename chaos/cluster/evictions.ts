/**
 * Reads the evictions that the nodes recorded during a chaos run (chaos/preload/eviction-notes.ts). A key that no
 * client deleted may only be missing if there is such a record.
 */
import { existsSync, readFileSync } from 'node:fs';

import type { Edit } from '../processes/edited-build.js';
import type { Eviction } from '../history/evictions.js';

/** Makes a server report what it is about to evict. */
export const RECORD_EVICTIONS: Edit = {
  file: 'shard/kv/requests/internal-commands.js',
  from: 'if (goesToDisk()) {',
  to: "if (kind === 'evict' && !goesToDisk()) globalThis.noteEviction(state);\n      if (goesToDisk()) {",
};

/** One line in a node's eviction file. */
export interface NotedEviction {
  readonly key: string;
  readonly version: number;
  readonly value: string;
  /** The machine's monotonic time. It is a string because it is too large for a JSON number. */
  readonly atNs: string;
}

export function evictionsPath(data: string): string {
  return `${data}.evictions`;
}

/** `beganNs` is the machine's monotonic time at the start of the history. */
export function readEvictions(dataDirectories: readonly string[], beganNs: bigint): Eviction[] {
  const files = dataDirectories.map(evictionsPath).filter((file) => existsSync(file));
  return firstNotes(
    files.map((file) => readFileSync(file, 'utf8')),
    beganNs,
  );
}

/**
 * Returns the first record of each eviction. There are duplicates, because every replica records the same evictions,
 * and records some again after a restart.
 */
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

/** Returns null for a partial line. Its node was killed while writing it, before the eviction happened. */
function parse(line: string): NotedEviction | null {
  if (!line.startsWith('{') || !line.endsWith('}')) return null;
  return JSON.parse(line) as NotedEviction;
}
