/**
 * The client side of a resumable connection (docs/reference/resumable-connections.md). It outlives its links to nodes.
 *
 *   down --> greeting (health, login, HELLO) --> restoring (state, SESSION BEGIN) --> ready --link is lost--> down
 *
 * Invariants:
 * - A command that may have run is sent again only with the token under which it may have run.
 * - No command is sent on a link until the whole state has been restored. If it can't be, the application is closed.
 * - A login, a blocking command or a command with a client ID is alone in the queue.
 * - Once a subscriber's link is lost, the application gets no more messages, and is closed after its commands in flight.
 * - A pop isn't acknowledged on any link until its reply has reached the application.
 */
import { assert, ByteWriter, must, RECONNECT_BACKOFF, type Counter } from '../foundation/base/index.js';
import { writeBulkBytes } from '../shard/protocol/index.js';
import type { CancelTimer } from '../foundation/ports/index.js';
import { CommandQueue, isSameLogin, Kind, optionAt } from './commands.js';
import { ConnectionState, type StateListener } from './connection-state.js';
import {
  ARRAY,
  bytesOf,
  contentOf,
  elementsOf,
  ERROR,
  errorFrame,
  hasText,
  hasValue,
  PUSH,
  SIMPLE,
  type Words,
} from './frames.js';
import { Link, NOT_RESP, type LinkListener } from './link.js';
import { CONNECT_MS_MAX, HEALTH, SILENT_MS_MAX, type KnownNode, type Nodes } from './nodes.js';
import { LOW_MEMORY_BYTES, TICK_MS, type ProxyOptions, type ProxyPorts } from './options.js';
import type { Scripts } from './scripts.js';
import type { SessionEnder } from './session-ender.js';

const WINDOW_MAX = 1024;
/** The window after a resend request. Each reply widens it by one, so the resent commands are proportional to the replies. */
const WINDOW_MIN = 16;
const QUEUED_BYTES_MAX = 4 * 1024 * 1024;
const TOKEN_AGE_MS_MAX = 4 * 60_000;
/** After this long without a command, the acknowledgments have reached the shards. */
const IDLE_MS = 10_000;
/** How long to wait for a reply if no health check covers the wait. */
const REPLY_MS_MAX = 15_000;
/** A connection on which nothing has happened for this long has passed all the limits that count its ticks. */
export const IDLE_AFTER_MS = Math.max(IDLE_MS, REPLY_MS_MAX);
/** The share of the timeout for which healthy nodes may fail to reach a shard. A new connection would then do better. */
const REFUSED_SHARE = 1 / 3;
/** Replies of this size are acknowledged at once, because later commands may be waiting for their room in a shard. */
const UNACKNOWLEDGED_BYTES_MAX = 64 * 1024;
const CANCEL_MS_MAX = 1_000;
/** A link that lasts this long without owing a reply ends a series of failures. */
const STABLE_MS = 2_000;
/** A connection moves to the proxy's zone at most this often, because the node there may turn it away. */
const ZONE_MOVE_EVERY_MS = 10_000;
const TOLD_IDS_MAX = 8;
const TARGET_MOVED = 'the connection that gets its invalidations has moved';
const ZONE_IS_USABLE = "a node in the proxy's zone is usable";
const APPLICATION_LEFT = 'the application has left';

const ACK = bytesOf('*3\r\n$7\r\nSESSION\r\n$3\r\nACK\r\n');
const RESEND_REQUEST = '>3\r\n+session\r\n+resend\r\n';
const KILLED = '>2\r\n+session\r\n+killed\r\n';
const BROKEN_REDIRECT = '>2\r\n$21\r\ntracking-redir-broken';
const FLUSH_RESP3 = bytesOf('>2\r\n$10\r\ninvalidate\r\n_\r\n');
const FLUSH_RESP2 = bytesOf('*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n$-1\r\n');
/** Stands for a reply that was passed on in parts. */
const STREAMED = bytesOf('+\r\n');
const OK = bytesOf('+OK\r\n');

type Phase = 'down' | 'greeting' | 'restoring' | 'ready' | 'closed';
/** A link can also be lost, and the connection closed, at any time. */
const NEXT_PHASES: Partial<Record<Phase, Phase>> = {
  down: 'greeting',
  greeting: 'restoring',
  restoring: 'ready',
};

export type CloseReason =
  | 'missed_messages'
  | 'state_lost'
  | 'partial_reply'
  | 'killed'
  | 'slow_reader'
  | 'memory'
  | 'shutdown';

/** The application's side of the connection. */
export interface Application {
  /** True if replies no longer reach the application. */
  readonly isGone: boolean;
  write(bytes: Uint8Array, start: number, end: number): void;
  push(bytes: Uint8Array, start: number, end: number): void;
  /** Called before popped elements are written. */
  beforePop(): void;
  /** Sends what was written, adds commands, and calls `Upstream.send`. */
  advance(): void;
  /** Closes both sides. */
  abort(reason: CloseReason): void;
}

