/** How nodes agree on one cluster secret, and which servers are rejected (docs/design/security.md#node-authentication). */
import { expect, test } from 'vitest';
import { KNOWN_VERSIONS } from '../../../src/foundation/base/index.js';
import { parseJoinToken, type JoinToken } from '../../../src/replication/codec/index.js';
import type { ControlMethod, ControlMethods, Instance } from '../../../src/foundation/ports/index.js';
import { foundingToken } from '../../support/handshakes.js';
import type { Machine } from '../world/cluster.js';
import { DoctorWorld } from '../worlds/doctor-world.js';
import { GuardedNetwork } from '../worlds/guarded-network.js';

const FIRST_TOKEN = foundingToken('a', 2 ** 50);
const STRANGER: Instance = {
  instanceId: 'stranger',
  addresses: { grpc: 'x:7600', peer: 'x:7650', http: 'x:7700', resp: '', respMoved: '', respSentinel: '' },
  versions: KNOWN_VERSIONS,
  profile: { bootNumber: 1, nonce: 'n', labels: [], weight: 100 },
};

function begin(seed: number, skipsBootstrap = false, network = new GuardedNetwork(FIRST_TOKEN)) {
  const world = new DoctorWorld(1, seed, { createNode: network.createNode, skipsBootstrap });
  const { cluster } = world;
  const call = <M extends ControlMethod>(method: M, request: ControlMethods[M]['request']) => {
    let reply: ControlMethods[M]['response'] | string | null = null;
    cluster.call(
      world.three[0],
      method,
      request,
      (failure, response) => (reply = response ?? `${failure?.code}`),
    );
    world.until(method, 10_000, () => (reply === null ? 'no answer' : null));
    return reply as ControlMethods[M]['response'] | string | null;
  };
  const settle = (): void => {
    world.until('one secret', 60_000, () => network.disagreement() ?? (cluster.ready ? null : 'not ready'));
    expect([...network.agreed.values()].filter((keys) => keys.size !== 1)).toEqual([]);
    expect(cluster.failure).toBeNull();
  };
  /** Without a token, the nodes can connect only by using the secret. */
  const restartAll = (token: JoinToken | null = null, meanwhile?: (machine: Machine) => void): void => {
    network.usualToken = token;
    network.tokens.clear();
    for (const machine of cluster.machines) {
      cluster.crash(machine, 'power');
      meanwhile?.(machine);
    }
    for (const machine of cluster.machines) cluster.start(machine);
    settle();
  };
  const problemsOf = (machine: Machine): string => cluster.status(machine)?.secretProblems.join() ?? '';
  return { world, cluster, network, call, settle, restartAll, problemsOf };
}

/** All nodes start without their secret file and with a common token, so they have to agree on a new secret. */
function beginReplacement(seed: number) {
  const begun = begin(seed);
  const { cluster, network } = begun;
  begun.settle();
  network.agreed.clear();
  network.usualToken = foundingToken('b', 2 ** 50);
  for (const machine of cluster.machines) {
    cluster.crash(machine, 'power');
    machine.disk.removeFile('/data/cluster-secret');
  }
  return begun;
}

test('the first servers share a token, and need none once they have the secret', () => {
  const { world, network, settle, restartAll } = begin(1);
  settle();
  restartAll();
  world.manage({ action: 'recover', group: 1, replica: 1 }, true);
  expect([...network.unprovenCalls]).toEqual(['hello']);
});

test('a server joins only with an unexpired token for the cluster, and reports what is missing', () => {
  const { world, cluster, network, call, settle, restartAll, problemsOf } = begin(2);
  const tokenFor = (validMs: number) =>
    parseJoinToken((call('joinToken', { validMs }) as { token: string }).token);
  const expired = tokenFor(1);
  network.tokens.set('n4:7650', null);
  const added = cluster.add();
  for (const [token, problem] of [
    [null, 'neither the cluster secret nor a join token'],
    [foundingToken('b', 2 ** 50), "isn't valid for this cluster"],
    [expired, 'expired at'],
  ] as const) {
    cluster.crash(added, 'kill');
    network.tokens.set('n4:7650', token);
    cluster.start(added);
    world.run(1_500);
    expect(problemsOf(added)).toContain(problem);
    expect(world.look()?.nodes).toHaveLength(3);
  }
  network.tokens.set('n4:7650', tokenFor(3_600_000));
  settle();
  expect(problemsOf(added)).toBe('');
  restartAll();
});

