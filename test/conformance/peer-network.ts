/** The conformance suite for `PeerNetwork`, simulated or real. peer-network.test.ts runs it. */
import { afterEach, describe, expect, it } from 'vitest';
import type { NodeId, VersionRange } from '../../src/foundation/base/index.js';
import type {
  PeerChannel,
  PeerHandlers,
  PeerIdentity,
  PeerNetwork,
} from '../../src/foundation/ports/index.js';
import { PEER_CHANNELS } from '../../src/foundation/ports/index.js';
import type { ConformanceWorld } from './world.js';

export interface PeerWorld extends ConformanceWorld {
  /** Creates the network for a new run of a process. */
  create(): PeerNetwork;
  /** An address with port 0. */
  readonly listen: string;
}

const MIB = 1024 * 1024;

/** A node under test: its network, and the events that it reported. */
class TestNode {
  readonly frames: { from: NodeId; channel: PeerChannel; bytes: Uint8Array }[] = [];
  readonly events: string[] = [];
  /** Nodes that answered at another node's address, each with that address. */
  readonly others = new Set<string>();
  heard = 0;
  address = '';
  error: (Error & { code?: string }) | null = null;
  /** If set, receives each frame, and the frame isn't recorded. */
  onFrame: ((channel: PeerChannel, frame: Uint8Array) => void) | null = null;

  constructor(
    readonly network: PeerNetwork,
    readonly identity: PeerIdentity,
  ) {}

  start(listen: string): void {
    const handlers: PeerHandlers = {
      onFrame: (from, channel, frame) => {
        if (this.onFrame) this.onFrame(channel, frame);
        else this.frames.push({ from, channel, bytes: frame.slice() });
      },
      onHeard: () => this.heard++,
      onLinkUp: (node, channel) => this.events.push(`up ${node} ${channel}`),
      onLinkDown: (node, channel) => this.events.push(`down ${node} ${channel}`),
      onEnded: (node) => this.events.push(`ended ${node}`),
      onOtherNode: (found, address) => this.others.add(`${found.nodeId} at ${address}`),
      onDrain: (node, channel) => this.events.push(`drain ${node} ${channel}`),
    };
    this.network.start(listen, this.identity, handlers, (error, bound) => {
      this.error = error;
      this.address = bound;
    });
  }

  count(fact: string): number {
    return this.events.filter((t) => t === fact).length;
  }

  /** The first byte of each frame on a channel. */
  numbers(channel: PeerChannel): number[] {
    return this.frames
      .filter((f) => f.channel === channel)
      .map((f) => new DataView(f.bytes.buffer).getUint32(0));
  }
}

function numbered(number: number, size = 4): Uint8Array {
  const bytes = new Uint8Array(size);
  new DataView(bytes.buffer).setUint32(0, number);
  return bytes;
}

