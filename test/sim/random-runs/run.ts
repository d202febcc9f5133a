/**
 * One run, configured by its seed (swarm.ts). In the safety phase, a cluster is created and clients work while faults
 * are injected. In the liveness phase, everything (or all but a minority) is repaired. Within a bounded time, every
 * client must then write, every shard must serve a write and a read, and the cluster must converge. Finally, the
 * history must be linearizable. Runs are deterministic: the same options give the same trace hash.
 */
import { Prng } from '../../../src/foundation/base/index.js';
import { RequestDispatcher } from '../../../src/client/index.js';
import { checkHistory } from '../../../chaos/history/check-history.js';
import {
  encodeHistory,
  History,
  type HistoryValue,
  toHistoryLine,
  type RecordedOperation,
} from '../../../chaos/history/history-record.js';
import { BufferLeaks } from '../checks/buffer-leaks.js';
import { SafetyCheckers, SafetyViolation } from '../checks/checkers.js';
import { SimConnection } from '../clients/clients.js';
import { SimCollectionClient } from '../clients/collection-client.js';
import { whatIsAwake, whatIsMissing, whatIsPlanned } from '../checks/converge.js';
import { EvictionRecord } from '../checks/eviction-record.js';
import { exceedsLargestShare } from '../checks/too-large.js';
import { expiryBounds } from '../faults/expiry-bounds.js';
import { planFaults, type FaultKind, type PlannedFault } from '../faults/fault-plan.js';
import { Faults } from '../faults/faults.js';
import { FeedReaders } from '../clients/feed-readers.js';
import { createHostileClients, type SimHostileClient } from '../clients/hostile-client.js';
import { SimKeyspaceClient } from '../clients/keyspace-client.js';
import { whatIsLeftOver } from '../slot-migrations/steps.js';
import { MarkingObserver, Marks, type Mark } from '../checks/marks.js';
import { Orphans } from '../checks/orphans.js';
import { watchRuleUsage } from '../checks/rule-usage.js';
import { SimRuleClient, startTier } from '../clients/rule-client.js';
import { SimScanner } from '../clients/scan-client.js';
import { SimTransactionClient, TransactionCounts } from '../clients/transaction-client.js';
import { SdkCounters, SimSdkClient, type CreateEngine, type SdkWorld } from '../clients/sdk-client.js';
import { drawSwarm, isSlotMigration, NETWORK_PROFILES, type Swarm } from './swarm.js';
import { ShardVerification } from '../checks/verify-shards.js';
import { ALL_KEYS, PROBES } from '../clients/workload.js';
import type { SimWorkloadClient } from '../transactions/client.js';
import { CrossShardClients, whatIsUnfinished } from '../transactions/cross-shard-clients.js';
import { SimCluster, type CreateSimNode } from '../world/cluster.js';
import { SimLoop } from '../world/loop.js';
import { SimNetwork } from '../world/network.js';
import { drawPace, pausingNode } from '../worlds/pausing-node.js';
import { COMPRESSED_BYTES_MIN } from '../../../src/foundation/base/compression/index.js';

export interface RunOptions {
  readonly seed: number;
  /** Operations to acknowledge before the faults end. Fewer than `STEPS_MIN` give too little coverage. */
  readonly steps: number;
  readonly createNode: CreateSimNode;
  /** Restricts the run to these fault kinds. Null selects them at random. */
  readonly faults?: readonly FaultKind[] | null;
  /** Runs only the planned faults with these numbers. Null runs all. */
  readonly onlyFaults?: ReadonlySet<number> | null;
  /** Fixed values that override the random choices. */
  readonly swarm?: Partial<Swarm>;
  /** Creates the SDK clients' engines. Defaults to the real SDK. */
  readonly createEngine?: CreateEngine;
  readonly print?: ((line: string) => void) | null;
}

/** The maximum number of requests that a client has in flight. */
const RESP_QUEUES_MAX = 5;
const SDK_QUEUES_MAX = 6;