test.each([7_200_000, -7_200_000])(
  "a member whose clock is off by %i ms dates and checks join tokens by the cluster's time",
  (offMs) => {
    const { world, cluster, network, call, settle } = begin(2);
    const [wrong, right] = world.three;
    settle();
    wrong.clock.wallOffsetMs += offMs;
    world.run(3_000);
    const create = (validMs: number) =>
      call('joinToken', { validMs }) as { token: string; expiresMs: number };
    const [expired, live] = [create(1), create(60_000)];
    expect(Math.abs(live.expiresMs - right.clock.wallMs() - 60_000)).toBeLessThan(500);

    // The new server knows only that member, and its own clock would accept either token.
    network.tokens.set('n4:7650', null);
    const added = cluster.add();
    const joinWith = ({ token }: { token: string }): number | undefined => {
      cluster.crash(added, 'kill');
      cluster.setSeeds(added, [wrong]);
      added.clock.wallOffsetMs = -7_200_000;
      network.tokens.set('n4:7650', parseJoinToken(token));
      cluster.start(added);
      world.run(5_000);
      return world.look()?.nodes.length;
    };
    expect([joinWith(expired), joinWith(live)]).toEqual([3, 4]);
  },
);

test('on the client port, an unknown server learns the peer address and can change nothing', () => {
  const { world, cluster, call, settle } = begin(3, true);
  world.run(1_000);
  expect(call('hello', { from: STRANGER, clusterId: '' })).toMatchObject({
    self: { instanceId: '', addresses: { peer: 'n1:7650', http: '' } },
    waiting: [],
  });
  expect(
    call('bootstrap', {
      step: 'claim',
      initiator: STRANGER,
      nodeId: 0,
      state: new Uint8Array(0),
      declared: [],
    }),
  ).toBe('REJECTED');
  cluster.init(() => undefined);
  settle();
  expect(call('join', { from: STRANGER, clusterId: '' })).toBe('REJECTED');
  expect(call('hello', { from: { ...STRANGER, versions: { min: 1, max: 6 } }, clusterId: '' })).toBe(
    'UNSUPPORTED_VERSION',
  );
  world.run(1_000);
  expect(world.look()?.nodes).toHaveLength(3);
});

test('a bootstrap node that crashes before notifying the other nodes sends them the initial state after its restart', () => {
  const { world, cluster, settle } = begin(1, true);
  const [initiator] = world.three;
  cluster.init(() => undefined);
  world.stepUntil('the initiator is a member', 30_000, () => cluster.status(initiator)?.nodeId === 1);
  cluster.crash(initiator, 'kill');
  world.run(1_000);
  expect(world.three.map((machine) => cluster.status(machine)?.nodeId)).toEqual([undefined, 0, 0]);
  cluster.start(initiator);
  settle();
});

test.for([0, 1, 2, 3, 4, 5, 6, 7])('a power loss during cluster creation leaves one secret (%i)', (seed) => {
  const { world, cluster, network, settle, restartAll } = begin(seed, true);
  const victim = world.three[seed % 2] as Machine;
  cluster.init(() => undefined);
  world.stepUntil('the secret is drawn', 30_000, () => network.agreed.size > 0);
  world.run((seed % 8) ** 2 * 2);
  // Querying the status records the node's id, which the checkers need when the node restarts.
  cluster.status(victim);
  cluster.crash(victim, 'power');
  cluster.start(victim);
  settle();
  restartAll();
});

test.for([0, 1, 2, 3])('the nodes agree on a new secret despite a power loss (%i)', (seed) => {
  const { world, cluster, settle, restartAll } = beginReplacement(seed);
  const victim = world.three[seed % 3] as Machine;
  for (const machine of world.three) cluster.start(machine);
  world.run(300 + seed * 600);
  cluster.crash(victim, 'power');
  world.run((seed % 2) * 2_000);
  cluster.start(victim);
  settle();
  restartAll();
});

test('nodes that replace the secret report which node they are waiting for', () => {
  const { world, cluster, settle, problemsOf } = beginReplacement(1);
  const [first, second, third] = world.three;
  cluster.start(first);
  cluster.start(second);
  world.run(10_000);
  expect(problemsOf(first)).toContain("haven't agreed on the cluster secret yet: waiting for node 3,");
  cluster.start(third);
  settle();
});

test('the secret is replaced when all nodes start without its file, and with a common token', () => {
  const { network, settle, restartAll } = begin(4);
  settle();
  const before = [...network.agreed.values()];
  network.agreed.clear();
  restartAll(foundingToken('b', 2 ** 50), ({ disk }) => disk.removeFile('/data/cluster-secret'));
  expect([...network.agreed.values()]).not.toEqual(before);
  restartAll();
});
