/** Builds the requests of cross-shard transactions. A transaction is identified by its sequence number. */
import { appendCommand, ByteWriter } from '../../../../../src/foundation/base/index.js';
import {
  beginCommand,
  beginDecide,
  beginPrepare,
  beginWithRemoteKeys,
  encodeFinish,
  encodeForget,
  encodeResolveTransaction,
  isWriteOp,
  markAsBatch,
  Op,
} from '../../../../../src/shard/protocol/index.js';
import { encodeImportKey } from '../../../../../src/shard/kv/index.js';

function requestOf(begin: (w: ByteWriter) => void, part: readonly Uint8Array[] = []): Uint8Array {
  const w = new ByteWriter();
  begin(w);
  for (const request of part) appendCommand(w, request, 0, request.length);
  return w.take();
}

const idOf = (sequence: number): { coordinator: number; sequence: number } => ({ coordinator: 7, sequence });

export function asBatch(request: Uint8Array): Uint8Array {
  markAsBatch(request);
  return request;
}

export const step = {
  prepare: (sequence: number, part: readonly Uint8Array[], flags = 0): Uint8Array =>
    requestOf((w) => beginPrepare(w, { id: idOf(sequence), flags, mapVersion: 3 }, 9), part),
  decide: (sequence: number, part: readonly Uint8Array[], flags = 0): Uint8Array =>
    requestOf((w) => beginDecide(w, { id: idOf(sequence), flags, mapVersion: 3 }, [2, 5]), part),
  finish: (sequence: number, isCommitted = true): Uint8Array =>
    requestOf((w) => encodeFinish(w, idOf(sequence), isCommitted)),
  resolve: (sequence: number): Uint8Array => requestOf((w) => encodeResolveTransaction(w, idOf(sequence))),
  forget: (sequence: number): Uint8Array => requestOf((w) => encodeForget(w, [idOf(sequence)])),
  read: (part: readonly Uint8Array[]): Uint8Array => requestOf((w) => beginCommand(w, Op.readPart), part),
  validate: (stamp: Uint8Array): Uint8Array => Uint8Array.of(Op.validate, 0, 0, 0, ...stamp),
  /** The remote keys are strings without an expiry. Several requests form a batch. */
  withRemoteKeys(
    remoteKeys: Record<string, string>,
    ownKeys: readonly string[],
    request: Uint8Array,
    ...more: Uint8Array[]
  ): Uint8Array {
    const imports = Object.entries(remoteKeys).map(([key, value]) =>
      requestOf((w) =>
        encodeImportKey(w, 0, Buffer.from(key), Buffer.from(`\x01${'\0'.repeat(16)}${value}`)),
      ),
    );
    const keys = ownKeys.map((key) => ({ database: 0, bytes: Buffer.from(key) }));
    return requestOf((w) => {
      beginWithRemoteKeys(
        w,
        !isWriteOp(request[0] as number),
        requestOf(() => undefined, imports),
        keys,
      );
      if (more.length === 0) return w.bytes(request);
      markAsBatch(w.buffer);
      w.bytes(requestOf(() => undefined, [request, ...more]));
    });
  },
};
