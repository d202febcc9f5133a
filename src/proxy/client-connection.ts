/** An application's connection to the proxy: its buffers, its flow control, and what happens when it ends. */
import { assert } from '../foundation/base/index.js';
import type { ByteStream, CancelTimer, StreamHandler } from '../foundation/ports/index.js';
import { CommandReader } from './command-reader.js';
import { Kind } from './commands.js';
import { LOW_MEMORY_BYTES, TICK_MS } from './options.js';
import { Output, release, trim } from './output.js';
import type { PopHold } from './pop-hold.js';
import {
  IDLE_AFTER_MS,
  Upstream,
  type Application,
  type CloseReason,
  type UpstreamDeps,
} from './upstream.js';

// One connection's shares of `bufferBytesMax`.
const OUTPUT_SHARE = 1 / 16;
const READ_AHEAD_SHARE = 1 / 512;
/** The input of an application that doesn't read until it has written its whole pipeline. */
const PIPELINE_SHARE = 1 / 4;
/** How long an application may read nothing while the proxy is waiting for it. */
const STUCK_MS_MAX = 60_000;
/** How long an application gets to close its side, after its last reply was sent. */
const LINGER_MS = 500;
/** How long a closed socket gets to answer a probe with a reset. The first tick may come at once. */
const PROBE_MS = 2 * TICK_MS;

export interface ClientHost extends UpstreamDeps {
  readonly isStopping: boolean;
  readonly popHold: PopHold;
  /** The clients that get every tick. The others get one when the nodes' health changes. */
  readonly active: Set<ClientConnection>;
  /** Begins the hold for all clients, and returns what `PopHold.begin` does. */
  holdPops(): number;
  addBufferedBytes(bytes: number): void;
  onAborted(reason: CloseReason): void;
  remove(client: ClientConnection): void;
}

export class ClientConnection implements StreamHandler, Application {
  isGone = false;
  /** True if a command that is neither a pop nor blocked has had no reply for a whole tick. */
  isStalled = false;
  /** As last reported to the host. */
  bufferedBytes = 0;
  private readonly reader: CommandReader;
  private readonly output: Output;
  private hasInputEnded = false;
  private isPaused = false;
  private hasNewPushes = false;
  /** True once the upstream connection has been given up. */
  private isFinished = false;
  private isStreamClosed = false;
  private stuckMs = 0;
  /** Until when, by the clock of `PopHold`, a subscriber that may have missed messages stays open. */
  private closeAtMs = 0;
  /** The number of the command that was waiting for its reply at the last tick, or 0. */
  private awaited = 0;
  private lastUnreadBytes = 0;
  /** See `beforePop`. */
  private probe: 'none' | 'due' | 'sent' | 'passed' = 'none';
  private probeMs = 0;
  /** For how long ticks have been the only events. */
  private idleMs = 0;
  private isActive = false;
  private cancelWake: CancelTimer | null = null;

  constructor(
    private readonly stream: ByteStream,
    private readonly host: ClientHost,
  ) {
    this.output = new Output(stream);
    this.reader = new CommandReader(host, () => new Upstream(host, this));
    this.setActive(true);
  }

  onData(bytes: Uint8Array): void {
    this.reader.push(bytes);
    this.advance();
  }

  onDrain(): void {
    this.output.isFull = false;
    this.stuckMs = 0;
    this.advance();
  }

  onEnd(): void {
    this.hasInputEnded = true;
    this.advance();
  }

  owesReplies(): boolean {
    return !this.isGone && (this.reader.upstream?.queue.length ?? 0) > 0;
  }

  onClose(): void {
    this.hasInputEnded = this.isGone = this.isStreamClosed = true;
    this.advance();
  }

  write(bytes: Uint8Array, start: number, end: number): void {
    if (this.isGone) return;
    if (this.isProbing) this.output.postpone(bytes, start, end);
    else this.output.bytes(bytes, start, end);
  }

  push(bytes: Uint8Array, start: number, end: number): void {
    this.hasNewPushes = true;
    this.write(bytes, start, end);
  }

  /**
   * A half-closed connection looks the same as a closed one. So it gets one byte as a probe before it is trusted with
   * popped elements. If it is closed, the next write fails.
   */
  beforePop(): void {
    if (!this.hasInputEnded || this.probe !== 'none') return;
    this.flush();
    // As on a node, a canceled command takes nothing.
    if (this.reader.upstream?.isBlocked === true) this.isGone = true;
    else this.probe = 'due';
  }

  private get isProbing(): boolean {
    return this.probe === 'due' || this.probe === 'sent';
  }

  advance(): void {
    this.idleMs = 0;
    this.setActive(true);
    this.proceed();
  }

  private setActive(isActive: boolean): void {
    if (isActive === this.isActive) return;
    this.isActive = isActive;
    this.cancelWake?.();
    this.cancelWake = null;
    if (isActive) this.host.active.add(this);
    else this.host.active.delete(this);
  }

  private proceed(): void {
    if (!this.isFinished) this.exchange();
    this.controlFlow();
    if (!this.isFinished || !this.isStreamClosed) return;
    this.setActive(false);
    release(this.output);
    this.host.remove(this);
  }

  abort(reason: CloseReason): void {
    if (!this.isGone && !this.isFinished) this.host.onAborted(reason);
    this.isGone ||= this.isProbing;
    this.flush();
    if (reason === 'memory' || reason === 'slow_reader' || reason === 'shutdown') {
      this.isGone = this.isStreamClosed = true;
      this.stream.destroy();
    }
    this.finish();
    this.advance();
  }