export interface RunReport {
  readonly seed: number;
  readonly swarm: Swarm;
  /** Why the run failed, or null if it passed. */
  readonly failure: string | null;
  /** The name of the error that failed the run, or '' if it passed. */
  readonly checker: string;
  /** The faults that were injected, in order. */
  readonly faults: readonly PlannedFault[];
  /** Rare paths taken (marks.ts). */
  readonly marks: ReadonlyMap<Mark, number>;
  /** The nodes' last log lines. Only set for a failed run. */
  readonly logs: readonly string[];
  /** Returns the history as JSON lines (docs/internals/testing.md#the-history). */
  readonly history: () => string;
  readonly acknowledged: number;
  readonly failed: number;
  readonly unknown: number;
  readonly elections: number;
  readonly crashes: number;
  readonly partitions: number;
  readonly snapshots: number;
  readonly checkpoints: number;
  /** How often a replica quiesced. */
  readonly quiesces: number;
  /** Completed SCAN iterations, and how many of them spanned an election. */
  readonly walks: number;
  readonly walksAcrossElections: number;
  /** The number of acknowledged transactions, and the number that were aborted because a watched key changed. */
  readonly transactions: number;
  readonly transactionsAborted: number;
  readonly clientCuts: number;
  readonly sdk: SdkCounters;
  /** The number of events that change feed readers received, and how often the readers switched replicas. */
  readonly feedEvents: number;
  readonly feedMoves: number;
  readonly events: number;
  readonly virtualMs: number;
  readonly traceHash: string;
}

export const STEPS_MIN = 200;
/** The virtual time that each phase of a run may take. */
const BOOTSTRAP_MS_MAX = 60_000;
const FAULTS_MS_MAX = 40_000;
/** The minimum duration even with few faults, so that clocks and checkpoints are exercised. */
const FAULTS_MS_MIN = 5_000;
/** Caps that duration, because fast clients on a fast network add no coverage after this many operations. */
const OPERATIONS_MAX = 6_000;
const RECOVERY_MS_MAX = 30_000;
/** Checking the history of a long run with many stale reads of one key takes a few million search steps. */
const SEARCH_STEPS_MAX = 10_000_000;
/** A move waits 30 s for a node that is down before it proceeds without it. */
const PLANS_MS_MAX = 90_000;
/** Short enough that merged shards are retired while clients still have in-doubt writes there. */
const RETIRE_AFTER = '1500ms';
/** How often a condition is checked, in virtual milliseconds. */
const POLL_MS = 20;

/** How long a fully quiesced cluster is observed, and how much activity is allowed. */
const REST_STEPS = 10;
const REST_EVENTS_PER_MS_MAX = 10;

export class LivenessFailure extends Error {
  override readonly name = 'LivenessFailure';
}

export function runSimulation(options: RunOptions): RunReport {
  const run = new Run(options);
  try {
    run.play();
  } catch (error) {
    if (!(error instanceof Error)) return run.report(String(error), 'thrown');
    return run.report(describeError(error), error.name);
  }
  return run.report(null, '');
}

/** A checker's message is enough. Other errors also need their stack trace. */
function describeError(error: Error): string {
  const ours = [
    'SafetyViolation',
    'LivenessFailure',
    'HistoryViolation',
    'NodeFailure',
    'SdkViolation',
    'ScanViolation',
    'TransactionViolation',
    'CollectionViolation',
    'KeyspaceViolation',
    'FeedViolation',
    'RuleViolation',
    'UnexpectedReply',
  ].includes(error.name);
  return ours ? `${error.name}: ${error.message}` : (error.stack ?? `${error.name}: ${error.message}`);
}

class Run {
  private readonly loop = new SimLoop();
  private readonly history = new History();
  private readonly evictions = new EvictionRecord(this.loop, this.history);
  private readonly checkers = new SafetyCheckers(this.loop);
  private readonly leaks = new BufferLeaks();
  private readonly network: SimNetwork;
  private readonly cluster: SimCluster;
  private readonly faults: Faults;
  private readonly feeds: FeedReaders;
  private readonly orphans: Orphans;
  private readonly connections: SimConnection[] = [];
  private readonly sdkClients: SimSdkClient[] = [];
  private readonly scanners: SimScanner[] = [];
  private readonly multiExecClients: SimTransactionClient[] = [];
  private readonly ruleClients: SimRuleClient[] = [];
  private readonly hostileClients: SimHostileClient[] = [];
  private readonly collectionClients: SimCollectionClient[] = [];
  private readonly keyspaceClients: SimKeyspaceClient[] = [];
  private crossShard: CrossShardClients | null = null;
  private readonly counts = new TransactionCounts();
  private readonly sdk = new SdkCounters();
  private readonly marks = new Marks();
  private repairedMs = Infinity;
  private readonly steps: number;
  private readonly swarm: Swarm;

