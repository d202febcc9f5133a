/**
 * Resumable connections with a fault at one chosen step (docs/design/sessions.md#resumable-connections). scenarios.test.ts
 * runs them on the unmodified source, and the `resumable` arena runs them on mutants.
 */
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';

import { ByteWriter, must } from '../../../src/foundation/base/index.js';
import { SESSION_LIFETIME_MS } from '../../../src/shard/protocol/index.js';
import { encodeRecovered } from '../../../src/shard/kv/index.js';
import { askRedis } from '../clients/resp-call.js';
import { submitTo } from '../faults/late-commands.js';
import { merging, splitting } from '../slot-migrations/requests.js';
import {
  A,
  B,
  C,
  INCREMENT,
  NEAR_A,
  PARTICIPANT,
  PRIMARY,
  STEPS,
  TransactionWorld,
} from '../transactions/transaction-world.js';
import type { Machine } from '../world/cluster.js';
import { CacheWorld } from '../worlds/cache-world.js';
import type { PlainWorld } from '../worlds/plain-world.js';
import { holdNextCommand, ResumableWorld, SessionClient } from './resumable-world.js';

const INCREMENT_BOTH = INCREMENT.map((words) => words.join(' '));
const MIDDLE_SLOT = 8192;

function connect(world: PlainWorld, via?: Machine): SessionClient {
  return new SessionClient(
    world,
    via ??
      must(
        world.cluster.machines.findLast(({ life }) => life !== null),
        'node',
      ),
  );
}

function ask(world: PlainWorld, command: string): string {
  return connect(world).exchange(command).join();
}

const repeat = (count: number, text: string): string[] => Array.from({ length: count }, () => text);
const codesOf = (replies: string[]): string[] => replies.map((reply) => reply.split(' ')[0] as string);

function restart(world: PlainWorld, ...machines: Machine[]): void {
  for (const machine of machines) world.cluster.start(machine);
  world.until('ready', 30_000, () => (world.cluster.ready ? null : 'not ready'));
}

/** Checks that the command behind the rejected SESSION BEGIN doesn't run. */
function assertRejected(client: SessionClient, token: string, options: string, code: string): void {
  const replies = client.exchange(`SESSION BEGIN TOKEN ${token} ${options}`, 'INCR n');
  assert.deepEqual(
    replies.map((reply) => reply.split(' ')[0]),
    [code],
  );
  assert.ok(client.isClosed);
}

/** The first node dies while the commands run, and the second one while it fences or replays. */
function nodesDie(seed: number): void {
  const world = new ResumableWorld(1, seed);
  for (let delayMs = 0; delayMs < 8; delayMs++) {
    const commands = ['INCR n', 'RPUSH l a b', 'LPOP l', 'LRANGE l 0 -1', 'DEL l'];
    let token = '';
    for (const attempt of [1, 2]) {
      const via = world.nodes[delayMs % 2] as Machine;
      const client = connect(world, via);
      if (attempt === 1) ({ token } = client.begin());
      else client.send(`SESSION BEGIN TOKEN ${token} ATTEMPT 2`);
      client.send(...commands);
      world.run(attempt * delayMs);
      world.cluster.crash(via, 'power');
      restart(world, via);
    }
    assert.deepEqual(
      connect(world)
        .resume(token, 3)
        .run(...commands),
      [`${delayMs + 1}`, '2', 'a', '[b]', '1'],
    );
  }
}

/** The pipeline's commands are lost before they run, or after. */
function leaderDies(seed: number): void {
  const world = new ResumableWorld(3, seed);
  const commands = [`INCR ${A}`, `GET ${A}`, `INCR ${A}`, `MGET ${A} ${C}`];
  for (let round = 0; round < 6; round++) {
    const [leader, via] = world.nodes;
    const client = connect(world, via).begin();
    client.send(...commands);
    world.run(round);
    if (round % 2 === 0) world.cluster.pause(leader);
    else world.cluster.crash(leader, 'kill');
    const [first, second] = [2 * round + 1, 2 * round + 2];
    assert.deepEqual(client.take(4), [`${first}`, `${first}`, `${second}`, `[${second} nil]`]);
    assert.ok(!client.isClosed);
    if (round % 2 === 0) world.cluster.resume(leader);
    else restart(world, leader);
    world.run(1000);
  }
}

