/** Drives one shard's state machine as a leader's log would, and shows results as plain values. */
import {
  copyBytes,
  appendCommand,
  beginEntry,
  ByteReader,
  ByteWriter,
  decodeUtf8,
  encodeUtf8,
  finishEntry,
  reasonFromNumber,
} from '../../../../src/foundation/base/index.js';
import {
  appendWithSession,
  beginNestedCommands,
  beginTransaction,
  finishTransaction,
  HeaderFlag,
  KvError,
  Op,
  putDatabase,
  putStampedKey,
  putWatchedKey,
  Tag,
  type SessionFields,
} from '../../../../src/shard/protocol/index.js';
import {
  createKv,
  encodeMark,
  encodeRandomKey,
  encodeReap,
  encodeScan,
  NO_LINKS,
  type Kv,
  type KvOptions,
} from '../../../../src/shard/kv/index.js';
import { Item, type ItemRef } from '../../../../src/shard/store/index.js';
import type { SnapshotSource } from '../../../../src/foundation/ports/index.js';
import { call, callWith, type Argument } from '../../../support/loop/commands.js';
import type { ShardState } from '../../../../src/shard/kv/state/shard-state.js';

export type Bytes = string | Uint8Array;

/**
 * A result as a plain value. OK is 'OK', nil is null, and an integer is a bigint. Bytes are `$text`, a text is `+text`,
 * a double is `,text`, a script's reply is `=RESP`, and an error is `-name` or `-text`. Arrays and maps are arrays.
 */
export type Shown = string | null | bigint | Shown[];

/** The errors that are followed by a link. They are never nested in another result. */
const KEYS_APART = /non local key|would miss the keys|keys that it declares|different placements/;
const ERROR_NAMES = Object.fromEntries(Object.entries(KvError).map(([name, number]) => [number, name]));

export function showResult(reader: ByteReader): Shown {
  const tag = reader.u8();
  switch (tag) {
    case Tag.ok:
      return 'OK';
    case Tag.nil:
      return null;
    case Tag.int:
      return reader.i64();
    case Tag.bytes:
      return '$' + latin1(reader.bytes(reader.u32()));
    case Tag.nullArray:
      return null;
    case Tag.double:
      return ',' + reader.utf8(reader.u8());
    case Tag.array:
    case Tag.set:
      return Array.from({ length: reader.u32() }, () => showResult(reader));
    case Tag.map:
    case Tag.pairs:
    case Tag.table:
      return Array.from({ length: 2 * reader.u32() }, () => showResult(reader));
    case Tag.text:
      return '+' + reader.utf8(reader.u8());
    case Tag.reply:
      return '=' + latin1(reader.bytes(reader.u32()));
    case Tag.error: {
      const error = reader.u8();
      if (error !== KvError.other) return `-${ERROR_NAMES[error]}`;
      const text = latin1(reader.bytes(reader.u16()));
      if (KEYS_APART.test(text)) reader.position = reader.end;
      return `-${text}`;
    }
    case Tag.failed: {
      const reason = reasonFromNumber(reader.u8());
      reader.skip(reader.u16());
      return `!${reason} ${reader.u32()}`;
    }
    default:
      throw new Error(`tag ${tag}`);
  }
}

export function latin1(bytes: Uint8Array): string {
  return latin1Between(bytes, 0, bytes.length);
}

export function latin1Between(bytes: Uint8Array, start: number, end: number): string {
  // For short text, a loop is faster than creating a Buffer.
  if (end - start > 64)
    return Buffer.from(bytes.buffer, bytes.byteOffset + start, end - start).toString('latin1');
  let text = '';
  for (let i = start; i < end; i++) text += String.fromCharCode(bytes[i] as number);
  return text;
}

export function toBytes(value: Bytes): Uint8Array {
  return typeof value === 'string' ? encodeUtf8(value) : value;
}

function encode(write: (w: ByteWriter) => void): Uint8Array {
  const w = new ByteWriter();
  write(w);
  return w.take();
}

export interface SetOptions {
  /** Options in command syntax, such as `nx get`. */
  readonly flags?: string;
  readonly px?: number;
  readonly pxAt?: number;
}

function optionsOf({ flags = '', px, pxAt }: SetOptions): Argument[] {
  const words: Argument[] = flags.split(' ').filter((word) => word !== '');
  if (px !== undefined) return [...words, 'px', px];
  return pxAt === undefined ? words : [...words, 'pxat', pxAt];
}

