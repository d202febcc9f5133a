/**
 * One chaos run. It starts a real cluster, runs clients that record every reply, and injects faults. It then heals all
 * faults, reads everything once more, shuts down gracefully, and checks the results (chaos/verdict/check-run.ts).
 */
import { setTimeout as sleep } from 'node:timers/promises';

import { META_GROUP, Prng } from '../src/foundation/base/index.js';
import type { ClusterResponse } from '../src/foundation/ports/index.js';
import { connectWith, type CacheClient } from '../src/client/index.js';
import { createSdkPorts } from '../src/roots/sdk-ports.js';
import { QuorateError, type ConnectOptions } from '../src/roots/sdk.js';
import { toOperation } from './history/evictions.js';
import { History } from './history/history-record.js';
import { startCpuMeter } from './processes/cpu-meter.js';
import { until, type Sandbox } from './processes/process-cluster.js';
import { startProxy } from './processes/proxy-process.js';
import { Attempts } from './attempts.js';
import { Backups } from './backups.js';
import { BALANCE_SETTINGS, SteadyLoad } from './balancing.js';
import { AppendClients } from './clients/appends.js';
import { Bank } from './clients/bank.js';
import { CallOrder } from './clients/call-order.js';
import { ClusterClients, REACH_MS } from './clients/cluster-clients.js';
import { connectIoredis, connectNodeRedis } from './clients/cluster-libraries.js';
import {
  COORDINATION_WORKLOADS,
  CoordinationClients,
  FREE_MS,
  RATE_LIMIT_RULE,
} from './clients/coordination.js';
import { LargeClients } from './clients/large-clients.js';
import { runFinalReads } from './clients/last-reads.js';
import { readImpatiently } from './clients/impatient-reader.js';
import { beginWatch, KeyWatcher } from './clients/key-watcher.js';
import { NearClients } from './clients/near-clients.js';
import { PROXY_FLAGS, ProxyClients } from './clients/proxy-clients.js';
import { pulse, warmUp } from './clients/pulse.js';
import { QUEUE_RULES, QueueClients } from './clients/queues.js';
import {
  LARGE_MIX,
  lighter,
  RespWorker,
  sdkMix,
  SdkWorker,
  defaultMix,
  type ClientContext,
  type RequestMix,
  type Worker,
} from './clients/workers.js';
import { clientWorkloads } from './clients/workloads.js';
import { OPEN_ACCESS, secureAccess } from './cluster/access.js';
import { ChaosCluster } from './cluster/cluster.js';
import type { ChaosOptions, Evidence } from './evidence.js';
import { readEvictions } from './cluster/evictions.js';
import { FeedReaders } from './feeds/feed-readers.js';
import { Nemesis, rareKinds, type PlayedFault } from './faults.js';
import { FollowerReads } from './follower-reads.js';
import { isEnded } from './report/run-events.js';
import { isSlotMigrationFault } from './cluster/slot-migrations.js';
import { DEFAULT_SHARDS } from './options.js';
import { rangesOf, shardsWithSlots, tagsOf } from './slot-ranges.js';
import { serversFor } from './cluster/servers.js';
import type { DiskContents } from './verdict/check-disks.js';
import { TIER_RULE } from './verdict/check-tier.js';
import { GRACE_MS } from './verdict/excuses.js';
import { readDisk } from './verdict/read-disks.js';
import { socketsOf, Watch } from './watch.js';

/**
 * There are many clients, because an unavailable shard blocks each client that uses it. They pause between requests, so
 * that the unblocked clients don't saturate the CPUs.
 */
const RESP_WORKERS = 40;
const SDK_WORKERS = 24;
/**
 * The number of near cache readers. Each connects to a different node first, and uses circuit breakers, as clients do
 * by default.
 */
const NEAR_READERS = 2;
/** How long a node may keep outdated state after all faults are healed. */
const ZOMBIE_MS = 10_000;
/** How long transaction locks may remain. This is twice the time allowed for releasing the locks of a failed node. */
const LOCKS_MS = 10_000;
/**
 * The delay before a merged shard is retired. Until then, the shard can still report the outcome of writes that got no
 * reply. The delay is longer than any fault can block a client.
 */
const RETIRE_AFTER_MS = 40_000;
/** Once the clients have stopped, no write is waiting for its outcome, so merged shards can be retired quickly. */
const RETIRE_SOON_MS = 1_000;
/** The maximum time between two faults. */
const FAULT_MS_MAX = 3_000;
/**
 * The clients go on for this long after the last fault. Faults follow each other so closely that a run would otherwise
 * have no time at which errors aren't excused.
 */