/** Most shards lose their majority, so that every node reports a problem. */
function shardsLoseQuorum(seed: number): void {
  const world = new TransactionWorld(seed, 5);
  const lost = world.separate().primaryOnly;
  const via = world.leaderOf(PARTICIPANT);
  const client = connect(world, via).begin();
  client.run(`INCR ${C}`);
  for (const machine of lost) world.cluster.crash(machine, 'kill');
  world.run(5000);
  const commands = [
    `GET ${C}`,
    `INCR ${A}`,
    `INCR ${C}`,
    `GET ${C}`,
    `INCR ${A}`,
    `GET ${A}`,
    `MSET ${A} 0 ${C} 0`,
    `GET ${NEAR_A}`,
  ];
  const direct = codesOf(connect(world, via).exchange(...commands));
  assert.equal(direct.join(' '), 'CLUSTERDOWN 1 CLUSTERDOWN CLUSTERDOWN 2 2 TRYAGAIN nil');
  assert.deepEqual(
    codesOf(client.run(...commands)),
    direct.map((code) => code.replace(/\d/, (digit) => `${Number(digit) + 2}`)),
  );
  assertRejected(connect(world, via), client.token, 'ATTEMPT 2 RECEIVED 9', 'TRYAGAIN');
  const next = connect(world, via).begin();
  assert.deepEqual(next.run(`INCR ${A}`), ['5']);
  world.restart(...lost);
  assert.deepEqual(next.run(`INCR ${C}`), ['2']);
}

function nodeIsCutOff(seed: number): void {
  const world = new ResumableWorld(1, seed);
  for (const at of [1, 0] as const) {
    const via = world.nodes[at];
    const client = connect(world, via).begin();
    world.network.isolate(via.nodeId);
    assert.deepEqual(client.exchange('INCR n', 'GET n'), []);
    world.network.heal();
    restart(world);
    assert.deepEqual(connect(world).resume(client.token).run('INCR n'), [`${2 - at}`]);
  }
}

/** A write times out, and reaches its shard after a later one. The client may not have its error when it resumes. */
function unknownWriteArrivesLate(seed: number): void {
  const world = new ResumableWorld(1, seed);
  const client = connect(world, world.nodes[1]).begin();
  const release = holdNextCommand(world, 1);
  const commands = ['SET k old', 'SET k new'];
  assert.match(client.run('SET k old').join(), /^OUTCOMEUNKNOWN/);
  assert.deepEqual(client.run('SET k new'), ['OK']);
  release();
  assert.equal(ask(world, 'GET k'), 'new');
  assert.deepEqual(
    codesOf(
      connect(world)
        .resume(client.token)
        .run(...commands, 'GET k'),
    ),
    ['TRYAGAIN', 'OK', 'new'],
  );
}

function unknownPop(seed: number): void {
  const world = new ResumableWorld(1, seed);
  ask(world, 'RPUSH q a b c');
  const popWithoutReply = (): SessionClient => {
    const client = connect(world, world.nodes[1]).begin();
    const release = holdNextCommand(world, 1);
    client.send('LPOP q');
    world.run(200);
    release();
    assert.match(client.take(1).join(), /^OUTCOMEUNKNOWN/);
    return client;
  };
  const { token } = popWithoutReply();
  world.run(1000);
  assert.deepEqual(connect(world).resume(token).run('LPOP q'), ['a']);
  const client = popWithoutReply();
  client.send('SESSION ACK 1');
  assert.deepEqual(client.run('LPOP q', 'LRANGE q 0 -1'), ['b', '[c]']);
}

function coordinatorDies(seed: number): void {
  const world = new TransactionWorld(seed, 3, 5000);
  for (const [at, step] of STEPS.entries()) {
    const via = world.bystander;
    const client = connect(world, via).begin();
    client.send(...INCREMENT_BOTH);
    world.stepUntil('prepared', 1000, () => world.isLocked);
    if (step !== 'prepared')
      world.stepUntil('decided', 1000, () => world.checkers.owners.of(PRIMARY)?.commitRecords === 1);
    if (step === 'finished') world.stepUntil('finished', 1000, () => !world.isLocked);
    world.cluster.crash(via, 'kill');
    assert.equal(
      connect(world)
        .resume(client.token)
        .run(...INCREMENT_BOTH)
        .at(-1),
      `[${at + 1} ${at + 1}]`,
    );
    assert.deepEqual(world.counts(), [at + 1, at + 1]);
    world.untilFinished();
    world.restart(via);
  }
}

/** The old node gets its commands only after the session was resumed. */
function oldNodeContinues(seed: number): void {
  const world = new TransactionWorld(seed);
  for (const commands of [[`INCR ${A}`], INCREMENT_BOTH, [`MSET ${A} 1 ${C} 1`]]) {
    const old = connect(world, world.bystander).begin();
    connect(world).resume(old.token);
    old.exchange(...commands);
    assert.deepEqual(world.counts(), [0, 0]);
    assert.ok(old.isClosed);
  }
}

