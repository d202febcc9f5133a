/** The growth run on real processes (docs/internals/testing.md#the-growth-run). */
import { Prng } from '../../src/foundation/base/index.js';
import { Attempts } from '../../chaos/attempts.js';
import { Bank } from '../../chaos/clients/bank.js';
import { RespClient, type Reply } from '../../chaos/clients/resp-client.js';
import { retryUntilOk, runTransactionClients } from '../../chaos/clients/transaction-client.js';
import type { ClientContext } from '../../chaos/clients/workers.js';
import { OPEN_ACCESS } from '../../chaos/cluster/access.js';
import { ChaosCluster } from '../../chaos/cluster/cluster.js';
import { History } from '../../chaos/history/history-record.js';
import { until, type Sandbox } from '../../chaos/processes/process-cluster.js';
import { startProxy, type ProxyProcess } from '../../chaos/processes/proxy-process.js';
import { clusterOf, connected } from '../../chaos/run.js';
import { shardsWithSlots, slotOf } from '../../chaos/slot-ranges.js';
import { checkBank } from '../../chaos/verdict/check-bank.js';
import { checkLocks } from '../../chaos/verdict/check-locks.js';
import { checkPlans, checkReplicas } from '../../chaos/verdict/check-run.js';
import type { Span } from '../../chaos/report/outages.js';
import { firstFew, type Check } from '../../chaos/verdict/check.js';
import { JobQueue } from '../libraries/queues/experiment/job-queue.js';
import { QUEUE_LIBRARIES } from '../libraries/queues/libraries.js';
import { busiestNode, connectionsOf } from '../support/processes/failovers.js';
import {
  checkJobs,
  checkKills,
  checkPlacements,
  checkProgress,
  checkSessions,
  checkSpread,
} from './checks.js';
import { chooseVictim, FIRST_NODES, isMovingKeys, STAGES, type Kill, type Role } from './scenario.js';
import { SessionWorkload } from './sessions.js';
import { holdFault, pace } from '../support/real-time.mjs';

export const LIBRARIES = ['bullmq', 'celery'] as const;
const BULLMQ_PREFIX = 'bull:jobs:';
/** The keys that list each library's waiting, running and failed jobs. */
const JOB_KEYS: Readonly<Record<string, readonly string[]>> = {
  bullmq: ['wait', 'active', 'failed'].map((name) => BULLMQ_PREFIX + name),
  celery: ['celery', 'unacked', 'unacked_index'],
};
const SPLIT_BYTES = 4 * 2 ** 20;
/** The balancer's delays are multiples of this window, so it is scaled down along with the size. */
const WINDOW_MS = 3_000;
const SESSION_BYTES = 4_096;
/** The bank and the sessions each have this many clients. The load is light, because six nodes may share two cores. */
const CLIENTS = 3;
/** Each queue gets a job this often, unless it is `BACKLOG_MAX` jobs behind. */
const JOB_MS = 200;
const BACKLOG_MAX = 100;
/** Long enough for an election, so that another node takes over. */
const DOWN_MS = 3_000;
/** How long a kill waits for keys to move. */
const AIM_MS = 30_000;
/** The cluster has settled once it has started no plan for this long. After a kill, it pauses for 10 seconds. */
const REST_MS = 15_000;
const SETTLE_MS = 300_000;
/** BullMQ needs up to 90 seconds to run a stalled job again. */
const LEFTOVERS_MS = 100_000;
const LOCKS_MS = 10_000;
const RUN_MS_MAX = 1_200_000;

/** Like `until`, but leaves it to the checks to report a timeout. */
async function waitAtMost(ms: number, condition: () => Promise<boolean>): Promise<void> {
  const endMs = performance.now() + ms;
  await until(async () => (await condition()) || performance.now() > endMs, 'the time is up', Infinity);
}

export class GrowthRun {
  private readonly attempts = new Attempts();
  private readonly sessions = new SessionWorkload(SESSION_BYTES);
  private readonly checks: Check[] = [];
  private readonly downtimes: Span[] = [];
  private queues: JobQueue[] = [];

  private constructor(
    readonly cluster: ChaosCluster,
    private readonly proxy: ProxyProcess,
    private readonly prng: Prng,
  ) {}

  static async begin(sandbox: Sandbox, seed: number, note: (line: string) => void): Promise<GrowthRun> {
    const servers = { program: sandbox.program, settings: [], access: OPEN_ACCESS };
    const cluster = await ChaosCluster.begin(sandbox, FIRST_NODES, note, servers, 1);
    await cluster.configure('shards.splitBytes', String(SPLIT_BYTES));
    await cluster.configure('internal.loadWindowMs', String(WINDOW_MS));
    return new GrowthRun(cluster, await startProxy(sandbox, cluster.respAddresses), new Prng(seed));
  }

  async run(): Promise<Check[]> {
    const { cluster, attempts } = this;
    await attempts.run('the run', this.runWorkloads(), RUN_MS_MAX);
    for (const { library, errors } of this.queues)
      for (const line of firstFew([...errors], 100)) cluster.note(`${library} reported: ${line}`);
    const problems = firstFew([...cluster.errors, ...cluster.machineFailures(), ...attempts.errors]);
    return [
      ...this.checks,
      { name: 'course', holds: 'no node crashed, and no client got an unexpected error', problems },
    ];
  }

  close(): void {
    for (const queue of this.queues) queue.stop();
    this.cluster.close();
  }

