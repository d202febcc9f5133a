/**
 * Optimistic transactions. The application's function reads keys and queues writes. The cluster then applies all writes
 * atomically, provided that none of the keys that were read have changed. Otherwise the function runs again.
 */
import { isInPieces, QuorateError, type Pieced } from '../../foundation/base/index.js';
import { EntryKind, envelopeLengthOf, type StoredEntry } from '../../foundation/cache-codec/index.js';
import { runCallback } from '../calls/call-errors.js';
import type { Call } from '../calls/call.js';
import {
  beforeDeadline,
  Polling,
  sharedDeadline,
  type KeyedQueue,
  type SharedDeadline,
} from '../calls/multi-step.js';
import type { ClientDeps } from '../client-deps.js';
import { CALL_OPTIONS, callOptionsOf, type CallOptions, type ExpiryOptions } from '../client-options.js';
import { checkFunction, checkOptions, invalidArgument } from '../arguments.js';
import type { AsBytes, AsString, FormOptions } from '../keys/key-client.js';
import { encodeKey, type Key, type Value } from '../keys-and-values.js';
import { compareAndSetCall, deleteCall, readWritten, setCall, transactionCall } from '../keys/operations.js';
import { liveCall, parseEntry, type LiveReader } from '../keys/live-values.js';
import { keepForm } from '../untouched-parts.js';
import {
  decodeInForm,
  encodeEntry,
  encodeInForm,
  isReadAsJson,
  payloadOf,
  readForm,
  toStored,
  type ValueForm,
} from '../value-forms.js';
import { keepLent } from '../lent-bytes.js';

const EXPIRY_OPTIONS = ['ttl', 'expireAt', 'keepTtl'];

/** What `cache.transaction` passes to your function. It can't be used with collections. */
export interface Transaction {
  /** Returns the key's value, or undefined. It reflects the transaction's own writes. `as: 'raw'` isn't supported. */
  get(key: Key, options: AsString): Promise<string | undefined>;
  /** The same, with the value as bytes. */
  get(key: Key, options: AsBytes): Promise<Uint8Array | undefined>;
  /** Returns the key's value, or undefined. It reflects the transaction's own writes. */
  get<T = unknown>(key: Key, options?: FormOptions): Promise<T | undefined>;
  /** Queues a write, which takes effect when the transaction commits. */
  set(key: Key, value: Value, options?: ExpiryOptions & FormOptions): void;
  /** Queues a delete, which takes effect when the transaction commits. */
  delete(key: Key): void;
}

/** The options of `cache.update`. Without an expiry option, the key keeps its TTL. */
export interface UpdateOptions extends CallOptions, ExpiryOptions, FormOptions {}

/**
 * Takes the current value (undefined for a missing key), and returns the new value. Return undefined to leave the key
 * unchanged.
 */
export type Updater<T> = (value: T | undefined) => T | undefined | Promise<T | undefined>;

/**
 * What a read found. `entry` is null if the key counts as missing, which includes a key that holds only a `getOrLoad`
 * lease or a stale value (live-values.ts). `version` is 0 only if nothing at all is stored.
 */
interface Found {
  readonly entry: StoredEntry | null;
  readonly version: number;
}

const FOUND_READER: LiveReader<Found> = {
  missing: (version) => ({ entry: null, version }),
  bare: (bytes, version) => ({ entry: parseEntry(keepLent(bytes)), version }),
  enveloped: (entry, version) => ({ entry, version }),
};

/**
 * Validates the `as` option. It rejects `raw`, because transactions and updates strip the SDK's metadata (the envelope)
 * from a value before they decode it, so the raw bytes are no longer available.
 */
function readDecodedForm(given: unknown): ValueForm | undefined {
  if (given === 'raw') throw invalidArgument('as', given, "'string', 'json' or 'bytes'");
  return readForm(given);
}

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
      result = await beforeDeadline(
        deps,
        call,
        'the function',
        runCallback(() => work(attempt)),
      );
    } catch (error) {
      // The function may have failed only because a key changed between two of its reads. In that case, run it again.
      if (await attempt.finish(false).catch(() => true)) throw error;
      return null;
    }
    return (await attempt.finish(true)) ? { result } : null;
  });
}

