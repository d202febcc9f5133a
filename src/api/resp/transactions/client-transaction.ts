/**
 * What a connection remembers of its transaction: the keys that it watches, and the commands that were queued since
 * MULTI.
 *
 *   none --WATCH--> watching --MULTI--> open --EXEC, DISCARD, RESET--> none
 *                                        \--a command is refused--> failed --EXEC (aborted), DISCARD, RESET--> none
 */
import { SMALL_INPUT_BYTES, type InputBudget } from '../../../base/index.js';
import type { Arguments } from '../../../kv/index.js';
import { IDLE_BUFFER_BYTES_MAX, QUEUED_COMMANDS_MAX } from '../limits.js';
import { QueuedCommands } from './queued-commands.js';
import type { WatchedKeys } from './watched-keys.js';

const TOO_MANY = `ERR a transaction has at most ${QUEUED_COMMANDS_MAX} commands; send more as several transactions`;
const TOO_LONG =
  'ERR the transaction is longer than a command may be (limits.commandBytesMax); send it as several';
const NO_MEMORY = 'TRYAGAIN commands of other clients take the memory that this transaction needs';

export class ClientTransaction {
  /** Whether commands are queued now. */
  isOpen = false;
  /** A command was refused, so EXEC will run nothing. */
  isFailed = false;
  /** A command is queued that needs no shard. EXEC then waits for the replies to earlier commands (late-commands.ts). */
  hasLateCommands = false;
  /** A command is queued that writes, or that reads without naming keys. */
  mayWrite = false;
  /** Null while no key is watched. */
  watched: WatchedKeys | null = null;
  private queue: QueuedCommands | null = null;
  /** What the queue takes from the input budget, and the budget. */
  private heldBytes = 0;
  private input: InputBudget | null = null;

  open(): void {
    this.isOpen = true;
  }

  /** Commands that are queued; -1 outside a transaction, as CLIENT LIST shows it. */
  get queuedCount(): number {
    return this.isOpen ? (this.queue?.length ?? 0) : -1;
  }

  get queuedBytes(): number {
    return this.queue?.size ?? 0;
  }

  /** The queued commands; they stay until `end`. */
  get commands(): QueuedCommands {
    return (this.queue ??= new QueuedCommands());
  }

  /** A command was refused. No effect outside a transaction. */
  fail(): void {
    if (!this.isOpen) return;
    this.isFailed = true;
    this.release();
  }

  /** Queues a command. Returns the text of an error when there is no space for it. */
  add(row: number, args: Arguments, bytesMax: number, input: InputBudget): string {
    // As in Redis, commands behind a refused one are still answered, though they will not run.
    if (this.isFailed) return '';
    const { commands } = this;
    if (commands.length >= QUEUED_COMMANDS_MAX) return TOO_MANY;
    commands.add(row, args);
    if (commands.size > bytesMax) return TOO_LONG;
    return commands.capacity === this.heldBytes || this.holdMemory(commands.capacity, input) ? '' : NO_MEMORY;
  }

  /** Forgets everything, the watched keys too. */
  end(): void {
    this.isOpen = this.isFailed = this.hasLateCommands = this.mayWrite = false;
    this.watched = null;
    this.release();
  }

  private holdMemory(capacity: number, input: InputBudget): boolean {
    if (capacity <= SMALL_INPUT_BYTES) return true;
    if (!input.take(capacity - this.heldBytes)) return false;
    this.heldBytes = capacity;
    this.input = input;
    return true;
  }

  private release(): void {
    this.queue?.clear(IDLE_BUFFER_BYTES_MAX);
    this.input?.give(this.heldBytes);
    this.heldBytes = 0;
    this.input = null;
  }
}
