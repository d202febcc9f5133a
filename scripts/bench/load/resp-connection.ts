/** One connection of the RESP load generator. It sends commands for its node's keys and times their replies. */
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import type { Socket } from 'node:net';

import type { Meter } from './meter.js';
import { openSocket } from './open-socket.js';
import { Random, keyName } from './random.js';
import { ReplyScanner } from './reply-scanner.js';
import { fillerOf } from './filler.js';

const KEY_BYTES = keyName(0).length;

/**
 * A fixed-window rate limiter. It returns 0 while a client is within its limit, and otherwise how long the client has
 * to wait.
 */
export const LIMITER = `local hits = redis.call('INCR', KEYS[1])
if hits == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end
if hits > 100 then return redis.call('PTTL', KEYS[1]) end
return 0`;
const LIMITER_SHA1 = createHash('sha1').update(LIMITER).digest('hex');

/** `mix` randomly chooses SET or GET. */
export type Command = 'SET' | 'GET' | 'limiter' | 'mix';

/** The bytes before and after a command's key. */
function frameOf(
  command: Exclude<Command, 'mix'>,
  valueBytes: number,
): readonly [head: string, tail: string] {
  if (command === 'GET') return [`*2\r\n$3\r\nGET\r\n$${KEY_BYTES}\r\n`, '\r\n'];
  const value = `\r\n$${valueBytes}\r\n${fillerOf(valueBytes)}\r\n`;
  if (command === 'SET') return [`*3\r\n$3\r\nSET\r\n$${KEY_BYTES}\r\n`, value];
  // The hash tag keeps the key in a slot that this connection's node serves.
  const head = `*5\r\n$7\r\nEVALSHA\r\n$40\r\n${LIMITER_SHA1}\r\n$1\r\n1\r\n$${KEY_BYTES + 4}\r\n{`;
  return [head, '}:l\r\n$5\r\n60000\r\n'];
}

/** Loads the limiter script on one node, which passes it to the other nodes. */
export async function loadLimiter(address: string, caFile = ''): Promise<void> {
  const socket = openSocket(address, caFile);
  socket.write(`*3\r\n$6\r\nSCRIPT\r\n$4\r\nLOAD\r\n$${LIMITER.length}\r\n${LIMITER}\r\n`);
  const [reply] = (await once(socket, 'data')) as [Buffer];
  socket.destroy();
  if (!reply.toString('latin1').includes(LIMITER_SHA1)) throw new Error(`SCRIPT LOAD: ${reply.toString()}`);
}

export class RespConnection {
  /** Called when the last command in flight gets its reply. */
  onIdle: () => void = () => undefined;
  /** Chooses the key of each command that `send` sends; by default all keys of the node are equally likely. */
  nextKey = (): number => this.keys[this.random.below(this.keys.length)] as number;
  private readonly socket: Socket;
  /** When each command was due, in order. Entries before `replied` are finished. */
  private due: number[] = [];
  private replied = 0;
  private readonly random: Random;
  /** The bytes before and after the key, for each kind of command. */
  private readonly frames: readonly (readonly Buffer[])[];
  private readonly commandBytesMax: number;

  constructor(
    address: string,
    seed: number,
    private readonly keys: Uint32Array,
    private readonly command: Command,
    valueBytes: number,
    private readonly meter: Meter,
    private readonly onBroken: (why: string) => void,
    caFile = '',
  ) {
    this.random = new Random(seed);
    const frames = (command === 'mix' ? (['SET', 'GET'] as const) : [command]).map((one) =>
      frameOf(one, valueBytes),
    );
    this.frames = frames.map((frame) => frame.map((part) => Buffer.from(part)));
    this.commandBytesMax = KEY_BYTES + Math.max(...frames.map((frame) => frame.join('').length));
    this.socket = openSocket(address, caFile);
    const scanner = new ReplyScanner((error) => this.onReply(error));
    this.socket.on('data', (bytes: Buffer) => scanner.feed(bytes));
    this.socket.on('error', (error) => this.onBroken(error.message));
    this.socket.on('close', () => {
      if (this.inFlight > 0) this.onBroken(`${address} closed the connection`);
    });
  }

  get inFlight(): number {
    return this.due.length - this.replied;
  }

  /**
   * Sends `count` commands for random keys of this node in one write. `dueMs` is the first command's scheduled time.
   */
  send(count: number, dueMs: number, betweenMs = 0): void {
    this.write(count, this.nextKey, dueMs, betweenMs);
  }

  /** Sends commands for consecutive keys in the list, starting at index `from`. */
  sendInOrder(count: number, from: number, dueMs: number): void {
    let at = from;
    this.write(count, () => this.keys[at++] as number, dueMs, 0);
  }

  close(): void {
    this.socket.destroy();
  }

  private write(count: number, nextKey: () => number, dueMs: number, betweenMs: number): void {
    const { frames, random } = this;
    const bytes = Buffer.allocUnsafe(count * this.commandBytesMax);
    let at = 0;
    for (let i = 0; i < count; i++) {
      const frame = frames[frames.length === 1 ? 0 : random.below(frames.length)] as readonly [
        Buffer,
        Buffer,
      ];
      at += frame[0].copy(bytes, at);
      at += bytes.write(keyName(nextKey()), at, 'latin1');
      at += frame[1].copy(bytes, at);
      this.due.push(dueMs + i * betweenMs);
    }
    this.socket.write(bytes.subarray(0, at));
  }

  private onReply(error: string | null): void {
    const dueMs = this.due[this.replied++] as number;
    this.meter.onReply(performance.now() - dueMs, error, this.command === 'GET');
    if (this.replied < this.due.length) {
      // Drop finished entries periodically, so that the list doesn't keep growing.
      if (this.replied >= 4096) {
        this.due = this.due.slice(this.replied);
        this.replied = 0;
      }
      return;
    }
    this.due.length = 0;
    this.replied = 0;
    this.onIdle();
  }
}