export interface UpstreamDeps {
  readonly ports: ProxyPorts;
  readonly options: ProxyOptions;
  readonly nodes: Nodes;
  readonly ender: SessionEnder;
  readonly scripts: Scripts;
  readonly isMemoryLow: boolean;
  /** Connections by the client IDs that their applications were told. */
  readonly byClientId: Map<string, Upstream>;
  readonly counters: Readonly<
    Record<'commands' | 'reconnects' | 'resendRequests' | 'sessions' | 'unknown' | 'unsent', Counter>
  >;
}

interface Session {
  readonly token: string;
  login: Words;
  readonly createdMs: number;
  attempt: number;
}

/** The next `count` replies are to commands without a number. */
interface Expected {
  count: number;
  readonly take: (reply: Uint8Array) => void;
}

export class Upstream implements LinkListener, StateListener {
  readonly queue = new CommandQueue();
  readonly state: ConnectionState = new ConnectionState(this);
  /** The number of the first pop whose reply may not have reached the application, or 0. */
  undeliveredPop = 0;
  private idleMs = 0;
  /** True if the application may have missed messages. */
  hasMissedMessages = false;

  private phase: Phase = 'down';
  private link: Link | null = null;
  /** The node of the current or last link. */
  private node: KnownNode | null = null;
  /** The reply to SESSION CLUSTER. It is null until a node is reached, and '0' while that node is in no cluster. */
  private cluster: string | null = null;
  private expected: Expected[] = [];
  private session: Session | null = null;
  /** The token of a resend request that hasn't been answered yet. */
  private offeredToken: string | null = null;
  private sent = 0;
  private sentOnEarlierLinks = 0;
  private acknowledged = 0;
  private unacknowledgedBytes = 0;
  private window = WINDOW_MAX;
  /** No command is added until this one has its reply. */
  private barrier = 0;
  /** The number of the latest blocking command, and the times at which it began and will time out. */
  private blocking = 0;
  private blockedSinceMs = 0;
  private blockedUntilMs = 0;
  private isCanceling = false;

  /** The number of links that were lost since the last progress. */
  private failures = 0;
  /** How long faults have held up the commands. After a lost link, only the reply to `stalledUpTo` resets it. */
  private stalledMs = 0;
  private stalledUpTo = 0;
  private isApplicationSlow = false;
  /** How long ago a healthy node began an attempt to resume that failed, or 0. */
  private refusedMs = 0;
  private zoneMoveDueMs = 0;
  private problem = '';
  private cancelRetry: CancelTimer | null = null;
  /** The login with which SESSION NODES has failed. */
  private unlistingLogin: Words | null = null;

  /** The part of a long reply that the application has, and the part that has arrived on this link. */
  private readonly passed = { bytes: 0, crc: 0 };
  private readonly arrived = { bytes: 0, crc: 0 };
  /** The frames so far of the reply to a command such as SUBSCRIBE. */
  private multiFrame: { readonly frames: ByteWriter; count: number; expected: number } | null = null;

  /** `Scripts.losses` when the application last had its scripts, or null if it uses none. */
  private scriptLosses: number | null = null;
  /** `Scripts.doubts` when this link reached its node, or null once that node has the scripts. */
  private scriptDoubts: number | null = 0;

  /** The ID on the current link, if it is known. */
  private clientId = '';
  private readonly toldIds: string[] = [];
  /** The last ID of another connection that was sent on this link. */
  private translatedId = '';
  private redirectTarget: Upstream | null = null;
  private readonly redirectSources = new Set<Upstream>();
  private owesFlush = false;

  /** Lets the nodes recognize a resent PUBLISH. */
  private readonly publisher: string;

  constructor(
    private readonly deps: UpstreamDeps,
    /** Null once the connection is closed. */
    private application: Application | null,
  ) {
    const { entropy } = deps.ports;
    this.publisher = String((entropy.u32() >>> 12) * 2 ** 32 + entropy.u32() + 1);
  }

  get isClosed(): boolean {
    return this.phase === 'closed';
  }

  get hasRoom(): boolean {
    const { queue } = this;
    if (this.barrier > queue.received || queue.length >= WINDOW_MAX) return false;
    return queue.bytes < LOW_MEMORY_BYTES || (queue.bytes < QUEUED_BYTES_MAX && !this.deps.isMemoryLow);
  }

  get isBlocked(): boolean {
    return this.blocking > this.queue.received;
  }

  get bufferedBytes(): number {
    return this.queue.bufferedBytes + this.state.bytes + (this.link?.bufferedBytes ?? 0);
  }

  /** The highest number of a command that may have run. */
  private get mayHaveRun(): number {
    return Math.max(this.sent, this.sentOnEarlierLinks);
  }

  private get hasInFlight(): boolean {
    return this.mayHaveRun > this.queue.received;
  }

  private get isSettled(): boolean {
    return this.phase === 'ready' && !this.hasInFlight && this.undeliveredPop === 0;
  }

  private get getsPushes(): boolean {
    return this.state.getsPushes || this.redirectSources.size > 0;
  }

  private get nowMs(): number {
    return this.deps.ports.clock.monoMs();
  }

