/**
 * Optimistic transactions. The program's function reads keys, and its writes are collected. Then the
 * cluster applies all writes in one step, if no key that was read has changed. Otherwise the function runs again.
 */
import { QuorateError, toHex } from '../../base/index.js';
import type { Call } from '../calls/call.js';
import {
  beforeDeadline,
  Polling,
  sharedDeadline,
  type KeyedQueue,
  type SharedDeadline,
} from '../calls/multi-step.js';
import type { ClientDeps } from '../client-deps.js';
import { callOptionsOf, type CallOptions, type ExpiryOptions } from '../client-options.js';
import { checkFunction, checkOptions, readChoice } from '../arguments.js';
import type { AsBytes, AsJson, AsString, ValueForm, ValueWithMeta } from '../keys/key-client.js';
import { CALL_OPTIONS } from '../keys/key-operations.js';
import { decodeValue, encodeJson, encodeKey, encodeValue, type Key, type Value } from '../keys-and-values.js';
import {
  compareAndDeleteCall,
  compareAndSetCall,
  deleteCall,
  readBytes,
  readWithMetaCall,
  readWritten,
  setCall,
  transactionCall,
} from '../keys/operations.js';

const EXPIRY_OPTIONS = ['ttl', 'expireAt', 'keepTtl'];

export interface Transaction {
  /** The key's value as this transaction has read or written it. */
  get(key: Key, options?: AsBytes): Promise<Uint8Array | null>;
  get(key: Key, options: AsString): Promise<string | null>;
  get<T = unknown>(key: Key, options: AsJson): Promise<T | null>;
  /** Writes when the transaction is applied. */
  set(key: Key, value: Value, options?: ExpiryOptions): void;
  delete(key: Key): void;
}

export interface UpdateOptions extends CallOptions, ExpiryOptions {
  /** The form of the value, both ways. Default `json`. */
  readonly as?: ValueForm;
}

type Found = ValueWithMeta<Uint8Array> | null;

export async function transaction<T>(
  deps: ClientDeps,
  work: (transaction: Transaction) => T | Promise<T>,
  options?: CallOptions,
): Promise<T> {
  checkFunction('work', work);
  checkOptions(options, CALL_OPTIONS);
  const call = sharedDeadline(deps, options);
  return untilApplied(deps, call, async () => {
    const attempt = new Attempt(deps, call);
    let result: T;
    try {
      result = await beforeDeadline(deps, call, 'the function', Promise.resolve(work(attempt)));
    } catch (error) {
      // The function may have failed because it read two keys at different moments.
      if (await attempt.finish(false).catch(() => true)) throw error;
      return null;
    }
    return (await attempt.finish(true)) ? { result } : null;
  });
}

/** `queue` lets the updates of one key in this process take turns: they would only get in each other's way. */
export async function update<T>(
  deps: ClientDeps,
  queue: KeyedQueue,
  key: Key,
  change: (value: T | null) => T | null | undefined | Promise<T | null | undefined>,
  options: UpdateOptions = {},
): Promise<T | null> {
  checkFunction('change', change);
  checkOptions(options, [...CALL_OPTIONS, ...EXPIRY_OPTIONS, 'as']);
  const bytes = encodeKey(key);
  const form = readChoice('as', options.as, ['json', 'string', 'bytes']);
  const hasExpiry = (options.ttl ?? options.expireAt ?? options.keepTtl) !== undefined;
  const expiry = hasExpiry ? options : { keepTtl: true };
  const call = sharedDeadline(deps, options);
  const attempt = async (): Promise<{ result: T | null } | null> => {
    const found = await readFound(deps, bytes, call);
    const present = (): T | null => (found === null ? null : (decodeValue(found.value, form) as T));
    const { clusterId } = deps.dispatcher.routes;
    const result = await beforeDeadline(deps, call, 'the function', Promise.resolve(change(present())));
    // The version that was read means nothing in another cluster.
    if (deps.dispatcher.routes.clusterId !== clusterId) return null;
    if (result === undefined) return { result: present() };
    if (result === null && found === null) return { result };
    const version = found?.version ?? 0;
    const { applied } = await deps.runner.run('update', call, () =>
      result === null
        ? compareAndDeleteCall(bytes, version)
        : compareAndSetCall(
            bytes,
            version,
            form === 'json' ? encodeJson(result) : encodeValue(result),
            expiry,
          ),
    );
    return applied ? { result } : null;
  };
  return queue.run(
    toHex(bytes),
    (turn) => beforeDeadline(deps, call, 'earlier updates of the key in this process', turn),
    () => untilApplied(deps, call, attempt),
  );
}