  constructor(private readonly options: RunOptions) {
    const { loop, checkers, marks } = this;
    const prng = new Prng(options.seed);
    this.steps = Math.max(options.steps, STEPS_MIN);
    const swarm = drawSwarm(prng.stream('swarm'), options.faults ?? null, options.swarm ?? {});
    this.swarm = swarm;
    this.network = new SimNetwork(loop, prng.stream('network'), NETWORK_PROFILES[swarm.network]);
    const observer = new MarkingObserver(checkers, marks);
    const paces = prng.stream('paces');
    const create = swarm.hasPauses
      ? pausingNode(options.createNode, () => drawPace(paces))
      : options.createNode;
    const createNode: CreateSimNode = (ports, settings, onRaft, onKv) =>
      create(ports, settings, onRaft, (kv) => {
        this.evictions.watch(kv);
        if (swarm.hasRules || swarm.hasTier || swarm.hasIndexes === true) watchRuleUsage(kv);
        onKv(kv);
      });
    this.cluster = new SimCluster(loop, this.network, prng.stream('nodes'), createNode, observer, {
      compressedBytesMin: COMPRESSED_BYTES_MIN,
      ...swarm,
      print: options.print ?? null,
    });
    this.cluster.marks = marks;
    this.cluster.onCrash = () => this.leaks.onCrash();
    this.cluster.truth = checkers.truth;
    this.cluster.wasRemoved = (node) => checkers.truth.isRemoved(node);
    this.cluster.onRestart = (node) => {
      checkers.onRestart(node);
      observer.onRestart(node);
    };
    const { cluster, network } = this;
    this.orphans = new Orphans({ loop, cluster, network, truth: checkers.truth });
    this.feeds = new FeedReaders(this.cluster, marks, prng.stream('feeds'));
    this.createClients(prng.stream('clients'));
    const clients = [...this.recordedClients, ...this.checkingClients].map((c) => c.owner);
    const plan = planFaults(prng.stream('faults'), swarm.kinds, swarm.faultsPerSecond, FAULTS_MS_MAX);
    const only = options.onlyFaults ?? null;
    this.faults = new Faults(
      { loop, cluster: this.cluster, network: this.network, checkers, marks, swarm, clients },
      only === null ? plan : plan.filter(({ number }) => only.has(number)),
    );
    loop.afterEvent = () => this.checkAfterEvent();
  }