  private enter(phase: Phase): void {
    const isEnd = !this.isClosed && (phase === 'down' || phase === 'closed');
    assert(isEnd || phase === NEXT_PHASES[this.phase], `a connection that is ${this.phase} became ${phase}`);
    assert((this.link === null) === isEnd, `the link of a connection that is ${phase} is wrong`);
    this.phase = phase;
  }

  // Commands.

  /** Notes that the application relies on loaded scripts. */
  useScripts(): void {
    this.scriptLosses ??= this.deps.scripts.losses;
  }

  /** Makes later commands wait for the reply to the last one in the queue. */
  markBarrier(): void {
    this.barrier = this.queue.last;
  }

  /** Notes that the last command in the queue may block. A timeout of 0 means forever. */
  markBlocking(timeoutMs: number): void {
    this.barrier = this.blocking = this.queue.last;
    this.blockedSinceMs = this.nowMs;
    this.blockedUntilMs = this.blockedSinceMs + (timeoutMs || Infinity);
  }

  /** Sends whatever can be sent now, in one write. It connects first if necessary. */
  send(): void {
    if (this.phase === 'down') this.connectIfNeeded();
    const { link } = this;
    if (link === null || this.isCanceling) return;
    if (this.phase === 'greeting') this.restore(link);
    else if (this.phase === 'restoring' || !this.hasScripts()) return;
    else if (this.undeliveredPop === 0) {
      if (this.offeredToken !== null) this.continueWith(link, this.offeredToken);
      if (this.sent === this.queue.received) this.askForNodes(link);
      if (this.sent < this.queue.last) {
        if (!this.shouldMoveToZone()) this.sendCommands(link);
        else if (!this.hasInFlight && this.expected.length === 0) return this.moveToZone();
      }
      if (this.unacknowledgedBytes >= UNACKNOWLEDGED_BYTES_MAX) this.acknowledge(link);
    } else if (this.application?.isGone === true) this.finishSession(link);
    link.flush();
  }

  /** New commands then wait for the replies to the earlier ones, so that no session has to be resumed. A subscriber stays. */
  private shouldMoveToZone(): boolean {
    if (!this.deps.nodes.hasCloserThan(must(this.node, 'the node'))) return false;
    const wouldMissMessages = this.state.needsEveryMessage || this.redirectSources.size > 0;
    return !wouldMissMessages && this.sent === this.mayHaveRun && this.nowMs >= this.zoneMoveDueMs;
  }

  private moveToZone(): void {
    this.zoneMoveDueMs = this.nowMs + ZONE_MOVE_EVERY_MS;
    this.onLost(ZONE_IS_USABLE);
  }

  /** Whether this link's node has the scripts that the application may rely on. */
  private hasScripts(): boolean {
    const { scripts } = this.deps;
    if (this.scriptLosses === null || this.scriptDoubts === null) return true;
    if (!scripts.areRestored(must(this.node, 'the node'), this.scriptDoubts, this.state.login, this))
      return false;
    if (scripts.losses === this.scriptLosses) this.scriptDoubts = null;
    else this.giveUp('the nodes have lost a script that the proxy could not load again');
    return !this.isClosed;
  }

  /** Undoing a pop ends the session, so the commands that may have run in it must finish first. */
  private finishSession(link: Link): void {
    const { queue } = this;
    if (!this.hasInFlight) return this.onLost(APPLICATION_LEFT);
    if (this.sent > queue.received) return;
    if (this.offeredToken !== null) this.continueWith(link, this.offeredToken);
    this.sent = Math.min(this.mayHaveRun, queue.received + this.window);
    queue.copyTo(link.output, queue.received, this.sent);
  }

  /** Stops reading replies while the application is slow, or a pop is held. Only the first also stops the timeout. */
  setPaused(isApplicationSlow: boolean, holdsPop: boolean): void {
    this.isApplicationSlow = isApplicationSlow;
    this.link?.setPaused((isApplicationSlow || holdsPop) && this.phase === 'ready');
  }

  /** Cancels the blocking command. Returns true once there is nothing more to wait for before `close`. */
  cancelBlocked(): boolean {
    const { link } = this;
    if (link === null || this.sent === this.queue.received) return true;
    if (!this.isCanceling) {
      this.isCanceling = true;
      link.silentMs = 0;
      link.halfClose();
    }
    return link.silentMs >= CANCEL_MS_MAX;
  }

  close(): void {
    const { link } = this;
    if (this.isClosed) return;
    if (link !== null && this.isSettled && !this.isCanceling) {
      if (this.state.watchCount > 0) link.add(['RESET']);
      link.add(['SESSION', 'RELEASE']);
      link.end();
      this.deps.ports.timers.after(CONNECT_MS_MAX, () => link.destroy());
    } else {
      link?.destroy();
      this.abandonSession();
    }
    this.forgetLink();
    this.enter('closed');
    this.application = null;
    this.queue.close();
    this.cancelRetry?.();
    this.forgetIds();
    this.setRedirectTarget(null);
  }