/** Encoders for common requests. Use `call` for any other command. */
export const cmd = {
  get: (key: Bytes) => call('get', key),
  ttl: (key: Bytes) => call('pttl', key),
  type: (key: Bytes) => call('type', key),
  persist: (key: Bytes) => call('persist', key),
  dbsize: () => call('dbsize'),
  flush: () => call('flushdb'),
  flushAll: () => call('flushall'),
  swapDatabases: (a: number, b: number) => call('swapdb', a, b),
  set: (key: Bytes, value: Bytes, options: SetOptions = {}) => call('set', key, value, ...optionsOf(options)),
  many: callWith,
  mset: (pairs: readonly (readonly [Bytes, Bytes])[]) => callWith('mset', pairs.flat()),
  incrby: (key: Bytes, delta: bigint) => call('incrby', key, delta),
  incrByFloat: (key: Bytes, amount: Bytes) => call('incrbyfloat', key, amount),
  mark: () => encode(encodeMark),
  expire: (key: Bytes, { flags = '', px, pxAt = 0 }: SetOptions) =>
    call(px === undefined ? 'pexpireat' : 'pexpire', key, px ?? pxAt, ...optionsOf({ flags })),
  getMeta: (key: Bytes) => call('get-with-meta', key),
  strlen: (key: Bytes) => call('strlen', key),
  expireTime: (key: Bytes) => call('pexpiretime', key),
  getDel: (key: Bytes) => call('getdel', key),
  getRange: (key: Bytes, first: bigint, last: bigint) => call('getrange', key, first, last),
  scan: (fromHash: number, countMax: number, pattern: Bytes | null = null) =>
    encode((w) => encodeScan(w, fromHash, countMax, pattern === null ? null : toBytes(pattern))),
  randomKey: (atHash: number) => encode((w) => encodeRandomKey(w, atHash)),
  cas: (key: Bytes, expected: number, value: Bytes, options: SetOptions = {}) =>
    call('compare-and-set', key, value, expected, ...optionsOf(options)),
  cad: (key: Bytes, expected: number) => call('compare-and-delete', key, expected),
  append: (key: Bytes, value: Bytes) => call('append', key, value),
  setRange: (key: Bytes, offset: number, value: Bytes) => call('setrange', key, offset, value),
  getEx: (key: Bytes, options: SetOptions = {}) => call('getex', key, ...optionsOf(options)),
  /** A transaction, with the watched keys and their expected versions. */
  transaction: (
    commands: readonly Uint8Array[],
    watched: readonly (readonly [key: Bytes, versionOrStamp: number | Uint8Array, database?: number])[] = [],
    isRead = false,
  ) =>
    encode((w) => {
      beginTransaction(w, watched.length);
      for (const [key, stamp, database = 0] of watched) {
        if (typeof stamp === 'number') putWatchedKey(w, database, stamp, toBytes(key));
        else putStampedKey(w, { database, stamp, key: toBytes(key) });
      }
      const at = beginNestedCommands(w);
      for (const command of commands) appendCommand(w, command, 0, command.length);
      finishTransaction(w, 0, at, commands.length, isRead);
    }),
  /** Wraps a command in a session. By default, the session was granted to owner 5 at 1,000,000. */
  inSession: (command: Uint8Array, fields: Partial<SessionFields> & { readonly sequence: number }) =>
    encode((w) =>
      appendWithSession(w, command, 0, command.length, {
        session: 77,
        grantedMs: 1_000_000,
        owner: 5,
        lowestPending: 1,
        ...fields,
      }),
    ),
  /** The same command for another database. */
  inDatabase: (database: number, command: Uint8Array) => {
    const changed = command.slice();
    putDatabase(changed, 0, database);
    return changed;
  },
  /** Wraps a command so that its result includes the key's version. */
  versioned: (command: Uint8Array) => {
    const wrapped = command.slice();
    wrapped[1] = (wrapped[1] as number) | HeaderFlag.withVersion;
    return wrapped;
  },
};

/** Shared, because allocating a writer costs more than encoding a small entry. */
const ENTRY_WRITER = new ByteWriter();

export function encodeEntry(timestampMs: number, commands: readonly Uint8Array[]): Uint8Array {
  const w = ENTRY_WRITER;
  w.reset();
  beginEntry(w);
  for (const command of commands) appendCommand(w, command, 0, command.length);
  finishEntry(w, timestampMs, commands.length);
  return w.take();
}

export const DEFAULTS: KvOptions = { hashSeed: 42, valueBytesMax: 1024, firstSlot: 0, lastSlot: 16383 };

export class KvDriver {
  kv: Kv;
  nowMs: number;
  /** Every entry applied so far. */
  readonly log: Uint8Array[] = [];

  constructor(options: Partial<KvOptions> = {}, startMs = 1_000_000) {
    this.kv = createKv({ ...DEFAULTS, ...options });
    this.nowMs = startMs;
  }