function oldNodeFollowsKeys(seed: number): void {
  const world = new ResumableWorld(1, seed);
  const clients = Array.from({ length: 5 }, () => connect(world).begin());
  const resume = (at: number): void =>
    connect(world).send(`SESSION BEGIN TOKEN ${clients[at]?.token} ATTEMPT 2`);
  world.fill('key:', 300);
  resume(4);
  world.run(100);
  const plan = world.beginSlotMigration(splitting(1, MIDDLE_SLOT));
  for (const [at, step] of (['copying', 'sealed', 'prepared', 'committed'] as const).entries()) {
    world.stepTo(step);
    resume(at);
  }
  world.finish(plan);
  world.run(1000);
  for (const old of clients) assert.deepEqual(old.exchange(`INCR ${C}`), []);
  assert.equal(ask(world, `GET ${C}`), 'nil');
}

function storedRepliesStayBehind(seed: number): void {
  const world = new ResumableWorld(1, seed);
  world.set('internal.retireAfterMs', '0');
  const client = connect(world).begin();
  client.run(`INCR ${C}`);
  const target = world.split(1, MIDDLE_SLOT);
  client.run(`INCR ${C}`);
  world.beginSlotMigration(merging(1, target));
  world.run(20_000);
  const resumed = connect(world).resume(client.token);
  assert.deepEqual(resumed.run(`INCR ${C}`, `INCR ${C}`, `INCR ${C}`), ['1', '2', '3']);
  resumed.send('SESSION ACK 3');
  world.until('retired', 60_000, () => (world.cluster.shardIds.includes(target) ? 'it is there' : null));
}

function abandonedRepliesExpire(seed: number): void {
  const world = new ResumableWorld(1, seed);
  world.set('internal.retireAfterMs', '0');
  const target = world.split(1, MIDDLE_SLOT);
  const client = connect(world).begin();
  client.run(`INCR ${C}`);
  world.beginSlotMigration(merging(1, target));
  world.run(20_000);
  assert.ok(world.cluster.shardIds.includes(target));
  world.until('retired', 600_000, () => (world.cluster.shardIds.includes(target) ? 'it is there' : null));
  world.run(3000);
  assertRejected(connect(world), client.token, 'ATTEMPT 2', 'OUTCOMEUNKNOWN');
}

function writeWaitsForRead(seed: number): void {
  const world = new ResumableWorld(3, seed);
  ask(world, `SET ${A} x`);
  for (const read of [`GET ${A}`, `MGET ${A} ${C}`, 'KEYS *', 'DBSIZE', `WATCH ${A}`]) {
    const client = connect(world).begin();
    const replies = client.exchange(read, `DEL ${A}`);
    // In the reply to WATCH, the time follows the database, the version and the kind of the key.
    const timeless = (reply: string): string => (read.startsWith('WATCH') ? reply.slice(0, 10) : reply);
    assert.deepEqual(connect(world).resume(client.token).exchange(read).map(timeless), replies.map(timeless));
  }
}

/** A lock outlasts the wait of the first command, and the leader then lets the second one through. */
function rejectedInFlight(seed: number): void {
  const world = new TransactionWorld(seed, 5, 5000);
  const lost = world.separate().primaryOnly;
  world.sendUntil(lost[0] as Machine, INCREMENT, 'decided');
  for (const machine of lost) world.cluster.crash(machine, 'kill');
  world.run(3000);
  const client = connect(world, world.leaderOf(PARTICIPANT)).begin();
  const commands = [`INCR ${A}`, `INCR ${NEAR_A}`];
  assert.deepEqual(codesOf(client.exchange(...commands)), ['TRYAGAIN', '1']);
  world.restart(...lost);
  world.untilFinished();
  assert.deepEqual(
    codesOf(
      connect(world)
        .resume(client.token)
        .run(...commands),
    ),
    ['TRYAGAIN', '1'],
  );
}

function failedWithoutStoredReply(seed: number): void {
  const world = new ResumableWorld(1, seed);
  const client = connect(world).begin();
  world.set('readOnly', 'maintenance');
  world.run(2000);
  assert.match(client.run('SET k old').join(), /^READONLY/);
  world.set('readOnly', 'off');
  world.run(2000);
  assert.deepEqual(client.exchange('SET k new'), ['OK']);
  assert.match(
    connect(world).resume(client.token).run('SET k old', 'SET k new', 'GET k').join(),
    /^TRYAGAIN .*,OK,new$/,
  );
}