  private createClients(prng: Prng): void {
    const { loop, history, checkers, network, options } = this;
    const { clients: counts, thinkMsMax } = this.swarm;
    const mayBeTooLarge = (value: HistoryValue): boolean =>
      exceedsLargestShare(value, this.swarm.memory, checkers.truth.state?.shards.length ?? 1);
    const world = {
      loop,
      history,
      checkers,
      addresses: this.cluster.addresses,
      connect: network.connectStream.bind(network),
      wallMs: () => this.cluster.usualWallMs(),
      thinkMsMax,
      mayBeTooLarge,
    };
    const sdkWorld = {
      loop,
      history,
      checkers,
      addresses: this.cluster.clientNames,
      transport: (owner) => network.cacheTransport(owner, (address) => this.cluster.resolve(address)),
      createEngine: options.createEngine ?? ((ports, engine) => new RequestDispatcher(ports, engine)),
      counters: this.sdk,
      thinkMsMax,
      mayBeTooLarge,
    } satisfies SdkWorld;
    for (let i = 0; i < counts.resp; i++) {
      const queues = prng.between(2, RESP_QUEUES_MAX);
      this.connections.push(
        new SimConnection(world, prng.stream(`${i}`), i, queues, i < (counts.readers ?? 0)),
      );
    }
    for (let i = 0; i < counts.sdk; i++) {
      const queues = prng.between(3, SDK_QUEUES_MAX);
      this.sdkClients.push(new SimSdkClient(sdkWorld, prng.stream(`sdk ${i}`), i, queues));
    }
    for (let i = 0; i < counts.scanners; i++) {
      this.scanners.push(new SimScanner(world, prng.stream(`scanner ${i}`)));
    }
    for (let i = 0; i < this.swarm.transactionClients; i++) {
      this.multiExecClients.push(
        new SimTransactionClient(world, prng.stream(`transactions ${i}`), this.counts),
      );
    }
    if (this.swarm.hasRules)
      this.ruleClients.push(new SimRuleClient(world, this.cluster, prng.stream('rules'), this.swarm));
    if (this.swarm.hasHostileClients)
      this.hostileClients.push(
        ...createHostileClients(world, prng.stream('hostile'), this.marks, this.swarm.hasCrossShardClients),
      );
    for (const name of this.swarm.hasCollections ? ['collections0', 'collections1'] : [])
      this.collectionClients.push(
        new SimCollectionClient(world, prng.stream(name), this.marks, name, !this.swarm.hasTier),
      );
    if (this.swarm.kinds.some(isSlotMigration) && this.swarm.memory === null)
      this.keyspaceClients.push(new SimKeyspaceClient(world, prng.stream('keyspace'), this.marks));
    if (this.swarm.hasCrossShardClients)
      this.crossShard = new CrossShardClients(
        world,
        prng.stream('cross-shard'),
        this.swarm.memory !== null,
        this.swarm.hasCrossShardCrowd,
      );
  }

  play(): void {
    this.bootstrap();
    for (const client of [...this.recordedClients, ...this.checkingClients]) client.start();
    this.faults.start();
    this.work();
    this.recover();
    this.askEveryShard();
    const verification = new ShardVerification(this.cluster);
    this.until(RECOVERY_MS_MAX, () => verification.missing());
    this.until(RECOVERY_MS_MAX, () => whatIsMissing(this.cluster));
    this.until(RECOVERY_MS_MAX, () => this.feeds.missing());
    this.crossShard?.checkLists();
    this.checkHistory();
    this.shutDown();
  }

  report(failure: string | null, checker: string): RunReport {
    this.cluster.endRun();
    this.marks.hit('outcome_unknown', this.history.unknown);
    this.marks.hit('cross_shard_request', this.crossShard?.acknowledged ?? 0);
    this.marks.hit('stale_frame', this.network.counters.framesStale);
    for (const [code, count] of this.sdk.codes)
      if (code.endsWith('OVERLOADED')) this.marks.hit('overloaded', count);
    return {
      seed: this.options.seed,
      swarm: this.swarm,
      failure,
      checker,
      faults: this.faults.played,
      marks: this.marks.counts,
      logs: failure === null ? [] : this.cluster.machines.flatMap((m) => m.log.tail()).sort(),
      history: () => encodeHistory(this.operations.map((operation) => toHistoryLine(operation))),
      acknowledged: this.history.acknowledged,
      failed: this.history.failed,
      unknown: this.history.unknown,
      elections: this.checkers.elections,
      crashes: this.cluster.crashes,
      partitions: this.faults.partitions,
      snapshots: this.checkers.snapshots,
      checkpoints: this.cluster.checkpoints,
      quiesces: this.cluster.quiesces,
      walks: sum(this.scanners, (s) => s.walks),
      walksAcrossElections: sum(this.scanners, (s) => s.walksAcrossElections),
      transactions: this.counts.pair.acknowledged + this.counts.watched.acknowledged,
      transactionsAborted: this.counts.aborted,
      clientCuts: this.faults.clientCuts,
      sdk: this.sdk,
      feedEvents: this.feeds.events,
      feedMoves: this.feeds.moves,
      events: this.loop.eventsRun,
      virtualMs: this.loop.now(),
      traceHash: this.loop.traceHash(),
    };
  }