const CALM_MS = GRACE_MS + 5_000;
/** The time that even a short run may add to reach its minimum counts. */
const OVERTIME_MS = 120_000;
export const OPERATIONS_MAX = 5_000_000;
/** A cluster that hasn't started a plan for this long has settled, and has also deleted the data that it moved away. */
const REST_MS = 10_000;
const REST_MS_MAX = 180_000;
/** A build with a planted bug may never settle, and doesn't need to. */
const BROKEN_REST_MS_MAX = 30_000;
/**
 * The timeouts for each step that collects evidence at the end of a run: one for a healed cluster, and one for a
 * cluster that couldn't be healed.
 */
const INSPECTION_MS = 240_000;
const UNHEALED_INSPECTION_MS = 15_000;
/** The timeout for restoring all of a run's backups. */
const RESTORES_MS = 1_800_000;

export async function runChaos(sandbox: Sandbox, options: ChaosOptions): Promise<Evidence> {
  const { note } = options;
  const readsFeeds = options.workloads.includes('feed');
  const access = options.isSecure === true ? await secureAccess(sandbox) : OPEN_ACCESS;
  const cluster = await ChaosCluster.begin(
    sandbox,
    options.nodes,
    note,
    serversFor(sandbox, options, access),
    options.shards ?? DEFAULT_SHARDS,
  );
  if (options.evicts) await cluster.configure('eviction.policy', 'lfu');
  if (options.hasTier === true) await cluster.configure('rule:*', TIER_RULE);
  const hasQueues = options.workloads.includes('queue');
  if (hasQueues) for (const [name, rule] of Object.entries(QUEUE_RULES)) await cluster.configure(name, rule);
  if (options.workloads.includes('rate-limit')) await cluster.configure(...RATE_LIMIT_RULE);
  const hasSlotMigrations = options.faults.some(isSlotMigrationFault);
  if (hasSlotMigrations) await cluster.configure('internal.retireAfterMs', String(RETIRE_AFTER_MS));
  const balances = options.workloads.includes('balance');
  if (balances)
    for (const [name, value] of Object.entries(BALANCE_SETTINGS)) await cluster.configure(name, value);
  const { shards } = await clusterOf(cluster);
  const ranges = rangesOf(shards, hasSlotMigrations);
  const socketsBefore = cluster.pids().map(socketsOf);
  const proxy = options.workloads.includes('proxy')
    ? await startProxy(sandbox, cluster.respAddresses, [...PROXY_FLAGS, ...access.proxyFlags])
    : null;
  const callOrder = new CallOrder();
  // Without circuit breakers every call is really attempted, so failures reflect the cluster and not the client.
  const sdk = await connected(
    { endpoints: cluster.grpcAddresses, ...access.sdkOptions, breaker: false },
    callOrder,
  );
  const [watched, nearReaders] = await Promise.all([
    beginWatch(sdk),
    Promise.all(
      cluster.grpcAddresses
        .slice(-NEAR_READERS)
        .map((address) => connected({ endpoints: [address], ...access.sdkOptions })),
    ),
    warmUp(sdk, ranges),
  ]);
  const libraries = await Promise.all(
    (options.workloads.includes('cluster-client') ? [connectIoredis, connectNodeRedis] : []).map((connect) =>
      connect(() => cluster.addressesFor('moved')),
    ),
  );

  const beganNs = process.hrtime.bigint();
  const beganMs = performance.now();
  const nowMs = (): number => performance.now() - beganMs;
  const stopCpuMeter = startCpuMeter(nowMs);
  // A build with a planted bug may be stuck in many steps.
  const slowSteps = options.bug === null ? cluster.limits.tolerateSlowSteps() : [];
  const context: ClientContext = {
    history: new History(OPERATIONS_MAX),
    sdk,
    connectResp: access.connectResp,
    addresses: () => cluster.respAddresses,
    nowNs: () => Math.round(nowMs() * 1e6),
    isOver: false,
  };
  const attempts = new Attempts();
  const prng = new Prng(options.seed);
  const bank = options.workloads.includes('bank') ? new Bank(context, prng.stream('bank')) : null;
  // Any time without a write counts as an outage, so this can't wait for the bank.
  const pulsing = attempts.run('a client', pulse(context, ranges));
  await bank?.open().catch((error: unknown) => {
    context.isOver = true;
    throw error;
  });
  const watch = new Watch(
    { addresses: () => cluster.grpcAddresses, pids: () => cluster.pids(), nowMs },
    access.createControl(),
  );
  const shardIds = (): number[] => shardsWithSlots(watch.latest?.shards ?? shards).map(({ id }) => id);
  const feeds = readsFeeds ? new FeedReaders(shardIds, () => cluster.dataDirectories(), prng) : null;
  const watching = attempts.run('watching', watch.run());
  const followerReads = new FollowerReads({
    pids: () => cluster.pids(),
    pageOf: (place) => cluster.metricsOf(place),
  });
  const counting = followerReads.run(() => context.isOver);
  const near = new NearClients(context, nearReaders, prng.stream('near'));
  const watcher = new KeyWatcher(context, watched, prng.stream('watcher'));
  const backupFlags = (): string[] => ['--endpoint', cluster.grpcAddresses.join(','), ...access.commandFlags];
  const backups = options.workloads.includes('backup')
    ? new Backups(sandbox, context, backupFlags, prng.stream('backups'), options.seconds)
    : null;
  const backingUp = backups && attempts.run('creating backups', backups.run());
  const queueClients = hasQueues ? new QueueClients(context, prng.stream('queues')) : null;
  const appendClients = options.workloads.includes('append')
    ? new AppendClients(context, prng.stream('appends'))
    : null;
  const proxyClients =
    proxy && new ProxyClients(context, prng.stream('proxy'), () => access.connectProxy(proxy.address));
  const largeClients =
    proxy && options.comparesValues === true
      ? new LargeClients(context, prng.stream('large'), {
          connectNode: access.connectResp,
          connectProxy: () => access.connectProxy(proxy.address),
          httpAddresses: () => cluster.httpAddresses,
          httpHeaders: access.httpHeaders,
        })
      : null;
  const coordinationClients = options.workloads.some((name) => COORDINATION_WORKLOADS.includes(name))
    ? new CoordinationClients(context, prng.stream('coordination'), options.workloads, () =>
        tryToConnect({ endpoints: cluster.grpcAddresses, ...access.sdkOptions }),
      )
    : null;
  const clusterClients = libraries.map(
    (library) => new ClusterClients(context, prng.stream(library.name), library),
  );
  const clients = [
    ...[queueClients, bank, appendClients, proxyClients, coordinationClients, ...clusterClients].flatMap(
      (own) => (own === null ? [] : [own.run()]),
    ),
    ...(largeClients?.run() ?? []),
    near.run(),
    watcher.run(),
    ...workersOf(context, prng, options, callOrder).map((worker) => worker.run()),
    ...cluster.respAddresses.map((_, node) =>
      readImpatiently(context, tagsOf(ranges), prng.stream(`reader ${node}`), node),
    ),
    ...(feeds === null ? [] : [feeds.run(() => context.isOver)]),
  ].map((client) => attempts.run('a client', client));

  const nemesis = new Nemesis(cluster, ranges, prng.stream('faults'), options.faults, nowMs);
  await injectFaults(nemesis, context.history, options, prng.stream('times'), nowMs);
  note('healing');
  await nemesis.heal(() => {
    note('no node has a fault');
    context.extraPauseMs = options.healingPauseMs ?? 0;
  });
  attempts.errors.push(...nemesis.failures);
  const isHealed = await attempts.run(
    'healing',
    cluster.settle().then(() => true),
  );
  if (isHealed !== null && options.healingPauseMs === undefined) await sleep(CALM_MS);
  context.isOver = true;
  await Promise.all([...clients, pulsing]);
  const durationMs = nowMs();
  watch.end();
  await Promise.all([watching, counting]);
  await backingUp;

  // If healing failed, don't wait the full timeout at every step.
  const timeoutMs = isHealed === null ? UNHEALED_INSPECTION_MS : INSPECTION_MS;
  const inspect = <T>(what: string, work: Promise<T>): Promise<T | null> =>
    attempts.run(what, work, timeoutMs);
  const patientMs = (limitMs: number): number =>
    Math.min(timeoutMs / 2, cluster.limits.stuckAfterMs(limitMs));
  const [coordination, reached] = await Promise.all([
    coordinationClients && inspect('acquiring the locks', coordinationClients.finish(patientMs(FREE_MS))),
    inspect(
      'reaching every slot range',
      Promise.all(clusterClients.map((own) => own.finish(tagsOf(ranges), patientMs(REACH_MS)))),
    ),
  ]);
  let balance: Evidence['balance'] = null;
  if (balances && isHealed !== null) {
    note('waiting for the balancer to come to rest');
    const load = new SteadyLoad(cluster, context, () => clusterOf(cluster));
    balance = await attempts.run('balancing', load.run(watch.samples));
  }
  const zombies = await inspect('checking for zombie replicas', cluster.zombies(ZOMBIE_MS));
  const locks = await inspect('checking for leftover locks', cluster.locks(LOCKS_MS));
  const cpu = stopCpuMeter();
  note('running the final reads');
  const lastReads = await inspect('running the final reads', runFinalReads(context));
  const queues = queueClients && (await inspect('reading the queues', queueClients.finish()));
  const audited = bank && (await inspect('auditing the bank', bank.finish()));
  const appends = appendClients && (await inspect('reading the appended keys', appendClients.finish()));
  await proxy?.running.kill();
  const proxyCalls = proxyClients && (await inspect("auditing the proxy's calls", proxyClients.finish()));
  const keyWatch = await inspect('catching up with the watch', watcher.finish());
  const metrics =
    options.hasTier === true ? await inspect('reading metrics', cluster.metrics(access.httpHeaders)) : null;
  await inspect('closing the client', sdk.close());
  if (hasSlotMigrations && isHealed !== null)
    await inspect('retiring merged shards', retireMergedShards(cluster, access.httpHeaders));
  const differences = await inspect('comparing replicas', cluster.verify());
  // Backups are restored into another node, so that can overlap with the wait.
  const restoring = backups && attempts.run('restoring backups', backups.restore(), RESTORES_MS);
  note('waiting for the cluster to settle');
  const restMsMax = options.bug === null ? REST_MS_MAX : BROKEN_REST_MS_MAX;
  const last = await inspect('settling', atRest(cluster, nowMs, isHealed === null ? 0 : restMsMax));
  const found =
    feeds === null
      ? null
      : await inspect(
          'comparing feeds',
          feeds.compare(shardsWithSlots(last?.shards ?? []).map(({ id }) => id)),
        );
  const sockets = cluster.pids().map((pid, i) => {
    return { node: i + 1, before: socketsBefore[i] ?? 0, after: socketsOf(pid) };
  });
  note('stopping the nodes');
  const disks = last === null ? null : await inspect('reading the disks', stopAndRead(cluster, last));
  cluster.close();
  const restored = await restoring;
  const asked = new Set(context.history.operations.map((operation) => operation.asked.key));
  const evictions = readEvictions(cluster.allDataDirectories(), beganNs).filter(({ key }) => asked.has(key));
  const errors = [...cluster.errors, ...cluster.machineFailures(), ...attempts.errors];
  return {
    evictions: evictions.map((eviction) => toOperation(eviction, context.history)),
    ...{ options, history: context.history, ranges, faults: nemesis.played, watch, durationMs, lastReads },
    ...{
      near,
      keyWatch,
      queues,
      bank: audited,
      appends,
      proxyCalls,
      coordination,
      libraries: libraries.length > 0 ? reached : null,
      balance,
      comparedReads: largeClients?.reads ?? null,
      metrics,
      followerReads: followerReads.counts,
      feeds: found,
      backups: restored,
      cluster: last,
      zombies,
      locks,
      differences,
      sockets,
      disks,
      errors,
      slowSteps: slowSteps.map((step) => ({
        ...step,
        fromMs: step.fromMs - beganMs,
        untilMs: step.untilMs - beganMs,
      })),
      cpu,
      logFiles: cluster.logFiles(),
    },
  };
}

