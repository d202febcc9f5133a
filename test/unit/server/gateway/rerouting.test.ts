/** A gateway in front of real state machines. The test controls the order of commands, seals and new maps. */
import { expect, test } from 'vitest';

import {
  ByteReader,
  ByteWriter,
  NO_PLACEMENTS,
  NO_SLOTS,
  slotOfKey,
  type Ownership,
  type SlotRange,
} from '../../../../src/foundation/base/index.js';
import { isRejectionFor } from '../../../../src/replication/group/commands.js';
import {
  appendCommand,
  beginNestedCommands,
  beginScript,
  beginTransaction,
  encodeSeal,
  encodeSetOwnership,
  finishTransaction,
  putValue,
  putWatchedKey,
  type Script,
} from '../../../../src/shard/protocol/index.js';
import { createKv, type Kv } from '../../../../src/shard/kv/index.js';
import { ShardMap } from '../../../../src/foundation/topology/index.js';
import { call, RecordingSink } from '../../../support/loop/commands.js';
import { GatewayWorld } from '../../../support/loop/gateway.js';
import { scriptRunner } from '../../../support/script-engine.js';
import { encodeEntry, showResult, toBytes } from '../../shard/kv/kv-driver.js';

const ALL = { firstSlot: 0, lastSlot: 16383 };
const LOW = { firstSlot: 0, lastSlot: 8191 };
const HIGH = { firstSlot: 8192, lastSlot: 16383 };
/** When the only shard is split, key b stays and key a moves. */
const [STAYS, MOVES] = ['b', 'a'];
const SCRIPT: Script = {
  digest: 'x'.repeat(20),
  text: toBytes("redis.call('INCR', KEYS[1]) redis.pcall('INCR', ARGV[1]) return 7"),
};

class Connection extends RecordingSink {
  readonly results: unknown[] = [];

  constructor(readonly mayCrossShards?: true) {
    super();
  }

  scriptOf(): Script {
    return SCRIPT;
  }

  override onResult(token: number, bytes: Uint8Array, start: number, end: number): void {
    this.results[token] = showResult(new ByteReader(bytes, start, end));
  }
}

/** Shard 1 has all slots, and shard 2 none. Nothing is copied between them, so moved keys start out empty. */
class World extends GatewayWorld {
  private readonly kvs = [ALL, NO_SLOTS].map((slots) =>
    createKv({ hashSeed: 1, valueBytesMax: 1024, scripts: scriptRunner, ...slots }),
  );
  private index = 0;
  private readonly sent = new Map<Connection, number>();

  constructor() {
    super(1);
    this.lead(1, 1, 1);
    this.lead(2, 1, 1);
    this.setMap(0, ALL, NO_SLOTS);
  }

  /** A shard without a range has been retired. */
  setMap(epoch: number, ...ranges: (SlotRange | null)[]): void {
    const node = this.node(1);
    const shards = ranges.flatMap((slots, i) =>
      slots === null ? [] : [{ id: i + 1, epoch, replicas: [], ...slots }],
    );
    node.map = new ShardMap(node.map.version + 1, node.map.nodes, shards);
    node.dispatcher.onMap();
  }

  setOwnership(shard: number, epoch: number, slots: SlotRange, next: SlotRange | null = null): void {
    const keysOf = (range: SlotRange) => ({ ...range, placements: NO_PLACEMENTS });
    const ownership: Ownership = { epoch, ...keysOf(slots), next: next && keysOf(next) };
    this.apply(
      shard,
      encoded((w) => encodeSetOwnership(w, ownership)),
    );
  }

  /** Seals the shard for a split in the middle. */
  seal(): void {
    this.setMap(1, ALL, NO_SLOTS);
    this.setOwnership(1, 1, ALL, LOW);
    this.apply(
      1,
      encoded((w) => encodeSeal(w, 1)),
    );
  }

  send(connection: Connection, key: string, request: Uint8Array, withinMs = 5000): void {
    const token = this.sent.get(connection) ?? 0;
    this.sent.set(connection, token + 1);
    this.node(1).submit(connection, token, request, withinMs, slotOfKey(toBytes(key)));
  }