  private sendCommands(link: Link): void {
    const { queue } = this;
    let upTo = Math.min(queue.last, queue.received + this.window);
    if (this.isSessionStale()) {
      if (this.hasInFlight) upTo = Math.min(upTo, this.mayHaveRun);
      else {
        link.add(['SESSION', 'RELEASE']);
        this.session = null;
      }
    }
    if (upTo <= this.sent) return;
    assert(this.phase === 'ready' && this.offeredToken === null, 'a node would discard these commands');
    const words = queue.firstDetails?.words;
    const idAt = queue.firstDetails?.idAt ?? 0;
    const target = idAt === 0 ? undefined : this.deps.byClientId.get(words?.[idAt] ?? '');
    if (target?.clientId === '') return target.connect();
    if (target !== undefined) this.translatedId = target.clientId;
    this.acknowledge(link);
    if (this.cluster === '0' && this.sent === queue.received) this.askForCluster(link);
    if (target !== undefined && words !== undefined) link.add(words.with(idAt, target.clientId));
    else queue.copyTo(link.output, this.sent, upTo);
    this.sent = upTo;
    this.idleMs = 0;
  }

  /** Whether the session might not be resumable while the next command is in flight. */
  private isSessionStale(): boolean {
    const { session, state } = this;
    if (session === null || this.queue.firstKind === Kind.login) return false;
    if (!isSameLogin(session.login, state.login)) return true;
    session.login = state.login; // makes the next comparison trivial
    return this.nowMs - session.createdMs > TOKEN_AGE_MS_MAX;
  }

  private acknowledge({ output }: Link): void {
    assert(this.undeliveredPop === 0, 'a pop was acknowledged before it was delivered');
    this.unacknowledgedBytes = 0;
    if (this.acknowledged === this.queue.received) return;
    this.acknowledged = this.queue.received;
    output.bytes(ACK);
    writeBulkBytes(output, String(this.acknowledged));
  }

  private continueWith(link: Link, token: string): void {
    link.add(['SESSION', 'CONTINUE', ...this.reportProgress()]);
    if (this.undeliveredPop !== 0 && token !== this.session?.token) this.abandonSession();
    if (token === '') this.session = null;
    else if (token !== this.session?.token) {
      this.session = { token, login: this.state.login, createdMs: this.nowMs, attempt: 1 };
      this.deps.counters.sessions.inc();
    }
    this.offeredToken = null;
  }

  /** Returns the options that BEGIN and CONTINUE share, and notes what they acknowledge. */
  private reportProgress(): Words {
    this.acknowledged = this.undeliveredPop === 0 ? this.queue.received : this.undeliveredPop - 1;
    const options = ['ACKED', String(this.acknowledged)];
    if (this.isBlocked) options.push('WAITED', String(Math.floor(this.nowMs - this.blockedSinceMs)));
    return options;
  }

  private askForNodes(link: Link): void {
    const { nodes } = this.deps;
    const { login } = this.state;
    if (login === this.unlistingLogin || this.queue.firstKind === Kind.login || !nodes.claimListing()) return;
    this.ask(link, ['SESSION', 'NODES'], (reply) => {
      if (reply[0] === ERROR) this.unlistingLogin = login;
      nodes.onListing(reply[0] === ERROR ? null : reply);
    });
  }

  /** A cluster that was replaced, or that restarted without its data, has nothing that the application has set up. */
  private askForCluster(link: Link): void {
    this.ask(link, ['SESSION', 'CLUSTER'], (reply) => {
      const cluster = contentOf(reply);
      if (reply[0] === ERROR) this.onLost(cluster);
      else if (cluster === this.cluster || (this.cluster ?? '0') === '0') this.cluster = cluster;
      else if (cluster === '0') this.onLost('it is in no cluster');
      else this.giveUp('the nodes now belong to another cluster');
    });
  }

  /** Sends a command without a number. No numbered command may be in flight on the link. */
  private ask(link: Link, words: Words, take: Expected['take']): void {
    link.add(words);
    this.expected.push({ count: 1, take });
  }

  // Replies.

  advance(): void {
    this.application?.advance();
  }

  onFrame(bytes: Uint8Array, start: number, end: number): void {
    const { queue, expected } = this;
    if (bytes[start] === PUSH && hasText(bytes, start, RESEND_REQUEST)) {
      this.offeredToken = contentOf(bytes.subarray(start + RESEND_REQUEST.length, end));
      this.sent = queue.received;
      this.window = WINDOW_MIN;
      this.deps.counters.resendRequests.inc();
    } else if (bytes[start] === PUSH && hasText(bytes, start, KILLED)) {
      this.application?.abort('killed');
    } else if (this.multiFrame !== null) this.onMultiFrame(bytes, start, end);
    else if (this.isPush(bytes, start)) {
      const isTargetMoving =
        this.redirectTarget?.isClosed === false && hasText(bytes, start, BROKEN_REDIRECT);
      if (this.passed.bytes === 0 && !isTargetMoving && !this.hasMissedMessages)
        this.application?.push(bytes, start, end);
    } else if (expected.length > 0) {
      const next = expected[0] as Expected;
      if (--next.count === 0) expected.shift();
      next.take(bytes.subarray(start, end));
    } else if (this.sent === queue.received) this.onLost('it sent an unexpected reply');
    else if (this.passed.bytes > 0) this.onRest(bytes, start, end, true);
    else if (this.state.mayTakeFrames(queue.firstKind) && isList(bytes[start]))
      this.onMultiFrame(bytes, start, end);
    else this.onReply(bytes, start, end);
  }

