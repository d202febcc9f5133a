/** What the commands that look at the whole cluster print alike. */
import type { NodeId, WallMs } from '../../base/index.js';
import { lineOf } from '../../operations/bytes-text.js';

/** `2026-03-01T12:00:05Z` */
export function timeText(atMs: WallMs): string {
  const date = new Date(atMs);
  return Number.isNaN(date.getTime()) ? String(atMs) : date.toISOString().replace(/\.\d+Z$/, 'Z');
}

/** A cell of a table with text that a client has chosen. */
export function cellOf(text: string): string {
  return text === '' ? '-' : lineOf(text);
}

export function silenceLines(silentNodes: readonly NodeId[]): string[] {
  return silentNodes.length === 0 ? [] : [`! node ${silentNodes.join(', ')} gave no answer, and is left out`];
}
