/**
 * A connection's transaction state, which consists of its watched keys and the commands queued since MULTI.
 *
 *   none --WATCH--> watching --MULTI--> open --EXEC, DISCARD, RESET--> none
 *                                        \--a command is rejected--> failed --EXEC (aborted), DISCARD, RESET--> none
 */
import {
  ByteWriter,
  isLarge,
  readU32,
  SMALL_INPUT_BYTES,
  type InputBudget,
  type KeptInput,
} from '../../../../foundation/base/index.js';
import type { Arguments } from '../../../../shard/protocol/index.js';
import { ENCODING_SLACK_BYTES, IDLE_BUFFER_BYTES_MAX, QUEUED_COMMANDS_MAX } from '../limits.js';
import type { WatchedKeys } from './watched-keys.js';

const TOO_MANY = `ERR a transaction can have at most ${QUEUED_COMMANDS_MAX} commands; split it into several transactions`;
const TOO_LONG =
  'ERR the transaction is larger than limits.commandBytesMax allows; split it into several transactions';
const FAILED = 'EXECABORT Transaction discarded because of previous errors.';
const TOO_SLOW =
  'EXECABORT Transaction discarded because it was left open while the node was low on memory for incoming requests; send it again without pauses';

export class ClientTransaction implements KeptInput {
  /** Whether commands are currently being queued. */
  isOpen = false;
  /** True if a command was rejected, so EXEC will run nothing. */
  isFailed = false;
  /** The reply to EXEC if `isFailed` is true. */
  failureText = FAILED;
  /** True from EXEC until the transaction ends. Its commands and watched keys are in use, so they can't be dropped. */
  isRunning = false;
  /**
   * True if a queued command needs no shard, such as PUBLISH (late-commands.ts). EXEC then doesn't start until the
   * connection's earlier commands have their replies.
   */
  hasLateCommands = false;
  /** True if a queued command is a write, or a read that names no keys. */
  mayWrite = false;
  /** True if a queued command may remove keys or elements. */
  removesData = false;
  /** True if CLIENT PAUSE WRITE holds back a queued command, and therefore EXEC. */
  isPausedAsWrite = false;
  /** Whether a queued command uses the function libraries, and whether one changes them. */
  usesFunctions = false;
  changesFunctions = false;
  /** Null while no key is watched. */
  watched: WatchedKeys | null = null;
  /** The facts for the queued scripts, or for the next script outside a transaction (commands/script-facts.ts). */
  scriptFacts: { readonly byIndex: Map<number, Uint8Array>; latest: Uint8Array; bytes: number } | null = null;
  private queue: QueuedCommands | null = null;
  /** The budget that the watched keys count toward, or null if they are too small to count. */
  private input: InputBudget | null = null;

  open(): void {
    this.isOpen = true;
  }

  /** The number of queued commands, or -1 outside a transaction, as CLIENT LIST shows it. */
  get queuedCount(): number {
    return this.isOpen ? (this.queue?.length ?? 0) : -1;
  }

  get queuedBytes(): number {
    return this.queue?.size ?? 0;
  }

  /** The memory that counts as the connection's incomplete input. */
  get heldBytes(): number {
    const capacity = this.queue?.capacity ?? 0;
    return capacity > SMALL_INPUT_BYTES ? capacity : 0;
  }

  /** The queued commands, which are kept until `end`. */
  get commands(): QueuedCommands {
    return (this.queue ??= new QueuedCommands());
  }

  /** The buffer size that the queue must grow to for this command, or 0 if the command fits. */
  capacityFor({ count, argumentBytes }: { count: number; argumentBytes: number }, bytesMax: number): number {
    if (this.isFailed) return 0;
    const { size, capacity } = this.commands;
    const needed = size + ENDS_AT + 4 * count + argumentBytes;
    if (needed <= capacity) return 0;
    return Math.max(needed, Math.min(2 * capacity, bytesMax)) + (isLarge(needed) ? ENCODING_SLACK_BYTES : 0);
  }

  /** The size of the buffer for the encoded transaction, or 0 if the transaction isn't large. */
  get encodedCapacity(): number {
    const { queuedBytes, watched } = this;
    return isLarge(queuedBytes) ? queuedBytes + (watched?.size ?? 0) + ENCODING_SLACK_BYTES : 0;
  }

  /** The size of the buffer in which its large commands are encoded, or 0 if it has none. */
  get scratchCapacity(): number {
    const bytes = this.queue?.largestBytes ?? 0;
    return isLarge(bytes) ? bytes + ENCODING_SLACK_BYTES : 0;
  }

  /** Marks the transaction as failed because a command was rejected. Does nothing outside a transaction. */
  fail(): void {
    if (!this.isOpen) return;
    this.isFailed = true;
    this.queue?.clear(IDLE_BUFFER_BYTES_MAX);
  }

  /** Drops the queued commands, because other clients are waiting for their memory. */
  failAsTooSlow(): void {
    if (!this.isOpen || this.isRunning) return;
    if (!this.isFailed) this.failureText = TOO_SLOW;
    this.fail();
  }