  /** Whether the frame answers no command. */
  private isPush(bytes: Uint8Array, start: number): boolean {
    const { state } = this;
    const type = bytes[start];
    if (type === PUSH) return !hasFirstElement(bytes, start, CONFIRMATIONS);
    if (type === SIMPLE) return state.isMonitor && isDigit(bytes[start + 1] as number);
    if (type !== ARRAY || state.version !== 2) return false;
    return (
      (state.isSubscribed || this.queue.firstKind === Kind.subscription) &&
      hasFirstElement(bytes, start, MESSAGES)
    );
  }

  private onMultiFrame(bytes: Uint8Array, start: number, end: number): void {
    const reply = (this.multiFrame ??= { frames: new ByteWriter(), count: 0, expected: 1 });
    const { frames } = reply;
    frames.bytes(bytes, start, end);
    if (++reply.count === reply.expected) reply.expected = this.state.framesOf(this.queue, frames.view());
    if (reply.count < reply.expected) return;
    this.multiFrame = null;
    this.onReply(frames.buffer, 0, frames.length);
  }

  takeStart(bytes: Uint8Array, end: number): boolean {
    const { queue, state } = this;
    const heldBytesMax = this.deps.isMemoryLow ? LOW_MEMORY_BYTES : this.deps.options.heldReplyBytesMax;
    if (end <= heldBytesMax || this.expected.length > 0 || this.sent === queue.received) return false;
    if (queue.firstKind === Kind.watch) return false;
    if (bytes[0] === ERROR || this.isPush(bytes, 0) || state.needsReply(queue.firstKind)) return false;
    this.onRest(bytes, 0, end, false);
    return true;
  }

  /** Passes on a part of a long reply, without the bytes that were passed on from an earlier link. */
  onRest(bytes: Uint8Array, start: number, end: number, isLast: boolean): void {
    const { passed, arrived } = this;
    const { crc32 } = this.deps.ports;
    const newAt = Math.min(end, start + passed.bytes - arrived.bytes);
    if (newAt > start) arrived.crc = crc32(bytes.subarray(start, newAt), arrived.crc);
    arrived.bytes += newAt - start;
    if (arrived.bytes < passed.bytes ? isLast : arrived.crc !== passed.crc)
      return this.application?.abort('partial_reply');
    if (newAt < end && !this.state.isMuted) {
      passed.crc = arrived.crc = crc32(bytes.subarray(newAt, end), arrived.crc);
      passed.bytes = arrived.bytes += end - newAt;
      this.onProgress(end - newAt);
      if (isLast && this.queue.firstKind === Kind.pop) this.notePop();
      this.application?.write(bytes, newAt, end);
    }
    if (!isLast) return;
    passed.bytes = passed.crc = arrived.bytes = arrived.crc = 0;
    this.onReply(STREAMED, 0, STREAMED.length);
    if (this.owesFlush) this.pushFlush();
  }

  private onReply(bytes: Uint8Array, start: number, end: number): void {
    if (this.window < WINDOW_MAX) this.window++;
    this.answer(bytes, start, end);
    this.onProgress(end - start);
    // The new node doesn't track the keys of the reads that it answered from stored replies.
    if (this.queue.received === this.sentOnEarlierLinks) this.flushCache();
    if (this.state.isBroken) this.application?.abort('state_lost');
  }

  private onProgress(bytes: number): void {
    this.failures = this.idleMs = 0;
    this.unacknowledgedBytes += bytes;
    if (this.queue.received >= this.stalledUpTo) this.stalledMs = 0;
  }

  /** Gives the first command its reply. */
  private answer(bytes: Uint8Array, start: number, end: number): void {
    const { queue, state, application } = this;
    const details = queue.firstDetails;
    if (details?.script !== undefined) this.deps.scripts.onReply(details.script, state.login, bytes, start);
    const isWanted = state.onReply(queue, bytes, start, end) && bytes !== STREAMED;
    if (details?.onReply !== undefined) details.onReply(bytes.subarray(start, end));
    else if (isWanted && details?.reply !== undefined)
      application?.write(details.reply, 0, details.reply.length);
    else if (isWanted && queue.firstKind === Kind.watch && bytes[start] !== ERROR)
      application?.write(OK, 0, OK.length);
    else if (isWanted) {
      if (queue.firstKind === Kind.pop && hasValue(bytes, start)) this.notePop();
      application?.write(bytes, start, end);
    }
    if (this.redirectTarget !== null && state.tracking === null) this.setRedirectTarget(null);
    queue.removeFirst();
  }

