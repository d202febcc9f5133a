/**
 * A chaos run against an existing cluster whose operator has allowed chaos testing. This file contains the options, the
 * run itself, and the cleanup.
 */
import { randomBytes } from 'node:crypto';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

import { Prng, type SlotRange } from '../../src/foundation/base/index.js';
import type { ChaosFlags } from '../../src/cli/runtime/cli-deps.js';
import type { CacheClient } from '../../src/client/index.js';
import type { ClusterResponse } from '../../src/foundation/ports/index.js';
import { connect, type ConnectOptions } from '../../src/roots/sdk.js';
import { History } from '../history/history-record.js';
import { NO_CPU_RECORD } from '../processes/cpu-meter.js';
import { until } from '../processes/process-cluster.js';
import { Attempts } from '../attempts.js';
import { readImpatiently } from '../clients/impatient-reader.js';
import { beginWatch, KeyWatcher } from '../clients/key-watcher.js';
import { runFinalReads } from '../clients/last-reads.js';
import { pulse, warmUp } from '../clients/pulse.js';
import { SdkWorker, type ClientContext } from '../clients/workers.js';
import { CLIENT_WORKLOADS, MEMBERS, type ClientWorkload } from '../clients/workloads.js';
import type { Evidence } from '../evidence.js';
import { listOf, NONE, numberOf, UsageError, parseInteger } from '../options.js';
import { note, publish } from '../play.js';
import { reportOf, type Report } from '../report/report.js';
import { isEnded } from '../report/run-events.js';
import { OPERATIONS_MAX, workersOf } from '../run.js';
import { rangesOf, shardsWithSlots, tagsOf } from '../slot-ranges.js';
import { checkFromOutside, UNCHECKED_FROM_OUTSIDE } from '../verdict/check-run.js';
import { Watch } from '../watch.js';
import { OUTSIDE_FAULTS, OutsideFaults, type OutsideFault } from './outside-faults.js';
import { OwnKeys } from './own-keys.js';
import { RunningCluster } from './running-cluster.js';

const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;
const INTERRUPTED = 130;
const POLL_MS = 500;
const INSPECTION_MS = 240_000;
const ZOMBIE_MS = 10_000;

export interface RunningOptions {
  readonly seconds: number;
  readonly seed: number;
  readonly faults: readonly OutsideFault[];
  readonly workloads: readonly ClientWorkload[];
  readonly directory: string;
}

export interface Target {
  /** The gRPC addresses of all nodes. The report numbers the nodes in this order. */
  readonly endpoints: readonly string[];
  readonly access: Partial<ConnectOptions>;
  /** The start of the command that repeats the run. */
  readonly command: string;
  readonly print: (line: string) => void;
}

export function readRunningOptions(flags: ChaosFlags, drawSeed: () => number): RunningOptions {
  for (const name of ['nodes', 'shards', 'tier', 'secure'] as const)
    if (flags[name] !== undefined) throw new UsageError(`--${name} can't be used with a running cluster`);
  return {
    seconds: 60 * numberOf(flags.minutes ?? '5', 0.1, 600, 'minutes'),
    seed: flags.seed === undefined ? drawSeed() : parseInteger(flags.seed, 0, 2 ** 32 - 1, 'seed'),
    faults: flags.faults === NONE ? [] : listOf(flags.faults, OUTSIDE_FAULTS, 'faults', OUTSIDE_FAULTS),
    workloads: listOf(flags.workload, CLIENT_WORKLOADS, 'workload', CLIENT_WORKLOADS),
    directory: path.resolve(flags.report ?? 'data/chaos'),
  };
}

/** Prints the summary. Returns null if the run was interrupted, in which case there is no report. */
export async function playOnRunning(options: RunningOptions, target: Target): Promise<Report | null> {
  const sdk = await connect({ endpoints: target.endpoints, ...target.access, breaker: false });
  const run = new RunOnRunning(options, new RunningCluster(target.endpoints, target.access), sdk);
  const interrupt = (): void => {
    if (run.isInterrupted) {
      run.printUndoCommands();
      process.exit(INTERRUPTED);
    }
    run.isInterrupted = true;
    note('interrupted: undoing the faults and deleting the keys; press Ctrl-C again to exit immediately');
  };
  for (const signal of SIGNALS) process.on(signal, interrupt);
  target.print(`seed: ${options.seed}`);
  let evidence: Evidence | null;
  try {
    evidence = await run.play();
  } finally {
    await run.cleanUp();
    for (const signal of SIGNALS) process.off(signal, interrupt);
  }
  if (evidence === null || run.isInterrupted) return null;
  note(`checking ${evidence.history.operations.length} operations`);
  const errors = [...evidence.errors, ...run.leftOver.map((command) => `not undone: ${command}`)];
  const { seconds, seed, faults, workloads, directory } = options;
  const report = {
    ...reportOf(evidence, checkFromOutside({ ...evidence, errors }), faults.length > 0),
    unchecked: run.unchecked,
    repeat: `${target.command} --minutes ${seconds / 60} --seed ${seed} --faults ${faults.join(',') || NONE} --workload ${workloads.join(',')}`,
  };
  publish(directory, evidence, report, target.print);
  return report;
}

