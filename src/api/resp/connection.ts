/**
 * One client's connection: reads commands, has them run, and writes the replies.
 *
 *   open --QUIT, protocol error, server stops--> draining --all replies are written--> ended --> closed
 *     \------------- client closes, or reads its replies too slowly ---------------------------> closed
 *
 * Invariants. The connection writes at most once per turn (`StreamTurns`). It stops reading while too many of its commands
 * have no reply, too many replies are unread, or the gateway has no space (stream-flow-control.ts), and resumes by
 * itself. A closed connection holds no memory.
 */
import { SMALL_INPUT_BYTES, type MonoMs, type PartialInput } from '../../base/index.js';
import type { ByteStream, StreamHandler } from '../../ports/index.js';
import { StreamFlowControl, type OutputLimits, type TurnTaker } from '../stream-flow-control.js';
import type { Waiter } from './blocking.js';
import { BEHIND_BLOCKED_BYTES_MAX } from './limits.js';
import { CommandRunner, type CommandRunnerDeps, type CommandSource } from './command-runner.js';
import { clientIdOf, type ClientConnection, type ClientState } from './client-state.js';
import type { ListenerRouting } from './listener-routing.js';
import type { PushReceiver } from './pubsub/subscriptions.js';
import { Parsed, RespParser, type ParserLimits } from './parser.js';
import type { UnwrittenPops } from './unwritten-pops.js';

const TOO_SLOW =
  'ERR the command came too slowly: other clients wait for the memory that its first part takes';
const NEEDS_LOGIN = 'NOAUTH Authentication required before a command of this length.';

/** What a connection needs of its server. */
export interface ConnectionDeps extends CommandRunnerDeps {
  readonly limits: CommandRunnerDeps['limits'] & ParserLimits & OutputLimits;
  /** The client reads too slowly: `isStillSlow` has to be called from time to time until it returns false. */
  onSlow(connection: Connection): void;
  /** The connection holds replies back, or its stream does: `releaseReplies` has to be called soon. */
  onHolding(connection: Connection): void;
  onEnded(connection: Connection): void;
  onClosed(connection: Connection): void;
}

/** More replies than this are worth a write of their own. */
const HELD_BYTES_MAX = 16 * 1024;

/**
 * A client that has closed answers any byte with a reset, after which writes fail. One that has closed only its sending side
 * doesn't. These many bytes are sent one by one to tell them apart: enough for a reset to pass a proxy, and fewer than any pop's reply has.
 */
const PROBES = 5;
export const PROBE_MS = 80;

type Phase = 'open' | 'draining' | 'ended' | 'closed';

export class Connection implements StreamHandler, CommandSource, ClientConnection, TurnTaker, PartialInput {
  isTurnScheduled = false;
  readonly id: number;
  readonly connectedMs: MonoMs;
  receivedBytes = 0;

  private phase: Phase = 'open';
  private closesWhenIdle = false;
  /** The pending commands came in one read, and are all reads or all writes, so their results come at about the same time. */
  private mayHoldReplies = false;
  private readonly parser: RespParser;
  private readonly runner: CommandRunner;
  private readonly flow: StreamFlowControl;
  /** Reading stopped only because the work of the turn was done. */
  private waitsForTurn = false;
  /** The stream is read behind a blocking command, and its commands have yet to run. */
  private readsAhead = false;
  /** The unfinished command counts in the input budget. */
  private holdsInput = false;
  /** Reading stopped because the input budget is used up. */
  private waitsForInput = false;
  /** Bytes that came after the end of the connection. */
  private discardedBytes = 0;
  /** The client may be gone. This many probes have to succeed before a pop's reply is written. */
  private probesLeft = 0;
  private awaitsProbe = false;

