/** A node with a failing disk requests a drain only if the cluster can spare it, and only once per failure. */
import { beforeEach, expect, test } from 'vitest';
import { encodeSetting, applyMetaCommand, type MetaState } from '../../../../src/cluster/meta/index.js';
import { ClusterView } from '../../../../src/cluster/membership/cluster-view.js';
import { SelfDrain } from '../../../../src/server/admin/self-removal.js';
import { DiskFailures } from '../../../../src/replication/storage/disk-failures.js';
import { makeState } from '../../../support/loop/meta.js';
import { quietLogger } from '../../../support/loop/world.js';

const SELF = 2;
const HOUR_MS = 3_600_000;

let view: ClusterView;
let failures: DiskFailures;
let disk: SelfDrain;
let nowMs: number;
let asked: number;
let dead: Set<number>;

/** Simulates two disk failures, an hour apart, in the given cluster. */
function failTwice(state: MetaState): void {
  view = new ClusterView(state, () => undefined);
  failures = DiskFailures.from(undefined);
  [nowMs, asked, dead] = [HOUR_MS, 0, new Set()];
  failures.record(nowMs);
  failures.record((nowMs += HOUR_MS));
  disk = new SelfDrain({
    nodeId: SELF,
    view,
    store: { diskFailures: failures, acknowledgeDiskFailures: () => failures.acknowledge() },
    clock: { wallMs: () => nowMs, monoMs: () => nowMs },
    logger: quietLogger,
    liveness: { isAlive: (node) => !dead.has(node) },
    administration: {
      manage: (request, reply) => {
        expect(request).toMatchObject({ action: 'drain', node: SELF });
        asked++;
        reply(null, { plan: null, problems: [] });
      },
    },
  });
}

function run(ms: number): number {
  const before = asked;
  for (const endMs = nowMs + ms; nowMs < endMs; nowMs += 250) disk.poll(nowMs);
  return asked - before;
}

function turn(node: number, to: 'up' | 'draining'): void {
  const nodes = view.state.nodes.map((known) => (known.id === node ? { ...known, state: to } : known));
  expect(view.update({ ...view.state, nodes, mapVersion: view.version + 1 })).toBe(true);
}

beforeEach(() => failTwice(makeState(5)));

test('it requests a drain until it is drained, and after readmission only if the disk fails again', () => {
  expect(run(3000)).toBe(1);
  expect(run(60_000)).toBe(2);
  turn(SELF, 'draining');
  expect(run(60_000)).toBe(0);
  turn(SELF, 'up');
  expect(run(60_000)).toBe(0);
  nowMs += HOUR_MS;
  failures.record(nowMs);
  expect(run(3000)).toBe(1);
});

test('it stays while other nodes are unhealthy, so that a fault on many disks drains only one node', () => {
  dead.add(4);
  expect(run(60_000)).toBe(0);
  dead.clear();
  turn(3, 'draining');
  expect(run(60_000)).toBe(0);
  turn(3, 'up');
  // A node with a lower id would request its drain first.
  expect(run(1500)).toBe(0);
  expect(run(1000)).toBe(1);
});

test('it stays when there are too few other nodes, or repairs are turned off', () => {
  failTwice(makeState(3));
  expect(run(60_000)).toBe(0);
  failTwice(applyMetaCommand(makeState(5), encodeSetting('repair.afterMs', 'off')).state);
  expect(run(60_000)).toBe(0);
});
