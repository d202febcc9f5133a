/**
 * Runs blocking commands (docs/design/clients.md#blocking-calls). A call waits for the client's earlier calls on its keys,
 * and is then sent to a node. If that node fails, the client looks up whether the call has taken anything, and
 * otherwise sends it to another node with the rest of its timeout. If a pop's caller has stopped waiting by then, the client
 * has the shard requeue the elements.
 *
 * These calls bypass the dispatcher, because they need none of its deadlines and circuit breakers, and would hold up its
 * queues.
 *
 * A pop's elements are returned only once the node has responded to the confirmation, so that a worker that exits right
 * afterward causes no duplicate.
 */
import { isTransient, QuorateError, type MonoMs } from '../../foundation/base/index.js';
import {
  decodeReply,
  errorOfReply,
  MalformedMessage,
  OperationKind,
  type DecodedReply,
} from '../../foundation/cache-codec/index.js';
import { Call } from '../calls/call.js';
import { KeyedQueue, Polling } from '../calls/multi-step.js';
import { isFull } from '../calls/shard-breakers.js';
import { AbortSignals, Waits, type AbortSource } from '../calls/waits.js';
import type { ClientDeps } from '../client-deps.js';
import { messageOf } from '../client-events.js';
import { DEADLINE_MS_DEFAULT, DEADLINE_MS_MAX, readSignal, type CallOptions } from '../client-options.js';
import { clientIsClosed, deadlinePassed, isOutcome, withoutSession } from '../connections/operation.js';
import { keepReply, type KeptReply } from '../connections/reply-parts.js';
import { checkFitsMessage } from '../dispatch/operation-table.js';
import type { BlockingCommand, RelativeId } from './blocking-commands.js';
import { BlockingStream, LOOKUP_MS, Sequence, type CallSession, type Outcome } from './blocking-stream.js';

/** The maximum number of blocking calls of one client. A node accepts this many on one stream. */
const CALLS_MAX = 4096;
/** A call tries to reach a node for at least this long, however short its timeout is. */
const ATTEMPTS_MS_MIN = 1000;
/** How long a canceled pop waits for its node to say that it has ended. */
const CANCEL_MS_MAX = 1000;
/** How long the client tries to have an abandoned pop requeued, and how long `close` waits for that. */
const REQUEUE_MS_MAX = 5 * 60_000;
const CLOSE_MS_MAX = 5000;
const NIL: DecodedReply = { type: 'nil' };

/** One call, across its attempts. */
interface Wait {
  readonly command: BlockingCommand;
  readonly signal: AbortSource | null;
  readonly traceParent: string;
  /** The caller's own deadline, or Infinity. */
  readonly deadline: MonoMs;
  /** When the command's timeout expires. */
  readonly endsAt: MonoMs;
  /** When the client stops waiting for a node's response, unless the node reports that the call is in progress. */
  readonly givesUpAt: MonoMs;
  /** The addresses at which the call has failed. */
  readonly avoided: Set<string>;
}

/** One attempt of a write, as its shards know it. */
interface Attempt {
  readonly call: Uint8Array;
  /** One for each shard that may have run it. */
  readonly sessions: readonly CallSession[];
  readonly clusterId: string;
}

export class BlockingCalls {
  /** The number of calls in progress. */
  count = 0;
  /** The number of pops that have been sent and haven't ended, or were abandoned and may have to be requeued. */
  private popCount = 0;
  /** The number of the latter. */
  private abandonedCount = 0;
  private onNoPops: (() => void) | null = null;
  /** The waits of abandoned pops, which outlast the client's other waits. */
  private readonly requeueWaits: Waits;
  private readonly streams = new Map<string, BlockingStream>();
  /** The calls that haven't been sent yet, by their first key. */
  private readonly unsent = new KeyedQueue();

  constructor(private readonly deps: ClientDeps) {
    this.requeueWaits = new Waits(deps.timers, new AbortSignals());
  }

  /** Call this once the client's waits are closed. `done` is called when no pop keeps anything, or after `CLOSE_MS_MAX`. */
  close(done: () => void): void {
    const finish = (): void => {
      this.onNoPops = null;
      this.requeueWaits.close();
      for (const stream of [...this.streams.values()]) stream.close('the client was closed');
      done();
    };
    if (this.popCount === 0) return finish();
    this.onNoPops = finish;
    this.requeueWaits.after(CLOSE_MS_MAX, finish);
  }

