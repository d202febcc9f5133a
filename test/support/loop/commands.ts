/** Command builders for tests, a sink that records their outcomes, and text formatting for results. */
import {
  ByteReader,
  ByteWriter,
  reasonFromNumber,
  type ErrorReason,
} from '../../../src/foundation/base/index.js';
import { ClientQueue, type GatewayClient } from '../../../src/server/gateway/index.js';
import {
  beginCall,
  EncodedArguments,
  hasSession,
  isCall,
  KvError,
  lengthOf,
  Op,
  operandsAt,
  putValue,
  SessionFieldsSlot,
  Tag,
  textOf,
} from '../../../src/shard/protocol/index.js';
import { commandNamed, DATA_COMMAND_LIST } from '../../../src/shard/kv/index.js';

export type Argument = string | number | bigint | Uint8Array;

/**
 * Encodes a command from the registry, as in `call('set', 'k', 'v', 'px', 100)` or `call('object|freq', 'freq', 'k')`.
 */
export function call(name: string, ...args: readonly Argument[]): Uint8Array {
  return callWith(name, args);
}

/** Shared, because allocating a writer costs more than encoding a small command. */
const CALL_WRITER = new ByteWriter();

/** Like `call`, but takes an array, for argument lists that are too long to spread. */
export function callWith(name: string, args: readonly Argument[]): Uint8Array {
  const w = CALL_WRITER;
  w.reset();
  beginCall(w, commandNamed(name));
  for (const each of args) putValue(w, each instanceof Uint8Array ? each : Buffer.from(String(each)));
  return w.take();
}

export function getCommand(key: string): Uint8Array {
  return call('get', key);
}

export function setCommand(key: string, value: string | Uint8Array, ttlMs = 0): Uint8Array {
  return ttlMs === 0 ? call('set', key, value) : call('set', key, value, 'px', ttlMs);
}

export function incrCommand(key: string): Uint8Array {
  return call('incr', key);
}

export function delCommand(...keys: string[]): Uint8Array {
  return callWith('del', keys);
}

export function mgetCommand(...keys: string[]): Uint8Array {
  return callWith('mget', keys);
}

/** Formats a result as `ok`, `nil`, `"text"`, `7`, `[…]`, `error 1`, or a failure's reason. */
export function describeResult(bytes: Uint8Array, start = 0, end = bytes.length): string {
  const r = new ByteReader(bytes, start, end);
  const text = readResult(r);
  if (r.remaining !== 0) throw new Error(`${r.remaining} bytes behind the result ${text}`);
  return text;
}

function readResult(r: ByteReader): string {
  const tag = r.u8();
  switch (tag) {
    case Tag.ok:
      return 'ok';
    case Tag.nil:
      return 'nil';
    case Tag.int:
      return String(r.i64());
    case Tag.bytes:
      return JSON.stringify(r.utf8(r.u32()));
    case Tag.array: {
      const items: string[] = [];
      for (let left = r.u32(); left > 0; left--) items.push(readResult(r));
      return `[${items.join(' ')}]`;
    }
    case Tag.text:
      return r.utf8(r.u8());
    case Tag.error: {
      const error = r.u8();
      return error === KvError.other ? r.string16() : `error ${error}`;
    }
    case Tag.failed: {
      const reason = reasonFromNumber(r.u8());
      r.string16();
      r.u32();
      return reason;
    }
    default:
      throw new Error(`result tag ${tag}`);
  }
}

/** The session and sequence number that identify a write across retries, or null without a session. */
export function sessionOf(bytes: Uint8Array): string | null {
  if (!hasSession(bytes, 0)) return null;
  const { session, grantedMs, sequence } = new SessionFieldsSlot().read(new ByteReader(bytes, 4));
  return `${session}/${grantedMs}/${sequence}`;
}

/** Formats a command that was returned to a sink, such as `get a` or `set a=1`. */
export function describeCommand(bytes: Uint8Array, start = 0, end = bytes.length): string {
  const op = bytes[start] as number;
  if (op === Op.resolve) return 'resolve';
  if (!isCall(op)) return `op ${op}`;
  const r = new ByteReader(bytes, operandsAt(bytes, start), end);
  const id = r.u16();
  const name = DATA_COMMAND_LIST.find((command) => command.id === id)?.name;
  const args = new EncodedArguments().read(bytes, r.position, end);
  if (name !== 'set') return `${name} ${textOf(args, 1)}`;
  const length = lengthOf(args, 2);
  return `set ${textOf(args, 1)}=${length > 100 ? `(${length} bytes)` : textOf(args, 2)}`;
}

/** Stands in for a client connection, or any other component that submits commands to a replica. */
export class RecordingSink implements GatewayClient {
  readonly queue = new ClientQueue();
  /** All outcomes in order of arrival, such as `1: ok` or `2 rejected NOT_LEADER 0: get a`. */
  readonly lines: string[] = [];
  /** Set by a test around calls that must not reply synchronously. */
  quiet = false;
  /** See `Request.until`. Without it, the requests have fixed deadlines. */
  ownDeadline: { atMs: number; renewalMs?: number } | null = null;
  onLine: (line: string) => void = () => undefined;

  onResult(token: number, bytes: Uint8Array, start: number, end: number): void {
    this.add(`${token}: ${describeResult(bytes, start, end)}`);
  }

  onRejected(
    token: number,
    reason: ErrorReason,
    leaderNode: number,
    command: Uint8Array,
    start: number,
    end: number,
  ): void {
    this.add(`${token} rejected ${reason} ${leaderNode}: ${describeCommand(command, start, end)}`);
  }

  private add(line: string): void {
    if (this.quiet) throw new Error(`answered inside the call: ${line}`);
    this.lines.push(line);
    this.onLine(line);
  }

  /** Returns the lines recorded since the last call. */
  take(): string[] {
    return this.lines.splice(0);
  }
}
