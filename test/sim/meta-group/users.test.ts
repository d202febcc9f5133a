/** The cluster's user table: changes from several nodes, propagation to all nodes, and node failures. */
import { expect, test } from 'vitest';
import { authorizationOf } from '../../../src/adapters/index.js';
import { META_GROUP } from '../../../src/foundation/base/index.js';
import type { ControlMethod, ControlMethods, UsersRequest } from '../../../src/foundation/ports/index.js';
import { askRedis, sendRedis } from '../clients/resp-call.js';
import type { Machine } from '../world/cluster.js';
import { PlainWorld } from '../worlds/plain-world.js';
import { ScriptedClient } from '../worlds/proxy-world.js';
import { SCRYPT_MS } from '../../support/access.js';

class UsersWorld extends PlainWorld {
  /** Every user's password is the same as the user name. `result` becomes `ok` or the error code. */
  send<M extends ControlMethod>(at: Machine, user: string, method: M, request: ControlMethods[M]['request']) {
    const { client } = this.network.control(this.loop.owner());
    const call = { result: '', response: null as ControlMethods[M]['response'] | null };
    client.authorization = user && authorizationOf({ user, password: user });
    client.call(at.settings.grpc, method, request, 10_000, (failure, response) =>
      Object.assign(call, { result: failure?.code ?? 'ok', response }),
    );
    return call;
  }

  change(at: Machine, action: UsersRequest['action'], name: string, role = 'monitor') {
    const rules = name === 'default' ? ['off'] : ['on', `>${name}`, `role=${role}`];
    return this.send(at, '', 'users', { action, name, rules, tokenName: '', lifetimeMs: 0 });
  }

  results(...calls: { result: string }[]): string[] {
    this.until('answers', 11_000, () =>
      calls.every(({ result }) => result !== '') ? null : 'some are missing',
    );
    return calls.map(({ result }) => result);
  }

  /** Returns the distinct responses that the user gets from the running nodes. */
  everywhere(user: string): string[] {
    const running = this.cluster.machines.filter(({ life }) => life !== null);
    return [...new Set(this.results(...running.map((machine) => this.send(machine, user, 'status', {}))))];
  }
}

test('concurrent changes from several nodes are all kept, and each takes effect everywhere within a second', () => {
  const world = new UsersWorld(1, 5, { nodes: 7 });
  const { machines } = world.cluster;
  expect(world.results(...machines.map((machine, i) => world.change(machine, 'addUser', `u${i}`)))).toEqual(
    machines.map(() => 'ok'),
  );
  for (const [i, machine] of machines.entries()) {
    world.run(1_000);
    expect(world.everywhere(`u${i}`)).toEqual(['ok']);
    world.results(world.change(machine, 'removeUser', `u${i}`));
    world.run(200);
    expect(world.everywhere(`u${i}`)).toEqual(['UNAUTHENTICATED']);
  }
});

test("a Redis client gets Redis' error for an invalid rule, and stays connected when it sets the password", () => {
  const world = new UsersWorld(1, 5, { nodes: 1 });
  const commands = ['ACL SETUSER app +nosuch', 'CONFIG SET requirepass a-long-password', 'PING'];
  const replies = sendRedis(
    world,
    world.cluster.machines[0] as Machine,
    commands.map((command) => command.split(' ')),
  )();
  expect(replies).toEqual([expect.stringContaining("Error in ACL SETUSER modifier '+nosuch'"), 'OK', 'PONG']);
});

test('a change whose coordinator loses power is kept if it was acknowledged, and all nodes agree on it', () => {
  const world = new UsersWorld(1, 6);
  const { cluster } = world;
  const seen = new Set<string>();
  // The change is in doubt for only a millisecond or two, at a time that varies, so one sweep can miss that.
  for (let attempt = 0; attempt < 12 || (attempt < 60 && !seen.has('OUTCOME_UNKNOWN')); attempt++) {
    const delayMs = SCRYPT_MS + (attempt % 12);
    const leader = world.leaderOf(META_GROUP);
    const call = world.change(
      cluster.machines.find((other) => other !== leader) as Machine,
      'addUser',
      `u${attempt}`,
    );
    world.run(delayMs);
    cluster.crash(leader, 'power');
    const [result = ''] = world.results(call);
    seen.add(result);
    cluster.start(leader);
    world.run(4_000);
    const replies = world.everywhere(`u${attempt}`);
    if (result === 'OUTCOME_UNKNOWN') expect(replies).toHaveLength(1);
    else expect(replies).toEqual([result === 'ok' ? 'ok' : 'UNAUTHENTICATED']);
  }
  expect([...seen]).toEqual(expect.arrayContaining(['ok', 'OUTCOME_UNKNOWN']));
});