  private delaysClose<T>(pop: Promise<T>): Promise<T> {
    this.popCount++;
    return pop.finally(() => {
      if (--this.popCount === 0) this.onNoPops?.();
    });
  }

  /** Resolves to the command's reply, which is nil after its timeout. An error reply rejects. */
  async run(
    command: BlockingCommand,
    options: CallOptions | undefined,
    traceParent: string,
  ): Promise<DecodedReply> {
    const { clock, dispatcher, runner, waits } = this.deps;
    const signal = readSignal(options?.signal);
    const deadlineMs = options?.deadline === undefined ? Infinity : runner.timeoutOf(options);
    if (signal?.aborted === true) throw signal.reason;
    if (this.count + this.abandonedCount >= CALLS_MAX)
      throw new QuorateError('OVERLOADED', `${CALLS_MAX} calls are already blocked`);
    const startMs = clock.monoMs();
    const attemptsMs = Math.max(command.timeoutMs, ATTEMPTS_MS_MIN);
    const givesUpAt = startMs + Math.min(deadlineMs, attemptsMs + runner.timeoutOf(undefined));
    const deadline = startMs + deadlineMs;
    const [endsAt, avoided] = [startMs + command.timeoutMs, new Set<string>()];
    const wait = { command, signal, traceParent, deadline, endsAt, givesUpAt, avoided };
    const polling = new Polling(this.deps, Math.min(deadlineMs, attemptsMs), signal);
    const haveEarlierCallsEnded = runner.watchCallsOn(command.keys);
    const addressOf = (): string => {
      if (waits.isClosed) throw clientIsClosed();
      if (!haveEarlierCallsEnded()) return '';
      const address = dispatcher.addressOf(
        dispatcher.routes.shardOfKey(command.keys[0] as Uint8Array),
        avoided,
      );
      return command.effect !== 'read' && dispatcher.currentSession() === 'wait' ? '' : address;
    };
    this.count++;
    try {
      await this.awaitTurn(wait, polling, addressOf);
      do {
        if (command.relativeIds.size > 0 && addressOf() !== '') await this.resolveIds(wait);
        const address = command.relativeIds.size > 0 ? '' : addressOf();
        if (address === '') continue;
        const attempt = this.attempt(wait, address);
        const reply = await (command.effect === 'pop' ? this.delaysClose(attempt) : attempt);
        if (reply !== null) return reply;
      } while (await polling.next());
    } finally {
      this.count--;
    }
    if (deadlineMs > command.timeoutMs) return NIL;
    throw deadlinePassed('while the command was blocked', dispatcher.whyUnreachable);
  }

  /**
   * Resolves once the call can be sent, or its time is up. Only a key's oldest call polls. If all of them did, they would
   * be sent in a random order.
   */
  private async awaitTurn(
    { command, signal }: Wait,
    polling: Polling,
    addressOf: () => string,
  ): Promise<void> {
    let late: Error | undefined;
    const onLate = (): Error => (late = deadlinePassed('behind earlier calls', ''));
    try {
      await this.unsent.run(
        (command.keys[0] as Uint8Array).toHex(),
        (turn) => this.within(turn, polling.waitMs, onLate, signal),
        async () => {
          let hasTime = true;
          while (hasTime && addressOf() === '') hasTime = await polling.next();
        },
      );
    } catch (cause) {
      if (cause !== late) throw cause;
    }
  }

  /** Like `Waits.within`, but a timeout that is too long for a timer means no limit. */
  private within<T>(
    work: Promise<T>,
    timeoutMs: number,
    late: () => Error,
    signal: AbortSource | null,
  ): Promise<T> {
    const { waits } = this.deps;
    return timeoutMs > DEADLINE_MS_MAX
      ? waits.race(work, signal)
      : waits.within(work, timeoutMs, late, signal);
  }