  private notePop(): void {
    this.application?.beforePop();
    this.undeliveredPop ||= this.queue.received + 1;
  }

  // Connecting.

  private connectIfNeeded(): void {
    // Even an idle application has to learn soon if its state is lost, and a watch needs a node that renews its markers.
    const hasState = this.cluster !== null && (this.deps.nodes.hasHealthy || this.state.watchCount > 0);
    const wantsLink = (hasState || this.getsPushes) && !this.hasMissedMessages;
    if (this.queue.length > 0 || this.session !== null || wantsLink) this.connect();
  }

  private connect(): void {
    if (this.phase !== 'down' || this.cancelRetry !== null) return;
    const { nodes, ports, scripts } = this.deps;
    const { login, version, name } = this.state;
    const node = (this.node = nodes.choose(this.failures > 1 ? this.node : null));
    const link = (this.link = new Link(ports.connect, node.address, this));
    node.users++;
    this.enter('greeting');
    this.ask(link, HEALTH, (reply) => {
      node.onHealth(reply);
      if (node.isForeign || nodes.hasBetterThan(node)) this.onLost(node.problem);
      else if (reply[0] === ERROR && node.status !== 'failing') this.onLost(contentOf(reply));
      // The node may have restarted since it got the scripts, while this connection had no link.
      else this.scriptDoubts = this.problem === '' ? scripts.doubts : ++scripts.doubts;
    });
    this.askForCluster(link);
    if (login.length > 0) this.ask(link, login, (reply) => this.checkRestored(reply));
    if (version !== 2 || name !== '' || this.toldIds.length > 0) {
      this.ask(link, ['hello', String(version), 'setname', name], (reply) => {
        this.clientId = idInHello(reply);
        this.checkRestored(reply);
      });
    }
    this.restore(link);
    link.flush();
  }

  private restore(link: Link): void {
    const { state, session, redirectTarget } = this;
    // Without the target, the application can't receive a full invalidation.
    if (state.tracking?.redirect && redirectTarget?.isClosed !== false)
      return this.giveUp("the connection that gets its invalidations isn't open on this proxy");
    if (redirectTarget?.clientId === '') return;
    this.enter('restoring');
    const { checked, ignored } = state.restore(link.output, redirectTarget?.clientId);
    if (checked > 0) this.expected.push({ count: checked, take: (reply) => this.checkRestored(reply) });
    if (ignored > 0) this.expected.push({ count: ignored, take: () => undefined });
    const begin = [
      'SESSION',
      'BEGIN',
      'RECEIVED',
      String(this.queue.received),
      'SENT',
      String(this.mayHaveRun),
      'PUBLISHER',
      this.publisher,
    ];
    if (session !== null) begin.push('TOKEN', session.token, 'ATTEMPT', String(++session.attempt));
    if (state.watchCount > 0) begin.push('WATCHES', String(state.watchCount));
    this.ask(link, [...begin, ...this.reportProgress()], (reply) => this.onBegun(reply));
  }

  private checkRestored(reply: Uint8Array): void {
    if (reply[0] !== ERROR) return;
    const error = contentOf(reply);
    const isTargetMoving = this.redirectTarget !== null && error.includes('redirect');
    const isFinal =
      /^(WRONGPASS|NOAUTH|NOPERM|ERR)/.test(error) && this.node?.status === 'healthy' && !isTargetMoving;
    if (isFinal) this.giveUp(`the connection's state could not be restored: ${error}`);
    else this.onLost(error);
  }

  private onBegun(reply: Uint8Array): void {
    if (reply[0] !== ERROR) {
      this.enter('ready');
      this.refusedMs = 0;
      return this.flushCache();
    }
    const error = contentOf(reply);
    if (this.session !== null && /^(OUTCOMEUNKNOWN|NOPERM|NOAUTH)/.test(error)) {
      if (this.hasInFlight) return this.giveUp(`the session could not be resumed: ${error}`);
      this.abandonSession();
    } else if (this.hasInFlight && this.node?.status === 'healthy')
      this.refusedMs ||= TICK_MS + (this.link?.ageMs ?? 0);
    this.onLost(error);
  }

  // Failures.

  onLost(problem: string): void {
    const { node, link, session } = this;
    if (link === null || node === null) return;
    if (problem === NOT_RESP || (!link.hasReplied && problem !== TARGET_MOVED)) node.fail(problem);
    // Canceling a blocked command or undoing a pop ends the link on purpose.
    const isIntended = this.isCanceling || problem === APPLICATION_LEFT;
    if (this.phase === 'ready' && !isIntended) this.deps.counters.reconnects.inc();
    this.problem = `${node.address}: ${problem}`;
    this.disconnect();
    if (this.undeliveredPop !== 0) {
      if (this.application?.isGone === true && !this.hasInFlight) this.abandonSession();
    } else if (session !== null && (!this.hasInFlight || !isSameLogin(session.login, this.state.login))) {
      // Resuming needs every shard. If the user has changed, at most a login is in flight, and that can be repeated.
      this.abandonSession();
    }
    if (this.queue.received >= this.stalledUpTo) this.stalledUpTo = this.queue.last;
    if (this.failures++ > 0) {
      const { timers, entropy } = this.deps.ports;
      this.cancelRetry = timers.after(RECONNECT_BACKOFF.jitteredMs(this.failures - 1, entropy), () => {
        this.cancelRetry = null;
        this.advance();
      });
    }
    if (this.deps.nodes.areAllForeign) this.giveUp(`no node is usable (${this.problem})`);
    else this.advance();
  }