/**
 * Connects an SDK client, and retries on UNAVAILABLE. On a busy machine, nodes may be ready but still not respond in
 * time.
 */
export async function connected(options: ConnectOptions, order?: CallOrder): Promise<CacheClient> {
  let sdk: CacheClient | null = null;
  await until(async () => (sdk = await tryToConnect(options, order)) !== null, 'a client is connected');
  return sdk as unknown as CacheClient;
}

async function tryToConnect(options: ConnectOptions, order?: CallOrder): Promise<CacheClient | null> {
  const ports = await createSdkPorts(options);
  order?.observe(ports.transport);
  return connectWith(ports, options).catch((error: unknown) => {
    if (QuorateError.is(error) && error.code === 'UNAVAILABLE') return null;
    throw error;
  });
}

export function workersOf(
  context: ClientContext,
  prng: Prng,
  options: ChaosOptions,
  order = new CallOrder(),
): readonly Worker[] {
  const workloads = clientWorkloads(options.workloads);
  const paced = (usual: RequestMix): RequestMix => (options.comparesValues === true ? lighter(usual) : usual);
  const mix = paced(defaultMix(workloads));
  const mixForSdk = paced(sdkMix(workloads));
  const resp = Array.from(
    { length: RESP_WORKERS },
    (_, i) => new RespWorker(context, prng.stream(`resp ${i}`), mix),
  );
  const sdk = Array.from(
    { length: mixForSdk.workloads.length > 0 ? SDK_WORKERS : 0 },
    (_, i) => new SdkWorker(context, prng.stream(`sdk ${i}`), mixForSdk, order),
  );
  const large = [
    new RespWorker(context, prng.stream('large resp'), LARGE_MIX),
    new SdkWorker(context, prng.stream('large sdk'), LARGE_MIX, order),
  ];
  return [...resp, ...sdk, ...(workloads.includes('large') ? large : [])];
}