  /** Replaces the command's relative IDs, except for those whose shards don't respond in time. */
  private async resolveIds({ command, endsAt, givesUpAt, signal, traceParent }: Wait): Promise<void> {
    const { clock, dispatcher, waits } = this.deps;
    const nowMs = clock.monoMs();
    const leftMs = Math.min(
      givesUpAt - nowMs,
      Math.max(endsAt - nowMs, ATTEMPTS_MS_MIN),
      DEADLINE_MS_DEFAULT,
    );
    const resolve = async (id: RelativeId): Promise<void> => {
      const call = new Call(OperationKind.call, id.key, (reply) => readReply(keepReply(reply)));
      const found = call.promise();
      try {
        dispatcher.submit(
          Object.assign(call, { value: id.lookup, isReadCommand: true, traceParent }),
          Math.max(1, leftMs),
        );
        const reply = await found;
        if (reply.type === 'error') throw errorOfReply(reply.text);
        id.resolve(reply);
        command.relativeIds.delete(id);
      } catch (error) {
        if (!QuorateError.is(error) || !continuesAfter(error)) throw error;
      }
    };
    await waits.race(Promise.all([...command.relativeIds].map(resolve)), signal);
    if (dispatcher.wrongCluster !== null) throw dispatcher.wrongCluster;
  }

  /** Resolves to null if there was no reply, and the wait may continue. */
  private async attempt(wait: Wait, address: string): Promise<DecodedReply | null> {
    const { command } = wait;
    const { dispatcher, clock } = this.deps;
    const { routes } = dispatcher;
    const { clusterId } = routes;
    const current = command.effect === 'read' ? null : dispatcher.currentSession();
    if (current === 'wait') return null;
    // An attempt ends before its session does, or it couldn't be looked up.
    const endsAt = Math.min(wait.endsAt, current?.endAt ?? Infinity);
    const call = command.encode(endsAt - clock.monoMs());
    checkFitsMessage(call.length);
    const stream = this.streamTo(address);
    const shards = [...new Set(command.keys.map((key) => routes.shardOfKey(key)))];
    const session = current && {
      grant: current.forCall(),
      firstKey: command.keys[0] as Uint8Array,
      shard: shards[0] as number,
    };
    const { id, outcome: sent } = stream.send(call, wait.traceParent, session);
    const extraMs = (): number => {
      if (stream.isReplyArriving(id)) return DEADLINE_MS_DEFAULT;
      return stream.hasWaited(id)
        ? Math.min(DEADLINE_MS_DEFAULT, wait.deadline - this.deps.clock.monoMs())
        : 0;
    };
    const sessions = session === null ? [] : shards.map((shard) => ({ ...session, shard }));
    const attempt = { call, sessions, clusterId };
    const lookUp = (limits: Partial<Wait>): Promise<DecodedReply | null> =>
      this.lookUp({ ...wait, ...limits }, attempt);
    let reply: DecodedReply | null = null;
    let outcome: Outcome | null;
    try {
      outcome = await this.outcomeOf(wait, sent, extraMs);
      if (outcome !== null && 'reply' in outcome) reply = readReply(outcome.reply);
      else wait.avoided.add(address);
      if (outcome === null) stream.cancel(id);
      else if (!('reply' in outcome)) this.checkResumable(outcome);
      if (outcome === null && clock.monoMs() >= wait.deadline) {
        if (command.effect === 'pop') await this.awaitCancellation(sent, address);
        this.abandon(wait, address, attempt, sent);
        return null;
      }
      if (isLost(outcome)) return await lookUp({}).then((found) => (found?.type === 'nil' ? null : found));
    } catch (error) {
      stream.cancel(id);
      this.abandon(wait, address, attempt, sent);
      throw error;
    }
    if (current !== null && errorIn(outcome)?.code === 'SESSION_EXPIRED')
      dispatcher.onSessionExpired(current);
    const hasPopped = command.effect === 'pop' && hasElements(reply);
    if (session !== null && !hasPopped) void stream.confirm(id);
    if (reply?.type === 'error') throw errorOfReply(reply.text);
    if (reply?.type === 'nil' && endsAt < wait.endsAt) return null;
    // From here on, the call can't be aborted. If the confirmation gets no response, the node may have requeued the
    // elements. Unless their shard says so, they are returned, because running a job twice is better than losing it.
    if (!hasPopped || (await stream.confirm(id))) return reply;
    const found = await lookUp({ signal: null, deadline: Infinity, givesUpAt: 0 }).catch(() => null);
    return found?.type === 'nil' ? null : reply;
  }