/** `queue` serializes this process's updates of one key, so that they don't conflict with each other. */
export async function update<T>(
  deps: ClientDeps,
  queue: KeyedQueue,
  key: Key,
  change: Updater<T>,
  options: UpdateOptions = {},
): Promise<T | undefined> {
  checkFunction('change', change);
  checkOptions(options, [...CALL_OPTIONS, ...EXPIRY_OPTIONS, 'as']);
  const bytes = encodeKey(key);
  const form = readDecodedForm(options.as);
  const keepsTtl = options.keepTtl ?? (options.ttl ?? options.expireAt) === undefined;
  const call = sharedDeadline(deps, options);
  const attempt = async (): Promise<{ result: T | undefined } | null> => {
    const { entry, version } = await readFound(deps, bytes, call);
    const current = (): T | undefined =>
      entry === null ? undefined : (decodeInForm(deps.formats, entry, form) as T);
    const { clusterId } = deps.dispatcher.routes;
    const value = current();
    const result = await beforeDeadline(
      deps,
      call,
      'the function',
      runCallback(() => change(value)),
    );
    // Start over if a new cluster has replaced the one that served the read. Their versions can't be compared.
    if (deps.dispatcher.routes.clusterId !== clusterId) return null;
    if (result === undefined) return { result: current() };
    let coded = encodeInForm(deps.formats, result, form);
    if (entry !== null) {
      const isJson = isReadAsJson(entry.codec, form);
      coded = keepForm(
        { isJson, isBare: entry.codec === '', payload: payloadOf(deps.formats, entry) },
        coded,
      );
    }
    const encoded = encodeEntry({
      ...coded,
      kind: EntryKind.value,
      staleMs: keepsTtl ? (entry?.staleMs ?? 0) : 0,
      tags: entry?.tags ?? [],
    });
    // A key that counts as missing may still hold a `getOrLoad` lease or an invalidated value. The new value must not
    // inherit that entry's TTL.
    const expiry = { ...options, keepTtl: keepsTtl && entry !== null };
    const { applied } = await deps.runner.run('update', call, () =>
      compareAndSetCall(bytes, version, encoded, expiry),
    );
    return applied ? { result: decodeInForm(deps.formats, coded, form) as T } : null;
  };
  return retryInTurn(deps, queue, bytes.toHex(), call, attempt);
}

/** Waits for this process's earlier updates of the key, and then repeats `attempt` until it has no conflict. */
export function retryInTurn<T>(
  deps: ClientDeps,
  queue: KeyedQueue,
  key: string,
  call: SharedDeadline,
  attempt: () => Promise<{ readonly result: T } | null>,
): Promise<T> {
  return queue.run(
    key,
    (turn) => beforeDeadline(deps, call, 'earlier updates of the key in this process', turn),
    () => untilApplied(deps, call, attempt),
  );
}

/** Repeats `attempt` while it returns null, which means that another client wrote first. */
export async function untilApplied<T>(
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
  const message = `the call kept conflicting with other clients' writes for ${timeoutMs} ms; nothing was written`;
  throw new QuorateError('DEADLINE_EXCEEDED', message, { waitedFor: 'conflict' });
}

function readFound(deps: ClientDeps, key: Uint8Array, options: CallOptions | undefined): Promise<Found> {
  const call = callOptionsOf(options);
  return deps.runner.run('getEntry', call, () => liveCall(deps, key, call, FOUND_READER));
}

/** `stored` is a result of `toStored`. */
function writtenEntryOf(stored: Pieced): StoredEntry {
  if (!isInPieces(stored)) return parseEntry(stored);
  const [head, payload] = stored as [Uint8Array, Uint8Array];
  return { ...parseEntry(head.subarray(0, envelopeLengthOf(head))), payload };
}

/** One run of the application's function. Its maps are indexed by hex-encoded keys. */
class Attempt implements Transaction {
  private readonly reads = new Map<string, { key: Uint8Array; found: Promise<Found> }>();
  private readonly written = new Map<string, Pieced | null>();
  private readonly steps: Call<unknown>[] = [];
  private isFinished = false;
  /** The cluster that served the first read. */
  private clusterId = '';

  constructor(
    private readonly deps: ClientDeps,
    private readonly options: CallOptions | undefined,
  ) {}

  async get<T>(key: Key, options?: FormOptions): Promise<T | undefined> {
    checkOptions(options, ['as']);
    const form = readDecodedForm(options?.as);
    const bytes = encodeKey(key);
    const id = this.idOf(bytes);
    const written = this.written.get(id);
    let entry = written && writtenEntryOf(written);
    if (entry === undefined) {
      const read = this.reads.get(id) ?? { key: bytes, found: readFound(this.deps, bytes, this.options) };
      this.reads.set(id, read);
      ({ entry } = await read.found);
      this.clusterId ||= this.deps.dispatcher.routes.clusterId;
    }
    return entry === null ? undefined : (decodeInForm(this.deps.formats, entry, form) as T);
  }

  set(key: Key, value: Value, options?: ExpiryOptions & FormOptions): void {
    checkOptions(options, [...EXPIRY_OPTIONS, 'as']);
    const step = setCall(
      key,
      toStored(this.deps.formats, value, readForm(options?.as)),
      options,
      readWritten,
    );
    this.written.set(this.idOf(step.key), step.value);
    this.steps.push(step);
  }

  delete(key: Key): void {
    const step = deleteCall(key);
    this.written.set(this.idOf(step.key), null);
    this.steps.push(step);
  }

  /**
   * Returns whether the keys that were read are unchanged. If they are and `withWrites` is true, it also applies the
   * writes.
   */
  async finish(withWrites: boolean): Promise<boolean> {
    this.isFinished = true;
    const steps = withWrites ? this.steps : [];
    if (steps.length === 0 && this.reads.size <= 1) return true;
    const comparisons = await Promise.all(
      [...this.reads.values()].map(async ({ key, found }) => ({ key, version: (await found).version })),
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
        'the transaction has already finished; await all of its calls inside the transaction function',
      );
    return key.toHex();
  }
}
