/**
 * FLUSHALL and FLUSHDB on a `forward` listener, which are transactions on all shards
 * (docs/design/transactions.md#whole-shards). flushes.test.ts runs these scenarios on the unmodified
 * source, and the `transaction` arena runs them on mutants.
 */
import assert from 'node:assert/strict';
import { must } from '../../../src/foundation/base/index.js';
import { multi, type RespRequest } from '../../../chaos/workloads/workload.js';
import { askRedis, sendRedis, show } from '../clients/resp-call.js';
import { Connection } from '../clients/resp-connection.js';
import { keysOf } from '../clients/shard-keys.js';
import { merging, splitting } from '../slot-migrations/requests.js';
import { CacheWorld } from '../worlds/cache-world.js';
import type { PlainWorld } from '../worlds/plain-world.js';
import { ProxyWorld } from '../worlds/proxy-world.js';
import { A, B, C, PARTICIPANT, PRIMARY, SHARDS, STEPS, TransactionWorld } from './transaction-world.js';

const FLUSHES: readonly RespRequest[] = [[['FLUSHALL']], [['FLUSHDB', 'ASYNC']], multi(['FLUSHALL'])];
const FILL = ['MSET', A, '1', B, '1', C, '1'];

/** Sends a command again and again, each time after its reply. */
class Repeater {
  readonly replies = new Set<string>();

  constructor(world: PlainWorld, address: string, command: string, restMs = 0) {
    const connection = new Connection(world, address);
    const owner = world.loop.owner();
    const send = (): void =>
      connection.send([command], (reply) => {
        this.replies.add(show(reply));
        world.loop.schedule(owner, restMs, send);
      });
    send();
  }
}

/** Flushes at `address` race with a writer and with readers of three shards while `meanwhile` runs. */
function race(world: PlainWorld, address: string, meanwhile: () => void): void {
  const { addresses } = world.cluster;
  const writer = new Repeater(world, must(addresses[1], 'a node'), FILL.join(' '), 7);
  const readers = addresses.map((each) => new Repeater(world, each, `EXISTS ${A} ${B} ${C}`, 5));
  const flushers = ['FLUSHALL', 'FLUSHDB'].map(
    (flush, i) => new Repeater(world, address, flush, 150 + 17 * i),
  );
  meanwhile();
  assert.deepEqual(new Set(readers.flatMap(({ replies }) => [...replies])), new Set(['0', '3']));
  for (const { replies } of [writer, ...flushers]) assert.deepEqual([...replies], ['OK']);
  assert.equal(world.cluster.failure, null);
}

function flushRacesWrites(seed: number): void {
  const world = new TransactionWorld(seed);
  race(world, must(world.cluster.addresses[0], 'a node'), () => world.run(2_000));
}

function flushThroughProxy(seed: number): void {
  const world = new ProxyWorld({}, seed, undefined, { shards: SHARDS });
  race(world, world.sidecar.address, () => world.run(2_000));
}

function flushDuringMigrations(seed: number): void {
  const world = new TransactionWorld(seed);
  race(world, must(world.cluster.addresses[0], 'a node'), () => {
    const half = must(world.finish(world.beginSlotMigration(splitting(PARTICIPANT))).slotMigration, 'split');
    const merge = world.finish(world.beginSlotMigration(merging(2, half.target)));
    assert.ok(half.isCommitted && merge.slotMigration?.isCommitted);
    world.run(300);
  });
}

function flushCoordinatorDies(seed: number): void {
  const world = new TransactionWorld(seed);
  for (const request of FLUSHES) {
    for (const step of STEPS) {
      const coordinator = world.bystander;
      assert.equal(askRedis(world, coordinator, FILL), 'OK');
      world.untilFinished();
      world.sendUntil(coordinator, request, step);
      world.cluster.crash(coordinator, 'kill');
      world.untilFinished();
      world.restart(coordinator);
      assert.equal(askRedis(world, coordinator, ['DBSIZE']), step === 'prepared' ? '3' : '0');
    }
  }
}

/** The leader of the lost shard survives, so it would take a `decide`, and leave it in doubt. */
function flushWithLostShard(seed: number): void {
  for (const isPrimaryLost of [true, false]) {
    const world = new TransactionWorld(seed, 5);
    const { participantOnly, primaryOnly } = world.separate([PRIMARY]);
    const [shard, nodes, healthyKey] = isPrimaryLost
      ? [PRIMARY, primaryOnly, A]
      : [PARTICIPANT, participantOnly, C];
    const via = must(
      world.cluster.machines.find((each) => ![...participantOnly, ...primaryOnly].includes(each)),
      'the common node',
    );
    for (const group of [PARTICIPANT, 2, PRIMARY]) {
      world.cluster.transfer(world.leaderOf(group), group, via.nodeId);
      world.run(300);
    }
    assert.equal(world.leaderOf(shard), via);
    assert.equal(askRedis(world, via, FILL), 'OK');
    world.untilFinished();

    for (const machine of nodes) world.cluster.crash(machine, 'kill');
    const flushed = sendRedis(world, via, [['FLUSHALL']]);
    world.run(100);
    assert.ok([PARTICIPANT, 2, PRIMARY].every((each) => world.checkers.owners.of(each)?.preparedParts === 0));
    assert.equal(askRedis(world, via, ['INCR', healthyKey]), '2');
    assert.match(flushed().join(), /^(TRYAGAIN|CLUSTERDOWN) /);
    world.restart(...nodes);
    assert.equal(askRedis(world, via, ['DBSIZE']), '3');
  }
}

/** The last shards always have locks, and the flush takes longer to reach them than a transaction usually keeps its own. */
function flushAmongTransactions(seed: number): void {
  const shards = 24;
  const world = new CacheWorld({ shards, seed, requestTimeoutMs: 5_000 });
  world.network.setQuality({ delayMs: [18, 22] });
  const { addresses, machines } = world.cluster;
  const [first = [], second = [], last = []] = [2, 1, 0].map((back) => keysOf(shards - back, shards, 9));
  const writers = first.map((key, i) => {
    const command = `MSET ${key} 1 ${second[i]} 1 ${last[i]} 1`;
    world.run(15);
    return new Repeater(world, must(addresses[i % 3], 'a node'), command);
  });
  for (const via of machines) {
    world.run(300);
    assert.equal(askRedis(world, via, ['FLUSHALL']), 'OK');
  }
  for (const { replies } of writers) assert.deepEqual([...replies], ['OK']);
}

export const FLUSH_SCENARIOS = {
  flushRacesWrites,
  flushThroughProxy,
  flushDuringMigrations,
  flushCoordinatorDies,
  flushWithLostShard,
  flushAmongTransactions,
};