function abortedAcrossShards(seed: number): void {
  const world = new ResumableWorld(3, seed);
  ask(world, `SET ${A} x`);
  const script = `EVAL return(redis.call('incr',KEYS[1])) 2 ${A} ${C}`;
  const aborted = [
    [`MSETNX ${A} 1 ${C} 1`],
    [`RENAME ${C} ${A}`],
    [`LMOVE ${A} ${C} LEFT LEFT`],
    [script],
    INCREMENT_BOTH,
    ['MULTI', script, `RENAME ${A} ${C}`, 'EXEC'],
  ];
  for (const request of aborted) {
    const client = connect(world).begin();
    client.run(`WATCH ${B}`);
    ask(world, `INCR ${B}`);
    client.send('SESSION ACK 1');
    const commands = [...request, `INCR ${NEAR_A}`];
    const replies = client.exchange(...commands);
    assert.deepEqual(
      connect(world)
        .resume(client.token, 2, 'RECEIVED 1')
        .run(...commands),
      replies,
    );
  }
}

function ended(seed: number): void {
  const world = new ResumableWorld(1, seed);
  ask(world, `RPUSH ${C} a b c d e`);
  const client = connect(world).begin();
  client.run(`LPOP ${C}`, `LPOP ${C} 2`, `BLPOP ${C} 0`);
  world.split(1, MIDDLE_SLOT);
  for (let left = 2; left > 0; left--) {
    assert.equal(ask(world, `SESSION END ${client.token} 1`), 'OK');
    world.run(3000);
    assert.equal(ask(world, `LRANGE ${C} 0 -1`), '[b c d e]');
  }
  assert.deepEqual(client.run(`LPOP ${C}`), []);
  assertRejected(connect(world), client.token, 'ATTEMPT 9', 'OUTCOMEUNKNOWN');
}

function redelivered(seed: number): void {
  const world = new ResumableWorld(1, seed);
  world.set('rule:q*', 'redeliver=true');
  world.run(2000);
  ask(world, 'RPUSH q a b c');
  const [silent, idle, blocked] = [connect(world).begin(), connect(world).begin(), connect(world).begin()];
  for (const client of [silent, idle, blocked]) client.run('LPOP q');
  idle.send('SESSION ACK 1');
  blocked.send('BLPOP other 0', 'SESSION ACK 1');
  world.run(30_000);
  assert.equal(ask(world, 'LRANGE q 0 -1'), '[]');
  world.run(40_000);
  assert.equal(ask(world, 'LRANGE q 0 -1'), '[a]');
  assert.match(connect(world).resume(silent.token).run('LPOP q').join(), /^TRYAGAIN/);
}

function blockedGoFirst(seed: number): void {
  const world = new ResumableWorld(3, seed);
  for (const push of [[`RPUSH ${C} x`], ['MULTI', `INCR ${A}`, `RPUSH ${C} x`, 'EXEC']]) {
    const old = connect(world).begin();
    old.send(`BLPOP ${C} 0`);
    world.run(200);
    const worker = connect(world).resume(old.token);
    worker.send(`BLPOP ${C} 0`);
    world.run(200);
    // The old node's waiter is woken first, and takes nothing.
    ask(world, `RPUSH ${C} y`);
    assert.deepEqual(worker.take(1), [`[${C} y]`]);
    worker.send('SESSION ACK 1', `BLPOP ${C} 0`);
    world.run(200);
    assert.equal(
      connect(world)
        .begin()
        .run(...push, `LPOP ${C}`)
        .at(-1),
      'nil',
    );
    assert.deepEqual([worker.take(1), old.replies], [[`[${C} x]`], []]);
  }
}

/** Tokens have no secret, so a test needn't wait for one to age. */
function tokenOfAge({ cluster, checkers }: PlainWorld, ageMs: number): string {
  const fields = ['0123456789abcdef', Math.floor(cluster.usualWallMs()) - ageMs];
  const hash = createHash('sha256').update(
    JSON.stringify([checkers.truth.state?.clusterId, 'default', ...fields]),
  );
  return [...fields, hash.digest('hex').slice(0, 16)].join('-');
}

