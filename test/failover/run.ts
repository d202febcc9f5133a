/** The failover run (docs/internals/testing.md#the-failover-run): Redis clients make numbered calls while their node fails. */
import { RespClient } from '../../chaos/clients/resp-client.js';
import { OPEN_ACCESS } from '../../chaos/cluster/access.js';
import { ChaosCluster } from '../../chaos/cluster/cluster.js';
import { until, type Sandbox } from '../../chaos/processes/process-cluster.js';
import { startProxy, type ProxyProcess } from '../../chaos/processes/proxy-process.js';
import { clusterOf } from '../../chaos/run.js';
import { shardsWithSlots } from '../../chaos/slot-ranges.js';
import { NumberedCalls, type CallCounts } from '../../chaos/workloads/numbered-calls.js';
import { Balancer } from '../support/processes/balancer.js';
import { busiestNode, connectionsOf, failNode, NODE_FAULTS, NODES } from '../support/processes/failovers.js';
import { CALLERS, CLIENTS, type Client } from './clients.js';

const FIRST_SHARDS = 2;
/** A split starts before one in this many faults. Splits thus meet every kind of fault. */
const SPLIT_EVERY = 10;
/** A stage that takes longer is stuck. */
const STAGE_MS_MAX = 200_000;
/** These calls open the connections. */
const WARM_UP_CALLS = 2 * CALLERS;
/** A stage's fault comes when the faster client has this many replies. */
const FAULT_AFTER_CALLS = 2 * CALLERS;
/**
 * These first calls of a stage include those in flight at its fault. Only they cross shards, because each cross-shard call
 * holds up its whole pipeline for several commits.
 */
export const EXPOSED_CALLS = 4 * CALLERS;

export interface FailoverOptions {
  /** For each client. */
  readonly calls: number;
  readonly faults: number;
  /** If false, the clients use a load balancer. */
  readonly usesProxy: boolean;
  readonly note: (line: string) => void;
}

export interface FailoverOutcome {
  /** `hits` counts the faults of a node that the client was connected to. */
  readonly clients: readonly (CallCounts & { readonly hits: number })[];
  readonly splits: number;
}

interface Application {
  readonly client: Client;
  readonly calls: NumberedCalls;
  readonly proxy: ProxyProcess | null;
  hits: number;
}

export async function runFailovers(sandbox: Sandbox, options: FailoverOptions): Promise<FailoverOutcome> {
  const servers = { program: sandbox.program, settings: [], access: OPEN_ACCESS };
  const cluster = await ChaosCluster.begin(sandbox, NODES.length, options.note, servers, FIRST_SHARDS);
  const balancer = await Balancer.start(portOf(cluster, 1));
  // In every other stage no call crosses shards, so that the fault finds a whole pipeline of writes in the shards.
  const starts = Array.from({ length: Math.ceil(options.faults / 2) }, (_, i) => callsBefore(2 * i, options));
  const applications: Application[] = [];
  try {
    for (const [name, start] of Object.entries(CLIENTS)) {
      const proxy = options.usesProxy ? await startProxy(sandbox, cluster.respAddresses) : null;
      applications.push({
        client: start((proxy ?? balancer).port),
        calls: new NumberedCalls(name, (number) =>
          starts.some((first) => number >= first && number < first + EXPOSED_CALLS),
        ),
        proxy,
        hits: 0,
      });
    }
    await runStages(cluster, balancer, applications, options);
    await cluster.settle();
    const splits = shardsWithSlots((await clusterOf(cluster)).shards).length - FIRST_SHARDS;
    const reader = await RespClient.connect(cluster.respAddresses[0] ?? '');
    const audits = applications.map(async ({ calls, hits }) => ({
      ...(await calls.audit((command) => reader.call(...command))),
      hits,
    }));
    return { clients: await Promise.all(audits).finally(() => reader.close()), splits };
  } finally {
    for (const part of [...applications.map(({ client }) => client), balancer, cluster]) part.close();
  }
}

/** Each stage has one fault and an equal share of the calls, so that every fault hits busy clients on any machine. */
async function runStages(
  cluster: ChaosCluster,
  balancer: Balancer,
  applications: readonly Application[],
  options: FailoverOptions,
): Promise<void> {
  const { faults, note } = options;
  const connectionsOfApplication = async ({ proxy }: Application): Promise<number[]> =>
    proxy === null
      ? NODES.map((node) => Number(portOf(cluster, node) === balancer.targetPort))
      : connectionsOf(proxy, cluster);
  await callUpTo(applications, WARM_UP_CALLS);
  for (let stage = 0; stage < faults; stage++) {
    const fault = NODE_FAULTS[stage % NODE_FAULTS.length] ?? 'kill';
    if (stage % SPLIT_EVERY === 0) await startSplit(cluster);
    const connections = await Promise.all(applications.map(connectionsOfApplication));
    // The victim is the node that the most clients use. They take turns to break a tie.
    const users = NODES.map((_, i) => applications.filter((_each, client) => connections[client]?.[i] !== 0));
    const preferred = applications[stage % applications.length] as Application;
    const victim = busiestNode(users.map((each) => each.length + Number(each.includes(preferred))));
    for (const application of users[victim - 1] ?? []) application.hits++;

    let onDue = (): void => undefined;
    const failing = new Promise<void>((resolve) => (onDue = resolve)).then(() => {
      if (fault === 'kill') balancer.targetPort = portOf(cluster, (victim % NODES.length) + 1);
      return failNode(cluster, fault, victim);
    });
    const calling = callUpTo(applications, callsBefore(stage + 1, options), (finished) => {
      if (finished >= callsBefore(stage, options) + FAULT_AFTER_CALLS) onDue();
    });
    await Promise.all([failing, calling]);
    const names = users[victim - 1]?.map((each) => each.calls.client).join(' and ');
    note(`${fault}: node ${victim}, used by ${names}; ${callsBefore(stage + 1, options)} calls each`);
  }
}

function callsBefore(stage: number, { calls, faults }: FailoverOptions): number {
  return WARM_UP_CALLS + Math.round(((calls - WARM_UP_CALLS) * stage) / faults);
}

function callUpTo(
  applications: readonly Application[],
  count: number,
  onReply?: (finished: number) => void,
): Promise<void> {
  const runCaller = async ({ calls, client }: Application): Promise<void> => {
    while (calls.started < count) {
      await calls.call(client.send);
      onReply?.(calls.finished);
    }
  };
  for (const application of applications) for (let i = 0; i < CALLERS; i++) void runCaller(application);
  return until(
    () => applications.every(({ calls }) => calls.finished === count),
    `${count} calls have replies`,
    STAGE_MS_MAX,
  );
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