  // ---- the parts of a run ----------------------------------------------------------------------------------------

  private bootstrap(): void {
    for (const machine of this.cluster.machines) this.cluster.start(machine);
    let founded = false;
    this.cluster.init(() => {
      founded = true;
    });
    this.until(BOOTSTRAP_MS_MAX, () =>
      founded && this.cluster.ready ? null : 'the cluster is not ready after init',
    );
    if (this.swarm.kinds.some(isSlotMigration)) {
      this.set('shards.copyBytesPerSecondMax', this.swarm.copySpeed);
      this.set('internal.retireAfterMs', RETIRE_AFTER);
    }
    if (this.swarm.hasErasure === true) this.set('erase.withinMs', '3s');
    const { hasIndexes = false } = this.swarm;
    if (hasIndexes) this.set('rule:*', 'ordered=true');
    if (!this.swarm.hasTier) return;
    // If the nodes have a memory limit, that limit already moves keys to disk.
    const rule = this.swarm.memory === null ? 'max-memory=1kb max-disk=1gb' : 'max-disk=1gb';
    this.until(BOOTSTRAP_MS_MAX, startTier(this.cluster, hasIndexes ? `${rule} ordered=true` : rule));
  }

  private set(name: string, value: string): void {
    let isSet = false;
    this.cluster.set(name, value, () => (isSet = true));
    this.until(BOOTSTRAP_MS_MAX, () => (isSet ? null : `${name} is not set`));
  }

  /** Runs under faults until enough operations are acknowledged or time runs out. */
  private work(): void {
    const beginMs = this.loop.now();
    while (this.loop.now() < beginMs + FAULTS_MS_MAX) {
      this.step();
      const { acknowledged } = this.history;
      if (acknowledged >= Math.max(this.steps, OPERATIONS_MAX)) return;
      if (acknowledged >= this.steps && this.loop.now() >= beginMs + FAULTS_MS_MIN) return;
    }
  }

  private recover(): void {
    this.faults.stop();
    this.repairedMs = this.loop.now();
    for (const recordedClient of this.recordedClients) recordedClient.demandWrite();
    this.until(RECOVERY_MS_MAX, () => {
      const waiting = this.recordedClients.filter((c) => !c.wroteSince).length;
      if (waiting > 0) return `${waiting} clients without a successful write after the repair`;
      return this.history.acknowledged >= STEPS_MIN ? null : `only ${this.history.acknowledged} acknowledged`;
    });
    const clients = [...this.recordedClients, ...this.checkingClients];
    for (const client of clients) client.stop();
    this.until(RECOVERY_MS_MAX, () => (clients.every((c) => c.idle) ? null : 'requests without an answer'));
    this.until(PLANS_MS_MAX, () => whatIsPlanned(this.cluster));
    this.faults.endAbsence();
    this.until(PLANS_MS_MAX, () => whatIsPlanned(this.cluster) ?? this.whoIsRemoved());
    // Each round of erasure wakes the groups.
    if (this.swarm.hasErasure === true) this.set('erase.withinMs', 'off');
    this.until(PLANS_MS_MAX, () => whatIsLeftOver(this.checkers));
    this.until(RECOVERY_MS_MAX, () => this.orphans.missing());
    this.until(RECOVERY_MS_MAX, () => whatIsUnfinished(this.checkers));
    this.until(RECOVERY_MS_MAX, () => whatIsMissing(this.cluster));
    // A repair can begin soon after the previous plan has finished, and the meta group stays awake during a plan.
    const isPlanning = (): boolean => whatIsPlanned(this.cluster) !== null;
    this.until(RECOVERY_MS_MAX, () => (isPlanning() ? null : whatIsAwake(this.cluster)));
    this.until(PLANS_MS_MAX, () => whatIsPlanned(this.cluster));
    this.until(RECOVERY_MS_MAX, () => whatIsAwake(this.cluster));
    this.expectRest();
  }

