/**
 * `quorate shard verify` on complete nodes. Identical replicas are reported as equal, even during writes and membership
 * changes. Divergent, corrupt and unreachable replicas are identified.
 */
import { expect, test } from 'vitest';
import { Prng } from '../../../src/foundation/base/index.js';
import { createKv, type Kv } from '../../../src/shard/kv/index.js';
import { createNode } from '../../../src/server/node/index.js';
import type {
  ByteStream,
  ControlFailure,
  ControlMethods,
  ReplicaObserver,
  ReplicaVerdict,
  Verdict,
} from '../../../src/foundation/ports/index.js';
import { createRaft } from '../../../src/replication/raft/index.js';
import { flipValueBit } from '../../support/memory-rot.js';
import { SafetyCheckers } from '../checks/checkers.js';
import { encodeRequest, RespReplies } from '../clients/resp-replies.js';
import { SimCluster, type Machine } from '../world/cluster.js';
import { SimLoop } from '../world/loop.js';
import { SimNetwork } from '../world/network.js';

type Verified = ControlMethods['verify']['response'];

const SHARD = 1;
const KEYS = 300;

/** Ignores all events, for tests that make replicas diverge on purpose. */
const IGNORING_OBSERVER: ReplicaObserver = {
  onRole: () => undefined,
  onAppend: () => undefined,
  onCommit: () => undefined,
  onApply: () => undefined,
  onSnapshot: () => undefined,
  onMap: () => undefined,
};

class VerifyWorld {
  readonly loop = new SimLoop();
  readonly cluster: SimCluster;
  private readonly network: SimNetwork;
  /** The state machine of shard 1 in each machine's current process. */
  readonly kvs = new Map<string, Kv>();
  private readonly stream: ByteStream;
  private replies = 0;
  private asked = 0;

  constructor(seed: number, isWatched: boolean, nodes = 3) {
    const checkers = isWatched ? new SafetyCheckers(this.loop) : null;
    const prng = new Prng(seed);
    this.network = new SimNetwork(this.loop, prng.stream('network'), {});
    this.cluster = new SimCluster(
      this.loop,
      this.network,
      prng.stream('nodes'),
      (ports, settings, onRaft) => {
        const name = settings.grpc;
        return createNode(ports, settings, {
          createRaft: (options, initial) => {
            const raft = createRaft(options, initial);
            onRaft(raft);
            return raft;
          },
          createKv: (options) => {
            const kv = createKv(options);
            this.kvs.set(name, kv);
            return kv;
          },
        });
      },
      checkers ?? IGNORING_OBSERVER,
      {
        nodes,
        shards: 1,
        replicas: 3,
        checkpointEntries: 1_000_000,
        checkpointBytes: 1 << 30,
        inflightBytesMax: 64 << 20,
        print: null,
      },
    );
    if (checkers !== null) {
      this.cluster.onRestart = (node) => checkers.onRestart(node);
      this.loop.afterEvent = () => checkers.check();
    }
    let founded = false;
    for (const machine of this.cluster.machines) this.cluster.start(machine);
    this.cluster.init(() => {
      founded = true;
    });
    this.until('born', () => founded && this.cluster.ready);
    const replies = new RespReplies();
    const address = this.cluster.addresses[0] as string;
    this.stream = this.network.connectStream(this.loop.owner(), address, {
      onData: (bytes) => {
        for (const reply of replies.push(bytes)) {
          expect(reply.kind).not.toBe('error');
          this.replies++;
        }
      },
      onDrain: () => undefined,
      onClose: () => undefined,
    });
  }

  until(what: string, holds: () => boolean, msMax = 60_000): void {
    const endMs = this.loop.now() + msMax;
    while (!holds()) {
      if (this.loop.now() > endMs) throw new Error(`not within ${msMax} ms: ${what}`);
      this.loop.runUntil(this.loop.now() + 10);
    }
  }

  send(...parts: string[]): void {
    this.asked++;
    this.stream.write(encodeRequest(parts));
  }

  settle(): void {
    this.until('answered', () => this.replies === this.asked);
    const versions = (): number[] =>
      this.cluster.machines
        .filter(({ life }) => life !== null)
        .flatMap(({ settings }) => this.kvs.get(settings.grpc)?.lastVersion ?? []);
    this.until('applied everywhere', () => new Set(versions()).size === 1);
  }

  fill(): void {
    for (let i = 0; i < KEYS; i++) this.send('SET', `key-${i}`, `value-${i}`);
    this.settle();
  }

  /** Sends the request to one machine's node, as the CLI does. */
  ask(machine: Machine, group = SHARD, timeoutMs = 20_000): Verified | ControlFailure {
    const { client } = this.network.control(this.loop.owner());
    let reply: Verified | ControlFailure | null = null;
    client.call(
      machine.settings.grpc,
      'verify',
      { group, timeoutMs },
      timeoutMs + 2000,
      (failure, response) => {
        reply = response ?? failure;
      },
    );
    this.until('verified', () => reply !== null);
    return reply as unknown as Verified | ControlFailure;
  }