export function peerNetworkSuite(name: string, createWorld: () => PeerWorld): void {
  describe(`${name} as a PeerNetwork`, () => {
    let world: PeerWorld;
    let nodes: TestNode[] = [];

    async function node(
      id: NodeId,
      more: Partial<PeerIdentity> = {},
      listen?: string,
      versions?: { readonly known: VersionRange; readonly inForce: number },
    ): Promise<TestNode> {
      const identity = { clusterId: 'alpha', nodeId: id, bootNumber: 1, nonce: `nonce-${id}`, ...more };
      const made = new TestNode(world.create(), identity);
      nodes.push(made);
      if (versions) made.network.setVersions(versions.known, versions.inForce);
      made.start(listen ?? world.listen);
      await world.until('listening', () => made.address !== '' || made.error !== null);
      return made;
    }

    function introduce(...all: TestNode[]): void {
      for (const a of all) {
        for (const b of all) if (a !== b) a.network.setAddress(b.identity.nodeId, b.address);
      }
    }

    async function link(a: TestNode, b: TestNode, channel: PeerChannel): Promise<void> {
      const [idA, idB] = [a.identity.nodeId, b.identity.nodeId];
      a.network.send(idB, channel, new Uint8Array(1));
      b.network.send(idA, channel, new Uint8Array(1));
      await world.until('both up', () => {
        return a.events.includes(`up ${idB} ${channel}`) && b.events.includes(`up ${idA} ${channel}`);
      });
    }

    async function stop(which: TestNode): Promise<void> {
      let stopped = false;
      which.network.stop(() => (stopped = true));
      await world.until('stopped', () => stopped);
      nodes = nodes.filter((n) => n !== which);
    }

    async function pair(channel: PeerChannel): Promise<[TestNode, TestNode]> {
      world = createWorld();
      const a = await node(1);
      const b = await node(2);
      introduce(a, b);
      await link(a, b, channel);
      return [a, b];
    }

    afterEach(async () => {
      for (const each of nodes) await stop(each);
    });

    it.each(PEER_CHANNELS)(
      'opens the %s link on the first send, which is rejected, and then carries frames',
      async (channel) => {
        world = createWorld();
        const a = await node(1);
        const b = await node(2);
        introduce(a, b);
        expect(a.network.send(2, channel, numbered(7))).toBe(false);
        await world.until('up', () => a.events.includes(`up 2 ${channel}`));
        expect(a.network.send(2, channel, numbered(8))).toBe(true);
        await world.until('frame', () => b.numbers(channel).length > 0);
        expect(b.numbers(channel)).toEqual([8]);
        expect(b.frames.every((f) => f.from === 1)).toBe(true);
        expect(b.heard).toBeGreaterThanOrEqual(1);
      },
    );

    it('answers on a link that the other side opened', async () => {
      world = createWorld();
      const a = await node(1);
      const b = await node(2);
      introduce(a, b);
      b.onFrame = (channel, frame) => {
        expect(b.network.send(1, channel, frame)).toBe(true);
      };
      a.network.send(2, 'forward', numbered(1));
      await world.until('up', () => a.events.includes('up 2 forward'));
      expect(a.network.send(2, 'forward', numbered(2))).toBe(true);
      await world.until('answer', () => a.numbers('forward').length > 0);
      expect(a.numbers('forward')).toEqual([2]);
    });

    it('rejects a send to a node whose address is not known', async () => {
      world = createWorld();
      const a = await node(1);
      expect(a.network.send(2, 'raft', numbered(1))).toBe(false);
      await world.observeQuiet();
      expect(a.network.send(2, 'raft', numbered(1))).toBe(false);
      expect(a.events).toEqual([]);
    });

    it.each(['forward', 'bulk'] as const)(
      'keeps the order of %s frames, large and small',
      async (channel) => {
        const [a, b] = await pair(channel);
        const sizes = [4, 70_000, 4, 300_000, 5, 262_144, 262_145, 6, 1_000_000, 4];
        for (let i = 0; i < 200; i++) a.network.send(2, channel, numbered(i));
        sizes.forEach((size, i) => expect(a.network.send(2, channel, numbered(200 + i, size))).toBe(true));
        await world.until('all', () => b.frames.length === 210);
        expect(b.numbers(channel)).toEqual(Array.from({ length: 210 }, (_, i) => i));
        expect(b.frames.slice(200).map((f) => f.bytes.length)).toEqual(sizes);
      },
    );

    it('copies a frame before send returns', async () => {
      const [a, b] = await pair('raft');
      const small = numbered(1);
      const large = numbered(2, 600_000);
      a.network.send(2, 'raft', small);
      a.network.send(2, 'raft', large);
      small.fill(9);
      large.fill(9);
      await world.until('both', () => b.frames.length === 2);
      expect(b.numbers('raft').sort()).toEqual([1, 2]);
    });

    it('carries a frame of 8 MiB whole', async () => {
      const [a, b] = await pair('raft');
      const frame = new Uint8Array(8 * MIB);
      for (let i = 0; i < frame.length; i += 4099) frame[i] = i & 255;
      expect(a.network.send(2, 'raft', frame)).toBe(true);
      await world.until('whole', () => b.frames.length === 1);
      expect(Buffer.compare(b.frames[0]?.bytes as Uint8Array, frame)).toBe(0);
    });

    it('carries a head and a body as one frame, and copies the head', async () => {
      const [a, b] = await pair('raft');
      const frame = Uint8Array.from({ length: 600_000 }, (_, i) => i % 251);
      const head = frame.slice(0, 300_000);
      expect(a.network.sendLarge(2, head, frame.subarray(head.length))).toBe(true);
      head.fill(9);
      await world.until('whole', () => b.frames.length === 1);
      expect(Buffer.compare(b.frames[0]?.bytes as Uint8Array, frame)).toBe(0);
    });

    it('rejects frames when the queue is full, signals when it has space, and loses no accepted frame', async () => {
      const [a, b] = await pair('bulk');
      let taken = 0;
      while (a.network.send(2, 'bulk', numbered(taken, 500_000))) taken++;
      expect(taken).toBeGreaterThan(2);
      expect(taken).toBeLessThan(20);
      await world.until('room', () => a.events.includes('drain 2 bulk'));
      expect(a.network.send(2, 'bulk', numbered(taken++, 500_000))).toBe(true);
      await world.until('all', () => b.frames.length === taken);
      expect(b.numbers('bulk')).toEqual(Array.from({ length: taken }, (_, i) => i));
      expect(a.count('drain 2 bulk')).toBe(1);
    });

    it('a flooded forward channel does not hold up raft frames', async () => {
      const [a, b] = await pair('raft');
      await link(a, b, 'forward');
      while (a.network.send(2, 'forward', numbered(0, 1 * MIB)));
      expect(a.network.send(2, 'raft', numbered(5))).toBe(true);
      await world.until('raft', () => b.numbers('raft').length === 1);
    });

    it('considers a silent peer alive while the link is up', async () => {
      const [a, b] = await pair('raft');
      const [heardByA, heardByB] = [a.heard, b.heard];
      await world.until('keep-alives', () => a.heard >= heardByA + 3 && b.heard >= heardByB + 3);
      expect(a.frames.length + b.frames.length).toBe(0);
    });

    it('reports a link that is down, and reconnects when the peer restarts', async () => {
      const [a, b] = await pair('forward');
      const address = b.address;
      await stop(b);
      await world.until('down', () => a.events.includes('down 2 forward'));
      expect(a.network.send(2, 'forward', numbered(1))).toBe(false);
      const later = await node(2, { bootNumber: 2, nonce: 'later' }, address);
      later.network.setAddress(1, a.address);
      await world.until('up again', () => a.count('up 2 forward') === 2);
      expect(a.network.send(2, 'forward', numbered(2))).toBe(true);
      await world.until('frame', () => later.frames.length === 1);
      expect(later.numbers('forward')).toEqual([2]);
    });

    it('reports each exit of a peer process once', async () => {
      const [a, b] = await pair('raft');
      const { address } = b;
      await stop(b);
      await world.until('ended', () => a.events.includes('ended 2'));
      a.network.send(2, 'raft', numbered(1));
      await world.observeQuiet();
      expect(a.count('ended 2')).toBe(1);
      const later = await node(2, { bootNumber: 2, nonce: 'later' }, address);
      await world.until('up again', () => a.count('up 2 raft') === 2);
      await stop(later);
      await world.until('ended again', () => a.count('ended 2') === 2);
      await world.observeQuiet();
      expect(a.count('ended 2')).toBe(2);
    });

    it('follows a peer to a new address', async () => {
      const [a, b] = await pair('forward');
      await stop(b);
      const moved = await node(2, { bootNumber: 2, nonce: 'moved' });
      a.network.setAddress(2, moved.address);
      a.network.send(2, 'forward', numbered(1));
      await world.until('up again', () => a.count('up 2 forward') === 2);
      expect(a.network.send(2, 'forward', numbered(3))).toBe(true);
      await world.until('frame', () => moved.frames.length === 1);
    });

    it('drops a node of another cluster', async () => {
      world = createWorld();
      const a = await node(1);
      const b = await node(2, { clusterId: 'beta' });
      introduce(a, b);
      for (const channel of PEER_CHANNELS) {
        a.network.send(2, channel, numbered(1));
        b.network.send(1, channel, numbered(1));
      }
      await world.observeQuiet();
      for (const each of [a, b]) expect([each.events, each.frames, each.heard]).toEqual([[], [], 0]);
    });

    it('drops a node that does not support the active cluster version, and accepts one that does', async () => {
      world = createWorld();
      const newer = { known: { min: 1, max: 3 }, inForce: 2 };
      const a = await node(1, {}, undefined, newer);
      const b = await node(2, {}, undefined, { known: { min: 1, max: 1 }, inForce: 1 });
      const c = await node(3, {}, undefined, { known: { min: 1, max: 2 }, inForce: 1 });
      introduce(a, b);
      for (const channel of PEER_CHANNELS) {
        a.network.send(2, channel, numbered(1));
        b.network.send(1, channel, numbered(1));
      }
      await world.observeQuiet();
      for (const each of [a, b]) expect([each.events, each.frames, each.heard]).toEqual([[], [], 0]);
      introduce(a, c);
      await link(a, c, 'raft');
      // The version was raised, so new connections must support it.
      a.network.setVersions(newer.known, 3);
      const d = await node(4, {}, undefined, { known: { min: 1, max: 2 }, inForce: 2 });
      introduce(a, d);
      d.network.send(1, 'raft', numbered(1));
      a.network.send(4, 'raft', numbered(1));
      await world.observeQuiet();
      expect([d.events, d.frames]).toEqual([[], []]);
    });

    it('drops an unexpected node at an address', async () => {
      world = createWorld();
      const a = await node(1);
      const b = await node(2);
      a.network.setAddress(3, b.address);
      a.network.send(3, 'raft', numbered(1));
      await world.observeQuiet();
      expect(a.events).toEqual([]);
      expect(b.events).toEqual([]);
    });

    it('reports which node answered at the address of another node', async () => {
      world = createWorld();
      const a = await node(1);
      const b = await node(2);
      const stranger = await node(3, { clusterId: 'beta' });
      a.network.setAddress(4, b.address);
      a.network.setAddress(5, stranger.address);
      a.network.setAddress(6, a.address);
      for (const wanted of [4, 5, 6]) a.network.send(wanted, 'raft', numbered(1));
      await world.until('told', () => a.others.size > 0);
      await world.observeQuiet();
      expect([...a.others]).toEqual([`2 at ${b.address}`]);
      expect(a.events).toEqual([]);
    });

    it('drops an earlier run of a node once a later run has connected', async () => {
      world = createWorld();
      const a = await node(1);
      const later = await node(2, { bootNumber: 5, nonce: 'later' });
      introduce(a, later);
      await link(a, later, 'raft');
      const earlier = await node(2, { bootNumber: 4, nonce: 'earlier' });
      earlier.network.setAddress(1, a.address);
      earlier.network.send(1, 'raft', numbered(9));
      await world.observeQuiet();
      expect(earlier.network.send(1, 'raft', numbered(9))).toBe(false);
      expect(earlier.events).toEqual([]);
      expect(a.frames).toEqual([]);
      expect(later.network.send(1, 'raft', numbered(1))).toBe(true);
      await world.until('the later one is heard', () => a.frames.length === 1);
    });

    it('a later run waits while an earlier one is active, and the earlier links close once the meta group registers it', async () => {
      world = createWorld();
      const a = await node(1);
      const earlier = await node(2);
      introduce(a, earlier);
      await link(a, earlier, 'raft');
      await link(a, earlier, 'forward');
      const later = await node(2, { bootNumber: 2, nonce: 'later' });
      later.network.setAddress(1, a.address);
      later.network.send(1, 'raft', numbered(66));
      await world.observeQuiet();
      expect(later.events).toEqual([]);
      earlier.network.send(1, 'raft', numbered(5));
      await world.until('the earlier one is heard', () => a.numbers('raft').includes(5));
      a.network.setLastStart(2, { bootNumber: 2, nonce: 'later' });
      introduce(a, later);
      later.network.send(1, 'raft', numbered(1));
      await world.until(
        'downs',
        () => a.events.includes('down 2 raft') && a.events.includes('down 2 forward'),
      );
      await world.until('ups', () => a.count('up 2 raft') === 2);
      earlier.network.send(1, 'raft', numbered(66));
      later.network.send(1, 'raft', numbered(77));
      await world.observeQuiet();
      expect(a.numbers('raft').includes(66)).toBe(false);
    });

    it('drops a copy of a running node', async () => {
      world = createWorld();
      const a = await node(1);
      const original = await node(2);
      introduce(a, original);
      await link(a, original, 'raft');
      const copy = await node(2, { nonce: 'another' });
      copy.network.setAddress(1, a.address);
      copy.network.send(1, 'raft', numbered(9));
      await world.observeQuiet();
      expect(copy.events).toEqual([]);
      expect(a.frames).toEqual([]);
    });

    it('reports which address is in use', async () => {
      world = createWorld();
      const a = await node(1);
      const b = await node(2, {}, a.address);
      expect(b.error?.code).toBe('EADDRINUSE');
      expect(b.error?.message).toContain(a.address);
    });

    it('frees its address when it stops', async () => {
      world = createWorld();
      const a = await node(1);
      const { address } = a;
      await stop(a);
      const again = await node(1, { bootNumber: 2 }, address);
      expect(again.error).toBe(null);
    });
  });
}
