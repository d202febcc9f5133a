/** Runs commands of backups and restores at a replica of this node. They don't pass the gateway, which refuses clients during a restore. */
import { encodeRouteStatus, Tag } from '../../kv/index.js';
import { ByteReader, ByteWriter, Consistency, reasonFromNumber, type ErrorReason } from '../../base/index.js';
import { readFlags, type CommandSink, type Replica } from '../../group/index.js';
import type { ControlFailure, Timers } from '../../ports/index.js';

const REFUSALS: Partial<Record<ErrorReason, string>> = {
  OUT_OF_MEMORY: 'has no memory left',
  TOO_LARGE: 'has less memory than these keys need',
};

/** `result` is valid during the call. */
type Done = (failure: ControlFailure | null, result: ByteReader | null) => void;

/** Calls `done` once the replica has applied every write that was acknowledged before, and never while it applies an entry. */
export function catchUp(
  replica: Replica,
  timers: Timers,
  done: (failure: ControlFailure | null) => void,
): void {
  const w = new ByteWriter(8);
  // This read names no key, so it waits for no lock.
  encodeRouteStatus(w);
  const sink: CommandSink = {
    ...sinkFor(replica, (failure) => timers.soon(() => done(failure))),
    onResult: () => timers.soon(() => done(null)),
  };
  const consistency = replica.accepts ? Consistency.quorum : Consistency.follower;
  replica.submitRead(w.buffer, 0, w.length, sink, 0, readFlags(consistency));
}

export function write(replica: Replica, command: ByteWriter, done: Done): void {
  replica.submitWrite(command.buffer, 0, command.length, sinkFor(replica, done), 0);
}

function sinkFor({ group }: Replica, done: Done): CommandSink {
  return {
    onResult: (_token, bytes, start, end) => {
      if (bytes[start] !== Tag.failed) return done(null, new ByteReader(bytes, start, end));
      const r = new ByteReader(bytes, start + 1, end);
      done({ code: reasonFromNumber(r.u8()), message: `shard ${group}: ${r.string16()}` }, null);
    },
    onRefused: (_token, code) =>
      done({ code, message: `shard ${group} ${REFUSALS[code] ?? 'did not take the command'}` }, null),
  };
}
