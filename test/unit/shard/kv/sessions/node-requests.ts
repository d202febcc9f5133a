/** Requests in a node's own session, and their results as bytes. */
import { copyBytes, EMPTY_BYTES } from '../../../../../src/foundation/base/index.js';
import { HeaderFlag, Op, type SessionFields } from '../../../../../src/shard/protocol/index.js';
import { cmd, encodeEntry, type KvDriver } from '../kv-driver.js';

export const RESOLVE = Uint8Array.of(Op.resolve, 0, 0, 0);

/** Wraps a command in session 77, unless `fields` specifies another session. */
export function ofNode(
  command: Uint8Array,
  sequence: number,
  fields: Partial<SessionFields> = {},
): Uint8Array {
  const request = cmd.inSession(command, { ...fields, sequence });
  request[1] = (request[1] as number) | HeaderFlag.nodeSession;
  return request;
}

export function resultOf(d: KvDriver, request: Uint8Array): Uint8Array {
  const entry = encodeEntry(d.nowMs, [request]);
  let result: Uint8Array = EMPTY_BYTES;
  d.kv.apply(d.log.push(entry), 1, entry, {
    onResult: (_position, bytes, start, end) => void (result = copyBytes(bytes, start, end)),
  });
  return result;
}