class RunOnRunning {
  isInterrupted = false;
  readonly unchecked = [...UNCHECKED_FROM_OUTSIDE];
  private readonly keys = new OwnKeys(`quorate-chaos:${randomBytes(4).toString('hex')}:`);
  private readonly attempts = new Attempts();
  private readonly faults: OutsideFaults;
  private beganMs = performance.now();
  private readonly nowMs = (): number => performance.now() - this.beganMs;
  private isOver = false;
  private hasKeys = true;
  private ranges: readonly SlotRange[] = [];
  private watcher: KeyWatcher | null = null;

  constructor(
    private readonly options: RunningOptions,
    private readonly cluster: RunningCluster,
    private readonly sdk: CacheClient,
  ) {
    const isOver = (): boolean => this.isOver || this.isInterrupted;
    this.faults = new OutsideFaults({ cluster, ranges: () => this.ranges, nowMs: this.nowMs, isOver, note });
  }

  /** The commands that would undo the changes that haven't been undone yet. */
  get leftOver(): string[] {
    return [
      ...this.faults.pendingUndos,
      ...(this.hasKeys ? [`quorate del --prefix ${this.keys.prefix}`] : []),
    ];
  }

  printUndoCommands(): void {
    for (const command of this.leftOver) note(`to undo manually: ${command}`);
  }

  /** Returns null if the run was interrupted. */
  async play(): Promise<Evidence | null> {
    const { cluster, keys, attempts, nowMs } = this;
    const first = await cluster.fetchStatus();
    if (first === null) throw new Error(`no node reports the cluster status: ${cluster.lastFailure}`);
    note(`cluster ${first.clusterId}; all keys of this run begin with ${keys.prefix}`);
    const addresses = await this.respAddresses(first);
    const workloads = this.options.workloads.filter((name) => name !== 'transaction' || addresses.length > 0);
    const kinds = await this.possibleFaults();
    const ranges = rangesOf(first.shards, kinds.includes('split'));
    this.ranges = ranges;
    const sdk = keys.confineSdk(this.sdk);
    // Fail fast if this user isn't allowed to write. The warm-up would keep retrying for a long time.
    await sdk.set('warm', '');
    const [watched] = await Promise.all([beginWatch(sdk), warmUp(sdk, ranges)]);

    this.beganMs = performance.now();
    const context: ClientContext = {
      history: new History(OPERATIONS_MAX),
      sdk,
      connectResp: async (address) => keys.confineResp(await cluster.connectResp(address)),
      addresses: () => addresses,
      nowNs: () => Math.round(nowMs() * 1e6),
      isOver: false,
    };
    const { seconds, seed } = this.options;
    const nodes = cluster.endpoints.length;
    const options = { nodes, seconds, seed, faults: [], workloads, evicts: false, bug: null, note };
    const prng = new Prng(seed);
    const watch = new Watch({ addresses: () => cluster.endpoints, pids: () => [], nowMs }, cluster.control);
    const watcher = new KeyWatcher(context, watched, prng.stream('watcher'));
    this.watcher = watcher;
    const clients = [
      watch.run(),
      watcher.run(),
      pulse(context, ranges),
      ...workersOf(context, prng, options)
        .filter((worker) => addresses.length > 0 || worker instanceof SdkWorker)
        .map((worker) => worker.run()),
      ...addresses.map((_, i) => readImpatiently(context, tagsOf(ranges), prng.stream(`reader ${i}`), i)),
    ].map((client) => attempts.run('a client', client));
    const playing = attempts.run('injecting faults', this.faults.run(kinds, prng.stream('faults')));
    if (kinds.length === 0)
      note(`clients are running for ${seconds} s: inject your faults, and repair them before the end`);

    await this.untilOver();
    if (this.isInterrupted) context.isOver = true;
    await playing;
    context.isOver = true;
    watch.end();
    // A stalled node would block some clients forever.
    if ((await attempts.run('stopping the clients', Promise.all(clients), INSPECTION_MS)) === null)
      cluster.disconnect();
    const durationMs = nowMs();
    for (const kind of kinds)
      if (!this.faults.played.some((fault) => fault.kind === kind))
        this.unchecked.push(
          `fault ${kind}: ${this.faults.obstacles.get(kind) ?? 'the run ended before it was injected'}`,
        );
    if (this.isInterrupted) return null;

    note('waiting for the cluster to settle, then running the final reads');
    const last = await this.inspect('settling', () => this.atRest(first));
    const lastReads = await this.inspect('running the final reads', () =>
      runFinalReads(context, () => this.members()),
    );
    const result = await this.inspect('catching up with the watch', () => watcher.finish());
    const events =
      result?.events.map((event) => ({ ...event, key: event.key && keys.plain(event.key) })) ?? [];
    return {
      ...{
        options,
        history: context.history,
        ranges,
        faults: this.faults.played,
        watch,
        durationMs,
        lastReads,
      },
      keyWatch: result && { writes: result.writes, events },
      cluster: last,
      zombies: await this.inspect('checking for zombie replicas', () => this.zombies()),
      differences: await this.inspect('comparing replicas', () =>
        cluster.verify(shardsWithSlots((last ?? first).shards).map(({ id }) => id)),
      ),
      errors: attempts.errors,
      cpu: NO_CPU_RECORD,
      slowSteps: [],
      ...{ evictions: [], near: { writes: [], reads: [] }, feeds: null, queues: null, backups: null },
      ...{ bank: null, appends: null, proxyCalls: null, locks: null, sockets: [], disks: null, logFiles: [] },
    };
  }