  constructor(
    private readonly stream: ByteStream,
    private readonly deps: ConnectionDeps,
    routing: ListenerRouting,
  ) {
    const { limits, turns, gateway, clock } = deps;
    this.id = clientIdOf(deps.directory.nodeId, stream.id);
    this.parser = new RespParser(limits);
    this.runner = new CommandRunner(deps, routing, this.parser, this);
    this.flow = new StreamFlowControl({ stream, owner: this, turns, gateway, clock }, limits);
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
    return this.runner.nowMs;
  }

  get lastCommand(): string {
    return this.runner.lastCommand;
  }

  get inputBytes(): number {
    return this.parser.buffered;
  }

  get isReading(): boolean {
    return this.flow.isReading;
  }

  get client(): ClientState {
    return this.runner.client;
  }

  get waiter(): Waiter | null {
    return this.runner.waiter;
  }

  get receiver(): PushReceiver {
    return this.runner;
  }

  get pendingCount(): number {
    return this.runner.replies.count;
  }

  get unsentBytes(): number {
    return this.flow.unsentBytes(this.runner.replies.keptBytes);
  }

  // Events of the stream.

  onData(bytes: Uint8Array): void {
    if (this.phase !== 'open') return this.discard(bytes.length);
    this.deps.metrics.bytesIn.inc(bytes.length);
    this.receivedBytes += bytes.length;
    const { replies, unanswered } = this.runner;
    const wasIdle = replies.count === 0 && replies.output.length === 0;
    this.parser.push(bytes);
    // One more chunk may come after reading was paused. It waits behind what is unread.
    if (this.flow.isReading) this.readCommands();
    // If reading has stopped, it isn't known yet what the rest of the pipeline holds.
    if (wasIdle && this.flow.isReading)
      this.mayHoldReplies = unanswered.reads === 0 || unanswered.ordered === 0;
    else this.releaseReplies();
  }

  onDrain(): void {
    this.flow.onDrain();
  }

  /** The client still gets the replies to its commands, but no longer counts as a subscriber, and can't block. */
  onEnd(): void {
    if (this.phase === 'closed') return;
    const { replies } = this.runner;
    replies.hasInputEnded = true;
    this.probesLeft = PROBES;
    // Only closing keeps a try that waits for a leader from being sent.
    if (this.waiter?.isTaking === true && replies.output.length === 0) return this.destroy();
    if (this.flow.isReading) this.runner.forgetMessages();
    this.closeWhenIdle();
  }

  onClose(): void {
    if (this.phase === 'closed') return;
    this.phase = 'closed';
    this.runner.close();
    this.releaseInput();
    this.parser.release();
    this.deps.turns.onResumed(this);
    this.deps.onClosed(this);
  }

  // Calls of the server.

  /** Writes what is ready, reads on if that is possible again, and ends the connection if nothing is left to do. */
  turn(): void {
    if (!this.holdsReplies()) this.flush();
    if (this.phase === 'closed') return;
    if (!this.runner.continueCommands()) return this.cutOff('half_reply');
    const mayRead = this.waitsForTurn || this.mayReadAgain();
    this.waitsForTurn = false;
    const hasCommands = this.flow.isReading ? this.readsAhead && this.waiter === null : mayRead;
    if (this.phase === 'open' && hasCommands) this.readCommands();
    const { replies } = this.runner;
    if (replies.count > 0 || replies.output.length > 0) return;
    if (this.closesWhenIdle && this.phase === 'open' && this.parser.buffered === 0) this.phase = 'draining';
    if (this.phase === 'draining') this.end();
  }

  /** Goes on serving, and ends the connection at the first moment at which no command is unanswered, or one would block. */
  closeWhenIdle(): void {
    this.closesWhenIdle = true;
    this.waiter?.stop();
    this.deps.turns.schedule(this);
  }

  /** Reads no further command, and ends the connection once all replies were written. */
  quit(): void {
    if (this.phase !== 'open') return;
    this.phase = 'draining';
    this.waiter?.stop();
    this.deps.turns.schedule(this);
  }

