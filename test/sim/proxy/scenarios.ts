/** Scenarios in which the proxy has to restore what a move loses, or close the connection (docs/design/sessions.md#the-proxy). */
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';

import { must } from '../../../src/foundation/base/index.js';
import { startSimProxy } from '../world/proxy.js';
import { MemoryWorld } from '../worlds/memory-world.js';
import { BALANCER, ProxyWorld, ScriptedClient } from '../worlds/proxy-world.js';

/** A script that increments its key. Each `id` gives another digest. */
function script(id: number): { text: string; digest: string } {
  const text = `return\tredis.call('incr',KEYS[1])--${id}`;
  return { text, digest: createHash('sha1').update(text).digest('hex') };
}

const [FIRST, SECOND, THIRD] = [script(1), script(2), script(3)];

function expectNoScript(client: ScriptedClient, digest: string): void {
  assert.match(client.ask(`EVALSHA ${digest} 1 n`).join(), /^NOSCRIPT/);
}

export const PROXY_SCENARIOS = {
  /** The scripts come from EVAL, from a closed connection of another user, and from an EVAL whose reply is lost. */
  scriptsSurviveRestart(seed: number): void {
    const world = new ProxyWorld({}, seed);
    const [client, admin, queued] = [world.connect(), world.connect(), world.connect()];
    const login = 'AUTH app a-long-password';
    admin.ask('ACL SETUSER app on >a-long-password ~* +@all -script', `SCRIPT LOAD ${SECOND.text}`, 'QUIT');
    client.ask(login, `EVAL ${FIRST.text} 1 a`, 'MULTI', 'INCR b', `EVALSHA ${FIRST.digest} 1 a`);
    queued.ask(login, 'INCR c');
    world.loseReplies(client, ['EXEC']);
    world.loseReplies(queued, [`EVAL ${THIRD.text} 1 c`]);
    queued.send('MULTI', `EVALSHA ${THIRD.digest} 1 c`, `EVALSHA ${FIRST.digest} 1 c`);
    world.restartAll();
    assert.deepEqual(world.connect().ask(`EVALSHA ${SECOND.digest} 1 d`), ['1']);
    assert.deepEqual(client.take(1), ['[1 2]']);
    queued.send('EXEC');
    assert.deepEqual(queued.take(5), ['2', 'OK', 'QUEUED', 'QUEUED', '[3 4]']);
  },

  /** The connection has got a node's last free place, so the scripts can't be loaded there. */
  scriptsAvoidFullNode(seed: number): void {
    const world = new ProxyWorld({}, seed);
    const client = world.connect();
    client.ask(`EVAL ${FIRST.text} 1 n`);
    world.run(2000);
    world.full = {};
    world.links.at(-1)?.stream.destroy();
    client.send(`EVALSHA ${FIRST.digest} 1 n`);
    world.run(1000);
    assert.deepEqual([client.replies, world.full.address === undefined], [['2'], false]);
  },

  /** The nodes share only their latest scripts with a node that connects. */
  scriptsSurviveRollingRestart(seed: number): void {
    const world = new ProxyWorld({}, seed);
    const client = world.connect();
    client.ask(`SCRIPT LOAD ${FIRST.text}`);
    for (let i = 0; i < 8; i++) world.ask(['SCRIPT', 'LOAD', `--${i}`.padEnd(128 * 1024, '.')]);
    for (const machine of world.cluster.machines) {
      world.cluster.crash(machine, 'kill');
      world.run(500);
      world.cluster.start(machine);
      world.until('ready', 30_000, () => (world.cluster.ready ? null : 'not ready'));
    }
    assert.deepEqual(client.ask('MULTI', `EVALSHA ${FIRST.digest} 1 n`, 'EXEC').at(-1), '[1]');
  },

  /** The proxy never sees the text. That closes a connection only once the nodes have really lost the script. */
  unknownScriptIsLost(seed: number): void {
    const world = new ProxyWorld({}, seed);
    const [client, idle, other] = [world.connect(), world.connect(), world.connect()];
    world.ask(['SCRIPT', 'LOAD', FIRST.text]);
    idle.ask(`SCRIPT EXISTS ${FIRST.digest}`);
    other.ask('INCR other');
    client.ask('EVAL no-lua 0');
    world.loseReplies(client, [`EVALSHA ${SECOND.digest} 0`]);
    world.failOver();
    assert.match(client.take(1).join(), /^NOSCRIPT/);
    client.ask('MULTI', 'INCR m', `EVALSHA ${FIRST.digest} 1 n`);
    assert.ok(!idle.isClosed);
    world.restartAll();
    client.send('EXEC');
    world.run(3000);
    assert.deepEqual([client.isClosed, idle.isClosed], [true, true]);
    assert.deepEqual([client.replies, other.ask('GET m')], [[], ['nil']]);
    expectNoScript(world.connect(), FIRST.digest);
  },

  flushedScriptsStayFlushed(seed: number): void {
    const world = new ProxyWorld({}, seed);
    const client = world.connect();
    client.ask(`EVAL ${FIRST.text} 1 n`);
    world.run(100);
    world.ask(['SCRIPT', 'FLUSH']);
    world.failOver();
    expectNoScript(client, FIRST.digest);
    client.ask(`SCRIPT LOAD ${SECOND.text}`, 'SCRIPT FLUSH', `EVAL ${THIRD.text} 1 n`);
    world.restartAll();
    expectNoScript(client, SECOND.digest);
    assert.deepEqual(client.ask(`EVALSHA ${THIRD.digest} 1 n`), ['3']);
  },

  /** A user who may only run vetted scripts doesn't get another one loaded. */
  deniedScriptIsNotLoaded(seed: number): void {
    const world = new ProxyWorld({}, seed);
    const [client, admin] = [world.connect(), world.connect()];
    admin.ask('ACL SETUSER app on >a-long-password ~* +evalsha', `SCRIPT LOAD ${SECOND.text}`);
    client.ask('AUTH app a-long-password');
    world.loseReplies(client, [`EVAL ${FIRST.text} 1 n`]);
    world.failOver();
    assert.match(client.take(1).join(), /^NOPERM/);
    expectNoScript(client, FIRST.digest);
  },

  /** The script's last user can't log in anymore, but another user relies on the script too. */
  scriptOutlivesLogin(seed: number): void {
    const world = new ProxyWorld({}, seed);
    const [client, former] = [world.connect(), world.connect()];
    client.ask('ACL SETUSER app on >a-long-password ~* +@all', `EVAL ${FIRST.text} 1 n`);
    former.ask('AUTH app a-long-password', `EVALSHA ${FIRST.digest} 1 n`, 'QUIT');
    client.ask('ACL DELUSER app');
    world.failOver();
    assert.deepEqual(client.ask('INCR n'), ['3']);
    world.restartAll();
    client.send('MULTI', 'INCR m', `EVALSHA ${FIRST.digest} 1 n`, 'EXEC');
    world.run(3000);
    assert.deepEqual([client.isClosed, world.connect().ask('GET m')], [true, ['nil']]);
  },

  /** The first connections use the given address, which the nodes don't advertise. */
  staysOnUnlistedAddress(seed: number): void {
    const world = new ProxyWorld({ seeds: [BALANCER] }, seed);
    const [client, worker] = [world.connect(), world.connect()];
    worker.send('BLPOP jobs 0');
    world.stepUntil('a link', 1000, () => world.links.length > 0);
    client.ask('CLIENT PAUSE 4000 WRITE', 'INCR n');
    assert.equal(world.metric('reconnects_total'), 0);
    world.cluster.pause(world.machineAt(world.links[0]));
    world.run(3000);
    world.connect().ask('RPUSH jobs job');
    assert.deepEqual(worker.take(1), ['[jobs job]']);
  },

  /** With two of three shards down, no node is healthy. */
  mostShardsAreDown(seed: number): void {
    const world = new ProxyWorld({}, seed, undefined, { shards: 3, replicas: 1 });
    const idle = world.connect();
    idle.ask('PING', 'PING');
    world.run(1000);
    const alive = [1, 2, 3].find((id) => world.leaderOf(id) !== world.usedMachine);
    const machine = world.leaderOf(must(alive, 'a shard on another node'));
    const command = `INCR ${' bca'[alive as number]}`;
    for (const other of world.cluster.machines) if (other !== machine) world.cluster.pause(other);
    world.run(5000);
    const clients = [idle, ...Array.from({ length: 8 }, () => world.connect())];
    for (const client of clients) client.send(command);
    world.run(1000);
    assert.equal(clients.flatMap(({ replies }) => replies.filter(Number)).length, clients.length);
  },

  /** Two of five nodes are left, and either may notice first. Moving helps only if the other three can be reached. */
  outageIsNoticedUnevenly(seed: number): void {
    const world = new ProxyWorld({}, seed, undefined, { nodes: 5, shards: 5, replicas: 1 });
    world.connect().ask('PING', 'PING');
    const farNodes = () => world.cluster.machines.filter((machine) => machine !== world.usedMachine).slice(1);
    for (let outage = 0; outage < 4; outage++) {
      const [lost, reconnects] = [farNodes(), world.metric('reconnects_total')];
      for (const machine of lost) world.cluster.pause(machine);
      world.run(5000);
      assert.equal(world.metric('reconnects_total'), reconnects);
      for (const machine of lost) world.cluster.resume(machine);
      world.run(5130);
    }
    const far = farNodes();
    for (const near of world.cluster.machines.filter((machine) => !far.includes(machine)))
      for (const { nodeId } of far) world.network.cut(near.nodeId, nodeId);
    world.run(6000);
    assert.ok(far.includes(world.usedMachine));
  },

  /** The nodes' logs have sessions from faster clocks, and the write is waiting when the first node starts. */
  restartWithEarlierClocks(seed: number): void {
    const world = new ProxyWorld({}, seed, undefined, { shards: 1 });
    const { machines } = world.cluster;
    for (let offsetMs = 3_600_000; offsetMs < 4_300_000; offsetMs += 30_000) {
      for (const { clock } of machines) clock.wallOffsetMs = offsetMs;
      world.run(100);
      world.ask(['GETDEL', 'k']);
    }
    const client = world.connect();
    client.ask('PING');
    for (const machine of machines) {
      world.cluster.crash(machine, 'kill');
      machine.clock.wallOffsetMs = 0;
    }
    client.send('INCR n');
    for (const machine of machines) {
      world.cluster.start(machine);
      world.run(2000);
    }
    assert.deepEqual(client.take(1), ['1']);
  },

  /** Even an idle connection is closed, so that its application sets up its functions and settings again. */
  clusterRestartsEmpty(seed: number): void {
    const world = MemoryWorld.start(1, seed);
    const { address } = startSimProxy(world, { seeds: world.cluster.addresses });
    const client = new ScriptedClient(world, address);
    client.ask('CONFIG SET notify-keyspace-events KEA');
    world.renew(world.three[0]);
    world.untilWhole();
    world.run(1000);
    assert.ok(!client.isClosed);
    for (const machine of world.three) world.renew(machine);
    world.untilWhole();
    world.run(3000);
    assert.ok(client.isClosed, 'the connection has moved to another cluster');
    assert.deepEqual(new ScriptedClient(world, address).ask('INCR n'), ['1']);
  },

  /** The keys b, c and a are in shards 1, 2 and 3, and each shard has one replica. */
  moveWithoutQuorum(seed: number): void {
    const world = new ProxyWorld({}, seed, undefined, { shards: 3, replicas: 1 });
    const [client, idle, worker] = [world.connect(), world.connect(), world.connect()];
    for (const each of [client, idle, worker]) each.ask('PING');
    const victim = [1, 2, 3].find(
      (id) => ![world.usedMachine, world.leaderOf(0)].includes(world.leaderOf(id)),
    );
    const key = victim === 1 ? 'c' : 'b';
    for (const each of [client, idle]) each.ask(`INCR ${key}`);
    worker.send(`BLPOP {${key}}jobs 0`);
    world.cluster.crash(world.leaderOf(must(victim, 'a shard on another node')), 'kill');
    world.run(3000);
    world.loseReplies(client, [`INCR ${key}`, `INCR ${key}`], 4);
    world.replyBytesLeft = Infinity;
    for (const { stream } of world.links) stream.destroy();
    world.run(100);
    idle.send(`INCR ${key}`);
    world.run(500);
    assert.deepEqual(idle.replies, ['5']);
    world.run(8000);
    assert.ok(!client.isClosed, 'an election may take this long');
    world.run(2500);
    assert.deepEqual(
      [client.isClosed, client.replies, worker.isClosed, worker.replies],
      [true, ['3'], true, []],
    );
    assert.deepEqual(world.connect().ask(`INCR ${key}`), ['6']);
  },

  /** A closed subscriber makes the proxy hold pops, for as long as another command is stalled. */
  heldPopKeepsDeadline(seed: number): void {
    const world = new ProxyWorld({ timeoutMs: 15_000 }, seed);
    const [popper, writer, subscriber] = [world.connect(), world.connect(), world.connect()];
    for (const each of [popper, writer]) each.ask('PING');
    subscriber.ask('SUBSCRIBE control');
    const used = world.machineAt(world.links[0]);
    for (const machine of world.cluster.machines) if (machine !== used) world.cluster.crash(machine, 'kill');
    popper.send('LPOP jobs');
    writer.send('INCR n');
    for (const { stream } of world.links.slice(-1)) stream.destroy();
    world.run(19_000);
    assert.ok(popper.isClosed || popper.replies.length > 0, 'the pop is still waiting');
  },

  /** Each new link delivers one reply, and is then lost for a while. */
  faultsInARow(seed: number): void {
    const world = new ProxyWorld({ timeoutMs: 3000 }, seed);
    const client = world.connect();
    client.ask('SET first 1');
    const { greetingBytes } = world;
    world.loseReplies(client, Array<string>(20).fill('SET k v'));
    for (let i = 0; i < 5; i++) {
      world.replyBytesLeft = 0;
      world.links.at(-1)?.stream.destroy();
      world.run(1000);
      world.links.at(-1)?.stream.destroy();
      const replies = client.replies.length;
      world.replyBytesLeft = greetingBytes + 5;
      world.until('a reply', 5000, () =>
        client.isClosed || client.replies.length > replies ? null : 'none',
      );
    }
    assert.ok(client.isClosed && client.replies.length > 0, `open after ${client.replies.length} replies`);
  },

  /**
   * The connection's node loses its leadership while its disk is stalled. It looks its commands up at the new leader, but
   * has no copy of them to resend.
   */
  ownReplicaStalls(seed: number): void {
    const cases = [
      { commands: ['INCR n', 'GET n'], replies: ['1', '1', '2'] },
      { commands: ['MULTI', 'INCR n', 'EXEC'], replies: ['OK', 'QUEUED', '[1]', '2'] },
      { commands: ['LPOP jobs'], replies: ['a', '1'] },
      { commands: ['BLPOP jobs 0'], replies: ['[jobs a]', '1'] },
    ];
    for (const { commands, replies } of cases) {
      const world = new ProxyWorld({}, seed, undefined, { shards: 1 });
      const client = world.connect();
      client.ask('RPUSH jobs a b');
      const machine = world.usedMachine;
      assert.equal(world.leaderOf(1).nodeId, machine.nodeId);
      const direct = world.connect(world.links.at(-1)?.address);
      machine.disk.slowSyncFactor = 1_000_000;
      world.network.isolate(machine.nodeId);
      client.send(...commands);
      world.run(1000);
      world.network.heal();
      world.run(500);
      direct.send('INCR other');
      client.send('INCR n');
      assert.deepEqual(client.take(replies.length), replies);
    }
  },

  /** Only silence shows that a node behind a load balancer has failed. Here the next one falls silent too. */
  silentTwiceBehindBalancer(seed: number): void {
    const world = new ProxyWorld({ seeds: [BALANCER], discovers: false }, seed);
    const client = world.connect();
    client.ask('SET first 1');
    const { greetingBytes } = world;
    world.loseReplies(client, ['INCR n']);
    world.links.at(-1)?.stream.destroy();
    world.replyBytesLeft = greetingBytes;
    world.run(1000);
    world.replyBytesLeft = Infinity;
    assert.deepEqual([world.links.length, client.replies], [2, []]);
    assert.deepEqual(client.take(1), ['1']);
  },
};