async function injectFaults(
  nemesis: Nemesis,
  history: History,
  { seconds, faults, atLeast = {} }: ChaosOptions,
  times: Prng,
  nowMs: () => number,
): Promise<void> {
  const { faults: faultsMin = 0, faultsOfEachKind = 0, acknowledged = 0 } = atLeast;
  // Only count finished faults, because a fault that is still in progress may turn out to have had no effect.
  const finished = (): PlayedFault[] => nemesis.played.filter(({ untilMs }) => untilMs > 0);
  const needsFaults = (): boolean =>
    nowMs() < seconds * 1000 ||
    finished().length < faultsMin ||
    rareKinds(faults, finished(), faultsOfEachKind).length > 0;
  const isDone = (): boolean => !needsFaults() && history.acknowledged >= acknowledged;
  const endMs = seconds * 1000 + Math.max(OVERTIME_MS, (seconds * 1000) / 2);
  while (!isDone() && nowMs() < endMs) {
    await sleep(times.between(200, FAULT_MS_MAX));
    if (faults.length > 0 && needsFaults()) nemesis.strike(faultsOfEachKind);
  }
}

/** A shard must stay while it has stored replies, which the proxy's sessions can leave for up to ten minutes. */
async function retireMergedShards(
  cluster: ChaosCluster,
  headers: Readonly<Record<string, string>>,
): Promise<void> {
  await cluster.configure('internal.retireAfterMs', String(RETIRE_SOON_MS));
  const isDone = async (): Promise<boolean> => {
    const { shards } = await clusterOf(cluster);
    const metrics = (await cluster.metrics(headers)).join('\n');
    const hasStoredReplies = (id: number): boolean =>
      new RegExp(`^quorate_session_resumable_replies\\{shard="${id}"\\} [1-9]`, 'm').test(metrics);
    const serving = shardsWithSlots(shards);
    return shards.every(
      (shard) => shard.id === META_GROUP || serving.includes(shard) || hasStoredReplies(shard.id),
    );
  };
  await until(isDone, 'every shard without slots or stored replies is retired');
  // The remaining checks need a list of shards that doesn't change.
  await cluster.configure('internal.retireAfterMs', '1h');
}

