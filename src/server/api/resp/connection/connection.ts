/**
 * One client connection. It reads commands, runs them, and writes the replies.
 *
 *   open --QUIT, protocol error, server stops--> draining --all replies are written--> ended --> closed
 *     \------------- client closes, or reads its replies too slowly ---------------------------> closed
 *
 * Invariants:
 * - The connection writes at most once per turn. `StreamTurns` gives connections their turns to run in each event loop
 *   iteration.
 * - It stops reading while too many commands are pending, too many replies are unread, or the gateway is full
 *   (stream-flow-control.ts). The gateway routes commands to shard leaders. Reading resumes automatically.
 * - A closed connection holds no memory.
 */
import {
  encodeUtf8,
  isLarge,
  SMALL_INPUT_BYTES,
  type MemoryAccount,
  type MemoryConsumer,
  type MonoMs,
  type PartialInput,
} from '../../../../foundation/base/index.js';
import type { BlockingRequest, UndeliveredPops } from '../../../gateway/port.js';
import type { ByteStream, ClientHolder, StreamHandler } from '../../../../foundation/ports/index.js';
import { StreamFlowControl, type OutputLimits, type TurnTaker } from '../../stream-flow-control.js';
import { BEHIND_BLOCKED_BYTES_MAX } from '../limits.js';
import { CommandRunner } from './command-runner.js';
import { ConnectionContext } from './connection-context.js';
import type { CommandSource, Listener, RunnerDeps } from './runner-deps.js';
import { clientIdOf, type ClientConnection, type ClientState } from '../client-state.js';
import type { PushReceiver } from '../pubsub/subscriptions.js';
import { Parsed, RespParser, type ParserLimits } from './parser.js';

const TOO_SLOW =
  'ERR the client sent the command too slowly while the node was low on memory for incoming requests';
const NO_MEMORY =
  'OOM the node is too near its memory limit for a command of this size; nothing was applied. ' +
  'Send smaller commands, or raise the limit';
const NEEDS_LOGIN = 'NOAUTH Authentication required before a command of this length.';

/** What a connection needs from its server. */
export interface ConnectionDeps extends RunnerDeps {
  readonly limits: RunnerDeps['limits'] & ParserLimits & OutputLimits;
  /**
   * Called when the client reads too slowly. The server must then call `isStillSlow` periodically until it returns
   * false.
   */
  onSlow(connection: Connection): void;
  /**
   * Called when the connection or its stream is holding replies back. The server must then call `releaseReplies` soon.
   */
  onHolding(connection: Connection): void;
  onEnded(connection: Connection): void;
  onClosed(connection: Connection): void;
}

/** Replies are held back so that they can be sent in one write, but only up to this size. */
const HELD_BYTES_MAX = 16 * 1024;

/**
 * The number of probes that test whether a client is still there. If it has disconnected, the elements that it popped
 * (with LPOP, for example) must be requeued, but a closed socket looks the same as a half-closed one. To tell them
 * apart, the first bytes of the output are sent one at a time, `PROBE_MS` apart, as probes. A fully closed socket
 * responds to any byte with a reset, after which writes fail. Five probes leave enough time for a reset to get through
 * a proxy. A pop's reply is always longer than five bytes, so the probes never deliver all of it.
 */
const PROBES = 5;
export const PROBE_MS = 80;

const KILLED = encodeUtf8('>2\r\n+session\r\n+killed\r\n');

type Phase = 'open' | 'draining' | 'ended' | 'closed';