  /** Rejects unless the node responds. A pop that it has taken is then requeued. */
  private async awaitCancellation(sent: Promise<Outcome>, address: string): Promise<void> {
    const late = (): Error => notLookedUp(`${address} did not respond by the deadline`);
    const outcome = await this.within(sent, CANCEL_MS_MAX, late, null);
    if ('lost' in outcome && outcome.wasOpen) throw late();
  }

  /** Makes sure, in the background, that a canceled pop keeps nothing. Its node may have died with the elements. */
  private abandon(wait: Wait, address: string, attempt: Attempt, sent: Promise<Outcome>): void {
    const { command } = wait;
    if (command.effect !== 'pop' || attempt.sessions.length === 0) return;
    const report = (error: unknown): void =>
      this.deps.events.emit('notRequeued', { key: command.keys[0] as Uint8Array, error });
    const requeueAll = async (): Promise<void> => {
      const outcome = await this.outcomeWithin(sent, CANCEL_MS_MAX);
      if (outcome !== null && 'reply' in outcome) {
        if (!hasElements(readReply(outcome.reply))) return;
      } else if (isLost(outcome)) wait.avoided.add(address);
      else return;
      await Promise.all(
        attempt.sessions.map((session) => this.requeue(wait, attempt, session).catch(report)),
      );
    };
    this.abandonedCount++;
    void this.delaysClose(requeueAll().catch(report)).finally(() => this.abandonedCount--);
  }

  /** Has one shard undo the pop. It does so only once, even if the pop's node asks for the same. */
  private async requeue(wait: Wait, { call, clusterId }: Attempt, session: CallSession): Promise<void> {
    const { dispatcher } = this.deps;
    const polling = new Polling({ ...this.deps, waits: this.requeueWaits }, REQUEUE_MS_MAX);
    const request = { ...session, lookup: Sequence.requeue };
    while (dispatcher.routes.clusterId === clusterId) {
      const address = dispatcher.addressOf(session.shard, wait.avoided);
      const sent = address === '' ? null : this.streamTo(address).send(call, wait.traceParent, request);
      const outcome = sent && (await this.outcomeWithin(sent.outcome, LOOKUP_MS + CANCEL_MS_MAX));
      if (outcome !== null && 'reply' in outcome && readReply(outcome.reply).type === 'integer') return;
      if (this.lookupErrorOf(outcome)?.code === 'INCOMPLETE')
        throw notLookedUp('its shard no longer has the reply');
      wait.avoided.add(address);
      if (!(await polling.next())) throw notLookedUp('its shard did not respond in time');
    }
  }

  /** Resolves to null after `timeoutMs`, or once `close` has stopped waiting. */
  private outcomeWithin(sent: Promise<Outcome>, timeoutMs: number): Promise<Outcome | null> {
    return this.requeueWaits.within(sent, timeoutMs, clientIsClosed).catch(() => null);
  }

  /** Resolves to an attempt's stored reply, which is nil if it was requeued, or to null once it can't take anything. */
  private async lookUp(wait: Wait, { call, sessions, clusterId }: Attempt): Promise<DecodedReply | null> {
    const { clock, dispatcher, runner } = this.deps;
    const nowMs = clock.monoMs();
    const endsAt = Math.min(wait.deadline, Math.max(wait.givesUpAt, nowMs + runner.timeoutOf(undefined)));
    const polling = new Polling(this.deps, endsAt - nowMs, wait.signal);
    const numbers = wait.command.effect === 'pop' ? [Sequence.claim, Sequence.call] : [Sequence.call];
    const lookups = sessions.flatMap((session) => numbers.map((lookup) => ({ ...session, lookup })));
    for (
      let [next] = lookups;
      next !== undefined && dispatcher.routes.clusterId === clusterId;
      [next] = lookups
    ) {
      const address = clock.monoMs() < endsAt ? dispatcher.addressOf(next.shard, wait.avoided) : '';
      let outcome: Outcome | null = null;
      if (address !== '') {
        const stream = this.streamTo(address);
        const sent = stream.send(call, wait.traceParent, next);
        const extraMs = (): number => (stream.isReplyArriving(sent.id) ? DEADLINE_MS_DEFAULT : 0);
        outcome = await this.outcomeOf({ ...wait, givesUpAt: endsAt }, sent.outcome, extraMs);
        if (outcome !== null && 'reply' in outcome) {
          const reply = readReply(outcome.reply);
          if (hasElements(reply) && wait.command.effect === 'pop') stream.closeSession(next);
          return reply;
        }
      }
      const error = this.lookupErrorOf(outcome);
      if (error?.code !== 'NOT_APPLIED') wait.avoided.add(address);
      if (error?.code === 'NOT_APPLIED') lookups.shift();
      else if (error !== null && isOutcome(error.code)) throw error;
      else if (!(await polling.next())) throw notLookedUp('its shard did not respond in time');
    }
    return null;
  }