  /** Closes the connection now; unsent replies are lost. */
  destroy(): void {
    if (this.phase === 'closed') return;
    this.onClose();
    this.stream.destroy();
  }

  /** Some time after the end: closes the connection if the client has read everything. */
  closeIfFlushed(): void {
    if (this.stream.bufferedBytes() === 0) this.destroy();
  }

  /** Whether the client still reads too slowly. Closes the connection when that has lasted too long. */
  isStillSlow(): boolean {
    if (this.phase === 'closed') return false;
    const state = this.flow.checkSlowClient(this.readyBytes);
    if (state === 'tooSlow') this.cutOff('output_soft_limit');
    return state === 'slow';
  }

  private cutOff(reason: 'half_reply' | 'output_limit' | 'output_soft_limit'): void {
    this.deps.metrics.cutOff(reason);
    this.destroy();
  }

  // Input.

  private readCommands(): void {
    this.runner.startClock();
    this.deps.turns.startTiming();
    this.readsAhead = false;
    while (this.phase === 'open') {
      if (this.runner.waiter !== null) return this.readAhead();
      if (this.mustPause()) return this.flow.pause();
      if (this.deps.turns.isWorkDone) {
        this.waitsForTurn = true;
        return this.flow.pause();
      }
      const parsed = this.parser.next();
      if (parsed === Parsed.more) return this.waitForMore();
      if (this.holdsInput) this.releaseInput();
      if (parsed === Parsed.error) return this.refuse('protocol', this.parser.error);
      this.deps.turns.addWork(this.parser.argumentBytes);
      if (parsed === Parsed.oversized) this.runner.refuseOversized();
      else this.runner.run();
      // Reading the clock would be a large part of the cost of a GET or SET.
      if (!this.runner.wasPassedOn) this.deps.turns.addTime();
    }
  }

  /** A paused stream wouldn't report that the client has closed. */
  private readAhead(): void {
    if (this.closesWhenIdle) this.waiter?.stop();
    this.readsAhead = true;
    if (this.parser.unparsedBytes > BEHIND_BLOCKED_BYTES_MAX) this.flow.pause();
    else this.flow.resume();
  }

  private mustPause(): boolean {
    const { isBlocked, replies } = this.runner;
    return isBlocked || this.flow.mustPause(replies.inFlight, replies.commandBytes, replies.keptBytes);
  }

  private mayReadAgain(): boolean {
    const { isBlocked, replies } = this.runner;
    if (this.waitsForInput || isBlocked) return false;
    return this.flow.mayResume(replies.inFlight, replies.commandBytes, replies.keptBytes);
  }

  private refuse(reason: 'protocol' | 'slow_input', text: string): void {
    this.deps.metrics.cutOff(reason);
    this.runner.refuseInput(text);
    this.quit();
  }

  private discard(bytes: number): void {
    this.discardedBytes += bytes;
    if (this.discardedBytes > this.deps.limits.commandBytesMax) this.destroy();
  }

  // The budget for commands that came in part.

  private waitForMore(): void {
    const bytes = this.parser.heldBytes;
    const isLarge = bytes > SMALL_INPUT_BYTES;
    if ((isLarge || this.parser.isSkipping) && this.client.user === null)
      return this.refuse('protocol', NEEDS_LOGIN);
    if (isLarge) {
      this.holdsInput = true;
      if (!this.deps.input.hold(this, bytes)) {
        this.waitsForInput = true;
        return this.flow.pause();
      }
    } else if (this.holdsInput) this.releaseInput();
    this.flow.resume();
  }

  private releaseInput(): void {
    this.holdsInput = this.waitsForInput = false;
    this.deps.input.release(this);
  }

  get isBlockedByNode(): boolean {
    // A connection that may read again does so in the next turn.
    if (this.flow.isReading || this.waitsForInput || this.mayReadAgain()) return false;
    return !this.flow.hasTooMuchUnsent(this.runner.replies.keptBytes);
  }

