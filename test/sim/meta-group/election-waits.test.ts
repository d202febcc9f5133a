/** An administrator's request waits for an election in every protocol, but not for a lost quorum or past its deadline. */
import { expect, test } from 'vitest';
import { META_GROUP } from '../../../src/foundation/base/index.js';
import type { ControlMethod, ControlMethods } from '../../../src/foundation/ports/index.js';
import type { Machine } from '../world/cluster.js';
import { PlainWorld } from '../worlds/plain-world.js';

type Call = { [M in ControlMethod]: readonly [M, ControlMethods[M]['request']] }[ControlMethod];

const USER = { name: 'ann', rules: ['on'], tokenName: '', lifetimeMs: 0 };
const SET_RULE: Call = ['config', { action: 'set', name: 'rule:jobs*', value: 'redeliver=true' }];
const CALLS: readonly Call[] = [
  SET_RULE,
  ['cluster', { forwarded: false }],
  ['upgrade', { action: 'status' }],
  ['manage', { action: 'rebalance', dryRun: false, forwarded: false }],
  ['place', { action: 'list', prefix: '' }],
  ['users', { action: 'addUser', ...USER }],
  ['transfer', { group: META_GROUP, node: 0, forwarded: false }],
];
const LIBRARY = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";

class ElectionWorld extends PlainWorld {
  constructor(requestTimeoutMs = 5000) {
    super(2, 3, { requestTimeoutMs });
    this.run(1000); // until the meta group's log has its first state
  }

  get running(): Machine[] {
    return this.cluster.machines.filter(({ life }) => life !== null);
  }

  /** Kills both other nodes, and returns them once the first running node knows no leader. */
  killMajority(): Machine[] {
    const killed = this.running.filter((machine) => machine !== this.running[0]);
    for (const machine of killed) this.cluster.crash(machine, 'kill');
    this.until('no leader', 5000, () => (this.look() === null ? null : 'there is a coordinator'));
    return killed;
  }

  /** Returns the meta group's leader, after making sure that it isn't the node that gets the calls. */
  leaderOnOtherNode(): Machine {
    if (this.leaderOf(META_GROUP) === this.running[0])
      this.call(['transfer', { group: META_GROUP, node: 0, forwarded: false }]);
    this.run(500);
    return this.leaderOf(META_GROUP);
  }

  /** Returns 'done' or the failure, and how long the call took. */
  call([method, request]: Call, deadlineMs = 10_000): { outcome: string; tookMs: number } {
    const { client } = this.network.control(this.loop.owner());
    const beganMs = this.loop.now();
    let outcome = '';
    client.call((this.running[0] as Machine).settings.grpc, method, request, deadlineMs, (failure) => {
      outcome = failure === null ? 'done' : `${failure.code}: ${failure.message}`;
    });
    this.stepUntil('answered', 2 * deadlineMs, () => outcome !== '');
    return { outcome, tookMs: this.loop.now() - beganMs };
  }
}

test.for(CALLS)("the call %s waits for the meta group's new leader", (call) => {
  const world = new ElectionWorld();
  world.cluster.crash(world.leaderOf(META_GROUP), 'kill');
  expect(world.call(call).outcome).toBe('done');
});

test.for<Call>([
  ['cluster', { forwarded: false }],
  ['config', { action: 'list', name: '', value: '' }],
  ['upgrade', { action: 'status' }],
  ['place', { action: 'list', prefix: '' }],
  ['users', { action: 'list', ...USER }],
])('the read %s reaches the new leader if the old one hangs', (call) => {
  const world = new ElectionWorld();
  world.cluster.pause(world.leaderOnOtherNode());
  expect(world.call(call).outcome).toBe('done');
});

test.each([
  ['CONFIG', 'SET', 'maxmemory-policy', 'allkeys-lru'],
  ['ACL', 'SETUSER', 'ann', 'on'],
  ['FUNCTION', 'LOAD', LIBRARY],
])("%s %s waits for the meta group's new leader", (...command) => {
  const world = new ElectionWorld();
  world.cluster.crash(world.leaderOf(META_GROUP), 'kill');
  expect(world.ask(command)).toEqual([expect.stringMatching(/"(OK|lib)"/)]);
});

test('a call with a deadline waits beyond limits.requestTimeoutMs', () => {
  const world = new ElectionWorld(300);
  const killed = world.killMajority();
  world.loop.schedule(world.loop.owner(), 1000, () => killed.forEach((each) => world.cluster.start(each)));
  expect(world.call(SET_RULE).outcome).toBe('done');
});

test('a call that finds no leader fails before its deadline, and has no effect later', () => {
  const world = new ElectionWorld();
  const killed = world.killMajority();
  expect(world.call(SET_RULE, 1000).outcome).toMatch(/^SHARD_LEADER_UNKNOWN/);
  for (const machine of killed) world.cluster.start(machine);
  world.run(10_000);
  expect(world.look()).not.toBeNull();
  expect(world.checkers.truth.state?.settings.map(({ name }) => name)).not.toContain('rule:jobs*');
});

test("a call doesn't wait for a lost quorum", () => {
  const world = new ElectionWorld();
  world.killMajority();
  const lost = /^SHARD_LEADER_UNKNOWN: .* quorum/;
  expect(world.call(SET_RULE, 60_000).outcome).toMatch(lost);
  for (const call of CALLS) {
    const { outcome, tookMs } = world.call(call);
    expect(outcome).toMatch(lost);
    expect(tookMs).toBeLessThan(50);
  }
});

test("the call that diagnoses a cluster doesn't wait for an election", () => {
  const world = new ElectionWorld();
  world.cluster.crash(world.leaderOf(META_GROUP), 'kill');
  const { outcome, tookMs } = world.call(['cluster', { forwarded: false, noWait: true }]);
  expect(outcome).not.toBe('done');
  expect(tookMs).toBeLessThan(50);
});

test('CONFIG SET reports an unknown outcome if the leader fails after it has received the change', () => {
  const replies = [1, 2, 3, 4, 5, 6].map((killedAfterMs) => {
    const world = new ElectionWorld();
    const leader = world.leaderOnOtherNode();
    world.loop.schedule(world.loop.owner(), killedAfterMs, () => world.cluster.crash(leader, 'kill'));
    return /OUTCOMEUNKNOWN|OK|ERR/.exec(
      world.ask(['CONFIG', 'SET', 'maxmemory-policy', 'allkeys-lru']).join(),
    )?.[0];
  });
  expect(replies).toContain('OUTCOMEUNKNOWN');
  expect(replies).not.toContain('ERR');
});