  private async runWorkloads(): Promise<void> {
    const { cluster, sessions, attempts, checks, prng } = this;
    const { port } = this.proxy;
    this.queues = LIBRARIES.map((name) => new JobQueue(name, { producerPort: port, workerPort: port }, null));
    const context: ClientContext = {
      history: new History(),
      sdk: await connected({ endpoints: cluster.grpcAddresses, breaker: false }),
      connectResp: OPEN_ACCESS.connectResp,
      addresses: () => cluster.respAddresses,
      nowNs: () => Math.round(performance.now() * 1e6),
      isOver: false,
    };
    const bank = new Bank(context, prng.stream('bank'));
    await bank.open();
    for (const queue of this.queues) await queue.untilReady();
    const clients = [
      bank.run(CLIENTS),
      runTransactionClients(context, prng.stream('sessions'), (own) => sessions.round(own), CLIENTS),
      this.addJobs(context),
    ].map((client) => attempts.run('a client', client));
    await attempts.run('growing', this.grow(bank));
    context.isOver = true;
    await Promise.all(clients);

    cluster.note('auditing');
    for (const queue of this.queues) checks.push(await this.auditJobs(queue));
    await retryUntilOk(context, prng, 'the sessions are audited', () => sessions.audit());
    checks.push(checkSessions(sessions, SPLIT_BYTES), checkBank(await bank.finish()));
    await cluster.settle();
    const list = await cluster.ask('place', { action: 'list', prefix: '' });
    checks.push(
      checkPlacements(list?.placements ?? [], [BULLMQ_PREFIX]),
      checkLocks(await cluster.locks(LOCKS_MS)),
      checkReplicas(await cluster.verify()),
    );
  }

  private async addJobs(context: ClientContext): Promise<void> {
    for (; !context.isOver; await pace(JOB_MS))
      for (const queue of this.queues) queue.addUpTo(Math.min(queue.added + 1, queue.ran.size + BACKLOG_MAX));
  }

  private async grow(bank: Bank): Promise<void> {
    const { cluster, sessions, queues } = this;
    const counts = (): Record<string, number> => ({
      ...Object.fromEntries(queues.map(({ library, ran }) => [library, ran.size])),
      sessions: sessions.reads,
      bank: bank.acknowledged,
    });
    await until(() => Object.values(counts()).every((count) => count > 0), 'every workload is running');
    const kills: Kill[] = [];
    const progress = [];
    for (const { size, nodes, victim } of STAGES) {
      sessions.targetBytes = size * SPLIT_BYTES;
      while (cluster.size < nodes) await cluster.join();
      kills.push(await this.kill(victim));
      await until(() => sessions.peakBytes >= sessions.targetBytes, 'the sessions have grown');
      progress.push(counts());
      const shards = shardsWithSlots((await clusterOf(cluster)).shards).length;
      cluster.note(JSON.stringify({ size, nodes, shards, ...counts() }));
    }
    cluster.note('waiting for the cluster to settle');
    const settled = await this.settle();
    this.checks.push(...settled, checkKills(kills), checkProgress([...progress, counts()]));
  }

  private async kill(role: Role): Promise<Kill> {
    const { cluster } = this;
    let status = await clusterOf(cluster);
    await waitAtMost(AIM_MS, async () => isMovingKeys((status = await clusterOf(cluster)).plans));
    const client = await RespClient.connect(cluster.addressesFor('moved')[0] ?? '');
    const placed = await client
      .call('CLUSTER', 'KEYSLOT', `${BULLMQ_PREFIX}wait`)
      .finally(() => client.close());
    const slots = [Number(placed), slotOf('celery')];
    // Nodes join one at a time, so a node's ID is also its position.
    const clientNode = busiestNode(await connectionsOf(this.proxy, cluster));
    const kill = chooseVictim(status, role, this.prng.shuffle(slots), clientNode);
    cluster.note(`killing node ${kill.node}: ${kill.roles.join(', ')}`);
    const fromMs = performance.now();
    await cluster.stop(kill.node, 'SIGKILL');
    await holdFault(DOWN_MS);
    await cluster.start(kill.node);
    this.downtimes.push({ fromMs, untilMs: performance.now() });
    return kill;
  }

  private async settle(): Promise<Check[]> {
    let checks: Check[] = [];
    let sinceMs = performance.now();
    await waitAtMost(SETTLE_MS, async () => {
      await pace(200);
      const { shards, plans } = await clusterOf(this.cluster);
      checks = [checkSpread(shards), checkPlans(plans)];
      if (checks.some(({ problems }) => problems.length > 0)) sinceMs = performance.now();
      return performance.now() - sinceMs >= REST_MS;
    });
    return checks;
  }

  private async auditJobs(queue: JobQueue): Promise<Check> {
    const { database } = QUEUE_LIBRARIES[queue.library];
    const keys = JOB_KEYS[queue.library] ?? [];
    let leftovers = keys;
    await queue.untilDone();
    await waitAtMost(LEFTOVERS_MS, async () => {
      const found = await Promise.all(keys.map((key) => this.ask(database, 'EXISTS', key)));
      leftovers = keys.filter((_, i) => found[i] !== 0);
      return leftovers.length === 0;
    });
    queue.stop();
    return checkJobs(queue, leftovers, this.downtimes);
  }

  private async ask(database: number, ...words: string[]): Promise<Reply> {
    const client = await RespClient.connect(this.cluster.respAddresses[0] ?? '');
    const replies = Promise.all([client.call('SELECT', database), client.call(...words)]);
    return (await replies.finally(() => client.close()))[1];
  }
}
