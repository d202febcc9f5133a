/** What the proxy knows about commands, and the queue of those that have no reply yet. */
import { assert, BUFFERS, ByteWriter, isLarge } from '../foundation/base/index.js';
import type { RespParser } from '../server/api/index.js';
import { COMMANDS } from '../shard/kv/index.js';
import { isWord, type Arguments } from '../shard/protocol/index.js';
import type { Words } from './frames.js';
import { shrink, trim } from './output.js';

export const Kind = {
  plain: 0,
  /** EVAL or EVALSHA. */
  script: 1,
  /** A pop that SESSION END can undo. */
  pop: 2,
  multi: 3,
  exec: 4,
  discard: 5,
  watch: 6,
  unwatch: 7,
  // The remaining kinds are rare, and have `Details.words`.
  /** May change what the proxy restores, such as SELECT. */
  setting: 8,
  /** May change the connection's user. */
  login: 9,
  subscription: 10,
  /** The proxy answers it with an error. */
  restricted: 11,
  /** Sent by the proxy itself. */
  lookup: 12,
  /** Never sent to a node. */
  closing: 13,
} as const;
export type Kind = (typeof Kind)[keyof typeof Kind];

export interface Script {
  /** The digest, in lowercase. */
  readonly name: string;
  /** Empty if the proxy has seen only the digest. */
  readonly text: Uint8Array;
  /** When an application last sent the text, or else first sent the digest. A later SCRIPT FLUSH isn't undone. */
  loadedMs: number;
  /** The script is restored with the permissions of its last user. */
  login: Words;
  /** False while the application may only be trying whether the script exists. */
  isNeeded: boolean;
}

export interface Details {
  /** The command as the application sent it, with its name in lowercase. */
  readonly words?: Words;
  /** The position of a client ID in `words`. It is translated whenever the command is sent. */
  readonly idAt?: number;
  /** Replaces the node's reply. */
  readonly reply?: Uint8Array;
  /** A script that may not exist, or has a new user. */
  readonly script?: Script;
  /** Gets the reply instead of the application. */
  readonly onReply?: (reply: Uint8Array) => void;
}

/** Stands in for a command that the proxy rejects. A node rejects it too, so it fails an open transaction. */
export const REJECTED: Words = ['rejected-by-proxy'];

const NAMES: readonly (readonly [Kind, string])[] = [
  [Kind.script, 'eval eval_ro evalsha evalsha_ro'],
  [Kind.multi, 'multi'],
  [Kind.exec, 'exec'],
  [Kind.discard, 'discard'],
  [Kind.watch, 'watch'],
  [Kind.unwatch, 'unwatch'],
  [Kind.setting, 'select client monitor script'],
  [Kind.login, 'auth hello reset'],
  [Kind.subscription, 'subscribe psubscribe ssubscribe unsubscribe punsubscribe sunsubscribe'],
  [Kind.restricted, 'session'],
  [Kind.closing, 'quit post host:'],
];
const KINDS_BY_NAME = new Map(
  NAMES.flatMap(([kind, names]) => names.split(' ').map((name) => [name, kind] as const)),
);
const KINDS = COMMANDS.map(
  ({ name, definition }) =>
    KINDS_BY_NAME.get(name) ?? (definition?.requeue === undefined ? Kind.plain : Kind.pop),
);

/** `index` is the command's index in the registry, or -1. */
export function kindOf(index: number, args: Arguments): Kind {
  if (index >= 0) return KINDS[index] as Kind;
  for (const [name, kind] of KINDS_BY_NAME) if (isWord(args, 0, name)) return kind;
  return Kind.plain;
}

/** Returns the AUTH command that is equivalent to this command's login. It is empty if there is no login. */
export function loginOf(words: Words): Words {
  if (words[0] === 'auth') return words;
  let login: Words = [];
  for (let at = 2; words[0] === 'hello' && at < words.length; at += 2)
    if (optionAt(words, at) === 'auth') login = ['auth', ...words.slice(++at, at + 2)];
  return login;
}

export function isSameLogin(a: Words, b: Words): boolean {
  for (let at = 0; a !== b && at < a.length; at++) if (a[at] !== b[at]) return false;
  return a.length === b.length;
}

export function optionAt(words: Words, at: number): string {
  return words[at]?.toLowerCase() ?? '';
}