test('roles authorize control calls, responses contain no hashes, and a node that starts alone has its users', () => {
  const world = new UsersWorld(1, 7);
  const [first] = world.cluster.machines as [Machine];
  for (const role of ['admin', 'operator', 'monitor', 'writer'])
    world.results(world.change(first, 'addUser', role, role));
  world.results(world.change(first, 'changeUser', 'default'));
  const allowedTo = <M extends ControlMethod>(method: M, request: ControlMethods[M]['request']): string[] =>
    ['admin', 'operator', 'monitor', 'writer', ''].filter(
      (user) =>
        !/PERMISSION_DENIED|UNAUTHENTICATED/.test(
          world.results(world.send(first, user, method, request)).join(),
        ),
    );
  const dry = { dryRun: true, forwarded: false };
  expect(allowedTo('cluster', { forwarded: true })).toEqual(['admin', 'operator', 'monitor']);
  expect(allowedTo('manage', { action: 'rebalance', ...dry })).toEqual(['admin', 'operator']);
  expect(allowedTo('manage', { action: 'recover', group: 1, replica: 1, ...dry })).toEqual(['admin']);
  expect(allowedTo('config', { action: 'set', name: 'rebalance', value: 'manual' })).toEqual([
    'admin',
    'operator',
  ]);
  expect(allowedTo('config', { action: 'reset', name: 'rule:a*', value: '' })).toEqual(['admin']);
  expect(allowedTo('config', { action: 'reset', name: 'audit.data', value: '' })).toEqual(['admin']);
  expect(world.cluster.auditFiles.lines.admin.at(-1)).toMatchObject({
    user: 'admin',
    action: 'config|reset',
    details: ['name=audit.data'],
  });
  for (const action of ['start', 'status'] as const)
    expect(allowedTo('erase', { action, id: 'a', forwarded: true })).toEqual(['admin', 'operator']);
  const audited = (action: string): unknown => expect.objectContaining({ user: 'operator', action });
  expect(world.cluster.auditFiles.lines.admin).toContainEqual(audited('erase|start'));
  expect(world.cluster.auditFiles.lines.admin).not.toContainEqual(audited('erase|status'));
  const listed = world.send(first, 'monitor', 'config', { action: 'list', name: '', value: '' });
  world.results(listed);
  expect(listed.response?.state).toHaveLength(0);

  for (const machine of world.cluster.machines) world.cluster.crash(machine, 'power');
  world.cluster.start(first);
  world.run(1_000);
  expect([world.everywhere(''), world.everywhere('monitor')]).toEqual([['UNAUTHENTICATED'], ['ok']]);
});

/** A cluster in which the user `old` was removed while `stale` was down. */
function worldWithStaleNode() {
  const world = new UsersWorld(1, 8);
  const [stale, ...others] = world.cluster.machines as [Machine, Machine, Machine];
  world.results(...['old', 'new'].map((name) => world.change(stale, 'addUser', name, 'admin')));
  world.ask(['SET', 'k', 'before']);
  world.run(500);
  for (const machine of world.cluster.machines) askRedis(world, machine, ['SAVE']);
  world.cluster.crash(stale, 'kill');
  world.run(5000);
  expect(world.results(world.change(others[0], 'removeUser', 'old'))).toEqual(['ok']);
  world.run(1000);
  const connect = (): ScriptedClient => new ScriptedClient(world, world.cluster.addresses[0] as string);
  /** The node never finishes reading its checkpoints. */
  const startReading = (machine: Machine): void => {
    machine.disk.hold = (what) =>
      /^read .*\.ckpt /.test(what) && (world.cluster.status(machine)?.replicas.length ?? 0) > 0;
    world.cluster.start(machine);
    world.run(4000);
  };
  return { world, stale, others, connect, startReading };
}

test('a node that reads its checkpoints rejects a user who was removed before or meanwhile', () => {
  const { world, stale, others, startReading } = worldWithStaleNode();
  startReading(stale);
  expect(world.cluster.status(stale)?.isReading).toBe(true);
  expect([world.everywhere('old'), world.everywhere('new')]).toEqual([['UNAUTHENTICATED'], ['ok']]);
  world.results(world.change(others[0], 'removeUser', 'new'));
  world.run(1100);
  expect(world.everywhere('new')).toEqual(['UNAUTHENTICATED']);
});

test('the Redis port opens for LOADING replies only once a majority has confirmed the users', () => {
  const { world, stale, others, connect, startReading } = worldWithStaleNode();
  for (const machine of others) world.cluster.crash(machine, 'kill');
  startReading(stale);
  connect().untilClosed();
  startReading(others[0]);
  expect(connect().ask('AUTH old old', 'AUTH new new', 'GET k')).toEqual([
    expect.stringMatching(/^WRONGPASS/),
    'OK',
    expect.stringMatching(/^LOADING/),
  ]);
});

test("a removed user's commands that wait in a node that started alone don't run when the others return", () => {
  const { world, stale, others, connect } = worldWithStaleNode();
  for (const machine of others) world.cluster.crash(machine, 'kill');
  world.cluster.start(stale);
  world.run(2000);
  const client = connect();
  expect(client.ask('AUTH old old')).toEqual(['OK']);
  client.send('SET k after');
  for (const machine of others) world.cluster.start(machine);
  client.untilClosed();
  world.run(5000);
  expect([client.replies, askRedis(world, stale, ['GET', 'k'])]).toEqual([[], 'before']);
});
