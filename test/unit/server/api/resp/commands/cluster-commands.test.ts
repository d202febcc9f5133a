/**
 * Tests `moved` listeners, which redirect clients as Redis Cluster does, and every CLUSTER reply. This is node 3 of 3.
 * Node 1 leads shards 1 and 4, node 2 leads shard 2, and this node leads shard 3 (fake-directory.ts). The replies were
 * compared with redis-server 7.0.15 with `cluster-enabled yes`.
 */
import { beforeEach, describe, expect, it, test } from 'vitest';
import { clusterNodeId } from '../../../../../../src/server/api/resp/commands/cluster-topology.js';
import {
  Consistency,
  NO_SLOTS,
  slotOfKey,
  type SlotRange,
} from '../../../../../../src/foundation/base/index.js';
import { FakeBuses } from '../fake-bus.js';
import { multibulk, RespHarness, type FakeStream } from '../resp-harness.js';

const SLOT_DOWN = '-CLUSTERDOWN Hash slot not served\r\n';
const LEADS_NOTHING = /^-CLUSTERDOWN this node leads no shard/;
const CROSSSLOT = /^-CROSSSLOT Keys in request don't hash to the same slot\. .*: quorate place .*\r\n$/;
/** First slots of the four shards: 0, 4096, 8192, 12288. */
const SHARD_SLOTS = 4096;

let buses: FakeBuses;
let harness: RespHarness;
let moved: FakeStream;
let forward: FakeStream;

beforeEach(() => {
  buses = new FakeBuses();
  for (const node of [1, 2]) buses.bus(node);
  harness = new RespHarness({}, undefined, buses.bus(3));
  moved = harness.connect(true, 'moved');
  forward = harness.connect(true, 'forward');
});

const slot = (key: string): number => slotOfKey(Buffer.from(key));
/** Returns the first of `prefix:0`, `prefix:1`, … that belongs to the given shard. */
function keyOf(shard: number, prefix = 'key'): string {
  for (let i = 0; ; i++)
    if (Math.floor(slot(`${prefix}:${i}`) / SHARD_SLOTS) + 1 === shard) return `${prefix}:${i}`;
}
const ask = (stream: FakeStream, ...words: string[]): string => harness.ask(stream, multibulk(...words));
const bulk = (text: string): string => `$${Buffer.byteLength(text)}\r\n${text}\r\n`;
const idOf = (node: number): string => clusterNodeId('cluster-a', node);

