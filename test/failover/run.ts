/** The failover run (docs/internals/testing.md#the-failover-run): clients make numbered calls while their node fails. */
import { RespClient } from '../../chaos/clients/resp-client.js';
import { OPEN_ACCESS } from '../../chaos/cluster/access.js';
import { ChaosCluster } from '../../chaos/cluster/cluster.js';
import { startCpuMeter, type CpuRecord } from '../../chaos/processes/cpu-meter.js';
import { until, type Sandbox } from '../../chaos/processes/process-cluster.js';
import { startProxy } from '../../chaos/processes/proxy-process.js';
import { clusterOf } from '../../chaos/run.js';
import { shardsWithSlots } from '../../chaos/slot-ranges.js';
import type { Delay } from '../../chaos/verdict/verdict.js';
import { NumberedCalls, type CallCounts } from '../../chaos/workloads/numbered-calls.js';
import { Balancer } from '../support/processes/balancer.js';
import { busiestNode, connectionsOf, failNode, NODE_FAULTS, NODES } from '../support/processes/failovers.js';
import { CALLERS, CLIENTS, startSdk, type Client } from './clients.js';

const FIRST_SHARDS = 2;
/** A split starts before one in this many faults. Splits thus meet every kind of fault. */
const SPLIT_EVERY = 10;
/** A stage in which no call gets a reply for this long is stuck. */
const SILENCE_MS_MAX = 200_000;
/** A stage that takes longer than this for each 10,000 calls of a client is slow. Every stage gets at least this time. */
const STAGE_MS_MAX = 200_000;
/** These calls open the connections. */
const WARM_UP_CALLS = 2 * CALLERS;
/** A stage's fault comes when the faster client has this many replies. */
const FAULT_AFTER_CALLS = 2 * CALLERS;
/** These first calls of a stage include those in flight at its fault. */
export const EXPOSED_CALLS = 4 * CALLERS;

/** The fraction of each client's calls that must cross shards. */
export const CROSSING_RATIO_MIN = 0.1;

export interface FailoverOptions {
  /** For each client. */
  readonly calls: number;
  readonly faults: number;
  /** If false, the Redis clients use a load balancer, and the SDK is left out. */
  readonly usesProxy: boolean;
  /** Replaces the default request timeout of the nodes, and the SDK's default deadline. */
  readonly timeoutMs?: number;
  readonly note: (line: string) => void;
}

export interface FailoverOutcome {
  /** `hits` counts the faults of a node that the client was connected to, and `crossing` the calls across shards. */
  readonly clients: readonly (CallCounts & { readonly hits: number; readonly crossing: number })[];
  readonly splits: number;
  readonly slowSteps: readonly Delay[];
  readonly cpu: CpuRecord;
}

interface Application {
  readonly client: Client;
  readonly calls: NumberedCalls;
  /** Returns the number of its connections to each node. */
  readonly connections: () => Promise<number[]>;
  hits: number;
  crossing: number;
}

export async function runFailovers(sandbox: Sandbox, options: FailoverOptions): Promise<FailoverOutcome> {
  const { timeoutMs } = options;
  const settings = timeoutMs === undefined ? [] : ['--limits-request-timeout-ms', String(timeoutMs)];
  const servers = { program: sandbox.program, settings, access: OPEN_ACCESS };
  const cluster = await ChaosCluster.begin(sandbox, NODES.length, options.note, servers, FIRST_SHARDS);
  const balancer = await Balancer.start(portOf(cluster, 1));
  // In every other stage, half of the transactions and scripts cross shards. The other faults find a whole pipeline of writes
  // in the shards.
  const stageCalls = (options.calls - WARM_UP_CALLS) / options.faults;
  const crosses = (number: number): boolean =>
    number % 8 < 4 && Math.floor((number - WARM_UP_CALLS) / stageCalls) % 2 === 0;
  const slowSteps = cluster.limits.tolerateSlowSteps();
  const stopCpuMeter = startCpuMeter(() => performance.now());
  const applications: Application[] = [];
  const add = (name: string, client: Client, connections: Application['connections']): void =>
    void applications.push({
      client,
      calls: new NumberedCalls(name, crosses),
      connections,
      hits: 0,
      crossing: 0,
    });
  try {
    for (const [name, start] of Object.entries(CLIENTS)) {
      const proxy = options.usesProxy ? await startProxy(sandbox, cluster.respAddresses) : null;
      add(name, start((proxy ?? balancer).port), async () =>
        proxy === null
          ? NODES.map((node) => Number(portOf(cluster, node) === balancer.targetPort))
          : connectionsOf(proxy, cluster),
      );
    }
    if (options.usesProxy)
      add('sdk', await startSdk(cluster.grpcAddresses, timeoutMs), () => shardsLedBy(cluster));
    const slowStages = await runStages(cluster, balancer, applications, options);
    await cluster.settle();
    const splits = shardsWithSlots((await clusterOf(cluster)).shards).length - FIRST_SHARDS;
    const reader = await RespClient.connect(cluster.respAddresses[0] ?? '');
    const audits = applications.map(async ({ calls, hits, crossing }) => ({
      ...(await calls.audit((command) => reader.call(...command))),
      hits,
      crossing,
    }));
    const clients = await Promise.all(audits).finally(() => reader.close());
    return { clients, splits, slowSteps: [...slowSteps, ...slowStages], cpu: stopCpuMeter() };
  } finally {
    stopCpuMeter();
    for (const part of [...applications.map(({ client }) => client), balancer, cluster]) part.close();
  }
}

