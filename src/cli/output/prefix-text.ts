/** The text of `quorate top --prefixes`. */
import type { PrefixesResponse, PrefixStats } from '../../foundation/ports/index.js';
import { lineOf } from '../../operations/bytes-text.js';
import { bytesText, count, durationText } from '../../operations/text.js';
import { alignColumns, silentNodeLines } from './tables.js';

/** Shows the `limit` largest prefixes, and adds up the rest. */
export function describePrefixes(reply: PrefixesResponse, limit: number): string[] {
  const { prefixes, isSampling, windowMs, missingShards, silentNodes } = reply;
  const total = sumOf(prefixes);
  const hasSaving = total.savedBytes > 0;
  const rowOf = (
    name: string,
    { memoryBytes, savedBytes, keys, reads, misses, evictedKeys }: Figures,
  ): string[] => [
    name,
    bytesText(memoryBytes),
    percentText(memoryBytes, total.memoryBytes),
    ...(hasSaving ? [savedBytes === 0 ? '-' : bytesText(savedBytes)] : []),
    String(keys),
    ...(isSampling ? [String(reads), percentText(reads - misses, reads), String(evictedKeys)] : []),
  ];
  const rest = prefixes.slice(limit);
  const rows = [
    [
      'prefix',
      'memory',
      'share',
      ...(hasSaving ? ['saved'] : []),
      'keys',
      ...(isSampling ? ['reads', 'hit rate', 'evicted'] : []),
    ],
    ...prefixes.slice(0, limit).map((row) => rowOf(nameOf(row), row)),
    ...(rest.length === 0 ? [] : [rowOf(`(${rest.length} more)`, sumOf(rest))]),
  ];
  const period = isSampling
    ? `reads and evictions in the last ${durationText(Math.max(1, windowMs))}`
    : "reads and evictions aren't measured, because keys.sampling is off";
  const saving = hasSaving ? `, and about ${bytesText(total.savedBytes)} saved by compression` : '';
  return [
    `about ${count(total.keys, 'key')} in ${bytesText(total.memoryBytes)} of memory${saving}; ${period}`,
    ...(prefixes.length === 0 ? [] : alignColumns(rows)),
    ...(missingShards === 0 ? [] : [`the keys of ${count(missingShards, 'shard')} couldn't be counted`]),
    ...silentNodeLines(silentNodes),
  ];
}

type Figures = Omit<PrefixStats, 'prefix' | 'isHidden'>;

function sumOf(rows: readonly Figures[]): Figures {
  const sum = (field: keyof Figures): number => rows.reduce((all, row) => all + row[field], 0);
  return {
    memoryBytes: sum('memoryBytes'),
    savedBytes: sum('savedBytes'),
    keys: sum('keys'),
    reads: sum('reads'),
    misses: sum('misses'),
    evictedKeys: sum('evictedKeys'),
  };
}

function nameOf({ prefix, isHidden }: PrefixStats): string {
  if (isHidden) return '(hidden)';
  return prefix.length === 0 ? '(other keys)' : `${lineOf(prefix)}*`;
}

function percentText(part: number, whole: number): string {
  return whole === 0 ? '-' : `${Math.round((100 * Math.max(0, part)) / whole)} %`;
}