  resumeInput(): void {
    this.waitsForInput = false;
    this.deps.turns.schedule(this);
  }

  refuseInput(): void {
    this.releaseInput();
    if (this.phase !== 'open') return;
    this.parser.release();
    this.refuse('slow_input', TOO_SLOW);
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

  /** A paused stream doesn't report that its client has closed, and that may have been long ago. */
  onUnblocked(): void {
    if (!this.flow.isReading) this.probesLeft = PROBES;
  }

  /** Replies to a pipeline leave in one write, as in Redis, although its shards answer one after the other. */
  private holdsReplies(): boolean {
    const { replies, unanswered } = this.runner;
    if (!this.mayHoldReplies || unanswered.total === 0 || !this.flow.isReading) return false;
    if (replies.output.length === 0 || replies.output.length > HELD_BYTES_MAX) return false;
    this.deps.onHolding(this);
    return true;
  }

  /** Stops waiting for the rest of a pipeline. */
  releaseReplies(): void {
    this.mayHoldReplies = false;
    if (this.runner.replies.output.length > 0) this.deps.turns.schedule(this);
    this.settlePops();
  }

  /** Settles the pops whose replies the stream has passed on to the operating system. No event tells when it has. */
  private settlePops(): void {
    const { pops, output } = this.runner.replies;
    if (pops === null || !pops.hasUpTo(output.takenBytes)) return;
    pops.settleUpTo(output.takenBytes - this.stream.bufferedBytes());
    if (pops.hasUpTo(output.takenBytes)) this.deps.onHolding(this);
  }

  /** Writes until the stream is full; the rest waits in the reply queue. The last replies of all are left to the stream. */
  private flush(): void {
    const { output, count, pops } = this.runner.replies;
    if (output.length === 0 || this.phase === 'closed') return;
    if (pops?.hasBeyond(output.takenBytes) === true) {
      if (this.probesLeft > 0) return this.probe(pops);
      if (this.deps.turns.isEarlyTurn) return this.deps.turns.schedule(this);
    }
    const isLast = this.phase === 'draining' && count === 0;
    while (output.length > 0 && (!this.flow.isFull || isLast)) {
      if (!this.write(output.take())) return;
    }
    this.settlePops();
    this.checkOutput();
  }

  /** Returns false if the connection was closed, since the stream dropped the bytes and there are pops to put back. */
  private write(bytes: Uint8Array): boolean {
    const { output, count, pops } = this.runner.replies;
    this.deps.metrics.bytesOut.inc(bytes.length);
    this.runner.login.chargeReply(bytes.length, count === 0 && output.length === 0);
    this.flow.write(bytes);
    if (pops === null || this.stream.isLost !== true) return true;
    pops.close(output.takenBytes - bytes.length);
    this.destroy();
    return false;
  }

  /** Writes the next byte of the output, unless it would complete a pop's reply. */
  private probe(pops: UnwrittenPops): void {
    const { output } = this.runner.replies;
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
   * Replies that wait for nothing but the client. Dropped ones count, too: else the size of the kernel's buffers would decide
   * whether a client that reads nothing is ever closed.
   */
  private get readyBytes(): number {
    const { output, droppedBytes } = this.runner.replies;
    return output.length + (this.flow.isFull ? droppedBytes : 0);
  }

  private checkOutput(): void {
    const state = this.flow.checkOutput(this.runner.replies.keptBytes, this.readyBytes);
    if (state === 'slow') this.deps.onSlow(this);
    else if (state === 'tooMuch') this.cutOff('output_limit');
  }

  private end(): void {
    this.phase = 'ended';
    this.releaseInput();
    this.parser.release();
    // What the client still sends is read and thrown away. Unread, it would have the socket reset the connection,
    // and the client could lose the last replies.
    if (!this.flow.isReading) this.stream.resume();
    this.stream.end();
    this.deps.onEnded(this);
  }
}