function renewed(seed: number): void {
  const world = new ResumableWorld(1, seed);
  const aged = (): SessionClient => connect(world).resume(tokenOfAge(world, SESSION_LIFETIME_MS / 2 - 3000));
  const [client, blocked] = [aged(), aged()];
  assert.deepEqual(client.exchange('INCR n'), ['1']);
  blocked.send('BLPOP q 0');
  world.run(6000);
  assert.equal(blocked.pushes.length, 1);
  // The client never gets the new token, so nothing may have run under it.
  assert.deepEqual(client.exchange('INCR n'), []);
  const resumed = connect(world).resume(client.token, 3);
  assert.deepEqual(resumed.run('INCR n', 'INCR n'), ['1', '2']);
  assert.notEqual(resumed.token, client.token);
  assert.deepEqual(connect(world).resume(resumed.token, 2, 'RECEIVED 1').run('INCR n'), ['2']);
}

function stepClocks(world: PlainWorld, byMs: number): void {
  for (const { clock } of world.cluster.machines) clock.wallOffsetMs += byMs;
  world.run(300);
}

/** Makes the sessions expire in the key's shard, without simulating ten minutes. */
function ageSessions(world: PlainWorld, key: string): void {
  for (let ms = 0; ms <= SESSION_LIFETIME_MS; ms += 30_000) {
    stepClocks(world, 30_000);
    ask(world, `DEL ${key}`);
  }
}

/** Only the shard of `A` sees the fast clocks, and some nodes have no replica of it. */
function clocksStep(seed: number): void {
  const world = new CacheWorld({ shards: 2, seed, nodes: 5 });
  const early = connect(world).begin();
  early.run(`INCR ${A}`);
  stepClocks(world, 3_600_000);
  ask(world, `INCR ${A}`);
  assert.deepEqual(connect(world).resume(early.token).run(`INCR ${A}`), ['1']);
  connect(world).begin().run(`INCR ${A}`);
  ageSessions(world, A);
  for (const machine of world.cluster.machines) {
    world.cluster.crash(machine, 'kill');
    machine.clock.wallOffsetMs = 0;
  }
  restart(world, ...world.cluster.machines);
  world.run(1000);
  for (const [i, via] of world.cluster.machines.entries()) {
    const client = connect(world, via).begin();
    assert.deepEqual(client.run(`INCR ${C}`), [`${i + 1}`]);
    assert.deepEqual(connect(world).resume(client.token).run(`INCR ${C}`, `SET ${A} 1`), [`${i + 1}`, 'OK']);
    assert.equal(connect(world, via).exchange(`GETDEL ${A}`).join(), '1');
  }
}

/** A node without replicas exchanges no Raft messages, and starts with a clock that is below the shard's floor. */
function slowNodeWithoutReplicas(seed: number): void {
  const world = new CacheWorld({ shards: 1, seed, nodes: 9 });
  const { cluster } = world;
  world.set('rebalance', 'manual');
  world.settle(({ shards }) => shards[0]?.replicas.length === 5);
  const used = [0, 1].flatMap((group) => world.shard(group).replicas.map(({ node }) => node));
  const slow = must(
    cluster.machines.find(({ nodeId }) => !used.includes(nodeId)),
    'unused node',
  );
  cluster.crash(slow, 'kill');
  slow.clock.wallOffsetMs = -3_600_000;
  const w = new ByteWriter();
  encodeRecovered(w, Math.floor(cluster.usualWallMs()) - 2 * SESSION_LIFETIME_MS);
  submitTo(world, 1, w.view());
  restart(world, slow);
  world.run(1000);
  assert.deepEqual(connect(world, slow).exchange('INCR n'), ['1']);
  assert.deepEqual(connect(world, slow).begin().run('INCR n'), ['2']);
}

/** The shard has room for four sessions of a user, and remembers two closed ones. */
function closed(seed: number): void {
  for (const isEnded of [false, true]) closeMany(seed, isEnded);
}

function closeMany(seed: number, isEnded: boolean): void {
  const world = new ResumableWorld(1, seed, { sessionsMax: 8 });
  const [leader, paused] = world.nodes;
  const old = connect(world, paused).begin();
  world.cluster.pause(paused);
  old.send('INCR late');
  const moved = connect(world, leader).resume(old.token);
  assert.deepEqual(moved.run('INCR late'), ['1']);
  moved.send('SESSION RELEASE');
  for (let i = 1; i <= 6; i++) {
    world.run(150);
    const client = connect(world, leader).begin();
    assert.deepEqual(client.run('INCR n'), [`${i}`]);
    if (!isEnded) client.send('SESSION RELEASE');
    else assert.deepEqual(connect(world, leader).exchange(`SESSION END ${client.token} 1`), ['OK']);
  }
  world.cluster.resume(paused);
  world.run(3000);
  assert.equal(ask(world, 'GET late'), '1');
}

