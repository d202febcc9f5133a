/**
 * Computes which locks a request needs, before the leader appends it (replication/shard-replica/locks/lock-queue.ts). This never
 * throws, whatever the input. A malformed request has no effect, so it needs no locks.
 */
import { ByteReader, EMPTY_BYTES, ShortBytesError } from '../../../foundation/base/index.js';
import { firstKeyAt, lastKeyAt } from '../commands/command.js';
import { readCall } from '../commands/registry.js';
import {
  EncodedArguments,
  forEachNested,
  isStepOfRead,
  isWriteOp,
  keyCountOfScriptAt,
  Op,
  partAt,
  readKey,
  readOp,
  readValue,
  skipWatchedKey,
  WRITER_DATABASE,
} from '../../protocol/index.js';
import { lockOf, type LockSet } from '../lock-table.js';
import { readStamp } from './parts.js';

export interface KeyHasher {
  hash(bytes: Uint8Array, start: number, end: number): number;
}

/** One instance is reused for all requests. Its fields are valid until the next `read`. */
export class Footprint implements LockSet {
  readonly locks: number[] = [];
  isWholeShard = false;
  isRead = false;
  /** Whether the request may also use keys that it doesn't name, as a script can. */
  isUncertain = false;
  /** The request's first key for which `isWanted(lock)` returned true, or null if there is none. */
  wantedKey: Uint8Array | null = null;
  private isWanted: ((lock: number) => boolean) | null = null;
  private hasher!: KeyHasher;
  private readonly reader = new ByteReader(EMPTY_BYTES);
  private readonly args = new EncodedArguments();

  read(
    hasher: KeyHasher,
    bytes: Uint8Array,
    start: number,
    end: number,
    isWanted: ((lock: number) => boolean) | null = null,
  ): this {
    const op = bytes[start] as number;
    const hasFlags = op === Op.prepare || op === Op.decide;
    this.hasher = hasher;
    this.isWanted = isWanted;
    this.wantedKey = null;
    this.locks.length = 0;
    this.isWholeShard = op === Op.seal;
    this.isUncertain = op === Op.requeue || op === Op.redeliver || op === Op.endSession || op === Op.setRules;
    this.isRead = !isWriteOp(op) || isStepOfRead(bytes, start, end);
    try {
      if (hasFlags || op === Op.readPart)
        forEachNested(bytes, partAt(bytes, start, end), end, this.addRequest);
      else if (op === Op.validate) this.addStamp(bytes, start, end);
      else this.addRequest(bytes, start, end);
    } catch (error) {
      if (!(error instanceof ShortBytesError)) throw error;
    }
    return this;
  }

  copy(): LockSet {
    const { isWholeShard } = this;
    return { locks: isWholeShard ? [] : [...this.locks], isWholeShard, isRead: this.isRead };
  }

  private readonly addRequest = (bytes: Uint8Array, start: number, end: number): void => {
    const reader = this.reader.reset(bytes, start, end);
    const op = readOp(reader);
    if (op === Op.transaction || op === Op.readTransaction) {
      for (let left = reader.u32(); left > 0; left--) {
        const isWriter = bytes[reader.position] === WRITER_DATABASE;
        const keyStart = skipWatchedKey(reader);
        if (!isWriter) this.addKey(bytes, keyStart, reader.position);
      }
      reader.u32();
      forEachNested(bytes, reader.position, end, this.addCommand);
    } else if (op === Op.withRemoteKeys || op === Op.readWithRemoteKeys) {
      readValue(reader);
      for (let left = reader.u32(); left > 0; left--) {
        reader.u8();
        this.addKey(bytes, readKey(reader), reader.position);
      }
    } else this.addCommand(bytes, start, end);
  };

  private readonly addCommand = (bytes: Uint8Array, start: number, end: number): void => {
    const { args } = this;
    const reader = this.reader.reset(bytes, start, end);
    const op = readOp(reader);
    if (op === Op.call || op === Op.callRead) {
      const command = readCall(reader, op, args);
      if (command === undefined) return;
      const { keys } = command;
      this.isUncertain ||= command.readsOtherKeys?.(args) === true;
      this.isWholeShard ||= keys.length === 0;
      for (const spec of keys) {
        for (let at = firstKeyAt(spec, args), last = lastKeyAt(spec, args); at <= last; at += spec.step)
          this.addKey(bytes, args.start(at), args.end(at));
      }
    } else if (op === Op.eval || op === Op.evalRead) {
      this.isUncertain = true;
      reader.skip(keyCountOfScriptAt(bytes, reader.position, end) - reader.position);
      const keyCount = reader.u32();
      reader.u32();
      for (let left = keyCount; left > 0; left--) this.addKey(bytes, readValue(reader), reader.position);
    }
  };

  private addStamp(bytes: Uint8Array, start: number, end: number): void {
    readOp(this.reader.reset(bytes, start, end));
    const { locks, isWholeShard } = readStamp(this.reader);
    this.isWholeShard = isWholeShard;
    for (const lock of locks) this.locks.push(lock);
  }

  private addKey(bytes: Uint8Array, start: number, end: number): void {
    const lock = lockOf(this.hasher.hash(bytes, start, end));
    this.locks.push(lock);
    if (this.wantedKey === null && this.isWanted?.(lock) === true)
      this.wantedKey = bytes.subarray(start, end);
  }
}