/** Returns the position of the client ID that a command refers to, or 0. */
export function clientIdAt(words: Words): number {
  const subcommand = words[0] === 'client' ? optionAt(words, 1) : '';
  if (subcommand === 'unblock') return 2;
  for (let at = 2; subcommand === 'kill' && at < words.length; at += 2)
    if (optionAt(words, at) === 'id') return at + 1;
  for (let at = 3; subcommand === 'tracking' && at < words.length; at++) {
    if (optionAt(words, at) === 'redirect') return at + 1;
    if (optionAt(words, at) === 'prefix') at++;
  }
  return 0;
}

const COMPACT_BYTES_MIN = 32 * 1024;

/**
 * The commands with the numbers from `received + 1` to `last`. Short ones are stored back to back. A long one has its own
 * buffer, so that it is never moved.
 */
export class CommandQueue {
  /** Append a command here or with `write`, and then call `add`. */
  readonly writer = new ByteWriter();
  received = 0;
  last = 0;
  /** Command `n` is at index `n - base` of the arrays. Index 0 only marks the start. */
  private base = 0;
  private readonly ends = [0];
  private readonly kinds: Kind[] = [Kind.plain];
  private readonly details = new Map<number, Details>();
  private readonly long = new Map<number, Uint8Array>();
  private longBytes = 0;

  get length(): number {
    return this.last - this.received;
  }

  get bytes(): number {
    return this.bufferedBytes - this.endOf(this.received);
  }

  /** Includes the commands that have their replies, but still take up room. */
  get bufferedBytes(): number {
    return this.writer.length + this.longBytes;
  }

  get firstKind(): Kind {
    return this.length === 0 ? Kind.plain : (this.kinds[this.received + 1 - this.base] as Kind);
  }

  get firstDetails(): Details | undefined {
    return this.details.size === 0 ? undefined : this.details.get(this.received + 1);
  }

  /** Appends the parser's command. */
  write(parser: RespParser): void {
    const { argumentBytes } = parser;
    if (!BUFFERS.hasSize(argumentBytes) && !isLarge(argumentBytes)) return parser.copyCommandTo(this.writer);
    const w = new ByteWriter(0, BUFFERS);
    parser.copyCommandTo(w);
    this.long.set(this.last + 1, w.view());
    this.longBytes += w.length;
  }

  add(kind: Kind, details?: Details): void {
    const index = ++this.last - this.base;
    this.ends[index] = this.writer.length;
    this.kinds[index] = kind;
    if (details !== undefined) this.details.set(this.last, details);
  }

  /** Copies the commands from `after + 1` to `upTo`. */
  copyTo(w: ByteWriter, after: number, upTo: number): void {
    assert(this.received <= after && after <= upTo && upTo <= this.last, 'a command is not in the queue');
    let start = this.endOf(after);
    for (let number = after + 1; this.long.size > 0 && number <= upTo; number++) {
      const command = this.long.get(number);
      if (command === undefined) continue;
      w.bytes(this.writer.buffer, start, this.endOf(number));
      w.bytes(command);
      start = this.endOf(number);
    }
    w.bytes(this.writer.buffer, start, this.endOf(upTo));
  }

  removeFirst(): void {
    const { writer, ends, kinds } = this;
    assert(this.length > 0, 'a reply has no command');
    const start = this.endOf(++this.received);
    if (this.details.size > 0) this.details.delete(this.received);
    if (this.long.size > 0) this.dropLong(this.received);
    if (this.length > 0) {
      if (start < COMPACT_BYTES_MIN || start < writer.length - start) return;
      writer.buffer.copyWithin(0, start, writer.length);
    }
    for (let to = 1, from = this.received + 1 - this.base; to <= this.length; to++, from++) {
      ends[to] = (ends[from] as number) - start;
      kinds[to] = kinds[from] as Kind;
    }
    writer.length -= start;
    this.base = this.received;
  }

  trim(isIdle: boolean): void {
    shrink(this.writer);
    if (!isIdle) return;
    trim(this.writer);
    if (this.length === 0) this.ends.length = this.kinds.length = 1;
  }

  /** No command may be sent afterward. */
  close(): void {
    for (const number of this.long.keys()) this.dropLong(number);
  }

  private dropLong(number: number): void {
    const command = this.long.get(number);
    if (command === undefined) return;
    this.long.delete(number);
    this.longBytes -= command.length;
    BUFFERS.give(command);
  }

  private endOf(number: number): number {
    return this.ends[number - this.base] as number;
  }
}
