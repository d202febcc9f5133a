/** Tells the leader which writes need no memory because they replace a value that is at least as large. */
import { ByteReader, ShortBytesError } from '../../base/index.js';
import { skipToWrittenKey } from '../commands/key-places.js';
import { readKey, readOp, readValue } from '../commands/operands.js';
import { DATABASE_COUNT, databaseOf, Op } from '../encoding/command-encoding.js';
import type { ShardState } from '../state/shard-state.js';

/** For the command `bytes[start, end)`, by the applied state. A value on disk frees no memory, so it doesn't count. */
export function addsNothing(state: ShardState, bytes: Uint8Array, start: number, end: number): boolean {
  const reader = new ByteReader(bytes, start, end);
  try {
    const op = readOp(reader);
    const database = databaseOf(bytes, start);
    if ((op !== Op.set && op !== Op.cas && op !== Op.setIf) || database >= DATABASE_COUNT) return false;
    skipToWrittenKey(reader, op);
    const keyStart = readKey(reader);
    const keyEnd = reader.position;
    const valueStart = readValue(reader);
    state.select(database, true);
    if (!state.find(bytes, keyStart, keyEnd, state.timestampMs)) return false;
    const { found } = state;
    return !found.isCold && reader.position - valueStart <= found.valueEnd - found.valueStart;
  } catch (error) {
    if (error instanceof ShortBytesError) return false;
    throw error;
  }
}
