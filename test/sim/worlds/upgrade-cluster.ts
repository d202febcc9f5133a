/**
 * A cluster that is upgraded node by node, in any order and with faults. Each machine starts with only the oldest
 * cluster version, so that the upgrade switches on everything that came later. After one or two restarts, it supports
 * every version up to a synthetic next one, and repeatedly requests that the upgrade be finished.
 */
import { KNOWN_VERSIONS } from '../../../src/foundation/base/index.js';
import { createKv, type Kv } from '../../../src/shard/kv/index.js';
import { createNode } from '../../../src/server/node/index.js';
import { createRaft } from '../../../src/replication/raft/index.js';
import type { FaultKind } from '../faults/fault-plan.js';
import { runSimulation, type RunOptions } from '../random-runs/run.js';
import type { CreateSimNode } from '../world/cluster.js';

export const NEXT_VERSION = KNOWN_VERSIONS.max + 1;

const FINISH_EVERY_MS = 300;
/** The maximum number of requests per process, because endless requests would keep the meta group from quiescing. */
const ASKS_MAX = 40;
const CALL_MS = 1000;

const FAULTS: readonly FaultKind[] = [
  'rolling_restart',
  'crash',
  'isolate_leader',
  'transfer',
  'strike_election',
  'strike_acknowledgement',
];

export class Upgrade {
  private readonly lives = new Map<string, number>();
  /** State machines of both older and newer builds. */
  readonly kvs: { readonly kv: Kv; readonly isNewer: boolean }[] = [];
  rejections = 0;
  finishes = 0;

  /** A machine switches to the newer build at its first or second restart. */
  readonly createNode: CreateSimNode = (ports, settings, onRaft, onKv) => {
    const life = (this.lives.get(settings.grpc) ?? 0) + 1;
    this.lives.set(settings.grpc, life);
    const isNewer = life > 1 + (this.lives.size % 2);
    if (isNewer) {
      let asks = 0;
      const finish = (): void => {
        asks++;
        ports.controlClient.call(
          settings.grpc,
          'upgrade',
          { action: 'finish' },
          CALL_MS,
          (failure, response) => {
            if (failure?.code === 'UNSUPPORTED_VERSION') this.rejections++;
            if (response !== null) this.finishes++;
            if (response === null && asks < ASKS_MAX) ports.timers.after(FINISH_EVERY_MS, finish);
          },
        );
      };
      ports.timers.after(FINISH_EVERY_MS, finish);
    }
    return createNode(ports, settings, {
      versions: { ...KNOWN_VERSIONS, max: isNewer ? NEXT_VERSION : KNOWN_VERSIONS.min },
      createRaft: (options, initial) => {
        const raft = createRaft(options, initial);
        onRaft(raft);
        return raft;
      },
      createKv: (options) => {
        const kv = createKv(options);
        this.kvs.push({ kv, isNewer });
        onKv(kv);
        return kv;
      },
    });
  };

  /** Runs the scenario. Returns the failure, or null. */
  run(options: Pick<RunOptions, 'seed' | 'steps' | 'createEngine'>): string | null {
    return runSimulation({
      ...options,
      createNode: this.createNode,
      faults: FAULTS,
      swarm: {
        nodes: 3,
        replicas: 3,
        faultsPerSecond: 2,
        clients: { resp: 2, sdk: 3, scanners: 0 },
        memory: null,
      },
    }).failure;
  }
}
