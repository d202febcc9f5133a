/** Keeps commands out of a shard's log until every node can apply them. */
import { ByteWriter, ENTRY_HEADER_BYTES, readU32 } from '../../foundation/base/index.js';
import { versionErrorOf } from '../../shard/kv/index.js';
import { putError } from '../../shard/protocol/index.js';
import { endBatch, pickBatch, type CommandSink, type WriteBatch } from '../group/index.js';

/** Fails the commands that require a newer cluster version, and returns the batch without them. */
export function withoutNewerCommands(batch: WriteBatch, clusterVersion: number): WriteBatch {
  let rejected: number[] | null = null;
  let end = ENTRY_HEADER_BYTES;
  for (let i = 0; i < batch.count; i++) {
    const start = end + 4;
    end = start + readU32(batch.data, end);
    const error = versionErrorOf(batch.data, start, end, clusterVersion);
    if (error === null) continue;
    (rejected ??= []).push(i);
    const result = new ByteWriter(8);
    putError(result, error);
    (batch.sinks[i] as CommandSink).onResult(batch.tokens[i] as number, result.buffer, 0, result.length);
  }
  if (rejected === null) return batch;
  const rest = pickBatch(batch, 0, ENTRY_HEADER_BYTES, batch.count, rejected);
  endBatch(batch);
  return { ...rest, reservation: batch.reservation };
}