/** Repeats `attempt` while it returns null, which means that another client wrote first. */
async function untilApplied<T>(
  deps: ClientDeps,
  call: SharedDeadline,
  attempt: () => Promise<{ readonly result: T } | null>,
): Promise<T> {
  const timeoutMs = call.deadline;
  const polling = new Polling(deps, timeoutMs, call.signal);
  do {
    const outcome = await attempt();
    if (outcome !== null) return outcome.result;
  } while ((await polling.next()) && call.deadline > 1);
  const message = `other clients changed the keys again and again for ${timeoutMs} ms; nothing was written`;
  throw new QuorateError('DEADLINE_EXCEEDED', message, { waitedFor: 'conflict' });
}

function readFound(
  { runner }: ClientDeps,
  key: Uint8Array,
  options: CallOptions | undefined,
): Promise<Found> {
  return runner.run('getWithMeta', callOptionsOf(options), () => readWithMetaCall(key, undefined, readBytes));
}

/** One run of the program's function. Its maps have the keys in hexadecimal digits. */
class Attempt implements Transaction {
  private readonly reads = new Map<string, { key: Uint8Array; found: Promise<Found> }>();
  private readonly written = new Map<string, Uint8Array | null>();
  private readonly steps: Call<unknown>[] = [];
  private isFinished = false;
  /** The cluster that answered the first read. */
  private clusterId = '';

  constructor(
    private readonly deps: ClientDeps,
    private readonly options: CallOptions | undefined,
  ) {}

  async get<T>(key: Key, options?: { readonly as?: ValueForm }): Promise<T | null> {
    checkOptions(options, ['as']);
    const form = readChoice('as', options?.as, ['bytes', 'string', 'json']);
    const bytes = encodeKey(key);
    const id = this.idOf(bytes);
    let value = this.written.get(id);
    if (value === undefined) {
      const read = this.reads.get(id) ?? { key: bytes, found: readFound(this.deps, bytes, this.options) };
      this.reads.set(id, read);
      value = (await read.found)?.value ?? null;
      this.clusterId ||= this.deps.dispatcher.routes.clusterId;
    }
    return value === null ? null : (decodeValue(value, form) as T);
  }

  set(key: Key, value: Value, options?: ExpiryOptions): void {
    checkOptions(options, EXPIRY_OPTIONS);
    const step = setCall(key, value, options, readWritten);
    this.written.set(this.idOf(step.key), step.value);
    this.steps.push(step);
  }

  delete(key: Key): void {
    const step = deleteCall(key);
    this.written.set(this.idOf(step.key), null);
    this.steps.push(step);
  }

  /** Returns whether the keys that were read are unchanged. The writes were applied then, if they are wanted. */
  async finish(withWrites: boolean): Promise<boolean> {
    this.isFinished = true;
    const steps = withWrites ? this.steps : [];
    if (steps.length === 0 && this.reads.size <= 1) return true;
    const comparisons = await Promise.all(
      [...this.reads.values()].map(async ({ key, found }) => ({ key, version: (await found)?.version ?? 0 })),
    );
    if (this.clusterId !== '' && this.clusterId !== this.deps.dispatcher.routes.clusterId) return false;
    const { applied } = await this.deps.runner.run('transaction', this.options, () =>
      transactionCall(comparisons, steps),
    );
    return applied;
  }

  private idOf(key: Uint8Array): string {
    if (this.isFinished)
      throw new QuorateError(
        'INVALID_ARGUMENT',
        'the transaction has ended: await all its work inside its function',
      );
    return toHex(key);
  }
}
