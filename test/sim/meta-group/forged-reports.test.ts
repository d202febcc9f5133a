/**
 * Forged configuration reports from a shard's leader. The client port rejects them all. On the peer port, the meta
 * group rejects reports that no leader could have sent, and an accepted report never deletes a replica that is still a
 * member of its group.
 */
import { expect, test } from 'vitest';
import { EMPTY_META, membersOf, type GroupMembers } from '../../../src/cluster/meta/index.js';
import type { ControlFailure } from '../../../src/foundation/ports/index.js';
import { PlainWorld } from '../worlds/plain-world.js';

const GROUP = 1;

class ForgedReports extends PlainWorld {
  private readonly client = this.network.control(this.loop.owner()).client;

  constructor(seed: number) {
    super(1, seed);
    // The map is deliberately wrong here, so a replica that it omits isn't an orphan.
    this.loop.afterEvent = () => this.checkers.check();
    this.run(2_000); // until the cluster's creation is in the meta group's log
  }

  /** The actual configuration on the shard's leader. */
  get members(): GroupMembers {
    const { node } = this.leaderOf(GROUP).life ?? {};
    const own = node?.status().replicas.find(({ group }) => group === GROUP);
    if (own === undefined) throw new Error('nobody leads');
    const { version, highestId, homes } = own.configuration;
    const replicas = homes.map((home) => ({ ...home, isLearner: false }));
    return { configurationVersion: version, highestId, replicas };
  }

  /** The number of the shard's replicas that exist on nodes. */
  get held(): number {
    const statuses = this.cluster.machines.map(({ life }) => life?.node.status().replicas ?? []);
    return statuses.flat().filter(({ group }) => group === GROUP).length;
  }

  /** The shard's replicas according to the map. */
  get mapped(): GroupMembers['replicas'] {
    return membersOf(this.checkers.truth.state ?? EMPTY_META, GROUP)?.replicas ?? [];
  }

  report(port: 'grpc' | 'peer', members: GroupMembers): ControlFailure | null {
    let outcome: { readonly failure: ControlFailure | null } | null = null;
    const { settings } = this.leaderOf(0);
    this.client.call(settings[port], 'report', { group: GROUP, members }, 5_000, (failure) => {
      outcome = { failure };
    });
    this.until('an outcome', 10_000, () => (outcome === null ? 'none yet' : null));
    return (outcome as { readonly failure: ControlFailure | null } | null)?.failure ?? null;
  }

  restart(index: number): void {
    const machine = this.cluster.machines[index];
    if (machine === undefined) throw new Error(`no machine ${index}`);
    this.cluster.crash(machine, 'power');
    this.run(5_000);
    this.cluster.start(machine);
    this.until('all are back', 30_000, () => (this.cluster.ready ? null : 'not ready'));
  }
}

test('node-to-node requests are rejected on the client port', () => {
  const world = new ForgedReports(151);
  const { configurationVersion, highestId } = world.members;
  const none = { configurationVersion: configurationVersion + 1, highestId, replicas: [] };
  expect(world.report('grpc', none)).toMatchObject({ code: 'REJECTED' });
  world.run(10_000);
  expect(world.held).toBe(3);
  expect(world.cluster.failure).toBeNull();
});

test('the meta group rejects a report that no leader could have sent', () => {
  const world = new ForgedReports(152);
  const { configurationVersion, highestId, replicas } = world.members;
  const next = { configurationVersion: configurationVersion + 1, highestId, replicas };
  const [first, ...others] = replicas;
  if (first === undefined) throw new Error('no replicas');
  const invented: readonly GroupMembers[] = [
    { ...next, replicas: [] },
    { ...next, configurationVersion: 2 ** 52 },
    { ...next, highestId: 2 ** 32 - 1 },
    { ...next, replicas: [{ ...first, node: 77 }, ...others] },
    { ...next, replicas: [first, first] },
    { ...next, replicas: [{ ...first, node: (first.node % 3) + 1 }] },
    { ...next, replicas: [{ ...first, replica: highestId + 1 }] },
    { ...next, replicas: replicas.map((replica) => ({ ...replica, isLearner: true })) },
  ];
  for (const members of invented) {
    expect([members, world.report('peer', members)]).toMatchObject([members, { code: 'REJECTED' }]);
  }
  world.run(10_000);
  expect(world.held).toBe(3);
  expect(world.cluster.failure).toBeNull();
});

test('the map alone cannot cause the deletion of a replica that is still a member of its group', () => {
  const world = new ForgedReports(153);
  const { configurationVersion, highestId, replicas } = world.members;
  const one = { configurationVersion: configurationVersion + 1, highestId, replicas: replicas.slice(0, 1) };
  expect(world.report('peer', one)).toBeNull();
  world.run(10_000);
  expect(world.held).toBe(3);
  for (const index of [0, 1, 2]) {
    world.restart(index);
    world.run(5_000);
    expect([index, world.held]).toEqual([index, 3]);
  }
  // The shard's leader has corrected the map.
  expect(world.mapped.map(({ replica }) => replica).sort()).toEqual([1, 2, 3]);
  expect(world.cluster.failure).toBeNull();
});
