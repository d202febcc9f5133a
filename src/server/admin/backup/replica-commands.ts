/**
 * Runs backup and restore commands on a local replica. They bypass the gateway, which rejects clients during a restore.
 */
import { encodeRouteStatus } from '../../../shard/kv/index.js';
import { Tag } from '../../../shard/protocol/index.js';
import {
  ByteReader,
  ByteWriter,
  Consistency,
  reasonFromNumber,
  type ErrorReason,
} from '../../../foundation/base/index.js';
import { ADMIN_QUEUE, readFlags, type CommandSink, type Replica } from '../../../replication/group/index.js';
import type { ControlFailure, Timers } from '../../../foundation/ports/index.js';

const REJECTIONS: Partial<Record<ErrorReason, string>> = {
  OUT_OF_MEMORY: 'is out of memory',
  SHARD_FULL: 'has reached its size limit',
  MEMORY_SHARE_EXCEEDED: 'has too small a share of the memory',
  LOW_MEMORY: 'has a node that is near its memory limit',
  TOO_LARGE: "doesn't have enough memory for these keys",
};

/** `result` is valid only during the call. */
type Done = (failure: ControlFailure | null, result: ByteReader | null) => void;

/**
 * Calls `done` once the replica has applied every previously acknowledged write. Never calls it in the middle of
 * applying an entry.
 */
export function catchUp(
  replica: Replica,
  timers: Timers,
  done: (failure: ControlFailure | null) => void,
): void {
  const w = new ByteWriter(8);
  // This read has no key, so it never waits for a lock.
  encodeRouteStatus(w);
  const sink: CommandSink = {
    ...sinkFor(replica, (failure) => timers.soon(() => done(failure))),
    onResult: () => timers.soon(() => done(null)),
  };
  replica.submitRead(w.buffer, 0, w.length, sink, 0, readFlags(Consistency.quorum));
}

export function write(replica: Replica, command: ByteWriter, done: Done): void {
  replica.submitWrite(command.buffer, 0, command.length, sinkFor(replica, done), 0, 0, ADMIN_QUEUE);
}

function sinkFor({ group }: Replica, done: Done): CommandSink {
  return {
    onResult: (_token, bytes, start, end) => {
      if (bytes[start] !== Tag.failed) return done(null, new ByteReader(bytes, start, end));
      const r = new ByteReader(bytes, start + 1, end);
      done({ code: reasonFromNumber(r.u8()), message: `shard ${group}: ${r.string16()}` }, null);
    },
    onRejected: (_token, code) =>
      done({ code, message: `shard ${group} ${REJECTIONS[code] ?? 'rejected the command'}` }, null),
  };
}