  /** Applies one entry at `nowMs`, and returns the results in order. */
  apply(...commands: Uint8Array[]): Shown[] {
    return this.applyEntry(encodeEntry(this.nowMs, commands));
  }

  applyEntry(entry: Uint8Array): Shown[] {
    this.log.push(entry);
    return applyTo(this.kv, entry, this.log.length);
  }

  /** Applies one command, and returns its result. */
  run(command: Uint8Array): Shown {
    return this.apply(command)[0] as Shown;
  }

  /** A read outside the log, at the leader's clock (default: the driver's). */
  read(command: Uint8Array, nowMs = this.nowMs): Shown | 'needs_time' {
    const out = new ByteWriter(64);
    out.u8(99);
    if (this.kv.read(command, 0, command.length, nowMs, out) === 'needs_time') {
      if (out.length !== 1) throw new Error('needs_time wrote something');
      return 'needs_time';
    }
    const reader = new ByteReader(out.buffer, 1, out.length);
    const shown = showResult(reader);
    if (reader.remaining !== 0) throw new Error('bytes after the result');
    return shown;
  }

  /**
   * Applies the leader's reaps at `nowMs`, one search at a time, until `countMax` items are gone. Returns how many were
   * dropped.
   */
  reap(countMax = 1000): bigint {
    const w = new ByteWriter();
    let dropped = 0n;
    for (let left = countMax; left > 0 && this.kv.nextDueMs() <= this.nowMs;) {
      w.reset();
      const named = encodeDue(this.kv, this.nowMs, left, w);
      if (named > 0) dropped += this.run(w.take()) as bigint;
      left -= named;
    }
    return dropped;
  }
}

/** Up to `countMax` items that a leader would list in a `reap` at `nowMs`. */
export function dueForReap(kv: Kv, nowMs: number, countMax: number): ItemRef[] {
  const found: ItemRef[] = [];
  const item = new Item();
  const visit = (mayReap: boolean): void => {
    if (mayReap) found.push({ hash: item.hash, version: item.version });
  };
  let cursor = 0;
  do cursor = kv.sweepDue(cursor, nowMs, item, visit);
  while (cursor !== 0 && found.length < countMax);
  return found.slice(0, countMax);
}

/** Writes a `reap` for those items, unless there are none. Returns their number. */
export function encodeDue(kv: Kv, nowMs: number, countMax: number, w: ByteWriter): number {
  const items = dueForReap(kv, nowMs, countMax);
  if (items.length > 0) encodeReap(w, items);
  return items.length;
}

export function applyTo(kv: Kv, entry: Uint8Array, index: number): Shown[] {
  const results: Shown[] = [];
  kv.apply(index, 1, entry, {
    onResult(position, bytes, start, end) {
      if (position !== results.length) throw new Error(`result ${position} after ${results.length} others`);
      const reader = new ByteReader(bytes, start, end);
      results.push(showResult(reader));
      if (reader.remaining !== 0) throw new Error('bytes after the result');
    },
  });
  return results;
}

/**
 * The state hash without linked keys. Transactions and scripts record their keys as linked, so this is needed to
 * compare them with a standalone command. The clock is left out too, because a random read advances it only inside a
 * write.
 */
export function hashWithoutLinks(kv: Kv): string {
  const { state } = kv as unknown as { state: ShardState };
  const { links } = state;
  const { lastUs } = state.clock;
  state.links = NO_LINKS;
  state.clock.lastUs = 0;
  const hash = kv.stateHash();
  state.links = links;
  state.clock.lastUs = lastUs;
  return hash;
}

/** All chunks of a snapshot. */
export function chunksOf(kv: Kv, bytesMax = 4096): Uint8Array[] {
  return restOf(kv.snapshot(), bytesMax);
}

/** The remaining chunks of a snapshot. */
export function restOf(source: SnapshotSource, bytesMax: number): Uint8Array[] {
  const chunks: Uint8Array[] = [];
  for (let chunk = source.next(bytesMax); chunk !== null; chunk = source.next(bytesMax))
    chunks.push(copyBytes(chunk));
  return chunks;
}

/** A new state machine, loaded from chunks. It starts with a different seed, which the snapshot replaces. */
export function loadedFrom(chunks: readonly Uint8Array[], options: Partial<KvOptions> = {}): Kv {
  const kv = createKv({ ...DEFAULTS, hashSeed: 7, ...options });
  const loader = kv.loader();
  for (const chunk of chunks) loader.push(chunk);
  loader.finish();
  return kv;
}

export { call, decodeUtf8, Op, type Argument };

/** The stamp in a result of `watch-stamp` or `watch-marker`. */
export function stampOf(result: Shown): Uint8Array {
  return Buffer.from((result as string).slice(1), 'latin1');
}
