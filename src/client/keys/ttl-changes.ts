/**
 * The client's own `touch` and `persist`. A value ends with the first of its tags' markers (tags.ts), so these must last
 * as long as its new TTL.
 */
import { copyBytes } from '../../foundation/base/index.js';
import { decodeEntry, hasEnvelope } from '../../foundation/cache-codec/index.js';
import type { Call, ReplyReader } from '../calls/call.js';
import { asOperation } from '../calls/call-errors.js';
import { sharedDeadlineIfGiven } from '../calls/multi-step.js';
import type { ClientDeps } from '../client-deps.js';
import type { CallOptions } from '../client-options.js';
import { lossyTextOf } from '../keys-and-values.js';
import { readCall } from './operations.js';
import { takeGenerations } from './tags.js';

const readTagNames: ReplyReader<string[]> = ({ found, bytes, valueStart, valueEnd }) =>
  found && hasEnvelope(bytes.subarray(valueStart, valueEnd))
    ? decodeEntry(copyBytes(bytes, valueStart, valueEnd)).tags.map(({ name }) => name)
    : [];

/** Runs `change`, which is a `touchCall` or a `persistCall`. The value's tags are read in the same round trip. */
export function changeTtl(
  deps: ClientDeps,
  operation: string,
  change: Call<boolean>,
  options: CallOptions | undefined,
): Promise<boolean> {
  const { runner } = deps;
  const remaining = sharedDeadlineIfGiven(deps, options);
  const read = readCall(change.key, undefined, readTagNames);
  read.envelopeOnly = read.isUncounted = true;
  // The read fails for a collection, which has no tags, and for a user who may only write.
  const names = runner.start('tag', options, read).catch(() => []);
  return runner.start(operation, options, change).then(async (isChanged) => {
    if (!isChanged) return false;
    const value = { key: lossyTextOf(change.key), ttlMs: change.expiryMs || Infinity };
    await asOperation(operation, options, takeGenerations(deps, await names, value, remaining));
    return true;
  });
}