/** Each stage has one fault and an equal share of the calls, so that every fault hits busy clients on any machine. Returns the slow stages. */
async function runStages(
  cluster: ChaosCluster,
  balancer: Balancer,
  applications: readonly Application[],
  options: FailoverOptions,
): Promise<Delay[]> {
  const { calls, faults, note } = options;
  const stageMsMax = STAGE_MS_MAX * Math.max(1, calls / faults / 10_000);
  const slowStages: Delay[] = [];
  await callUpTo(applications, WARM_UP_CALLS);
  for (let stage = 0; stage < faults; stage++) {
    const fault = NODE_FAULTS[stage % NODE_FAULTS.length] ?? 'kill';
    await countCrossing(cluster, applications, callsBefore(stage, options), callsBefore(stage + 1, options));
    if (stage % SPLIT_EVERY === 0) await startSplit(cluster);
    const connections = await Promise.all(applications.map((each) => each.connections()));
    // The clients take turns. Of that client's nodes, the victim is the one that the most clients use.
    const users = NODES.map((_, i) => applications.filter((_each, client) => connections[client]?.[i] !== 0));
    const preferred = applications[stage % applications.length] as Application;
    const victim = busiestNode(
      users.map((each) => each.length + applications.length * Number(each.includes(preferred))),
    );
    for (const application of users[victim - 1] ?? []) application.hits++;

    const fromMs = performance.now();
    let onDue = (): void => undefined;
    const failing = new Promise<void>((resolve) => (onDue = resolve)).then(() => {
      if (fault === 'kill') balancer.targetPort = portOf(cluster, (victim % NODES.length) + 1);
      return failNode(cluster, fault, victim);
    });
    const calling = callUpTo(applications, callsBefore(stage + 1, options), (finished) => {
      if (finished >= callsBefore(stage, options) + FAULT_AFTER_CALLS) onDue();
    });
    await Promise.all([failing, calling]);
    const untilMs = performance.now();
    if (untilMs - fromMs > stageMsMax)
      slowStages.push({
        text: `stage ${stage + 1} took ${Math.round((untilMs - fromMs) / 1000)} s`,
        fromMs,
        untilMs,
      });
    const names = users[victim - 1]?.map((each) => each.calls.client).join(' and ');
    note(`${fault}: node ${victim}, used by ${names}; ${callsBefore(stage + 1, options)} calls each`);
  }
  return slowStages;
}

/** Counts the calls in `[first, end)` that cross shards before they start. A split only adds to them. */
async function countCrossing(
  cluster: ChaosCluster,
  applications: readonly Application[],
  first: number,
  end: number,
): Promise<void> {
  const shards = shardsWithSlots((await clusterOf(cluster)).shards);
  const shardOf = (slot: number): unknown =>
    shards.find(({ firstSlot, lastSlot }) => firstSlot <= slot && slot <= lastSlot);
  for (const application of applications)
    for (let number = first; number < end; number++)
      if (new Set(application.calls.slotsOf(number).map(shardOf)).size > 1) application.crossing++;
}

/** The SDK connects to the shards' leaders. */
async function shardsLedBy(cluster: ChaosCluster): Promise<number[]> {
  const { nodes, shards } = await clusterOf(cluster);
  return cluster.grpcAddresses.map((address) => {
    const node = nodes.find(({ addresses }) => addresses.grpc === address)?.id;
    return shardsWithSlots(shards).filter(({ leader }) => leader === node).length;
  });
}

function callsBefore(stage: number, { calls, faults }: FailoverOptions): number {
  return WARM_UP_CALLS + Math.round(((calls - WARM_UP_CALLS) * stage) / faults);
}

function callUpTo(
  applications: readonly Application[],
  count: number,
  onReply?: (finished: number) => void,
): Promise<void> {
  let repliedMs = performance.now();
  const runCaller = async ({ calls, client }: Application): Promise<void> => {
    while (calls.started < count) {
      await calls.call(client.send);
      repliedMs = performance.now();
      onReply?.(calls.finished);
    }
  };
  for (const application of applications) for (let i = 0; i < CALLERS; i++) void runCaller(application);
  const isDone = (): boolean => {
    const waiting = applications
      .filter(({ calls }) => calls.finished < count)
      .map(({ calls }) => calls.client);
    if (waiting.length > 0 && performance.now() - repliedMs > SILENCE_MS_MAX)
      throw new Error(`the calls of ${waiting.join(' and ')} got no reply for ${SILENCE_MS_MAX / 1000} s`);
    return waiting.length === 0;
  };
  return until(isDone, `${count} calls have replies`, Infinity);
}

/** Starts to split the shard with the most slots. */
function startSplit(cluster: ChaosCluster): Promise<void> {
  return until(async () => {
    const { id, firstSlot, lastSlot } = shardsWithSlots((await clusterOf(cluster)).shards).reduce((a, b) =>
      b.lastSlot - b.firstSlot > a.lastSlot - a.firstSlot ? b : a,
    );
    const at = Math.ceil((firstSlot + lastSlot) / 2);
    return (
      (await cluster.manage({ action: 'split', group: id, at, parts: 0, nodes: [], force: true })) !== null
    );
  }, 'a split starts');
}

function portOf(cluster: ChaosCluster, node: number): number {
  return Number(cluster.respAddresses[node - 1]?.split(':')[1]);
}