  async cleanUp(): Promise<void> {
    this.watcher?.abandon();
    const deleteKeys = async (): Promise<boolean> => {
      note(`deleted ${await this.sdk.deletePrefix(this.keys.prefix, { deadline: '30s' })} keys`);
      return true;
    };
    this.hasKeys = (await this.attempts.run('deleting the keys', deleteKeys())) === null;
    this.printUndoCommands();
    this.cluster.close();
    await this.sdk.close();
  }

  private async inspect<T>(what: string, work: () => Promise<T>): Promise<T | null> {
    return this.isInterrupted ? null : this.attempts.run(what, work(), INSPECTION_MS);
  }

  /** If an administrator turns off `chaos.allowed`, the run ends as it does on Ctrl-C. */
  private async untilOver(): Promise<void> {
    while (this.nowMs() < this.options.seconds * 1000 && !this.isInterrupted) {
      await sleep(POLL_MS);
      if ((await this.cluster.setting('chaos.allowed')) !== 'off') continue;
      note('chaos.allowed was turned off: undoing the faults and deleting the keys');
      this.isInterrupted = true;
    }
    this.isOver = true;
  }

  private async possibleFaults(): Promise<readonly OutsideFault[]> {
    const { cluster, unchecked } = this;
    const { faults } = this.options;
    if ((await cluster.setting('eviction.policy')) !== 'none')
      note('this cluster may evict keys: if its memory fills up, an evicted key looks like a lost write');
    if (faults.length === 0)
      unchecked.push('availability, errors: the harness does not know which faults you injected');
    if (!faults.includes('membership') || (await cluster.setting('rebalance')) === 'auto') return faults;
    unchecked.push('fault membership: rebalance is manual, so a drained node would stay empty');
    return faults.filter((kind) => kind !== 'membership');
  }

  private async respAddresses({ nodes }: ClusterResponse): Promise<string[]> {
    const members = nodes.filter(({ state, addresses }) => state !== 'removed' && addresses.resp !== '');
    const tried = await Promise.allSettled(
      members.map(async ({ addresses }) => (await this.cluster.connectResp(addresses.resp)).close()),
    );
    const open = members.filter((_, i) => tried[i]?.status === 'fulfilled');
    if (open.length === 0)
      this.unchecked.push(
        'Redis protocol and transactions: no node accepts a Redis connection from the harness',
      );
    return open.map(({ addresses }) => addresses.resp);
  }

  private async members(): Promise<Set<string>> {
    const found = new Set<string>();
    for await (const key of this.sdk.scan({ prefix: this.keys.storedStart(MEMBERS) }))
      found.add(this.keys.plain(key));
    return found;
  }

  /** Returns the cluster's state, without the plans that predate the run. */
  private async atRest(first: ClusterResponse): Promise<ClusterResponse> {
    let last = first;
    const isAtRest = async (): Promise<boolean> => {
      const seen = await this.cluster.fetchStatus();
      if (seen === null) return this.isInterrupted;
      last = { ...seen, plans: seen.plans.filter(({ id }) => !first.plans.some((old) => old.id === id)) };
      return this.isInterrupted || last.plans.every(isEnded);
    };
    await until(isAtRest, 'every plan has finished', INSPECTION_MS);
    return last;
  }

  /**
   * Waits for the nodes to discard their outdated state, and describes what remains at the timeout. A running plan
   * extends the timeout, because the rebalance after a drain may start late.
   */
  private async zombies(): Promise<string[]> {
    for (let endMs = this.nowMs() + ZOMBIE_MS; ; await sleep(POLL_MS)) {
      const found = await this.cluster.zombies();
      if (found.length === 0 || this.isInterrupted || this.nowMs() > endMs) return found;
      if ((await this.cluster.fetchStatus())?.plans.some(({ state }) => state === 'running'))
        endMs = this.nowMs() + ZOMBIE_MS;
    }
  }
}