describe('a moved listener', () => {
  it('serves the keys of shards that this node leads', () => {
    const key = keyOf(3);
    expect(ask(moved, 'SET', key, 'v')).toBe('+OK\r\n');
    expect(ask(moved, 'GET', key)).toBe('$1\r\nv\r\n');
    expect(ask(moved, 'MGET', `{${key}}a`, key)).toBe('*2\r\n$-1\r\n$1\r\nv\r\n');
    expect(ask(moved, 'MSET', `{${key}}a`, '1', `{${key}}b`, '2')).toBe('+OK\r\n');
    expect(ask(moved, 'DEL', `{${key}}a`, `{${key}}b`, key)).toBe(':3\r\n');
  });

  it('redirects commands on other keys, before it checks their other arguments', () => {
    for (const [shard, node] of [
      [1, 1],
      [2, 2],
      [4, 1],
    ] as const) {
      const key = keyOf(shard);
      expect(ask(moved, 'GET', key)).toBe(`-MOVED ${slot(key)} 10.0.0.${node}:7479\r\n`);
      expect(ask(moved, 'SET', key, 'v', 'NO', 'SUCH', 'OPTIONS')).toContain('-MOVED');
    }
    expect(ask(moved, 'SET', keyOf(1))).toBe("-ERR wrong number of arguments for 'set' command\r\n");
    expect(harness.gateway.submitted).toBe(0);
  });

  it('forwards a slot that has just moved, since its new leader might send the client back', () => {
    const { directory } = harness;
    const [first, second, third] = directory.ranges as [SlotRange, SlotRange, SlotRange];
    // Shard 4 is merged into shard 2, and shard 3 takes over shard 2's old range.
    directory.ranges = [first, { firstSlot: third.firstSlot, lastSlot: 16383 }, second, NO_SLOTS];
    directory.routingVersion++;
    expect(ask(moved, 'GET', keyOf(4))).toBe('$-1\r\n');
    expect(ask(moved, 'GET', keyOf(1))).toContain('-MOVED');
    harness.time.advance(1000);
    expect(ask(moved, 'GET', keyOf(4))).toBe(`-MOVED ${slot(keyOf(4))} 10.0.0.2:7479\r\n`);
    expect(ask(moved, 'CLUSTER', 'NODES').match(/connected.*/g)).toEqual([
      'connected 0-4095',
      'connected 8192-16383',
      'connected 4096-8191',
    ]);
    expect(ask(moved, 'CLUSTER', 'INFO')).toContain('cluster_slots_ok:16384');
  });

  it('rejects keys in several slots, whether or not it leads them', () => {
    const [a, b] = [keyOf(3, 'a'), keyOf(3, 'b')];
    expect(slot(a)).not.toBe(slot(b));
    for (const words of [
      ['MGET', a, b],
      ['MSET', a, '1', b, '2'],
      ['DEL', a, a, b],
      ['EXISTS', keyOf(1), keyOf(2)],
    ]) {
      expect(ask(moved, ...words)).toMatch(CROSSSLOT);
    }
    expect(ask(moved, 'MSET', a, b)).toBe('+OK\r\n'); // a value isn't a key
  });

  it('accepts a command whose shard has no known leader, and waits for one', () => {
    const key = keyOf(2);
    harness.directory.leaders.delete(2);
    expect(ask(moved, 'SET', key, 'v')).toBe('+OK\r\n');
    expect(harness.gateway.submitted).toBe(1);
  });

  it('reports a slot as down when its leader has no such listener, or while there is no map', () => {
    const key = keyOf(2);
    harness.directory.setAddresses(2, { respMoved: '' });
    expect(ask(moved, 'GET', key)).toBe(SLOT_DOWN);
    harness.directory.setAddresses(2, { respMoved: '10.0.0.2:0' });
    expect(ask(moved, 'GET', key)).toBe(SLOT_DOWN);
    harness.directory.mapKnown = false;
    expect(ask(moved, 'GET', keyOf(3))).toBe(SLOT_DOWN);
  });

  it('follows a leader change', () => {
    const key = keyOf(2);
    expect(ask(moved, 'SET', key, 'v')).toBe(`-MOVED ${slot(key)} 10.0.0.2:7479\r\n`);
    harness.directory.leaders.set(2, 3);
    expect(ask(moved, 'SET', key, 'v')).toBe('+OK\r\n');
    harness.directory.leaders.set(2, 1);
    expect(ask(moved, 'SET', key, 'v')).toBe(`-MOVED ${slot(key)} 10.0.0.1:7479\r\n`);
  });

  it('writes an IPv6 address as Redis does, without brackets', () => {
    harness.directory.setAddresses(2, { respMoved: '[fe80::2]:7479' });
    const key = keyOf(2);
    expect(ask(moved, 'GET', key)).toBe(`-MOVED ${slot(key)} fe80::2:7479\r\n`);
  });

  it('serves commands without a key, and counts only the keys of the shards that it leads', () => {
    for (const shard of [1, 2, 3, 4]) ask(forward, 'SET', keyOf(shard), 'v');
    expect(ask(moved, 'PING')).toBe('+PONG\r\n');
    expect(ask(moved, 'DBSIZE')).toBe(':1\r\n');
    expect(ask(forward, 'DBSIZE')).toBe(':4\r\n');
    expect(ask(moved, 'KEYS', '*')).toBe(`*1\r\n${bulk(keyOf(3))}`);
    expect(ask(moved, 'SCAN', '0')).toBe(`*2\r\n$1\r\n0\r\n*1\r\n${bulk(keyOf(3))}`);
    expect(ask(moved, 'RANDOMKEY')).toBe(bulk(keyOf(3)));
    expect(ask(moved, 'FLUSHALL')).toBe('+OK\r\n');
    expect(ask(moved, 'DBSIZE')).toBe(':0\r\n');
    expect(ask(forward, 'DBSIZE')).toBe(':3\r\n');
  });

  it('rejects commands on all keys once it leads nothing, also on a new connection', () => {
    ask(forward, 'SET', keyOf(3), 'v');
    harness.directory.leaders.set(3, 1);
    for (const client of [moved, harness.connect(true, 'moved')])
      for (const command of ['FLUSHALL', 'FLUSHDB', 'DBSIZE', 'KEYS *', 'SCAN 0', 'RANDOMKEY'])
        expect(ask(client, ...command.split(' '))).toMatch(LEADS_NOTHING);
    for (const command of ['MULTI', 'FLUSHALL']) ask(moved, command);
    expect(ask(moved, 'EXEC')).toMatch(/^\*1\r\n-CLUSTERDOWN this node leads no shard/);
    expect(ask(forward, 'DBSIZE')).toBe(':1\r\n');
  });

  it('answers for a shard that it listed as its own during an election', () => {
    ask(forward, 'SET', keyOf(1), 'v');
    for (const shard of [1, 4]) harness.directory.leaders.set(shard, 0);
    ask(moved, 'CLUSTER', 'SLOTS');
    for (const shard of [1, 4]) harness.directory.leaders.set(shard, 1);
    expect(ask(moved, 'DBSIZE')).toMatch(/^-CLUSTERDOWN some keys/);
    expect(ask(moved, 'FLUSHALL')).toBe('+OK\r\n');
    expect(ask(forward, 'DBSIZE')).toBe(':0\r\n');
  });

  it('reports the role that CLUSTER NODES lists', () => {
    const rolesOf = (client: FakeStream): (string | undefined)[] => [
      ask(client, 'ROLE').split('\r\n')[2],
      /role:(\w+)/.exec(ask(client, 'INFO', 'replication'))?.[1],
      /role\r\n\$\d\r\n(\w+)/.exec(ask(client, 'HELLO'))?.[1],
    ];
    expect(rolesOf(moved)).toEqual(['master', 'master', 'master']);
    harness.directory.leaders.set(3, 1);
    expect(ask(moved, 'CLUSTER', 'NODES')).toContain('myself,slave');
    expect(rolesOf(moved)).toEqual(['slave', 'slave', 'replica']);
    expect(ask(moved, 'ROLE')).toBe(
      `*5\r\n${bulk('slave')}${bulk('10.0.0.1')}:7479\r\n${bulk('connected')}:0\r\n`,
    );
    expect(ask(moved, 'INFO')).toContain('master_host:10.0.0.1\r\nmaster_port:7479\r\nmaster_link_status:up');
    expect(rolesOf(forward)).toEqual(['master', 'master', 'master']);
  });

  it('covers the shards that it follows after READONLY, if it is listed as a replica', () => {
    for (const shard of [1, 3]) ask(forward, 'SET', keyOf(shard), 'v');
    ask(moved, 'READONLY');
    expect(ask(moved, 'DBSIZE')).toBe(':1\r\n');
    harness.directory.leaders.set(3, 1);
    expect(ask(moved, 'FLUSHALL')).toMatch(LEADS_NOTHING);
    expect(ask(moved, 'DBSIZE')).toBe(':2\r\n');
    expect(ask(moved, 'KEYS', '*')).toMatch(/^\*2/);
    expect(ask(moved, 'SCAN', '0')).toContain(keyOf(1));
  });

  it('serves the shard channels of the shards that it follows, if it is listed as a replica', () => {
    expect(ask(moved, 'SSUBSCRIBE', keyOf(1))).toMatch(/^-MOVED/);
    harness.directory.leaders.set(3, 1);
    expect(ask(moved, 'SUNSUBSCRIBE', keyOf(1))).toContain('sunsubscribe');
    expect(ask(moved, 'SSUBSCRIBE', keyOf(1))).not.toMatch(/^-/);
  });

  it('also covers a shard without a leader, which no other node would', () => {
    for (const shard of [1, 2]) ask(forward, 'SET', keyOf(shard), 'v');
    harness.directory.leaders.delete(1);
    expect(ask(moved, 'KEYS', '*')).toBe(`*1\r\n${bulk(keyOf(1))}`);
    expect(ask(moved, 'FLUSHALL')).toBe('+OK\r\n');
    expect(ask(forward, 'KEYS', '*')).toBe(`*1\r\n${bulk(keyOf(2))}`);
  });

  it('reports cluster mode, unlike a forwarding listener', () => {
    expect(ask(moved, 'HELLO')).toContain('$4\r\nmode\r\n$7\r\ncluster\r\n');
    expect(ask(moved, 'INFO')).toMatch(/redis_mode:cluster\r\n[^]*# Cluster\r\ncluster_enabled:1\r\n/);
    expect(ask(forward, 'HELLO')).toContain('$4\r\nmode\r\n$10\r\nstandalone\r\n');
    expect(ask(forward, 'INFO')).toMatch(/redis_mode:standalone\r\n[^]*# Cluster\r\ncluster_enabled:0\r\n/);
  });
});

describe('a forwarding listener', () => {
  it('serves every key and commands over several slots', () => {
    expect(ask(forward, 'MSET', keyOf(1), '1', keyOf(2), '2', keyOf(3), '3')).toBe('+OK\r\n');
    expect(ask(forward, 'MGET', keyOf(3), keyOf(1))).toBe('*2\r\n$1\r\n3\r\n$1\r\n1\r\n');
  });
});

describe('CLUSTER', () => {
  const slotEntry = (first: number, last: number, node: number, port: number, none = '*0\r\n'): string =>
    `*3\r\n:${first}\r\n:${last}\r\n*4\r\n${bulk(`10.0.0.${node}`)}:${port}\r\n${bulk(idOf(node))}${none}`;

  it('SLOTS lists ranges in order, with the leader of each and its cluster listener', () => {
    const slots = (port: number, none?: string): string =>
      `*4\r\n${slotEntry(0, 4095, 1, port, none)}${slotEntry(4096, 8191, 2, port, none)}` +
      `${slotEntry(8192, 12287, 3, port, none)}${slotEntry(12288, 16383, 1, port, none)}`;
    expect(ask(moved, 'CLUSTER', 'SLOTS')).toBe(slots(7479));
    ask(moved, 'HELLO', '3');
    expect(ask(moved, 'CLUSTER', 'SLOTS')).toBe(slots(7479, '%0\r\n'));
  });

  it('SLOTS merges adjacent ranges, and omits slots without a leader that clients can reach', () => {
    harness.directory.leaders.set(2, 1);
    buses.cut(2);
    expect(ask(moved, 'CLUSTER', 'SLOTS')).toBe(
      `*3\r\n${slotEntry(0, 8191, 1, 7479)}${slotEntry(8192, 12287, 3, 7479)}${slotEntry(12288, 16383, 1, 7479)}`,
    );
    harness.directory.leaders.delete(1);
    harness.directory.setAddresses(3, { respMoved: '' });
    expect(ask(moved, 'CLUSTER', 'SLOTS')).toBe(
      `*2\r\n${slotEntry(4096, 8191, 1, 7479)}${slotEntry(12288, 16383, 1, 7479)}`,
    );
    harness.directory.mapKnown = false;
    expect(ask(moved, 'CLUSTER', 'SLOTS')).toBe('*0\r\n');
  });

  /** The last bytes of the addresses in each range of CLUSTER SLOTS, with the master first. */
  const slotNodes = (): string[] =>
    ask(moved, 'CLUSTER', 'SLOTS')
      .split(/:\d+\r\n:\d+\r\n/)
      .slice(1)
      .map((range) => [...range.matchAll(/10\.0\.0\.(\d)/g)].map((match) => match[1]).join());

  it('SLOTS names the nodes that lead nothing as replicas, so that clients can find the next leader', () => {
    const { leaders } = harness.directory;
    leaders.set(2, 1);
    expect(slotNodes()).toEqual(['1,2', '3,2', '1,2']);
    leaders.set(3, 1);
    expect(slotNodes()).toEqual(['1,2,3']);
    const roles = ask(moved, 'CLUSTER', 'SHARDS').match(/slots|master|replica(?=\r)/g);
    expect(roles).toEqual(['slots', 'master', 'replica', 'replica']);
    expect(ask(moved, 'CLUSTER', 'MYSHARDID')).toBe(bulk(idOf(1)));
  });

  it('SLOTS leaves out a replica that is down, unless this node is the one that is cut off', () => {
    for (const shard of [1, 2, 3, 4]) harness.directory.leaders.set(shard, 3);
    buses.cut(2);
    expect(slotNodes()).toEqual(['3,1']);
    buses.cut(1);
    expect(slotNodes()).toEqual(['3,1,2']);
  });

  it('SLOTS, SHARDS and NODES list a shard without a known leader on this node', () => {
    harness.directory.leaders.delete(2);
    buses.cut(2);
    expect(ask(moved, 'CLUSTER', 'SLOTS')).toBe(
      `*3\r\n${slotEntry(0, 4095, 1, 7479)}${slotEntry(4096, 12287, 3, 7479)}${slotEntry(12288, 16383, 1, 7479)}`,
    );
    expect(ask(moved, 'CLUSTER', 'SHARDS')).toContain('slots\r\n*2\r\n:4096\r\n:12287\r\n');
    expect(ask(moved, 'CLUSTER', 'NODES')).toMatch(/myself,master .* connected 4096-12287\n/);
    expect(ask(moved, 'CLUSTER', 'INFO')).toContain('cluster_state:fail');
  });

  it('SHARDS lists each node with its slots, as maps in RESP3', () => {
    const shards = (map: (pairs: number) => string): string =>
      `*3\r\n${[
        [1, [0, 4095, 12288, 16383]],
        [2, [4096, 8191]],
        [3, [8192, 12287]],
      ]
        .map(([node, slots]) => {
          const numbers = slots as number[];
          return (
            `${map(2)}${bulk('slots')}*${numbers.length}\r\n${numbers.map((n) => `:${n}\r\n`).join('')}` +
            `${bulk('nodes')}*1\r\n${map(7)}${bulk('id')}${bulk(idOf(node as number))}${bulk('port')}:7479\r\n` +
            `${bulk('ip')}${bulk(`10.0.0.${node as number}`)}${bulk('endpoint')}${bulk(`10.0.0.${node as number}`)}` +
            `${bulk('role')}${bulk('master')}${bulk('replication-offset')}:0\r\n${bulk('health')}${bulk('online')}`
          );
        })
        .join('')}`;
    expect(ask(moved, 'CLUSTER', 'SHARDS')).toBe(shards((pairs) => `*${2 * pairs}\r\n`));
    ask(moved, 'HELLO', '3');
    expect(ask(moved, 'CLUSTER', 'SHARDS')).toBe(shards((pairs) => `%${pairs}\r\n`));
  });

  it('NODES has a line per node, one of them myself; a node that leads nothing is a replica', () => {
    harness.directory.leaders.set(2, 3);
    const text =
      `${idOf(1)} 10.0.0.1:7479@7650 master - 0 0 14 connected 0-4095 12288-16383\n` +
      `${idOf(2)} 10.0.0.2:7479@7650 slave ${idOf(1)} 0 0 14 connected\n` +
      `${idOf(3)} 10.0.0.3:7479@7650 myself,master - 0 0 13 connected 4096-12287\n`;
    expect(ask(moved, 'CLUSTER', 'NODES')).toBe(bulk(text));
    ask(moved, 'HELLO', '3');
    expect(ask(moved, 'CLUSTER', 'NODES')).toBe(`=${text.length + 4}\r\ntxt:${text}\r\n`);
    harness.directory.setAddresses(2, { respMoved: '' });
    expect(ask(moved, 'CLUSTER', 'NODES')).not.toContain(idOf(2));
  });

  it('NODES and SHARDS show an unreachable node as failed once it leads nothing', () => {
    buses.cut(2);
    expect(ask(moved, 'CLUSTER', 'NODES')).toContain(':7479@7650 master - 0 0 12 disconnected 4096-8191\n');
    harness.directory.leaders.set(2, 3);
    expect(ask(moved, 'CLUSTER', 'NODES')).toContain(
      `10.0.0.2:7479@7650 slave,fail ${idOf(1)} 0 0 14 disconnected\n`,
    );
    expect(ask(moved, 'CLUSTER', 'SHARDS').match(/online|fail/g)).toEqual(['online', 'fail', 'online']);
  });

  it("REPLICAS lists the lines of NODES for a master's replicas", () => {
    expect(ask(moved, 'CLUSTER', 'REPLICAS', idOf(1))).toBe('*0\r\n');
    expect(ask(moved, 'CLUSTER', 'REPLICAS', 'x')).toBe('-ERR Unknown node x\r\n');
    harness.directory.leaders.set(2, 3);
    const line = `${idOf(2)} 10.0.0.2:7479@7650 slave ${idOf(1)} 0 0 14 connected`;
    expect(ask(moved, 'CLUSTER', 'REPLICAS', idOf(1))).toBe(`*1\r\n${bulk(line)}`);
    expect(ask(moved, 'CLUSTER', 'REPLICAS', idOf(2))).toBe('-ERR The specified node is not a master\r\n');
  });

  it('NODES writes a range of one slot as one number', () => {
    harness.directory.ranges = [
      { firstSlot: 0, lastSlot: 99 },
      { firstSlot: 101, lastSlot: 16383 },
      { firstSlot: 100, lastSlot: 100 },
    ];
    expect(ask(moved, 'CLUSTER', 'NODES')).toMatch(/myself,master - 0 0 13 connected 100\n/);
  });

  it('INFO reports ok when every slot has a leader, and otherwise how many have none', () => {
    const info = (...rows: string[]): void => {
      for (const row of rows) expect(ask(moved, 'CLUSTER', 'INFO')).toContain(`${row}\r\n`);
    };
    info(
      'cluster_state:ok',
      'cluster_slots_assigned:16384',
      'cluster_slots_ok:16384',
      'cluster_slots_fail:0',
    );
    info('cluster_known_nodes:3', 'cluster_size:3', 'cluster_current_epoch:14', 'cluster_my_epoch:13');
    harness.directory.leaders.delete(3);
    info(
      'cluster_state:fail',
      'cluster_slots_assigned:16384',
      'cluster_slots_ok:12288',
      'cluster_slots_fail:4096',
    );
    info('cluster_known_nodes:3', 'cluster_size:2', 'cluster_my_epoch:0', 'cluster_slots_pfail:0');
    harness.directory.mapKnown = false;
    info('cluster_state:fail', 'cluster_slots_assigned:0', 'cluster_slots_ok:0', 'cluster_known_nodes:0');
  });

  it('MYID is what NODES calls myself', () => {
    expect(ask(moved, 'CLUSTER', 'MYID')).toBe(bulk(idOf(3)));
  });

  it('KEYSLOT hashes the tag, or the key', () => {
    expect(ask(moved, 'CLUSTER', 'KEYSLOT', 'a')).toBe(':15495\r\n');
    expect(ask(moved, 'CLUSTER', 'KEYSLOT', 'a{b}c')).toBe(':3300\r\n');
  });

  it('COUNTKEYSINSLOT counts the keys of one slot among those of its shard, page after page', () => {
    const tag = keyOf(3);
    for (let i = 0; i < 2500; i++) harness.send(forward, multibulk('SET', `{${tag}}${i}`, 'v'));
    harness.settle();
    for (let i = 0; i < 50; i++) ask(forward, 'SET', `other:${i}`, 'v');
    expect(ask(moved, 'CLUSTER', 'COUNTKEYSINSLOT', String(slot(tag)))).toBe(':2500\r\n');
    const other = slot('other:0');
    expect(ask(moved, 'CLUSTER', 'COUNTKEYSINSLOT', String(other))).toBe(':1\r\n');
    expect(ask(moved, 'CLUSTER', 'COUNTKEYSINSLOT', '7')).toBe(':0\r\n');
  });

  it('COUNTKEYSINSLOT rejects numbers that are not slots', () => {
    for (const bad of ['16384', '-1']) {
      expect(ask(moved, 'CLUSTER', 'COUNTKEYSINSLOT', bad)).toBe('-ERR Invalid slot\r\n');
    }
    expect(ask(moved, 'CLUSTER', 'COUNTKEYSINSLOT', 'x')).toBe(
      '-ERR value is not an integer or out of range\r\n',
    );
    harness.gateway.mapKnown = false;
    expect(ask(moved, 'CLUSTER', 'COUNTKEYSINSLOT', '1')).toBe(SLOT_DOWN);
  });

  it('HELP lists exactly what is served', () => {
    const help = ask(moved, 'CLUSTER', 'HELP');
    const names = [...help.matchAll(/\+([A-Z]+)(?: <[\w-]+>)?\r/g)].map((match) => String(match[1]));
    expect(names.sort()).toEqual(
      [
        'COUNTKEYSINSLOT',
        'HELP',
        'INFO',
        'KEYSLOT',
        'MYID',
        'MYSHARDID',
        'NODES',
        'REPLICAS',
        'SHARDS',
        'SLOTS',
      ].sort(),
    );
    for (const name of names) expect(ask(moved, 'CLUSTER', name)).not.toContain('unknown subcommand');
    expect(help).toMatch(/^\*(\d+)\r\n(\+[^\r]*\r\n)+$/);
    expect(help.split('\r\n').length - 2).toBe(Number(/\d+/.exec(help)?.[0]));
  });

  it('rejects subcommands that are wrong, unknown, or served by Redis only', () => {
    expect(ask(moved, 'CLUSTER')).toBe("-ERR wrong number of arguments for 'cluster' command\r\n");
    expect(ask(moved, 'CLUSTER', 'SLOTS', '1')).toBe(
      "-ERR wrong number of arguments for 'cluster|slots' command\r\n",
    );
    expect(ask(moved, 'CLUSTER', 'nope')).toBe("-ERR unknown subcommand 'nope'. Try CLUSTER HELP.\r\n");
    expect(ask(moved, 'CLUSTER', 'MEET', 'h', '1')).toContain(
      "'cluster|meet' is a Redis command that Quorate does not support",
    );
  });
});

describe('READONLY', () => {
  const flags = (): readonly number[] => harness.gateway.flags;

  it('lets the replica here answer reads of another leader’s keys; writes are redirected', () => {
    harness.directory.replicasHere.add(1);
    const key = keyOf(1);
    expect(ask(moved, 'GET', key)).toContain('-MOVED');
    expect(ask(moved, 'READONLY')).toBe('+OK\r\n');
    expect(ask(moved, 'GET', key)).toBe('$-1\r\n');
    expect(ask(moved, 'MGET', `{${key}}a`, `{${key}}b`)).toBe('*2\r\n$-1\r\n$-1\r\n');
    expect(new Set(flags())).toEqual(new Set([Consistency.linearizable]));
    expect(ask(moved, 'SET', key, 'v')).toContain('-MOVED');
    // This node has no replica of shard 2.
    expect(ask(moved, 'GET', keyOf(2))).toContain('-MOVED');
    expect(ask(moved, 'MGET', key, keyOf(3))).toMatch(CROSSSLOT);
  });

  it.each([['READWRITE'], ['RESET']])('ends with %s', (name) => {
    harness.directory.replicasHere.add(1);
    ask(moved, 'READONLY');
    ask(moved, name);
    expect(ask(moved, 'GET', keyOf(1))).toContain('-MOVED');
  });
});

test.each(['READONLY', 'READWRITE', 'ASKING'])('%s is accepted, and changes nothing by itself', (name) => {
  expect(ask(moved, name)).toBe('+OK\r\n');
  expect(ask(moved, name, '1')).toBe(
    `-ERR wrong number of arguments for '${name.toLowerCase()}' command\r\n`,
  );
  expect(ask(moved, 'GET', keyOf(1))).toContain('-MOVED');
});

test('node ids are 40 hex digits, never change, and differ between nodes and clusters', () => {
  const ids = new Set<string>();
  for (const cluster of ['cluster-a', 'cluster-b', '']) {
    for (let node = 1; node <= 200; node++) {
      const id = clusterNodeId(cluster, node);
      expect(id).toMatch(/^[0-9a-f]{40}$/);
      ids.add(id);
    }
  }
  expect(ids.size).toBe(600);
  expect(clusterNodeId('cluster-a', 1)).toBe(PINNED_ID);
});

/** Clients store node ids. Changing this value would change the node ids of every cluster. */
const PINNED_ID = '987f479354375b6ab3f9dbb46bf36bb800000001';