  private disconnect(): void {
    const { scripts } = this.deps;
    if (this.link === null) return;
    if (this.scriptDoubts === null && this.scriptLosses !== null) this.scriptLosses = scripts.losses;
    if (this.phase === 'ready') {
      scripts.doubts++;
      this.noteMissedMessages();
      this.flushCache();
      if (this.expected.length > 0) this.deps.nodes.onListing(null);
    }
    this.link.destroy();
    this.forgetLink();
    this.enter('down');
    this.sentOnEarlierLinks = this.mayHaveRun;
    this.sent = this.queue.received;
    for (const source of this.redirectSources) if (source.phase !== 'greeting') source.onLost(TARGET_MOVED);
  }

  private noteMissedMessages(): void {
    if (this.hasMissedMessages || !this.state.needsEveryMessage) return;
    this.hasMissedMessages = true;
    this.deps.ports.logger.warn('closing a subscriber that may have missed messages', { why: this.problem });
  }

  private forgetLink(): void {
    if (this.link !== null && this.node !== null) this.node.users--;
    this.link = this.offeredToken = this.multiFrame = null;
    this.expected = [];
    this.arrived.bytes = this.arrived.crc = 0;
    this.clientId = this.translatedId = '';
    this.scriptDoubts = 0;
  }

  /** Forgets the token, and ends the session if the shards may have anything to stop, undo or release. */
  private abandonSession(): void {
    const { session, undeliveredPop } = this;
    const isUndone = undeliveredPop !== 0 && this.application?.isGone !== false;
    if (session !== null && (isUndone || this.hasInFlight || this.idleMs < IDLE_MS || this.failures > 0))
      this.deps.ender.add(
        session.login,
        session.token,
        isUndone ? undeliveredPop - 1 : this.queue.received,
        session.attempt === 1 ? this.node : null,
      );
    this.session = null;
    this.undeliveredPop = 0;
  }

  /** Closes the application's connection after the replies that are known, as the death of a node would. */
  private giveUp(why: string): void {
    const { queue, mayHaveRun } = this;
    const { counters, ports } = this.deps;
    ports.logger.warn('closing a connection that cannot continue', { commands: queue.length, why });
    counters.unknown.inc(Math.max(0, mayHaveRun - queue.received));
    counters.unsent.inc(queue.last - Math.max(mayHaveRun, queue.received));
    // If the connection has never worked, the address is probably wrong, and the error says so.
    if (mayHaveRun === 0 && !this.isBlocked) {
      const error = errorFrame(`TRYAGAIN nothing was applied, because ${why}`);
      this.application?.write(error, 0, error.length);
    }
    this.disconnect();
    this.application?.abort('state_lost');
  }

  tick(): void {
    const { link, node, queue } = this;
    const isDue = queue.length > 0 && !(this.isBlocked && this.nowMs < this.blockedUntilMs);
    const { timeoutMs } = this.deps.options;
    if (queue.length === 0) this.idleMs += TICK_MS;
    if (isDue && this.isStalled) this.stalledMs += TICK_MS;
    if (this.refusedMs > 0) this.refusedMs += TICK_MS;
    const isIdle = this.idleMs === STABLE_MS || this.isBlocked;
    queue.trim(isIdle);
    this.state.trim(isIdle);
    if (this.stalledMs >= timeoutMs || this.refusedMs >= REFUSED_SHARE * timeoutMs) {
      const problem = node?.status === 'failing' ? `${node.address}: ${node.problem}` : this.problem;
      return this.giveUp(`no node is usable (${problem || 'connecting takes too long'})`);
    }
    if (link === null || node === null) return;
    link.tick();
    if (this.deps.nodes.hasBetterThan(node) && !node.hasNewOutage) return this.onLost(node.problem);
    if (link.silentMs >= this.silentMsMax(link, node, isDue)) return this.onLost("it doesn't respond");
    if (this.phase === 'ready' && !this.isCanceling) this.maintain(link, node, isDue);
  }

  /**
   * Until when ticks have nothing to do, provided that nothing has happened for `IDLE_AFTER_MS`, and nothing happens to
   * this connection or to the nodes. It is 0 if the next tick is needed.
   */
  get idleUntilMs(): number {
    const { node, queue } = this;
    const isWaiting = queue.length === 0 || (this.isBlocked && this.sent > queue.received);
    const isReady = this.phase === 'ready' && this.expected.length === 0 && this.undeliveredPop === 0;
    if (!isWaiting || !isReady || this.isCanceling || node?.status !== 'healthy') return 0;
    if (node.isAdvertised) return Infinity;
    // No health check covers this link.
    if (this.getsPushes) return 0;
    return this.isBlocked ? this.blockedUntilMs : Infinity;
  }