function expired(seed: number): void {
  const world = new ResumableWorld(1, seed, { sessionsMax: 2 });
  const client = connect(world).begin();
  client.run('INCR m');
  ageSessions(world, 'k');
  assertRejected(connect(world), client.token, 'ATTEMPT 2', 'OUTCOMEUNKNOWN');
  // The expired session no longer counts toward the limit.
  assert.deepEqual(connect(world).begin().run('INCR n'), ['1']);
}

/** A write is lost, and its key then moves to the shard in which a later write has run. */
function keyIsPlaced(seed: number): void {
  const world = new ResumableWorld(3, seed);
  const [leader, ...others] = world.nodes;
  const via = world.leaderOf(PRIMARY) === leader ? others[0] : world.leaderOf(PRIMARY);
  const client = connect(world, via).begin();
  const commands = ['CLIENT NO-ORDER ON', `INCR ${A}`, `INCR ${C}`];
  world.network.cut(via.nodeId, leader.nodeId);
  client.send(...commands);
  world.run(30);
  world.cluster.crash(via, 'kill');
  world.network.heal();
  restart(world, via);
  assert.equal(ask(world, `MGET ${A} ${C}`), '[nil 1]');
  let isPlaced = false;
  const request = { action: 'add', prefix: A, shard: PRIMARY, noWait: true } as const;
  world.cluster.call(world.leaderOf(0), 'place', request, (failure) => (isPlaced = failure === null));
  world.run(5000);
  assert.ok(isPlaced);
  assert.deepEqual(
    connect(world)
      .resume(client.token)
      .run(...commands),
    ['OK', '1', '1'],
  );
}

function recovered(seed: number): void {
  const world = new ResumableWorld(1, seed);
  const client = connect(world).begin();
  client.run('INCR n');
  const worker = connect(world).begin();
  worker.send('BLPOP jobs 0');
  world.run(200);
  const w = new ByteWriter();
  encodeRecovered(w, Math.floor(world.cluster.usualWallMs()));
  submitTo(world, 1, w.view());
  world.run(3000);
  assertRejected(connect(world), client.token, 'ATTEMPT 2', 'OUTCOMEUNKNOWN');
  assert.deepEqual(client.run('INCR n', 'INCR n', 'RPUSH jobs job'), ['2', '3', '1']);
  world.run(200);
  assert.deepEqual(worker.replies, []);
  worker.proceed();
  assert.deepEqual(worker.run('BLPOP jobs 0'), ['[jobs job]']);
}

function users(seed: number): void {
  const world = new ResumableWorld(1, seed, { sessionsMax: 2 });
  for (const user of ['ann', 'eve']) ask(world, `ACL SETUSER ${user} on >pw ~* +@all`);
  world.run(1000);
  const logIn = (user: string): SessionClient => {
    const client = connect(world);
    assert.deepEqual(client.exchange(`AUTH ${user} pw`), ['OK']);
    return client;
  };
  const ann = logIn('ann').begin();
  const { token } = ann;
  ann.run('INCR n');
  assert.match(logIn('ann').begin().run('INCR n').join(), /^TRYAGAIN/);
  assertRejected(logIn('eve'), token, 'ATTEMPT 2', 'NOPERM');
  assert.match(logIn('eve').exchange(`SESSION END ${token} 0`).join(), /^NOPERM/);
  assert.deepEqual(ann.run('INCR n', 'AUTH eve pw', 'INCR n'), ['2', 'OK', '3']);
  assert.notEqual(ann.token, token);
}

function replayed(seed: number): void {
  const world = new ResumableWorld(1, seed);
  const { token } = connect(world).begin();
  const client = connect(world).resume(token);
  client.run('INCR n');
  assertRejected(connect(world), token, 'ATTEMPT 2', 'OUTCOMEUNKNOWN');
  client.send('SESSION ACK 1');
  client.run('INCR n');
  assertRejected(connect(world), token, 'ATTEMPT 3', 'OUTCOMEUNKNOWN');
  assert.equal(ask(world, 'GET n'), '2');
}

function allRestart(seed: number): void {
  const world = new ResumableWorld(1, seed);
  const { token } = connect(world).begin();
  const commands = [`RPUSH l ${'x'.repeat(100)} y`, 'LRANGE l 0 -1', 'LPOP l'];
  const replies = connect(world)
    .resume(token)
    .run(...commands);
  for (let i = 0; i < 110; i++) askRedis(world, world.leaderOf(1), ['INCR', 'n']);
  for (const machine of world.nodes) world.cluster.crash(machine, 'power');
  restart(world, ...world.cluster.machines);
  assertRejected(connect(world), token, 'ATTEMPT 2', 'OUTCOMEUNKNOWN');
  assert.deepEqual(
    connect(world)
      .resume(token, 3)
      .run(...commands),
    replies,
  );
}

