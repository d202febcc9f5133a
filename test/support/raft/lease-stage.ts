/**
 * A group of consensus cores in virtual time, for scripted scenarios about reads and leases. Each replica has its own
 * clock. After every event, the stage checks Raft's invariants and serves a read from the lease of each replica in
 * `readers`. Messages and disk writes take no time unless the scenario says otherwise.
 */
import { assert, encodeUtf8, Prng } from '../../../src/foundation/base/index.js';
import type { Message, Raft, RaftOptions } from '../../../src/replication/raft/index.js';
import { makeConfiguration } from './builders.js';
import { ChaosChecks } from './chaos-checks.js';
import { RaftCluster } from './cluster.js';

export const TICK_MS = 10;
export const HEARTBEAT_MS = 2 * TICK_MS;
/** The election timeout, too. */
export const PROMISE_MS = 10 * TICK_MS;
/** Long enough for the promise records to be durable, and for followers with readers to get leases. */
export const WARM_UP_MS = 4 * HEARTBEAT_MS;
export const LOST = Infinity;
const WAIT_MS_MAX = 50 * PROMISE_MS;

type Test = (message: Message) => boolean;

export interface StageOptions {
  readonly voters?: number;
  readonly learners?: readonly number[];
  /** The replicas that have readers. By default, all do. */
  readonly readers?: readonly number[];
  readonly allowsLeases?: boolean;
  /** By replica. The default rate is 1. */
  readonly rates?: Readonly<Record<number, number>>;
  readonly promisesMs?: Readonly<Record<number, number>>;
  readonly raft?: Partial<RaftOptions>;
}

export class LeaseStage {
  readonly cluster: RaftCluster;
  readonly readers: Set<number>;
  readonly allowed: Set<number>;
  readonly suspects = new Set<number>();
  /** Every message so far, including the lost ones. */
  readonly sent: Message[] = [];
  /** If false, no replica campaigns or steps down of its own accord. */
  decides = false;
  nowMs = 0;
  private readonly checks: ChaosChecks;
  private readonly promisesMs: Record<number, number>;
  private rules: { readonly test: Test; readonly delayMs: number }[] = [];
  private inFlight: { readonly message: Message; readonly atMs: number }[] = [];
  private lastContext = 0;

  /** Replica 1 is elected. */
  constructor(private readonly options: StageOptions = {}) {
    const { voters = 3, learners = [] } = options;
    this.promisesMs = { ...options.promisesMs };
    const ids = Array.from({ length: voters }, (_, i) => i + 1);
    this.cluster = new RaftCluster(
      makeConfiguration(ids, { learners }),
      (id) => this.optionsOf(id),
      new Map(),
      {
        onReady: (replica, ready) => this.checks.checkReady(replica, ready),
        onApply: (replica, entry) => void this.checks.checkApplied(replica, entry),
      },
    );
    this.checks = new ChaosChecks(0, this.cluster, this.suspects);
    this.readers = new Set(options.readers ?? this.cluster.ids());
    this.allowed = new Set(options.allowsLeases === false ? [] : this.cluster.ids());
    this.raft(1).campaign();
    this.run(WARM_UP_MS);
    assert(this.raft(1).leaderReady, 'replica 1 leads');
  }

  private optionsOf(id: number): Partial<RaftOptions> {
    const prng = new Prng(id);
    const { promisesMs } = this;
    const clockMs = (): number => this.clockMs(id);
    const lease = {
      driftRatio: 0.1,
      get promiseMs() {
        return promisesMs[id] ?? PROMISE_MS;
      },
      get startedAtMs() {
        return clockMs();
      },
    };
    const random = (limit: number): number => prng.below(limit);
    return {
      preVote: true,
      checkQuorum: true,
      sendCommitEagerly: false,
      lease,
      random,
      ...this.options.raft,
    };
  }

  private clockMs(id: number, nowMs = this.nowMs): number {
    return Math.floor(nowMs * (this.options.rates?.[id] ?? 1));
  }

  raft(id: number): Raft {
    return this.cluster.raft(id);
  }

  /** Counts as a read at the replica. */
  holds(id: number): boolean {
    return this.checks.checkLease(this.raft(id));
  }

  // ---- the network. A rule applies to the messages that are sent after it was added. ----

  delay(test: Test, delayMs: number): void {
    this.rules.push({ test, delayMs });
  }

  lose(test: Test): void {
    this.delay(test, LOST);
  }

