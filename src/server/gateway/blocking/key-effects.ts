/**
 * Works out, before a write is in the log, what it may do to the keys that clients wait for (waiters-first.ts). This
 * never throws, whatever the input. A malformed request does nothing, so its effects don't matter.
 */
import { ByteReader, EMPTY_BYTES, ShortBytesError } from '../../../foundation/base/index.js';
import {
  databaseOf,
  EncodedArguments,
  forEachNested,
  isWord,
  keyCountOfScriptAt,
  Op,
  partAt,
  readOp,
  readValue,
  skipWatchedKey,
  textOf,
} from '../../../shard/protocol/index.js';
import { firstKeyAt, lastKeyAt, readCall, type Command, type KeySpec } from '../../../shard/kv/index.js';

/** Bit flags. A script's declared keys have both `adds` and `removes`. */
export const Effect = {
  /** The key may become ready for a blocked client. */
  adds: 1,
  /** Elements may be taken from the key, or the key may be deleted or replaced. */
  removes: 2,
  /** A blocking command takes from the key. It may be the try of a client that was woken. */
  tries: 4,
} as const;

export interface EffectVisitor {
  /** `hash` is the result of `hashOfKey`. */
  onKey(hash: number, effects: number): void;
  /** The write removes all keys of a database, as FLUSHDB does. */
  onAllKeys(): void;
}

/** The groups of the commands that work on the types that a client can wait for. */
const AWAITED_GROUPS = ['list', 'sorted-set', 'geo', 'stream'];
const [MINUS, ZERO] = [0x2d, 0x30];

function effectsOf({ definition }: Command, { flags, isWritten }: KeySpec): number {
  if (flags.includes('delete') || flags.includes('RM')) return Effect.removes;
  if (!isWritten) return 0;
  const group = definition?.group ?? '';
  const isReplaced = flags.includes('OW');
  const adds =
    AWAITED_GROUPS.includes(group) || (group === 'generic' && (isReplaced || flags.includes('insert')));
  const removes = isReplaced || group === 'generic' || group === 'string';
  return (adds ? Effect.adds : 0) | (removes ? Effect.removes : 0);
}

/** What a command may do, whatever its arguments. */
interface CommandEffects {
  /** For each of `Command.keys`. */
  readonly bySpec: readonly number[];
  readonly mayAdd: boolean;
  readonly isBlocking: boolean;
  /** Set for EXPIRE and PEXPIRE. They often follow a push, and remove nothing unless their time isn't positive. */
  readonly takesTtl: boolean;
}

const known = new Map<Command, CommandEffects>();

export function commandEffectsOf(command: Command): CommandEffects {
  let effects = known.get(command);
  if (effects === undefined) {
    const bySpec = command.keys.map((spec) => effectsOf(command, spec));
    effects = {
      bySpec,
      mayAdd: bySpec.some((each) => (each & Effect.adds) !== 0),
      isBlocking: command.flags.includes('blocking'),
      takesTtl: command.name === 'expire' || command.name === 'pexpire',
    };
    known.set(command, effects);
  }
  return effects;
}

/** Reports the effects of writes to one visitor, without allocating. */
export class EffectReader {
  /** Whether the last write is or contains a script. */
  hasScript = false;
  /** The consumer group that the last write reads, or ''. */
  group = '';
  private isNested = false;
  private readonly reader = new ByteReader(EMPTY_BYTES);
  private readonly args = new EncodedArguments();

  constructor(private readonly visitor: EffectVisitor) {}

  read(bytes: Uint8Array, start: number, end: number): void {
    const op = bytes[start];
    this.hasScript = false;
    this.group = '';
    this.isNested = op !== Op.call;
    try {
      if (op !== Op.prepare && op !== Op.decide) this.readRequest(bytes, start, end);
      else forEachNested(bytes, partAt(bytes, start, end), end, this.readRequest);
    } catch (error) {
      if (!(error instanceof ShortBytesError)) throw error;
    }
    // Don't keep a large request in memory.
    this.reader.reset(EMPTY_BYTES);
    this.args.bytes = EMPTY_BYTES;
  }

  private readonly readRequest = (bytes: Uint8Array, start: number, end: number): void => {
    if (bytes[start] !== Op.transaction) return this.readCommand(bytes, start, end);
    const reader = this.reader.reset(bytes, start, end);
    readOp(reader);
    for (let watched = reader.u32(); watched > 0; watched--) skipWatchedKey(reader);
    reader.u32();
    forEachNested(bytes, reader.position, end, this.readCommand);
  };

  private readonly readCommand = (bytes: Uint8Array, start: number, end: number): void => {
    const reader = this.reader.reset(bytes, start, end);
    const op = readOp(reader);
    const database = databaseOf(bytes, start);
    if (op === Op.call) {
      const command = readCall(reader, op, this.args);
      if (command !== undefined) this.readCall(command, database);
    } else if (op === Op.eval) {
      this.hasScript = true;
      reader.skip(keyCountOfScriptAt(bytes, reader.position, end) - reader.position);
      const keyCount = reader.u32();
      reader.u32();
      for (let left = keyCount; left > 0; left--)
        this.visitor.onKey(
          hashOfKey(database, bytes, readValue(reader), reader.position),
          Effect.adds | Effect.removes,
        );
    }
  };

  private readCall(command: Command, database: number): void {
    const { args, visitor } = this;
    const { keys } = command;
    const { bySpec, isBlocking, takesTtl } = commandEffectsOf(command);
    if (keys.length === 0) return visitor.onAllKeys();
    if (
      takesTtl &&
      args.count > 2 &&
      args.bytes[args.start(2)] !== MINUS &&
      args.bytes[args.start(2)] !== ZERO
    )
      return;
    if (command.name === 'xreadgroup') this.group = groupIn(args);
    const taking = this.isNested ? Effect.removes : Effect.tries;
    for (let i = 0; i < keys.length; i++) {
      const spec = keys[i] as KeySpec;
      const effects = isBlocking && command.isWrite && i === 0 ? taking : (bySpec[i] as number);
      if (effects === 0) continue;
      for (let at = firstKeyAt(spec, args), last = lastKeyAt(spec, args); at <= last; at += spec.step)
        visitor.onKey(hashOfKey(database, args.bytes, args.start(at), args.end(at)), effects);
    }
  }
}

function groupIn(args: EncodedArguments): string {
  for (let at = 1; at + 1 < args.count; at++)
    if (isWord(args, at, 'group')) return textOf(args, at + 1, Infinity);
  return '';
}

/** FNV-1a, truncated to a small integer. */
export function hashOfKey(database: number, bytes: Uint8Array, start: number, end: number): number {
  let hash = 0x11c9dc5 + database;
  for (let at = start; at < end; at++) hash = Math.imul(hash ^ (bytes[at] as number), 0x01000193);
  return hash >>> 2;
}