  /** The shard runs the oldest command that it was handed. */
  runNext(shard: number): void {
    const { bytes, sink, token } = this.node(1).replica(shard).handed.shift() ?? expect.unreachable();
    const result = this.apply(shard, bytes);
    if (isRejectionFor(sink, result, 0)) sink.onRejected(token, 'STALE_MAP', 0, bytes, 0, bytes.length);
    else sink.onResult(token, result, 0, result.length);
  }

  /** Lets the shards reply before the gateway's timer fires. */
  serve(): void {
    for (let round = 0; round < 12; round++) {
      this.run(0.01);
      for (const shard of [1, 2]) while (this.node(1).replica(shard).handed.length > 0) this.runNext(shard);
    }
  }

  private apply(shard: number, request: Uint8Array): Uint8Array {
    const out = new ByteWriter();
    (this.kvs[shard - 1] as Kv).apply(
      ++this.index,
      1,
      encodeEntry(Math.floor(this.world.nodeClock().wallMs()), [request]),
      {
        onResult: (_position, bytes, start, end) => out.bytes(bytes, start, end),
      },
    );
    return out.view();
  }
}

function encoded(encode: (w: ByteWriter) => void): Uint8Array {
  const w = new ByteWriter();
  encode(w);
  return w.view();
}

function script(key: string, undeclared: string, withText = true): Uint8Array {
  return encoded((w) => {
    beginScript(w, false, 1, 1, SCRIPT, withText);
    for (const word of [key, undeclared]) putValue(w, toBytes(word));
  });
}

function transaction(watched: string[], ...requests: Uint8Array[]): Uint8Array {
  return encoded((w) => {
    beginTransaction(w, watched.length);
    for (const key of watched) putWatchedKey(w, 0, 0, toBytes(key));
    const commandsAt = beginNestedCommands(w);
    for (const request of requests) appendCommand(w, request, 0, request.length);
    finishTransaction(w, 0, commandsAt, requests.length, false);
  });
}

test('a seal that ends between two writes of a key does not swap them', () => {
  const [w, c] = [new World(), new Connection()];
  for (let i = 0; i < 3; i++) w.send(c, MOVES, call('incr', MOVES));
  w.runNext(1);
  w.seal();
  w.runNext(1);
  w.setOwnership(1, 2, ALL);
  w.serve();
  expect(c.results).toEqual([1n, 2n, 3n]);
});

test('a write to a key that stays does not overtake a rejected command with that key', () => {
  const [w, c] = [new World(), new Connection(true)];
  w.send(c, STAYS, call('mset', STAYS, 'first', MOVES, 'first'));
  w.send(c, STAYS, call('getset', STAYS, 'second'));
  w.seal();
  w.serve();
  expect(c.results).toEqual([]);
  // Neither shard has applied the commit yet.
  w.setMap(2, LOW, HIGH);
  w.send(c, MOVES, call('getset', MOVES, 'second'));
  w.serve();
  expect(c.results).toEqual(['OK', '$first', '$first']);
});

test('while a seal lasts, other connections are served, and held commands fail at their deadlines without effect', () => {
  const w = new World();
  const [held, undeclared, served] = [new Connection(), new Connection(), new Connection()];
  w.seal();
  w.send(held, MOVES, call('incr', MOVES), 100);
  w.send(undeclared, STAYS, script(STAYS, MOVES));
  w.send(undeclared, STAYS, call('incr', STAYS));
  w.serve();
  w.send(served, STAYS, call('incr', STAYS));
  w.send(served, STAYS, script(STAYS, STAYS));
  w.send(served, STAYS, call('incr', STAYS));
  w.serve();
  w.run(150);
  expect([held.results, undeclared.results]).toEqual([['!DEADLINE_EXCEEDED 0'], []]);
  expect(served.results).toEqual([1n, '=:7\r\n', 4n]);

  w.setMap(2, ALL, NO_SLOTS);
  w.send(held, MOVES, call('incr', MOVES));
  w.serve();
  expect(undeclared.results).toEqual(['=:7\r\n', 6n]);
  w.send(held, MOVES, call('get', MOVES));
  w.serve();
  expect(held.results.at(-1)).toBe('$2');
});