export class Connection
  implements
    StreamHandler,
    CommandSource,
    ClientConnection,
    TurnTaker,
    PartialInput,
    MemoryConsumer,
    ClientHolder
{
  isTurnScheduled = false;
  readonly id: number;
  readonly connectedMs: MonoMs;
  receivedBytes = 0;
  sentBytes = 0;

  private phase: Phase = 'open';
  private closesWhenIdle = false;
  /**
   * True if the pending commands arrived together and are all reads or all writes, so their results will arrive at
   * about the same time. In a mixed pipeline, a read's reply would be held until a later write's fsync.
   */
  private mayHoldReplies = false;
  private readonly parser: RespParser;
  private readonly context: ConnectionContext;
  private readonly runner: CommandRunner;
  private readonly flow: StreamFlowControl;
  private readonly account: MemoryAccount;
  /** True if reading stopped only because the turn's work budget was used up. */
  private waitsForTurn = false;
  /** True if input is being buffered behind a blocking command. The buffered commands haven't run yet. */
  private readsAhead = false;
  /** True if the incomplete command is charged to the input budget. */
  private holdsInput = false;
  /** Whether part of the held input is an incomplete command. The rest is the open transaction. */
  private holdsCommand = false;
  /** True if reading stopped because the input budget is exhausted. */
  private waitsForInput = false;
  /** The number of bytes received after the connection stopped reading commands. */
  private discardedBytes = 0;
  /** If the client may be gone, this many probes must succeed before a pop's reply is written. */
  private probesLeft = 0;
  private awaitsProbe = false;
  /** True if a resumable client must be told not to resume. */
  private isKilled = false;
  /** See `onOverflow`. */
  private isOverflowing = false;

  constructor(
    private readonly stream: ByteStream,
    private readonly deps: ConnectionDeps,
    readonly listener: Listener,
  ) {
    const { limits, turns, gateway, clock } = deps;
    this.id = clientIdOf(deps.directory.nodeId, stream.id);
    this.parser = new RespParser(limits);
    this.context = new ConnectionContext(deps, listener, this.parser, this);
    this.runner = new CommandRunner(this.context);
    this.flow = new StreamFlowControl({ stream, owner: this, turns, gateway, clock }, limits);
    this.account = gateway.accountOf(this);
    this.connectedMs = clock.monoMs();
  }

  // For CLIENT LIST and CLIENT KILL.

  get remoteAddress(): string {
    return this.stream.remoteAddress;
  }

  get subject(): string {
    return this.stream.subject ?? '';
  }

  get localAddress(): string {
    return this.stream.localAddress;
  }

  get activeMs(): MonoMs {
    return Math.max(this.context.nowMs, this.context.results.progressMs);
  }

  get lastCommand(): string {
    return this.runner.lastResolved?.name ?? 'NULL';
  }

  get commandCount(): number {
    return this.runner.commandCount;
  }

  get inputBytes(): number {
    return this.parser.buffered;
  }

  get hasEnded(): boolean {
    return this.phase === 'ended' || this.phase === 'closed';
  }

  get isReading(): boolean {
    return this.flow.isReading;
  }

  get waitsForPause(): boolean {
    return this.context.wait.reason === 'pause';
  }

  get isFinished(): boolean {
    return this.phase !== 'open' && this.pendingCount === 0 && this.unsentBytes === 0;
  }

  get client(): ClientState {
    return this.context.client;
  }

  get blocking(): BlockingRequest | null {
    return this.context.queue.blocking;
  }

  get receiver(): PushReceiver {
    return this.context.receiver;
  }

  get pendingCount(): number {
    return this.context.replies.count;
  }

  get unsentBytes(): number {
    return this.flow.unsentBytes(this.context.replies.keptBytes);
  }

  // Stream events.

  onData(bytes: Uint8Array): void {
    if (this.phase !== 'open') return this.discard(bytes.length);
    this.deps.metrics.bytesIn.inc(bytes.length);
    this.deps.metrics.reads++;
    this.receivedBytes += bytes.length;
    const { replies, queue } = this.context;
    replies.followLimit(this.flow.heldBytes(0));
    const wasIdle = replies.count === 0 && replies.output.length === 0;
    this.parser.push(bytes);
    // One more chunk may arrive after reading was paused. It is queued after the unread input.
    if (this.flow.isReading) this.readCommands();
    // If reading has stopped, the rest of the pipeline isn't known yet.
    if (wasIdle && this.flow.isReading) this.mayHoldReplies = queue.reads === 0 || queue.ordered === 0;
    else this.releaseReplies();
  }

  onDrain(): void {
    this.context.results.progressMs = this.deps.clock.monoMs();
    this.flow.onDrain();
  }

  /** Handles a half-close. The client still gets its replies, but no longer counts as a subscriber, and can't block. */
  onEnd(): void {
    if (this.phase === 'closed') return;
    const { replies } = this.context;
    this.context.requests.hasInputEnded = true;
    this.probesLeft = PROBES;
    // A blocking command's pop may still be waiting for a shard leader. The client may be gone, so the pop shouldn't be
    // sent to the shard. Closing the connection is the only way to cancel it.
    if (this.blocking?.isTaking === true && replies.output.length === 0) return this.destroy();
    if (this.flow.isReading) this.context.forgetMessages();
    this.closeWhenIdle();
  }

  /** The client may be gone, so a write that has no leader isn't kept. It could run long after the client's retry. */
  owesReplies(): boolean {
    const waitsForRoom = !this.flow.isReading && !this.context.wait.isWaiting;
    const hasWork = this.pendingCount > 0 || this.unsentBytes > 0 || waitsForRoom;
    return hasWork && !this.deps.gateway.waitsForLeader(this.context.results);
  }

  onClose(): void {
    if (this.phase === 'closed') return;
    this.phase = 'closed';
    this.context.close();
    this.account.close();
    this.releaseInput();
    this.parser.release();
    this.deps.turns.onResumed(this);
    this.deps.onClosed(this);
  }

  // Called by the server.

  /**
   * Writes the replies that are ready, resumes reading if possible, and ends the connection if nothing is left to do.
   */
  turn(): void {
    if (!this.holdsReplies()) this.flush();
    if (this.context.replies.hasLongReplies) this.continueLongReply();
    if (this.phase === 'closed') return;
    // The acknowledgment would never be read.
    if (this.phase === 'draining' && this.client.resumable?.awaitsAcknowledgment) return this.interrupt();
    this.context.continueCommands();
    this.reportMemory();
    const mayRead = this.waitsForTurn || this.mayReadAgain();
    this.waitsForTurn = false;
    const hasCommands = this.flow.isReading ? this.readsAhead && this.blocking === null : mayRead;
    if (this.phase === 'open' && hasCommands) this.readCommands();
    const { replies } = this.context;
    if (replies.count > 0) return;
    this.parser.forgetLargeCommand();
    if (replies.output.length > 0) return;
    if (this.closesWhenIdle && this.phase === 'open' && this.parser.buffered === 0) this.phase = 'draining';
    if (this.phase === 'draining') this.end();
  }

  private continueLongReply(): void {
    this.mayHoldReplies = false;
    this.flush();
    if (this.phase === 'closed' || this.flow.isFull) return;
    if (this.context.results.continueLongReply(this)) this.flush();
    else this.cutOff('half_reply');
  }

  /** Keeps serving, but ends the connection as soon as it is idle or a command would block. */
  closeWhenIdle(): void {
    this.closesWhenIdle = true;
    this.blocking?.stop();
    this.deps.turns.schedule(this);
  }

  /** Stops reading commands, and ends the connection once all replies have been written. */
  quit(): void {
    if (this.phase !== 'open') return;
    this.phase = 'draining';
    this.blocking?.stop();
    this.deps.turns.schedule(this);
  }

  onMissedMessages(): void {
    this.deps.metrics.cutOff('missed_messages');
    this.context.expel();
  }

  interrupt(reason: 'resumable' | 'partition' | 'missed_messages' | 'revoked' = 'resumable'): void {
    if (this.phase === 'ended' || this.phase === 'closed') return;
    this.deps.metrics.cutOff(reason);
    this.endNow();
  }

  private endNow(): void {
    const { output, hasLongReplies } = this.context.replies;
    this.isKilled &&= !hasLongReplies;
    while (output.length > 0) if (!this.write(output.take())) return;
    this.context.close();
    this.end();
  }

  kill(isCaller = false): void {
    const { client, replies } = this.context;
    this.isKilled = client.resumable !== null;
    // A message can't follow half of a reply.
    if (isCaller || (this.isKilled && replies.hasLongReplies)) this.quit();
    else if (this.isKilled && !this.hasEnded) this.endNow();
    else this.destroy();
  }

  /** Closes the connection immediately. Unsent replies are lost. */
  destroy(): void {
    if (this.phase === 'closed') return;
    this.onClose();
    this.stream.destroy();
  }

  /** Called some time after the connection has ended. Closes it if the client has read everything. */
  closeIfFlushed(): void {
    if (this.stream.bufferedBytes() === 0) this.destroy();
  }

  /** Returns whether the client is still reading too slowly. Closes the connection if that has lasted too long. */
  isStillSlow(): boolean {
    if (this.phase === 'closed') return false;
    const state = this.flow.checkSlowClient(this.readyBytes);
    if (state === 'tooSlow') this.cutOff('output_soft_limit');
    return state === 'slow';
  }

  private cutOff(reason: 'half_reply' | 'output_limit' | 'output_soft_limit' | 'client_memory'): void {
    this.deps.metrics.cutOff(reason);
    // A pop whose reply has been written isn't requeued, so the operating system must still deliver it.
    if (this.context.replies.pops === null && reason !== 'half_reply') this.stream.reset?.();
    this.destroy();
  }

  // Input.

  private readCommands(): void {
    this.context.startClock();
    this.deps.turns.startTiming(this.context.nowMs);
    this.readsAhead = false;
    while (this.phase === 'open') {
      if (this.blocking !== null) return this.readAhead();
      if (this.mustPause()) return this.flow.pause();
      if (this.deps.turns.isWorkDone) {
        this.waitsForTurn = true;
        return this.flow.pause();
      }
      const parsed = this.parser.next();
      if (parsed === Parsed.more) return this.waitForMore();
      // A large command counts as input until it has the buffer that it is copied to.
      const mayWait = this.holdsInput && parsed === Parsed.command && isLarge(this.parser.argumentBytes);
      if (this.holdsInput && !mayWait) this.onCommandReceived();
      if (parsed === Parsed.error) return this.reject('protocol', this.parser.error);
      this.deps.turns.addWork(this.parser.argumentBytes);
      if (parsed === Parsed.oversized) this.runner.rejectOversized();
      else this.runner.run();
      if (this.waitsForBuffer) this.holdWithBuffer();
      else if (mayWait) this.onCommandReceived();
      // Don't time a command that was only passed on to a shard. Reading the clock would be a large part of the cost of
      // a GET or SET.
      if (!this.runner.wasPassedOn) this.deps.turns.addTime();
    }
  }

  /** Keeps reading while a command is blocked, because a paused stream wouldn't report that the client has closed. */
  private readAhead(): void {
    if (this.closesWhenIdle) this.blocking?.stop();
    this.readsAhead = true;
    if (this.parser.unparsedBytes > BEHIND_BLOCKED_BYTES_MAX) this.flow.pause();
    else this.flow.resume();
  }

  private mustPause(): boolean {
    const { wait, replies } = this.context;
    const isFull =
      wait.isWaiting ||
      this.flow.mustPause(replies.inFlight, replies.commandBytes, replies.keptBytes, this.nextBytesMax);
    return isFull && !wait.skipsInput;
  }

  private mayReadAgain(): boolean {
    const { wait, replies } = this.context;
    const { isWaiting } = wait;
    if (this.waitsForInput) return false;
    if (wait.skipsInput) return true;
    if (isWaiting) return false;
    return this.flow.mayResume(replies.inFlight, replies.commandBytes, replies.keptBytes, this.nextBytesMax);
  }

  /** The largest request that the input so far can become. An EXEC sends its whole transaction. */
  private get nextBytesMax(): number {
    return this.parser.buffered + this.client.transaction.heldBytes;
  }

  private reject(reason: 'protocol' | 'slow_input', text: string): void {
    this.deps.metrics.cutOff(reason);
    this.runner.rejectInput(text);
    this.quit();
  }

  private discard(bytes: number): void {
    this.discardedBytes += bytes;
    if (this.discardedBytes > this.deps.limits.commandBytesMax) this.destroy();
  }

  // The memory budget for incomplete commands and transactions.

  private waitForMore(): void {
    const bytes = this.parser.heldBytes;
    const isLarge = bytes > SMALL_INPUT_BYTES;
    if ((isLarge || this.parser.isSkipping) && this.client.user === null)
      return this.reject('protocol', NEEDS_LOGIN);
    this.holdsCommand = isLarge;
    const heldBytes = (isLarge ? bytes : 0) + this.client.transaction.heldBytes;
    if (heldBytes > 0) {
      this.holdsInput = true;
      if (!this.deps.input.hold(this, heldBytes)) {
        this.waitsForInput = true;
        return this.flow.pause();
      }
    } else if (this.holdsInput) this.releaseInput();
    this.flow.resume();
  }

  get waitsForBuffer(): boolean {
    return this.context.wait.awaitedBufferBytes > 0;
  }

  private holdWithBuffer(): void {
    const bytes =
      this.parser.heldBytes + this.client.transaction.heldBytes + this.context.wait.awaitedBufferBytes;
    this.holdsInput = true;
    this.waitsForInput = !this.deps.input.hold(this, bytes);
  }

  /** A transaction keeps its place among the senders until it ends, so that it can complete whatever its size. */
  private onCommandReceived(): void {
    this.holdsCommand = false;
    if (!this.client.transaction.isOpen) this.releaseInput();
  }

  private releaseInput(): void {
    this.holdsInput = this.holdsCommand = this.waitsForInput = false;
    this.deps.input.release(this);
  }

  get isBlockedByNode(): boolean {
    if (this.client.transaction.isRunning) return true;
    // A connection that may resume reading will do so in the next turn.
    if (this.flow.isReading || this.waitsForInput || this.waitsForBuffer || this.mayReadAgain()) return false;
    return !this.flow.hasTooMuchUnsent(this.context.replies.keptBytes);
  }

  resumeInput(): void {
    this.waitsForInput = false;
    this.deps.turns.schedule(this);
  }

  rejectInput(): void {
    const { holdsCommand } = this;
    this.releaseInput();
    this.client.transaction.failAsTooSlow();
    if (this.phase !== 'open' || !holdsCommand) return;
    this.parser.release();
    this.reject('slow_input', TOO_SLOW);
  }

  // Output.

  onReply(): void {
    this.mayHoldReplies = false;
    this.checkOutput();
    if (this.phase !== 'closed') this.deps.turns.schedule(this);
  }

  onResult(): void {
    this.checkOutput();
    if (this.phase !== 'closed') this.deps.turns.scheduleAfterResult(this);
  }

  /**
   * Called when a blocked command has popped something. A paused stream doesn't report that its client has closed, so
   * the client may be long gone. In that case, probe it before sending the reply.
   */
  onUnblocked(): void {
    if (!this.flow.isReading) this.probesLeft = PROBES;
  }

  /**
   * Whether to hold back the replies that are ready. As in Redis, the replies to a pipeline are sent in one write, even
   * though its shards respond at different times.
   */
  private holdsReplies(): boolean {
    const { replies, queue } = this.context;
    if (!this.mayHoldReplies || queue.total === 0 || !this.flow.isReading) return false;
    if (replies.output.length === 0 || replies.output.length > HELD_BYTES_MAX) return false;
    this.deps.onHolding(this);
    return true;
  }

  /** Stops waiting for the rest of a pipeline. */
  releaseReplies(): void {
    this.mayHoldReplies = false;
    if (this.context.replies.output.length > 0) this.deps.turns.schedule(this);
    this.reportWritten();
  }

  /**
   * Reports how much of the output the stream has passed to the operating system, while a pop depends on it. There is no
   * event for that, so this method is called repeatedly.
   */
  private reportWritten(): void {
    const { pops, output } = this.context.replies;
    if (pops?.hasUnwritten !== true) return;
    pops.onWritten(output.takenBytes - this.stream.bufferedBytes());
    if (pops.hasUnwritten) this.deps.onHolding(this);
  }

  /** Writes until the stream is full, and leaves the rest in the window. */
  private flush(): void {
    const { output, pops } = this.context.replies;
    if (output.length === 0 || this.phase === 'closed') return;
    if (pops?.hasUnsent === true) {
      if (this.probesLeft > 0) return this.probe(pops);
      if (this.deps.turns.isEarlyTurn) return this.deps.turns.schedule(this);
    }
    while (output.length > 0 && !this.flow.isFull) if (!this.write(output.take())) return;
    output.moveToBacklog();
    this.context.replies.onSent(this.flow.unsentBytes(0));
    this.reportWritten();
    this.checkOutput();
  }

  /**
   * Writes bytes to the stream. If the stream has lost its connection and popped elements may have to be requeued in
   * their keys, closes the connection and returns false.
   */
  private write(bytes: Uint8Array): boolean {
    const { output, count, pops } = this.context.replies;
    this.deps.metrics.bytesOut.inc(bytes.length);
    this.sentBytes += bytes.length;
    this.deps.metrics.writes++;
    this.context.login.chargeReply(bytes.length, count === 0 && output.length === 0);
    this.flow.write(bytes);
    output.onWritten();
    if (pops === null) return true;
    if (this.stream.isLost === true) this.destroy();
    else pops.onSent(output.takenBytes);
    return this.phase !== 'closed';
  }

  /**
   * Writes the next byte of the output as a probe. If that byte would complete a pop's reply, closes the connection
   * instead, so that the popped elements are requeued rather than sent to a client that may be gone.
   */
  private probe(pops: UndeliveredPops): void {
    const { output } = this.context.replies;
    if (this.awaitsProbe) return;
    if (pops.endsAt(output.takenBytes + 1)) return this.destroy();
    if (!this.write(output.take(1))) return;
    this.awaitsProbe = true;
    this.deps.timers.after(PROBE_MS, () => {
      this.awaitsProbe = false;
      this.probesLeft--;
      if (this.phase !== 'closed') this.deps.turns.schedule(this);
    });
  }

  /**
   * The size of the replies that are waiting only for the client to read them. While the stream is full, it also
   * includes long replies, and read results that were dropped for lack of space and will be fetched again. If those weren't counted, a
   * client that reads nothing might never be disconnected, depending on the size of the kernel's buffers. A connection
   * that is closing counts as above the soft limit, however little is left. A resumable client would only reconnect,
   * so it may take its time. So may a client that would lose the reply to a write, unless it is a subscriber.
   */
  private get readyBytes(): number {
    const { output, droppedBytes, longBytes, holdsWriteResult } = this.context.replies;
    if (holdsWriteResult && !this.getsMessages && !this.isOverflowing) return -Infinity;
    if (this.phase === 'draining' && this.flow.isFull) return Infinity;
    if (this.client.resumable !== null && !this.getsMessages) return 0;
    return output.length + (this.flow.isFull ? droppedBytes + longBytes : 0);
  }

  private checkOutput(): void {
    const { replies } = this.context;
    // `flush` fills the stream's buffer whatever the limit is, so that buffer must not cut off a client that is reading.
    const exemptBytes = replies.exemptBytes + (this.getsMessages ? 0 : this.flow.unsentBytes(0));
    const state = this.flow.checkOutput(
      this.isOverflowing ? 0 : replies.keptBytes - exemptBytes,
      this.readyBytes,
      replies.outputBytesMax,
    );
    if (state === 'slow') this.deps.onSlow(this);
    else if (state === 'tooMuch') this.onOverflow('output_limit');
    this.reportMemory();
  }

  // The node's memory budget for clients.

  private reportMemory(): void {
    if (this.phase === 'closed') return;
    const { replies, client } = this.context;
    // Subscriptions are on V8's heap, which grows to twice its live objects between collections.
    const subscriptionBytes = 2 * (client.subscriptions?.bytes ?? 0);
    this.account.set(this.flow.heldBytes(replies.keptBytes) + replies.reservedBytes + subscriptionBytes);
  }

  get holder(): ClientHolder {
    return this;
  }

  get heldBytes(): number {
    const { replies, client } = this.context;
    const inputBytes =
      this.parser.heldBytes + client.transaction.heldBytes + this.context.wait.awaitedBufferBytes;
    return this.account.bytes + inputBytes + replies.commandBytes + replies.bufferBytes;
  }

  disconnect(): void {
    if (this.phase === 'closed') return;
    const hasLargeInput = (this.holdsCommand && isLarge(this.parser.heldBytes)) || this.waitsForBuffer;
    const isOwedReplies = this.pendingCount > 0 || this.flow.heldBytes(this.context.replies.keptBytes) > 0;
    if (this.phase !== 'open' || !hasLargeInput || isOwedReplies) return this.cutOff('client_memory');
    // Without an error, the client would only reconnect and send the same command again.
    this.deps.metrics.cutOff('client_memory');
    this.runner.rejectInput(NO_MEMORY);
    this.endNow();
  }

  get readProgress(): number {
    return this.context.replies.output.takenBytes;
  }

  get graceMs(): number {
    const { replies } = this.context;
    if (this.getsMessages && !replies.hasLargeReply) return 0;
    return this.flow.isFull ? replies.graceMs : Infinity;
  }

  private get getsMessages(): boolean {
    const { subscriptions, isMonitor } = this.context.client;
    return (subscriptions !== null || isMonitor) && !this.isOverflowing;
  }

  evict(): void {
    if (this.graceMs === 0) this.onOverflow('client_memory');
    else this.cutOff('client_memory');
  }

  /**
   * Closes the connection of a client that has too many unread push messages. If writes still have replies to deliver,
   * it only stops the messages, and closes the connection after those replies.
   */
  private onOverflow(reason: 'output_limit' | 'client_memory'): void {
    if (!this.context.replies.mayOweWriteReplies) return this.cutOff(reason);
    this.deps.metrics.cutOff(reason);
    this.isOverflowing = true;
    this.context.expel();
  }

  private end(): void {
    if (this.isKilled && !this.write(KILLED)) return;
    this.phase = 'ended';
    this.releaseInput();
    this.parser.release();
    // Read and discard any further input. Unread input would make the socket reset the connection, and the client could
    // lose its last replies.
    if (!this.flow.isReading) this.stream.resume();
    this.stream.end();
    this.deps.onEnded(this);
  }
}