  /** An idle node runs no event loop turns, while a busy-looping node runs a hundred per millisecond. */
  private expectRest(): void {
    const before = this.loop.eventsRun;
    for (let i = 0; i < REST_STEPS; i++) this.step();
    const perMs = (this.loop.eventsRun - before) / (REST_STEPS * POLL_MS);
    if (perMs > REST_EVENTS_PER_MS_MAX)
      throw new LivenessFailure(
        `nothing is left to do, and ${perMs.toFixed(0)} events happen in a millisecond`,
      );
  }

  /** Machines whose node has yet to exit, or that haven't rejoined. */
  private whoIsRemoved(): string | null {
    const { machines } = this.cluster;
    const found = machines.find(
      ({ nodeId, isLeftOut }) => !isLeftOut && (nodeId === 0 || this.checkers.truth.isRemoved(nodeId)),
    );
    return found === undefined ? null : `${found.name} was removed, and is no member again`;
  }

  /** Checks that every shard serves a write and reads, over both RESP and the SDK. */
  private askEveryShard(): void {
    const [connection] = this.connections;
    connection?.writeAll(PROBES);
    this.until(RECOVERY_MS_MAX, () =>
      connection?.scriptDone === false ? 'the last writes are not acknowledged' : null,
    );
    for (const reader of [connection, this.sdkClients[0]]) {
      reader?.readAll([...ALL_KEYS, ...PROBES]);
      this.until(RECOVERY_MS_MAX, () =>
        reader?.scriptDone === false ? 'the last reads are not answered' : null,
      );
    }
  }

  private shutDown(): void {
    const { machines } = this.cluster;
    this.loop.afterEvent = null;
    for (const machine of machines) this.cluster.stop(machine, () => undefined);
    this.until(RECOVERY_MS_MAX, () =>
      machines.every(({ life }) => life === null) ? null : 'a node has not stopped',
    );
    this.leaks.check();
  }

  private checkHistory(): void {
    const bounds = expiryBounds(this.swarm.kinds, this.faults.clockSteps, this.repairedMs);
    const failure = checkHistory(this, bounds, SEARCH_STEPS_MAX);
    if (failure === null) return;
    const error = new Error(`key ${failure.key}: ${failure.what}\n${failure.lines}`);
    error.name = 'HistoryViolation';
    throw error;
  }

  /** The clients' operations, and the evictions that happened during the run. */
  get operations(): RecordedOperation[] {
    return [...this.history.operations, ...this.evictions.operations];
  }

  /** The clients whose operations are recorded in the history. */
  private get recordedClients(): (SimConnection | SimSdkClient)[] {
    return [...this.connections, ...this.sdkClients];
  }

  /** The clients that check their own replies. */
  private get checkingClients(): (
    | SimScanner
    | SimTransactionClient
    | SimRuleClient
    | SimHostileClient
    | SimCollectionClient
    | SimKeyspaceClient
    | SimWorkloadClient
  )[] {
    return [
      ...this.scanners,
      ...this.multiExecClients,
      ...this.ruleClients,
      ...this.hostileClients,
      ...this.collectionClients,
      ...this.keyspaceClients,
      ...(this.crossShard?.clients ?? []),
    ];
  }

  // ---- helpers ---------------------------------------------------------------------------------------------------

  /** Runs until `missing` returns null. After `msMax`, fails with its last result. */
  private until(msMax: number, missing: () => string | null): void {
    const endMs = this.loop.now() + msMax;
    for (;;) {
      const what = missing();
      if (what === null) return;
      if (this.loop.now() >= endMs) throw new LivenessFailure(`after ${msMax} ms without faults: ${what}`);
      this.step();
    }
  }

  private step(): void {
    this.loop.runUntil(this.loop.now() + POLL_MS);
    this.feeds.poll();
  }

  private checkAfterEvent(): void {
    this.checkers.check();
    if (this.marks.violation !== null) throw new SafetyViolation(this.marks.violation);
    this.orphans.check();
    this.faults.afterEvent();
    if (this.cluster.failure !== null) {
      const error = new Error(this.cluster.failure);
      error.name = 'NodeFailure';
      throw error;
    }
  }
}

function sum<T>(items: readonly T[], of: (item: T) => number): number {
  return items.reduce((total, item) => total + of(item), 0);
}
