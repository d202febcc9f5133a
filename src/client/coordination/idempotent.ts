/**
 * Runs a function once for a key, in the whole cluster, and gives its result to everybody who asks with that key. While the
 * function runs the key is a lease (lock.ts); then the result takes its place in one step.
 */
import { QuorateError } from '../../base/index.js';
import type { PlatformSignal } from '../calls/waits.js';
import { Polling, sharedDeadlineIfGiven } from '../calls/multi-step.js';
import type { ClientDeps } from '../client-deps.js';
import { messageOf } from '../client-events.js';
import { CALL_OPTIONS, type CallOptions } from '../client-options.js';
import { checkFunction, checkOptions, parseDuration, type Duration } from '../arguments.js';
import { encodeKey, isLockValue, type Key } from '../keys-and-values.js';
import { compareAndSetCall } from '../keys/operations.js';
import { Lease, readLeaseTtl } from './lock.js';

const TTL_MS_DEFAULT = 24 * 3_600_000;
const WAIT_MS_DEFAULT = 30_000;

export interface IdempotentOptions extends CallOptions {
  /** How long the result is kept. Default 24 h. */
  readonly ttl?: Duration;
  /** How long to wait while the function runs for another caller. Default 30 s. */
  readonly wait?: Duration;
  /** If a process dies within the function, another caller may run it after this time. Default 10 s. */
  readonly lease?: Duration;
}

export interface IdempotentContext {
  /** Fires when another caller may run the function, too. */
  readonly signal: PlatformSignal;
  /** A fencing token: higher for each run with this key. */
  readonly token: number;
}

export async function idempotent<T>(
  deps: ClientDeps,
  key: Key,
  work: (context: IdempotentContext) => T | Promise<T>,
  options?: IdempotentOptions,
): Promise<T> {
  checkFunction('work', work);
  checkOptions(options, [...CALL_OPTIONS, 'ttl', 'wait', 'lease']);
  const ttlMs = parseDuration('ttl', options?.ttl ?? TTL_MS_DEFAULT);
  const waitMs = parseDuration('wait', options?.wait ?? WAIT_MS_DEFAULT);
  const bytes = encodeKey(key).slice();
  const lease = new Lease(deps, bytes, readLeaseTtl('lease', options?.lease));
  const polling = Polling.of(deps, waitMs, options);
  const call = sharedDeadlineIfGiven(deps, options);
  for (;;) {
    const found = (await lease.read(call)) ?? (await lease.take(call));
    if (found === 'taken') break;
    if (found !== null && !isLockValue(found.value)) return resultOf(deps, found.value) as T;
    if (await polling.next()) continue;
    throw new QuorateError(
      'DEADLINE_EXCEEDED',
      `the function still runs for another caller after ${polling.waitMs} ms`,
      {
        waitedFor: 'idempotent',
      },
    );
  }

  let result: T;
  try {
    result = await work({ signal: lease.signal, token: lease.token });
  } catch (error) {
    await lease.end({}).catch(() => false);
    throw error;
  }
  const { value, failure } = recordOf(deps, result);
  await keep(deps, lease, bytes, value, ttlMs);
  if (failure !== null) throw failure;
  return result;
}

/** What is stored: a list with the result, or an empty one if the codec refuses it. The function must not run again for that. */
function recordOf(
  { formats }: ClientDeps,
  result: unknown,
): { value: Uint8Array; failure: QuorateError | null } {
  try {
    return { value: formats.structured.encode([result]), failure: null };
  } catch (cause) {
    const message = `the function has run, but its result can not be stored: ${messageOf(cause)}`;
    return {
      value: formats.structured.encode([]),
      failure: new QuorateError('OUTCOME_UNKNOWN', message, {}, { cause }),
    };
  }
}

function resultOf({ formats }: ClientDeps, value: Uint8Array): unknown {
  let record: unknown[];
  try {
    const decoded = formats.structured.decode(value);
    if (!Array.isArray(decoded) || decoded.length > 1)
      throw new TypeError('it is not a list of at most one result');
    record = decoded;
  } catch (cause) {
    throw new QuorateError(
      'WRONG_TYPE',
      'the key has a value that is no result of idempotent()',
      {},
      { cause },
    );
  }
  if (record.length === 1) return record[0];
  throw new QuorateError('OUTCOME_UNKNOWN', 'the function has run, but its result could not be stored');
}

async function keep(
  deps: ClientDeps,
  lease: Lease,
  key: Uint8Array,
  value: Uint8Array,
  ttlMs: number,
): Promise<void> {
  let cause: unknown;
  try {
    if (await lease.end({}, { value, ttlMs })) return;
    // The lease was lost. That does no harm if nobody has taken the key since.
    const { applied } = await deps.runner.run('idempotent', {}, () =>
      compareAndSetCall(key, 0, value, { ttl: ttlMs }),
    );
    if (applied) return;
    cause = new Error('its lease was lost, and another caller has taken it');
  } catch (error) {
    cause = error;
  }
  const message = `the function has run, but its result may not be stored, so it may run again: ${messageOf(cause)}`;
  throw new QuorateError('OUTCOME_UNKNOWN', message, {}, { cause });
}