  /** Whether a fault is holding up the commands. A healthy node may take as long as it would on a direct connection. */
  private get isStalled(): boolean {
    if (this.phase !== 'ready') return true;
    if (this.undeliveredPop !== 0) return this.application?.isGone === true;
    if (this.sent === this.queue.received) return true;
    if (this.isBlocked || (this.link?.isPaused === true && this.isApplicationSlow)) return false;
    return this.failures > 0 || this.node?.status === 'failing';
  }

  private maintain(link: Link, node: KnownNode, isDue: boolean): void {
    if (!isDue && link.ageMs >= STABLE_MS) this.failures = 0;
    if (this.undeliveredPop === 0) this.acknowledge(link);
    if (this.sent === this.queue.received && this.expected.length === 0) {
      link.silentMs = 0;
      if (!node.isAdvertised && this.getsPushes && link.ageMs % 1_000 === 0) {
        this.ask(link, HEALTH, (reply) => {
          if (reply[0] === ERROR && this.deps.nodes.hasHealthy) this.onLost(contentOf(reply));
        });
      }
    }
    link.flush();
  }

  /** Behind a load balancer, the health check may reach another node than this link does, so silence counts too. */
  private silentMsMax(link: Link, node: KnownNode, isDue: boolean): number {
    if (this.phase !== 'ready') return link.hasReplied ? REPLY_MS_MAX : CONNECT_MS_MAX;
    if (node.isAdvertised || node.status === 'failing') return Infinity;
    if (this.expected.length > 0 || this.deps.nodes.areListedMixed) return SILENT_MS_MAX;
    return isDue ? REPLY_MS_MAX : Infinity;
  }

  // Client IDs and client-side caching.

  onCommand(words: Words, reply: Uint8Array): void {
    const { byClientId, scripts } = this.deps;
    const subcommand = words[0] === 'client' ? optionAt(words, 1) : '';
    if (words[0] === 'script') scripts.onScriptCommand(words, this.state.login, reply);
    else if (words[0] === 'hello') this.noteId(idInHello(reply));
    else if (subcommand === 'id') this.noteId(contentOf(reply));
    else if (subcommand === 'tracking')
      this.setRedirectTarget(byClientId.get(this.state.tracking?.redirect ?? '') ?? null);
  }

  private noteId(id: string): void {
    this.clientId = id;
    this.deps.byClientId.set(id, this);
    if (!this.toldIds.includes(id)) this.toldIds.push(id);
    // An application uses either its first ID or a recent one.
    if (this.toldIds.length > TOLD_IDS_MAX) this.forgetIds(this.toldIds.splice(1, 1));
  }

  private forgetIds(ids = this.toldIds.splice(0)): void {
    const { byClientId } = this.deps;
    for (const id of ids) if (byClientId.get(id) === this) byClientId.delete(id);
  }

  private setRedirectTarget(target: Upstream | null): void {
    this.redirectTarget?.redirectSources.delete(this);
    this.redirectTarget = target;
    if (target === null) return;
    target.redirectSources.add(this);
    // The target may have moved while CLIENT TRACKING was in flight.
    if (target.clientId !== this.translatedId) this.deps.ports.timers.soon(() => this.onLost(TARGET_MOVED));
  }

  /** Tells the application that it may have missed invalidations. */
  private flushCache(): void {
    const { tracking, version } = this.state;
    if (this.redirectSources.size > 0 || (tracking?.redirect === '' && version === 3)) this.pushFlush();
    this.redirectTarget?.pushFlush();
  }

  private pushFlush(): void {
    const { version, isSubscribed } = this.state;
    this.owesFlush = this.passed.bytes > 0;
    if (this.owesFlush || (version === 2 && !isSubscribed)) return;
    const flush = version === 3 ? FLUSH_RESP3 : FLUSH_RESP2;
    this.application?.push(flush, 0, flush.length);
    this.deps.ports.timers.soon(() => this.advance());
  }
}

function idInHello(reply: Uint8Array): string {
  const fields = elementsOf(reply).map(contentOf);
  return fields[fields.indexOf('id') + 1] ?? '';
}

const asBulk = (word: string): string => `$${word.length}\r\n${word}`;
const MESSAGES = ['message', 'pmessage', 'smessage'].map(asBulk);
const CONFIRMATIONS = ['', 'p', 's', 'un', 'pun', 'sun'].map((prefix) => asBulk(`${prefix}subscribe`));

/** Whether a list of up to nine elements begins with one of these encoded strings. */
function hasFirstElement(bytes: Uint8Array, start: number, elements: readonly string[]): boolean {
  for (const element of elements) if (hasText(bytes, start + 4, element)) return true;
  return false;
}

function isList(type: number | undefined): boolean {
  return type === ARRAY || type === PUSH;
}

function isDigit(byte: number): boolean {
  return byte >= 48 && byte <= 57;
}