const SMALL_LIMITS = { longReplyBytesMax: 4096, replyBytesMax: 32_768, slicedReplyBytesMax: 32_768 };
const VALUE = 'x'.repeat(5000);
const shortened = (replies: string[]): string[] => replies.map((reply) => reply.replaceAll(VALUE, 'x'));

/** The replies exceed the shard's room for stored replies, the connection's buffer, or the size of a result. */
function largeReplies(seed: number): void {
  const world = new ResumableWorld(1, seed, SMALL_LIMITS, 16_384);
  for (let i = 0; i < 20; i++) ask(world, `RPUSH l ${VALUE}`);
  for (const [at, via] of world.nodes.slice(0, 2).entries()) {
    for (let i = 0; i < 20; i++) ask(world, `RPUSH l ${VALUE}`);
    const commands = [
      'INCR n',
      'LRANGE l 0 19',
      ...repeat(20, 'LPOP l'),
      'INCR n',
      ...repeat(20, 'LINDEX l 0'),
    ];
    assert.deepEqual(shortened(connect(world, via).begin().runAcknowledging(commands)), [
      `${2 * at + 1}`,
      `[${repeat(20, 'x').join(' ')}]`,
      ...repeat(20, 'x'),
      `${2 * at + 2}`,
      ...repeat(20, 'x'),
    ]);
  }
}

/** The client acknowledges nothing for longer than the timeout, and then does so behind a command that waits. */
function waitsForRoom(seed: number): void {
  const world = new ResumableWorld(3, seed, SMALL_LIMITS);
  const move = `LMOVE ${A} ${C} LEFT LEFT`;
  for (const [pop, last, reply] of [
    [`LPOP ${A}`, [`RPUSH ${A} y`, `BLPOP ${A} 1`], `1,[${A} y]`],
    [`LPOP ${A}`, ['DBSIZE'], '0'],
    [move, [`DEL ${A} ${C}`], '1'],
  ] as const) {
    for (let i = 0; i < 20; i++) ask(world, `RPUSH ${A} ${VALUE}`);
    const replies = connect(world)
      .begin()
      .runAcknowledging([...repeat(20, pop), ...last], 12_000);
    assert.equal(shortened(replies).join(), `${repeat(20, 'x').join()},${reply}`);
  }
}

function waitsForItsUser(seed: number): void {
  const world = new ResumableWorld(1, seed, { longReplyBytesMax: 4096 });
  ask(world, `RPUSH l ${'x'.repeat(5000)} y`);
  const [stalled, waiting] = [connect(world).begin(), connect(world).begin()];
  stalled.run('LPOP l');
  waiting.send('LPOP l');
  world.run(15_000);
  assert.deepEqual(waiting.replies, []);
  stalled.send('SESSION ACK 1');
  assert.deepEqual(waiting.take(1), ['y']);
}

/** A reply that fills the user's room can't be acknowledged, because it follows a command for a shard that is down. */
function roomBehindLostShard(seed: number): void {
  const world = new ResumableWorld(3, seed, { longReplyBytesMax: 4096 });
  ask(world, `RPUSH ${C} ${'x'.repeat(5000)} y`);
  const [stalled, other] = [connect(world).begin(), connect(world).begin()];
  holdNextCommand(world, world.shardOfKey(A));
  stalled.run('CLIENT NO-ORDER ON');
  stalled.send(`INCR ${A}`, `LPOP ${C}`);
  world.run(500);
  other.send(`LPOP ${C}`);
  world.run(200);
  assert.deepEqual([stalled.replies, other.replies], [[], ['y']]);
}

function longReadIsNotRepeated(seed: number): void {
  const world = new ResumableWorld(1, seed, SMALL_LIMITS);
  for (let i = 0; i < 20; i++) ask(world, `RPUSH l ${VALUE}`);
  const client = connect(world).begin();
  const commands = ['INCR n', 'LRANGE l 0 -1', 'DEL l'];
  assert.deepEqual(shortened(client.run(...commands)), ['1', `[${repeat(20, 'x').join(' ')}]`, '1']);
  assert.deepEqual(
    codesOf(
      connect(world)
        .resume(client.token)
        .run(...commands),
    ),
    ['1', 'TRYAGAIN', '1'],
  );
}