  /** Counts the watched keys, which will have this size, toward the input budget. */
  keepWatched(bytes: number, input: InputBudget): void {
    if (bytes <= SMALL_INPUT_BYTES) return;
    this.input = input;
    input.keep(this, bytes);
  }

  evictInput(): void {
    this.watched?.lose('the node was low on memory for incoming requests');
  }

  unwatch(): void {
    this.watched?.release();
    this.watched = null;
    this.releaseWatched();
  }

  beginRunning(): void {
    this.isRunning = true;
    this.releaseWatched();
  }

  /** Queues a command. Returns an error text if there is no space for it, and otherwise null. */
  add(commandIndex: number, args: Arguments, bytesMax: number): string | null {
    // As in Redis, commands after a rejected one still get QUEUED, although they won't run.
    if (this.isFailed) return null;
    const { commands } = this;
    if (commands.length >= QUEUED_COMMANDS_MAX) return TOO_MANY;
    commands.add(commandIndex, args);
    return commands.size > bytesMax ? TOO_LONG : null;
  }

  /** Clears the transaction, including the watched keys. */
  end(): void {
    this.isOpen = this.isFailed = this.isRunning = this.hasLateCommands = this.mayWrite = false;
    this.removesData = false;
    this.isPausedAsWrite = false;
    this.usesFunctions = this.changesFunctions = false;
    this.failureText = FAILED;
    this.scriptFacts = null;
    this.queue?.clear(IDLE_BUFFER_BYTES_MAX);
    this.unwatch();
  }

  private releaseWatched(): void {
    this.input?.releaseKept(this);
    this.input = null;
  }
}

const QUEUE_BYTES_INITIAL = 128;
const COUNT_AT = 2;
const ENDS_AT = 6;

/**
 * The commands that a client has sent since MULTI, stored consecutively in one buffer. They are kept unprocessed until
 * EXEC, because a SELECT or HELLO among them changes the meaning of the later ones.
 *
 *   (u16 command index | u32 count | u32 end of each argument, relative to the first argument | bytes of all arguments)…
 *
 * The `Arguments` interface exposes one command at a time, called the current command.
 */
export class QueuedCommands implements Arguments {
  /** Number of commands. */
  length = 0;
  /** The size of the largest command. */
  largestBytes = 0;
  private w = new ByteWriter(QUEUE_BYTES_INITIAL);
  /** Position of the current command, for `moveTo`. */
  position = 0;
  /** The current command's argument count. */
  count = 0;
  private argumentsAt = 0;
  /** Position of the next command. */
  private next = 0;

  get bytes(): Uint8Array {
    return this.w.buffer;
  }

  /** The total size of all commands. */
  get size(): number {
    return this.w.length;
  }

  /** The memory that the queue uses. */
  get capacity(): number {
    return this.w.buffer.length;
  }

  start(index: number): number {
    return index === 0 ? this.argumentsAt : this.end(index - 1);
  }

  end(index: number): number {
    return this.argumentsAt + readU32(this.w.buffer, this.position + ENDS_AT + 4 * index);
  }

  /** Adds a command. `commandIndex` is its index in the command table. */
  add(commandIndex: number, args: Arguments): void {
    const { w } = this;
    const { count } = args;
    const start = w.length;
    w.u16(commandIndex);
    w.u32(count);
    let end = 0;
    for (let i = 0; i < count; i++) {
      end += args.end(i) - args.start(i);
      w.u32(end);
    }
    for (let i = 0; i < count; i++) w.bytes(args.bytes, args.start(i), args.end(i));
    this.length++;
    this.largestBytes = Math.max(this.largestBytes, w.length - start);
  }

  /** A view of all commands. */
  view(): Uint8Array {
    return this.w.view();
  }

  /** Continues in a larger buffer, which starts with a copy of `view`. */
  useBuffer(buffer: Uint8Array): void {
    this.w.buffer = buffer;
  }

  /** Makes `moveToNext` start again at the first command. */
  rewind(): void {
    this.next = 0;
  }

  /** Moves to the next command, and returns its index in the command table. */
  moveToNext(): number {
    return this.moveTo(this.next);
  }

  /** Moves to the command at this position, and returns its index in the command table. */
  moveTo(position: number): number {
    const { buffer } = this.w;
    this.position = position;
    this.count = readU32(buffer, position + COUNT_AT);
    this.argumentsAt = position + ENDS_AT + 4 * this.count;
    this.next = this.end(this.count - 1);
    return ((buffer[position] as number) << 8) | (buffer[position + 1] as number);
  }

  /** Removes all commands. A buffer larger than `bytesKeptMax` is released. */
  clear(bytesKeptMax: number): void {
    this.length = this.largestBytes = 0;
    if (this.w.buffer.length > bytesKeptMax) this.w = new ByteWriter(QUEUE_BYTES_INITIAL);
    else this.w.reset();
  }
}