  /** Throws if no shard can answer for the attempt anymore. */
  private lookupErrorOf(outcome: Outcome | null): QuorateError | null {
    const { wrongCluster } = this.deps.dispatcher;
    if (wrongCluster !== null) throw wrongCluster;
    const error = errorIn(outcome);
    if (error?.code === 'SESSION_EXPIRED') throw withoutSession(notLookedUp(error.message));
    return error;
  }

  /** Resolves to null if the node takes too long, unless the command may have written something. */
  private async outcomeOf(
    wait: Wait,
    sent: Promise<Outcome>,
    extraMs: () => number,
    leftMs = Math.max(0, wait.givesUpAt - this.deps.clock.monoMs()),
  ): Promise<Outcome | null> {
    const { command, signal } = wait;
    let late: Error | undefined;
    try {
      return await this.within(
        sent,
        leftMs,
        () => (late = deadlinePassed('before the node replied', '')),
        signal,
      );
    } catch (cause) {
      const moreMs = cause === late ? extraMs() : 0;
      if (moreMs > 0) return this.outcomeOf(wait, sent, extraMs, moreMs);
      if (signal?.aborted === true || (command.effect !== 'write' && cause !== late)) throw cause;
      if (command.effect !== 'write') return null;
      throw new QuorateError(
        'OUTCOME_UNKNOWN',
        `${messageOf(cause)}; the command may have taken effect`,
        {},
        { cause },
      );
    }
  }

  /** Throws unless the command can be sent again. */
  private checkResumable(outcome: Exclude<Outcome, { reply: KeptReply }>): void {
    const { wrongCluster } = this.deps.dispatcher;
    if (wrongCluster !== null) throw wrongCluster;
    if ('error' in outcome) {
      if (!continuesAfter(outcome.error)) throw outcome.error;
    } else if (!outcome.wasOpen && outcome.lost.code === 'UNAUTHENTICATED')
      throw new QuorateError(outcome.lost.code, outcome.lost.message);
  }

  private streamTo(address: string): BlockingStream {
    let stream = this.streams.get(address);
    if (stream === undefined) {
      stream = new BlockingStream(this.deps, address, () => this.streams.delete(address));
      this.streams.set(address, stream);
    }
    return stream;
  }
}

/** The next attempt may have a new login, session or shard map. A lack of room is reported, since a timeout would hide it. */
function continuesAfter(error: QuorateError): boolean {
  const { code } = error;
  if (code === 'UNAUTHENTICATED' || code === 'SESSION_EXPIRED' || code === 'WRONG_CLUSTER') return true;
  return isTransient(code) && !isFull(error);
}

function hasElements(reply: DecodedReply | null): boolean {
  return reply !== null && 'items' in reply;
}

function errorIn(outcome: Outcome | null): QuorateError | null {
  return outcome !== null && 'error' in outcome ? outcome.error : null;
}

/** Whether the command may have run although no reply came. */
function isLost(outcome: Outcome | null): boolean {
  if (outcome === null || 'lost' in outcome) return outcome?.wasOpen ?? true;
  return 'error' in outcome && outcome.error.code === 'OUTCOME_UNKNOWN';
}

function notLookedUp(why: string): QuorateError {
  return new QuorateError(
    'OUTCOME_UNKNOWN',
    `the node failed, and the command may have taken something: ${why}`,
  );
}

function readReply(reply: KeptReply): DecodedReply {
  try {
    return decodeReply(...reply);
  } catch (error) {
    if (!(error instanceof MalformedMessage)) throw error;
    throw new QuorateError('INCOMPLETE', `the command ran, but its reply is unreadable: ${error.message}`);
  }
}