/** A read among writes is routed to one shard, and a split then separates its keys. */
function readIsSeparated(seed: number): void {
  const world = new ResumableWorld(1, seed);
  const client = connect(world).begin();
  const plan = world.beginSlotMigration(splitting(1, MIDDLE_SLOT));
  world.stepTo('sealed');
  const commands = [`INCR ${C}`, `MGET ${A} ${C}`, `INCR ${C}`];
  assert.deepEqual(client.run(...commands), ['1', '[nil 1]', '2']);
  world.finish(plan);
  assert.deepEqual(
    connect(world)
      .resume(client.token)
      .run(...commands),
    ['1', '[nil 1]', '2'],
  );
}

/** Clients send SESSION commands at the wrong time, and resend other commands than they first sent. */
function hostile(seed: number): void {
  const world = new ResumableWorld(3, seed);
  const { prng } = world;
  const script = `EVAL return{1,{redis.call('del',KEYS[1])}} 2 ${A} ${C}`;
  const writes = [
    `SET ${A} 1`,
    `RPUSH ${B} a b`,
    `LPOP ${B}`,
    `MSET ${A} 1 ${C} 2`,
    `GET ${A}`,
    `MGET ${A}`,
    script,
    'XGROUP CREATE s g 0 MKSTREAM',
    'FLUSHDB',
    'SWAPDB 0 1',
  ];
  const others =
    `MULTI,EXEC,DISCARD,RESET,KEYS *,SCAN 0,DBSIZE,RANDOMKEY,WATCH ${A},BLPOP ${B} ${C} 0.01,BLMOVE ${B} ${C} LEFT LEFT 0.01,XREAD BLOCK 5 STREAMS s $,SUBSCRIBE c,PUBLISH c m,SELECT 1,HELLO 3,CLIENT TRACKING ON,CLIENT REPLY SKIP,MONITOR,NOPE,GET,EVAL,MGET,MEMORY USAGE ${A},OBJECT FREQ ${A},OBJECT IDLETIME ${A},SCRIPT LOAD return(1),EVAL_RO return(math.random(99)) 1 ${A}`.split(
      ',',
    );
  const command = (): string => prng.pick(prng.chance(0.7) ? writes : others);
  for (let round = 0; round < 15; round++) {
    const { token } = connect(world).begin();
    const inTransaction = Array.from({ length: 8 }, () => prng.chance(0.3));
    for (let attempt = 2; attempt < 5; attempt++) {
      const client = connect(world, prng.pick(world.cluster.machines));
      client.stream.pause();
      if (prng.chance(0.2)) client.send(command());
      client.send(
        `SESSION BEGIN TOKEN ${token} ATTEMPT ${attempt}${prng.pick(['', ' WATCHES 1', ' SENT 9'])}`,
      );
      for (const isQueued of inTransaction) {
        client.send(...(isQueued ? ['MULTI', command(), command(), 'EXEC'] : [command()]));
        if (prng.chance(0.1))
          client.send(
            `SESSION ${prng.pick(['CONTINUE', 'RELEASE', 'ACK', `ACK ${prng.below(9)}`, 'BEGIN', `END ${token} 0`])}`,
          );
        world.run(prng.pick([0, 0, 40]));
      }
      world.run(prng.below(100));
      if (prng.chance(0.7)) client.stream.destroy();
    }
  }
  assert.equal(world.cluster.failure, null);
  assert.deepEqual(connect(world).begin().run('INCR n'), ['1']);
  assert.equal(connect(world).begin().exchange('SESSION ACK', 'INCR n').length, 1);
}

export const RESUMABLE_SCENARIOS = {
  nodesDie,
  leaderDies,
  shardsLoseQuorum,
  nodeIsCutOff,
  unknownWriteArrivesLate,
  unknownPop,
  coordinatorDies,
  oldNodeContinues,
  oldNodeFollowsKeys,
  storedRepliesStayBehind,
  abandonedRepliesExpire,
  writeWaitsForRead,
  rejectedInFlight,
  failedWithoutStoredReply,
  abortedAcrossShards,
  ended,
  redelivered,
  blockedGoFirst,
  renewed,
  expired,
  clocksStep,
  slowNodeWithoutReplicas,
  closed,
  keyIsPlaced,
  recovered,
  users,
  replayed,
  allRestart,
  largeReplies,
  waitsForRoom,
  roomBehindLostShard,
  waitsForItsUser,
  longReadIsNotRepeated,
  readIsSeparated,
  hostile,
};