  /** Separates these replicas from the others. */
  isolate(...ids: number[]): void {
    this.lose(({ from, to }) => ids.includes(from) !== ids.includes(to));
  }

  cut(a: number, b: number): void {
    this.lose(({ from, to }) => (from === a && to === b) || (from === b && to === a));
  }

  heal(): void {
    this.rules = [];
  }

  /** Delivers a message now, whatever the rules say. */
  deliver(message: Message): void {
    this.cluster.deliver(message);
    this.settle();
  }

  /** Runs until such a message is sent, and returns it. */
  next(test: Test): Message {
    const from = this.sent.length;
    const find = (): Message | undefined => this.sent.slice(from).find(test);
    this.settle();
    this.until(() => find() !== undefined);
    return find() as Message;
  }

  // ---- time ----

  /** Calls `act` once per millisecond. */
  run(durationMs: number, act?: () => void): void {
    for (let i = 0; i < durationMs; i++) {
      this.nowMs++;
      for (const [id, { raft }] of this.cluster.replicas) {
        if (raft === null) continue;
        raft.noteTime(this.clockMs(id));
        raft.allowLeases(this.allowed.has(id));
        const ticksAt = (nowMs: number): number => Math.floor(this.clockMs(id, nowMs) / TICK_MS);
        if (ticksAt(this.nowMs) === ticksAt(this.nowMs - 1)) continue;
        raft.tick(this.decides);
        raft.quiesce(() => false);
      }
      act?.();
      this.settle();
    }
  }

  /** Returns how long it took. */
  until(isDone: () => boolean, act?: () => void): number {
    const startMs = this.nowMs;
    while (!isDone()) {
      assert(this.nowMs - startMs < WAIT_MS_MAX, `still waiting for ${String(isDone)}`);
      this.run(1, act);
    }
    return this.nowMs - startMs;
  }

  /** Does everything that is due now. */
  settle(): void {
    const { cluster } = this;
    for (;;) {
      this.check();
      for (const [id, replica] of cluster.replicas) while (replica.raft?.hasReady()) cluster.take(id);
      for (const message of cluster.network.splice(0)) {
        const delayMs = Math.max(0, ...this.rules.map(({ test, delayMs }) => (test(message) ? delayMs : 0)));
        this.sent.push(message);
        if (delayMs !== LOST) this.inFlight.push({ message, atMs: this.nowMs + delayMs });
      }
      const due = this.inFlight.find(({ atMs }) => atMs <= this.nowMs);
      if (due === undefined) return this.check();
      this.inFlight = this.inFlight.filter((one) => one !== due);
      cluster.deliver(due.message);
    }
  }

  private check(): void {
    this.checks.checkAll();
    for (const id of this.readers) if (this.cluster.at(id).raft !== null) this.holds(id);
  }

  // ---- events ----

  /** Proposes an entry, and returns its index. */
  propose(leader = 1): number {
    this.raft(leader).propose(encodeUtf8('x'));
    this.settle();
    return this.raft(leader).lastIndex;
  }

  /** Returns how long the commit took. */
  write(leader = 1): number {
    const index = this.propose(leader);
    return this.until(() => this.raft(leader).commit >= index);
  }

  /** Asks for a read index without a lease. */
  read(id: number): void {
    const context = ++this.lastContext;
    this.checks.onRead(context, () => this.raft(id).readIndex(context, true).kind === 'accepted');
    this.settle();
  }

  /** A power loss, in which only the first `saved` pending writes reach the disk. */
  restart(id: number, { saved = 0, promiseMs = this.promisesMs[id] ?? PROMISE_MS } = {}): void {
    this.cluster.crash(id, saved);
    this.promisesMs[id] = promiseMs;
    this.cluster.at(id).slow = false;
    this.cluster.at(id).start();
    this.raft(id).allowLeases(this.allowed.has(id));
  }

  /**
   * Elects the candidate as early as promises allow, and lets it commit an entry. It and its supporters believe that
   * their leader's process has exited.
   */
  usurp(candidate: number, ...supporters: number[]): void {
    this.until(
      () => this.raft(candidate).leaderReady,
      () => {
        if (this.raft(candidate).role === 'leader') return;
        for (const id of [candidate, ...supporters]) this.raft(id).loseLeader(1);
        this.raft(candidate).campaign();
      },
    );
  }
}

/** Matches the messages of this type, optionally only those to or from one follower. */
export function isType(type: Message['type'], follower = 0): Test {
  return (message) =>
    message.type === type && (follower === 0 || message.to === follower || message.from === follower);
}
