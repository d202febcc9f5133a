/** The short version of `npm run growth`, with the same stages and with imitations of the queue libraries. */
import { expect, test } from 'vitest';

import { must, NO_PLACEMENTS, Prng } from '../../../src/foundation/base/index.js';
import type { ClusterResponse, PlacementRow } from '../../../src/foundation/ports/index.js';
import { slotOf } from '../../../chaos/slot-ranges.js';
import { checkPlans } from '../../../chaos/verdict/check-run.js';
import type { Check } from '../../../chaos/verdict/check.js';
import {
  checkKills,
  checkPlacements,
  checkProgress,
  checkSessions,
  checkSpread,
} from '../../growth/checks.js';
import { chooseVictim, isMovingKeys, STAGES, type Kill, type Role } from '../../growth/scenario.js';
import { SessionWorkload } from '../../growth/sessions.js';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { TEST_SEED } from '../../support/runner/test-seed.js';
import { SimWorkloadClient, type SimWorkload } from '../transactions/client.js';
import { createBank, whatIsUnfinished } from '../transactions/cross-shard-clients.js';
import { startSimProxy, type SimProxy } from '../world/proxy.js';
import { PlainWorld } from '../worlds/plain-world.js';
import { ScriptQueue, TransactionQueue, type SimQueue } from './queue-workloads.js';

const SPLIT_BYTES = 2 ** 20;
const SESSION_BYTES = 16_384;
const THINK_MS = 1_000;
const WAIT_MS = 120_000;

const problemsOf = (...checks: Check[]): string[] => checks.flatMap(({ problems }) => problems);

class GrowingWorld extends PlainWorld {
  readonly queues: SimQueue[] = [];
  readonly clients: SimWorkloadClient[] = [];
  readonly workers: SimWorkloadClient[] = [];
  private readonly sidecar: SimProxy;
  private readonly prng: Prng;

  constructor(seed: number) {
    super(1, seed, { requestTimeoutMs: 3_900 });
    this.prng = new Prng(seed);
    this.sidecar = startSimProxy(this, { seeds: this.cluster.addresses });
    this.set('shards.splitBytes', String(SPLIT_BYTES));
    this.set('internal.loadWindowMs', '3000');
  }

  status(): ClusterResponse {
    let status: ClusterResponse | null = null;
    this.until('status', WAIT_MS, () => ((status = this.look()) === null ? 'no coordinator' : null));
    return must<ClusterResponse>(status, 'status');
  }

  placements(): readonly PlacementRow[] {
    let rows: readonly PlacementRow[] = [];
    this.cluster.call(
      this.leaderOf(0),
      'place',
      { action: 'list', prefix: '' },
      (_, response) => (rows = response?.placements ?? []),
    );
    this.run(200);
    return rows;
  }

  /** Without an address, the client uses any node. */
  startClient(workload: SimWorkload, thinkMsMax = THINK_MS, address?: string): SimWorkloadClient {
    const { loop, network, cluster, prng } = this;
    const deps = {
      loop,
      thinkMsMax,
      connect: network.connectStream.bind(network),
      get addresses() {
        return address === undefined ? cluster.addresses : [address];
      },
    };
    const client = new SimWorkloadClient(deps, new Prng(prng.below(2 ** 30)), workload);
    client.start();
    return client;
  }

  startQueue(queue: SimQueue): void {
    const { address } = this.sidecar;
    this.queues.push(queue);
    this.clients.push(this.startClient(queue.producer, THINK_MS, address));
    this.workers.push(this.startClient(queue.worker, 1, address));
  }

  killNode(role: Role): Kill {
    const isCopying = (): boolean => isMovingKeys(this.checkers.truth.state?.plans ?? []);
    const placements = this.checkers.truth.state?.placements ?? NO_PLACEMENTS;
    const slots = [placements.slotOf(0, Buffer.from('bull:mail:wait')), slotOf('celery')];
    this.until('a migration', WAIT_MS, () => (isCopying() ? null : 'no keys move'));
    const status = this.status();
    const busiest = this.sidecar.proxy.nodes.all.reduce((a, b) => (b.users > a.users ? b : a));
    const clientNode = must(
      status.nodes.find(({ addresses }) => addresses.resp === busiest.address),
      'client node',
    );
    const kill = chooseVictim(status, role, this.prng.shuffle(slots), clientNode.id);
    const machine = this.machineOf(kill.node);
    this.cluster.crash(machine, 'kill');
    this.run(3_000);
    this.cluster.start(machine);
    this.until('restarted', WAIT_MS, () => (this.cluster.ready ? null : 'not ready'));
    return kill;
  }

  /** Each client audits its workload before it stops. */
  stop(clients: readonly SimWorkloadClient[]): void {
    for (const client of clients) client.stop();
    this.until('audited', WAIT_MS, () => (clients.every(({ idle }) => idle) ? null : 'a client is busy'));
  }
}

test.each(Array.from({ length: seedsToPlay(1, 10) }, (_, i) => TEST_SEED + i))(
  'one shard spreads over six nodes by itself, under queues, sessions, a bank and leader kills (seed %i)',
  (seed) => {
    const world = new GrowingWorld(seed);
    const { cluster, queues } = world;
    const sessions = new SessionWorkload(SESSION_BYTES);
    const bank = createBank();
    const tellers = [world.startClient(bank), world.startClient(bank)];
    world.clients.push(...tellers, world.startClient(sessions, THINK_MS / 2));
    world.startQueue(new ScriptQueue('bull:mail:', 0));
    world.startQueue(new TransactionQueue('celery', 1));

    const kills: Kill[] = [];
    const progress = STAGES.map(({ size, nodes, victim }, stage) => {
      sessions.targetBytes = size * SPLIT_BYTES;
      while (cluster.machines.length < nodes) cluster.add();
      kills.push(world.killNode(victim));
      world.until('grown', WAIT_MS, () => (sessions.peakBytes >= sessions.targetBytes ? null : 'too small'));
      const jobs = Object.fromEntries(queues.map(({ name, finished }) => [name, finished.length]));
      // This queue's keys are in several shards when it is first used.
      if (stage === 3) world.startQueue(new ScriptQueue('bull:late:', 0));
      return {
        ...jobs,
        sessions: sessions.reads,
        bank: tellers.reduce((sum, each) => sum + each.acknowledged, 0),
      };
    });
    world.until('spread', WAIT_MS, () => {
      world.run(500);
      const { shards, plans } = world.status();
      return problemsOf(checkSpread(shards), checkPlans(plans))[0] ?? null;
    });

    world.stop(world.clients);
    world.until(
      'drained',
      10_000,
      () => queues.find(({ added, finished }) => finished.length < added)?.name ?? null,
    );
    world.stop(world.workers);
    for (const { added, finished } of queues)
      expect(finished).toEqual(Array.from({ length: added }, (_, job) => job));
    world.until('unlocked', 10_000, () => whatIsUnfinished(world.checkers));
    expect(
      problemsOf(
        checkSessions(sessions, SPLIT_BYTES),
        checkPlacements(world.placements(), ['bull:mail:', 'bull:late:']),
        checkKills(kills),
        checkProgress(progress),
      ),
    ).toEqual([]);
  },
);
