/**
 * Limits the memory that the leader reserves for a write to what its prefix has left. Otherwise writes that a full prefix is
 * going to refuse would evict other keys, or take the memory that other writes need.
 */
import { ByteReader, EMPTY_BYTES, ShortBytesError } from '../../base/index.js';
import { growth } from '../commands/growth.js';
import { skipToWrittenKey } from '../commands/key-places.js';
import { readKey, readOp } from '../commands/operands.js';
import type { ShardRules } from './shard-rules.js';

const reader = new ByteReader(EMPTY_BYTES);

/** Lowers `growth`, which `growthOf` has filled for the command `bytes[start, end)`, if the command writes one key. */
export function limitGrowth(rules: ShardRules, bytes: Uint8Array, start: number, end: number): void {
  try {
    if (!skipToWrittenKey(reader, readOp(reader.reset(bytes, start, end)))) return;
    for (let rule = rules.match(bytes, readKey(reader), reader.position); rule !== null; rule = rule.parent) {
      // These two can take more than they have left now: one evicts meanwhile, the other doesn't count every write yet.
      if (rule.evicts || rule.usage.isScanning) continue;
      growth.bytes = Math.min(growth.bytes, Math.max(0, rule.ceilingBytes - rule.usage.bytes));
    }
  } catch (error) {
    if (!(error instanceof ShortBytesError)) throw error;
  } finally {
    reader.reset(EMPTY_BYTES);
  }
}