  tick(): void {
    const unreadBytes = this.stream.bufferedBytes();
    const isWaiting =
      this.isFinished || (this.output.isFull && (this.isPaused || this.reader.lastReply !== null));
    this.stuckMs = isWaiting && unreadBytes === this.lastUnreadBytes ? this.stuckMs + TICK_MS : 0;
    this.lastUnreadBytes = unreadBytes;
    if (this.stuckMs >= (this.isFinished && unreadBytes === 0 ? LINGER_MS : STUCK_MS_MAX))
      return this.abort('slow_reader');
    if (this.probe === 'sent' && (this.probeMs += TICK_MS) >= PROBE_MS) this.probe = 'passed';
    const { upstream } = this.reader;
    const isDue = upstream !== null && upstream.queue.length > 0 && !upstream.isBlocked;
    const awaited = isDue && upstream.queue.firstKind !== Kind.pop ? upstream.queue.received + 1 : 0;
    this.isStalled = awaited !== 0 && awaited === this.awaited;
    this.awaited = awaited;
    this.idleMs += TICK_MS;
    upstream?.tick();
    this.proceed();
    trim(this.output);
    if (this.idleMs > IDLE_AFTER_MS && !this.isFinished) this.stopTicksIfIdle(unreadBytes);
  }

  private stopTicksIfIdle(unreadBytes: number): void {
    const { clock, timers } = this.host.ports;
    const isWaiting =
      unreadBytes > 0 || this.isPaused || this.hasInputEnded || this.reader.lastReply !== null;
    const leftMs = isWaiting ? 0 : (this.reader.upstream?.idleUntilMs ?? Infinity) - clock.monoMs();
    this.setActive(leftMs <= 0);
    if (leftMs > 0 && leftMs < Infinity) this.cancelWake ??= timers.after(leftMs, () => this.advance());
  }

  private exchange(): void {
    const { reader, host } = this;
    this.flush();
    reader.skipsPops ||= this.isGone && (reader.upstream?.undeliveredPop ?? 0) !== 0;
    const hasMissedMessages = reader.upstream?.hasMissedMessages === true;
    if (hasMissedMessages && reader.lastReply === null) {
      host.onAborted('missed_messages');
      this.closeAtMs = host.holdPops();
      reader.end();
    }
    reader.read(host.isStopping);
    const { upstream, lastReply } = reader;
    const mayFinish =
      this.isGone ||
      upstream === null ||
      (upstream.undeliveredPop === 0 && !this.isProbing && host.popHold.hasReached(this.closeAtMs));
    if (upstream?.isBlocked === true && (this.hasInputEnded || host.isStopping || hasMissedMessages)) {
      // As in Redis, the commands behind a blocked command don't run.
      reader.end();
      if (upstream.cancelBlocked() && mayFinish) this.finish();
    } else if (
      (this.hasInputEnded || lastReply !== null) &&
      (upstream?.queue.length ?? 0) === 0 &&
      mayFinish
    ) {
      if (lastReply !== null && upstream?.state.isMuted !== true) this.write(lastReply, 0, lastReply.length);
      this.flush();
      this.finish();
    } else upstream?.send();
  }

  private flush(): void {
    const { stream, output } = this;
    const { upstream } = this.reader;
    if (this.probe === 'due' && output.length > 0) {
      this.probe = 'sent';
      stream.write(output.buffer.subarray(0, 1));
      output.buffer.copyWithin(0, 1, output.length--);
    }
    if (this.isProbing) return;
    output.flush();
    if (output.isLost) this.isGone = true;
    if (upstream !== null && !this.isGone && !output.isFull) upstream.undeliveredPop = 0;
  }

  private finish(): void {
    const { upstream } = this.reader;
    if (this.isFinished) return;
    assert(this.isGone || this.output.length === 0, 'a connection ended before its replies were sent');
    this.isFinished = true;
    this.stuckMs = 0;
    this.reader.end();
    this.reader.upstream = null;
    upstream?.close();
    if (!this.isStreamClosed) this.stream.end();
  }

  private controlFlow(): void {
    const { reader, host, stream, hasNewPushes } = this;
    const { upstream } = reader;
    const { bufferBytesMax } = host.options;
    const unreadBytes = this.isStreamClosed ? 0 : stream.bufferedBytes();
    const bytes = unreadBytes + reader.bufferedBytes + (upstream?.bufferedBytes ?? 0);
    host.addBufferedBytes(bytes - this.bufferedBytes);
    this.bufferedBytes = bytes;
    this.hasNewPushes = false;
    // Publishers can't be slowed down. The node would drop a subscriber's messages without the application noticing.
    if (hasNewPushes && unreadBytes > 2 * OUTPUT_SHARE * bufferBytesMax) return this.abort('slow_reader');
    const outputBytesMax = host.isMemoryLow ? LOW_MEMORY_BYTES : OUTPUT_SHARE * bufferBytesMax;
    const holdsPop = host.popHold.isActive && upstream?.queue.firstKind === Kind.pop;
    upstream?.setPaused(unreadBytes > outputBytesMax && upstream.queue.length > 0 && !hasNewPushes, holdsPop);
    const waitsForApplication = unreadBytes > outputBytesMax || (upstream?.undeliveredPop ?? 0) !== 0;
    const inputShare = waitsForApplication ? PIPELINE_SHARE : READ_AHEAD_SHARE;
    const mustPause =
      reader.backlogBytes > (host.isMemoryLow ? LOW_MEMORY_BYTES : inputShare * bufferBytesMax);
    if (mustPause === this.isPaused) return;
    this.isPaused = mustPause;
    if (mustPause) stream.pause();
    else stream.resume();
  }
}
