/**
 * An attacker who passed the peer port's handshake sends frames that no Quorate node would send. No node crashes or is
 * permanently harmed, and no acknowledged write is lost.
 */
import { expect, test } from 'vitest';
import { must, Prng } from '../../../src/foundation/base/index.js';
import { RaftFrameWriter } from '../../../src/replication/codec/index.js';
import type { Message } from '../../../src/replication/raft/index.js';
import { makeMessage } from '../../support/raft/builders.js';
import { FrameForger } from '../worlds/frame-forger.js';
import { IncrementingWriter } from '../clients/incrementing-writer.js';
import { editLog } from '../worlds/offline-edits.js';
import { PlainWorld } from '../worlds/plain-world.js';
import { seedsToPlay } from '../../support/runner/run-length.js';
import type { Machine } from '../world/cluster.js';
import type { SimPeers } from '../world/network-peers.js';

const LAST = Number.MAX_SAFE_INTEGER;

function peersOf(world: PlainWorld, machine: Machine): SimPeers {
  const owner = must(machine.life, 'life').owner;
  return must(world.network.peerWorld.all.find((peers) => peers.owner === owner) ?? null, 'peers');
}

function replicaOn(world: PlainWorld, machine: Machine, group: number): number {
  return must(
    world.cluster.status(machine)?.replicas.find((one) => one.group === group),
    'replica',
  ).replica;
}

function raftFrame(world: PlainWorld, from: number, group: number, message: Message): Uint8Array {
  const writer = new RaftFrameWriter();
  const wallMs = 1_000_000 + Math.floor(world.loop.now());
  writer.begin({
    node: from,
    bootNumber: 1,
    wallMs,
    sessionAheadMs: 0,
    timeAheadMs: 0,
    timeSource: 0,
    mapVersion: 1,
    endings: null,
    isLowOnDisk: false,
    memoryPressure: 0,
  });
  writer.add(group, message);
  return writer.finish().slice();
}

test('a vote request with the maximum term is ignored, and every node can restart', () => {
  const world = new PlainWorld(2, 3);
  const { cluster } = world;
  for (const machine of cluster.machines) {
    for (const group of [0, 1, 2]) {
      const to = replicaOn(world, machine, group);
      for (const other of cluster.machines) {
        if (other === machine) continue;
        const from = replicaOn(world, other, group);
        // Marked as a leadership transfer, so that it is processed even by nodes with a live leader.
        const vote = makeMessage('vote', {
          from,
          to,
          term: LAST,
          transfer: true,
          lastIndex: 99,
          lastTerm: 99,
        });
        peersOf(world, machine).deliverForged(
          other.nodeId,
          'raft',
          raftFrame(world, other.nodeId, group, vote),
        );
      }
    }
  }
  world.run(3000);
  for (const machine of cluster.machines) {
    cluster.crash(machine, 'kill');
    cluster.start(machine);
    world.until('the node is back', 20_000, () => (cluster.ready ? null : 'not ready'));
  }
  for (const { rafts } of cluster.machines) for (const raft of rafts) expect(raft.term).toBeLessThan(100);
  expect(cluster.failure).toBe(null);
});

test('a node that has stored the maximum term starts, and its replica is replaced', () => {
  const world = new PlainWorld(1, 4);
  const { cluster } = world;
  const machine = must(cluster.machines[1], 'second machine');
  editLog(world, machine, (store) => store.saveHardState(1, { term: LAST, vote: 0, commit: 0 }));
  cluster.start(machine);
  const replica = (): number =>
    cluster.status(machine)?.replicas.find(({ group }) => group === 1)?.replica ?? 0;
  world.until('a successor is there', 60_000, () =>
    cluster.ready && replica() > 3 ? null : `replica ${replica()}`,
  );
  expect(cluster.failure).toBe(null);
});

/** Bounds the state kept for unknown peers and their messages, beyond what the cluster itself needs. */
const REPLICAS_MAX = 3;

test('arbitrary input on the peer port crashes no node, and all nodes restart and serve', () => {
  const seeds = seedsToPlay(20);
  for (let seed = 1; seed <= seeds; seed++) {
    const prng = new Prng(seed);
    const forger = new FrameForger(prng);
    const world = new PlainWorld(2, seed);
    const { cluster, loop, network } = world;
    // An attacker who impersonates a node can cause two leaders at once, so this test doesn't check for that.
    loop.afterEvent = () => expect(cluster.failure).toBe(null);
    network.peerWorld.onSent = (channel, frame) => forger.noteSent(channel, frame);
    world.run(1000);
    for (let i = 0; i < 500; i++) {
      const to = prng.pick(cluster.machines);
      const from = prng.pick(cluster.machines.filter((machine) => machine !== to));
      const { channel, bytes } = forger.draw();
      peersOf(world, to).deliverForged(from.nodeId, channel, bytes);
      world.run(prng.below(20));
    }
    for (const machine of cluster.machines) {
      expect(cluster.status(machine)?.replicas.length).toBeLessThanOrEqual(REPLICAS_MAX);
      cluster.crash(machine, 'power');
    }
    for (const machine of cluster.machines) cluster.start(machine);
    world.until(`seed ${seed}: all are back`, 30_000, () => (cluster.ready ? null : 'not ready'));
    const writer = new IncrementingWriter(world, must(cluster.addresses[0], 'address'), 'k');
    world.until(`seed ${seed}: writes`, 10_000, () => (writer.replies.length > 0 ? null : 'no answer'));
  }
});