test('commands wait for the map when the shard is ahead of it', () => {
  const [w, c] = [new World(), new Connection()];
  w.setOwnership(1, 2, LOW);
  w.send(c, MOVES, call('incr', MOVES));
  w.serve();
  expect(c.results).toEqual([]);
  w.setMap(2, LOW, HIGH);
  w.serve();
  expect(c.results).toEqual([1n]);
});

test('a shard that does not report its routing epoch holds back only the commands that share a shard with its own', () => {
  const [w, c] = [new World(), new Connection(true)];
  const serveFirstShard = (): void => {
    for (let round = 0; round < 12; round++) {
      w.run(0.01);
      while (w.node(1).replica(1).handed.length > 0) w.runNext(1);
    }
  };
  w.setMap(2, LOW, HIGH);
  w.send(c, MOVES, call('incr', MOVES));
  w.send(c, STAYS, call('incr', STAYS));
  serveFirstShard();
  w.send(c, STAYS, call('incr', STAYS));
  w.send(c, STAYS, call('mset', STAYS, 10, MOVES, 20));
  w.send(c, STAYS, call('incr', STAYS));
  w.send(c, MOVES, call('incr', MOVES));
  serveFirstShard();
  expect([...c.results]).toEqual([undefined, 1n, 2n]);
  w.serve();
  expect(c.results).toEqual([1n, 1n, 2n, 'OK', 11n, 21n]);
});

test('requests become cross-shard transactions if their client allows it, and a script gets its text for the new shard', () => {
  const w = new World();
  const [free, strict, generic] = [new Connection(true), new Connection(), new Connection()];
  const both = [
    call('mset', MOVES, 1, STAYS, 2),
    script(MOVES, MOVES, false),
    call('mget', STAYS, MOVES),
    call('dbsize'),
  ];
  w.seal();
  w.send(free, MOVES, transaction([], ...both));
  w.send(free, MOVES, transaction([MOVES], call('get', STAYS)));
  w.send(free, MOVES, transaction(['{a}absent'], script(MOVES, MOVES, false)));
  w.send(free, MOVES, script(MOVES, MOVES, false));
  w.send(free, MOVES, call('rename', MOVES, STAYS));
  w.send(free, MOVES, call('exists', MOVES, STAYS, MOVES));
  w.send(free, STAYS, call('dbsize'));
  w.send(strict, MOVES, transaction([], ...both));
  w.send(generic, MOVES, call('del', MOVES, STAYS));
  w.serve();
  w.setMap(2, LOW, HIGH);
  w.serve();
  expect(free.results).toEqual([
    ['OK', '=:7\r\n', ['$2', '$3'], 2n],
    null,
    ['=:7\r\n'],
    '=:7\r\n',
    'OK',
    1n,
    '!STALE_MAP 0',
  ]);
  expect([strict.results, generic.results]).toEqual([['-severalShards'], ['-severalShards']]);
});

test('a read of several streams is divided, and keeps their order', () => {
  const [w, c] = [new World(), new Connection(true)];
  w.seal();
  for (const key of [MOVES, STAYS]) w.send(c, key, call('xadd', key, '1-1', 'f', key));
  w.send(c, MOVES, call('xread', 'count', 1, 'streams', MOVES, '{a}absent', STAYS, 0, 0, 0));
  w.send(c, MOVES, call('xread', 'streams', MOVES, STAYS, '1-1', '$'));
  w.serve();
  w.setMap(2, LOW, HIGH);
  w.serve();
  const streamOf = (key: string): unknown[] => [`$${key}`, [['$1-1', ['$f', `$${key}`]]]];
  expect(c.results.slice(2)).toEqual([[...streamOf(MOVES), ...streamOf(STAYS)], null]);
});

test('when a shard is retired, its unsent commands go to the new owner, and an in-doubt write is abandoned', () => {
  const [w, c, popper] = [new World(), new Connection(), new Connection()];
  const source = w.node(1).replica(1);
  w.send(popper, MOVES, call('lpop', MOVES));
  source.serves = false;
  source.fail('OUTCOME_UNKNOWN');
  w.send(c, MOVES, call('incr', MOVES));
  w.node(1).replicas.delete(1);
  w.setMap(2, null, ALL);
  w.send(c, MOVES, call('incr', MOVES));
  w.serve();
  expect([c.results, popper.results]).toEqual([[1n, 2n], ['!OUTCOME_UNKNOWN 0']]);
});
