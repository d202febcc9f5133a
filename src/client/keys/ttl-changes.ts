/**
 * The client's own `touch` and `persist`. A value ends with the first of its tags' markers (tags.ts), so these must last
 * as long as its new TTL. A value that shares its key with another version's (../namespaces/shapes.ts) has a lifetime
 * that is measured from the end of the key's TTL, so it must be stored alone to get the new one.
 */
import { copyBytes, decodeUtf8 } from '../../foundation/base/index.js';
import {
  decodeEntry,
  decodeShapes,
  EntryKind,
  hasEnvelope,
  type StoredEntry,
} from '../../foundation/cache-codec/index.js';
import type { Call, ReplyReader } from '../calls/call.js';
import { asOperation } from '../calls/call-errors.js';
import { sharedDeadlineIfGiven } from '../calls/multi-step.js';
import type { ClientDeps } from '../client-deps.js';
import type { CallOptions } from '../client-options.js';
import { encodeEntry } from '../value-forms.js';
import { compareAndSetCall, keepBytes, readWithMetaCall, touchCall, transactionCall } from './operations.js';
import { takeGenerations } from './tags.js';

/** Concurrent changes of the TTL conflict only until one of them has dropped the other shape. */
const ATTEMPTS_MAX = 4;

const readEnvelope: ReplyReader<StoredEntry | null> = ({ bytes, valueStart, valueEnd }) =>
  hasEnvelope(bytes.subarray(valueStart, valueEnd))
    ? decodeEntry(copyBytes(bytes, valueStart, valueEnd))
    : null;

/** Runs `change`, which is a `touchCall` or a `persistCall`. The value's envelope is read in the same round trip. */
export function changeTtl(
  deps: ClientDeps,
  operation: string,
  change: Call<boolean>,
  options: CallOptions | undefined,
): Promise<boolean> {
  const { runner } = deps;
  const remaining = sharedDeadlineIfGiven(deps, options);
  const read = readWithMetaCall(change.key, undefined, readEnvelope);
  read.envelopeOnly = true;
  // The read fails for a collection, which has no tags, and for a user who may only write.
  const reading = runner.start('tag', options, read).catch(() => null);
  return runner.start(operation, options, change).then(async (isChanged) => {
    if (!isChanged) return false;
    const before = await reading;
    if (!before?.value) return true;
    const { kind, staleMs, tags } = before.value;
    const finish = async (): Promise<boolean> => {
      const mayShareKey = kind <= EntryKind.nothing && staleMs > 0;
      if (
        mayShareKey &&
        !(await separateShape(deps, change.key, staleMs, before.ttlMs ?? Infinity, remaining))
      )
        return false;
      const value = { key: decodeUtf8(change.key), ttlMs: change.expiryMs || Infinity };
      await takeGenerations(
        deps,
        tags.map(({ name }) => name),
        value,
        remaining,
      );
      return true;
    };
    return asOperation(operation, options, finish());
  });
}

/**
 * Leaves only the shape without a version under a key whose TTL has just been changed. If that shape had expired, it
 * restores the TTL instead, and returns false. `staleMs` and `oldTtlMs` are from before the change.
 */
async function separateShape(
  { runner }: ClientDeps,
  key: Uint8Array,
  staleMs: number,
  oldTtlMs: number,
  options: CallOptions,
): Promise<boolean> {
  const hadExpired = oldTtlMs <= staleMs;
  for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
    const found = await runner.run('getEntry', options, () => readWithMetaCall(key, undefined, keepBytes));
    if (found === null || !hasEnvelope(found.value)) return true;
    const { value: bytes, version } = found;
    const own = decodeShapes(bytes, decodeEntry(bytes)).find((shape) => shape.version === '')?.entry;
    // There is no other shape, or a later write has set both lifetimes.
    if (own?.staleMs !== staleMs) return true;
    const { applied } = await runner.run<{ readonly applied: boolean }>('touch', options, () => {
      if (hadExpired) return transactionCall([{ key, version }], [touchCall(key, oldTtlMs)]);
      const alone = encodeEntry({ ...own, staleMs: 0, mayOmitEnvelope: own.codec === '' });
      return compareAndSetCall(key, version, alone, { keepTtl: true });
    });
    if (applied) break;
  }
  return !hadExpired;
}