  verify(machine: Machine): Verified {
    const reply = this.ask(machine);
    if ('code' in reply) throw new Error(`${reply.code}: ${reply.message}`);
    return reply;
  }

  machine(index: number): Machine {
    return this.cluster.machines[index] as Machine;
  }

  kv(index: number): Kv {
    return this.kvs.get(this.machine(index).settings.grpc) as Kv;
  }
}

function verdictOn(machine: Machine, { replicas }: Verified): ReplicaVerdict | undefined {
  return replicas.find(({ node }) => node === machine.nodeId);
}

/** Returns the verdicts in machine order. */
function verdicts(world: VerifyWorld, reply: Verified): (Verdict | undefined)[] {
  return world.cluster.machines.map((machine) => verdictOn(machine, reply)?.verdict);
}

test('identical replicas are reported as equal by every node, while clients write', () => {
  const world = new VerifyWorld(1, true);
  world.fill();
  const before = world.kv(0).lastVersion;
  for (let i = 0; i < 3; i++) {
    for (let n = 0; n < 50; n++) world.send('INCRBYFLOAT', `f${n % 7}`, '0.1');
    const reply = world.verify(world.machine(i));
    expect(verdicts(world, reply)).toEqual(['equal', 'equal', 'equal']);
    expect(reply.differsFrom).toBe(0);
    for (const replica of reply.replicas) {
      expect(replica.items).toBeGreaterThanOrEqual(KEYS);
      expect(replica.rehashedIndex).toBeGreaterThanOrEqual(reply.index);
    }
    world.settle();
  }
  expect(world.kv(0).lastVersion).toBe(before + 150);
});

test('a replica with corrupt memory is reported, and a restart repairs it', () => {
  const world = new VerifyWorld(2, true);
  world.fill();
  flipValueBit(world.kv(1), 'key-17');
  const reply = world.verify(world.machine(0));
  expect(verdicts(world, reply)).toEqual(['equal', 'corrupt', 'equal']);
  // The incrementally maintained hash doesn't reveal the corruption, so the hashes are equal.
  expect(new Set(reply.replicas.map(({ hash }) => hash)).size).toBe(1);
  world.cluster.crash(world.machine(1), 'kill');
  world.cluster.start(world.machine(1));
  world.until('ready', () => world.cluster.ready);
  expect(verdicts(world, world.verify(world.machine(1)))).toEqual(['equal', 'equal', 'equal']);
});

test('a divergent replica is reported, with the index at which it diverged', () => {
  const world = new VerifyWorld(3, false);
  world.fill();
  const kv = world.kv(2);
  const apply = kv.apply.bind(kv);
  let from = 0;
  // Every replica applies the same entry, but this one misreads the last byte, which belongs to a value.
  kv.apply = (index, term, data, results) => {
    const changed = data.slice();
    if (from === 0 && data.length > 40) {
      from = index;
      changed[changed.length - 1] = (changed[changed.length - 1] as number) ^ 1;
    }
    apply(index, term, changed, results);
  };
  for (let i = 0; i < 20; i++) {
    world.send('SET', `more-${i}`, 'a value of some length');
    world.settle();
  }
  const reply = world.verify(world.machine(1));
  expect(verdicts(world, reply)).toEqual(['equal', 'equal', 'differs']);
  expect(reply.differsFrom).toBe(from);
  expect(verdictOn(world.machine(2), reply)?.detail).toContain('differs from most other replicas');
});

test('a node that is down is reported as unreachable, and the other replicas are still verified', () => {
  const world = new VerifyWorld(4, true);
  world.fill();
  world.cluster.crash(world.machine(2), 'kill');
  world.until('led', () => world.cluster.leaders(SHARD).length === 1);
  const reply = world.verify(world.machine(0));
  expect(verdicts(world, reply)).toEqual(['equal', 'equal', 'unreachable']);
  expect(verdictOn(world.machine(2), reply)?.detail).not.toBe('');
});

test('a node without a replica forwards the request, which is rejected for a shard that is unknown or has no majority', () => {
  const world = new VerifyWorld(5, true, 4);
  world.fill();
  const holders = new Set(world.verify(world.machine(0)).replicas.map(({ node }) => node));
  const outside = world.cluster.machines.find(({ nodeId }) => !holders.has(nodeId)) as Machine;
  expect(world.verify(outside).replicas.map(({ verdict }) => verdict)).toEqual(['equal', 'equal', 'equal']);
  expect(world.ask(outside, 2)).toMatchObject({ code: 'INVALID_ARGUMENT' });
  expect(world.ask(outside, 0)).toMatchObject({ code: 'INVALID_ARGUMENT' });
  const downs = world.cluster.machines.filter(({ nodeId }) => holders.has(nodeId)).slice(0, 2);
  for (const machine of downs) world.cluster.crash(machine, 'kill');
  expect(world.ask(outside, SHARD, 3000)).toHaveProperty('code');
});