/**
 * Stops all nodes at once, and reads their disks. If they were stopped one by one, a node that a quorum depends on
 * would delay its shutdown until the stopped nodes came back.
 */
async function stopAndRead(cluster: ChaosCluster, { nodes }: ClusterResponse): Promise<DiskContents[]> {
  await Promise.all(cluster.dataDirectories().map((_, i) => cluster.stop(i + 1, 'SIGTERM')));
  const disks: DiskContents[] = [];
  for (const [i, directory] of cluster.dataDirectories().entries()) {
    const node = nodes.find(({ addresses }) => addresses.grpc === cluster.grpcAddresses[i])?.id ?? 0;
    disks.push(await readDisk(node, directory));
  }
  return disks;
}

/** Returns the cluster's state once it has settled, or at the timeout if a plan is still in progress. */
async function atRest(
  cluster: ChaosCluster,
  nowMs: () => number,
  withinMs: number,
): Promise<ClusterResponse> {
  const endMs = nowMs() + withinMs;
  for (let sinceMs = nowMs(); ; await sleep(500)) {
    const seen = await clusterOf(cluster);
    if (!seen.plans.every(isEnded)) sinceMs = nowMs();
    if (nowMs() - sinceMs >= REST_MS || nowMs() > endMs) return seen;
  }
}

export async function clusterOf(cluster: ChaosCluster): Promise<ClusterResponse> {
  let seen: ClusterResponse | null = null;
  await until(async () => (seen = await cluster.fetchStatus()) !== null, 'a node reports the cluster status');
  return seen as unknown as ClusterResponse;
}
