/**
 * Generates frames that no Quorate node would send: random bytes, real frames with some bytes changed, and well-formed
 * frames with the cluster's ids and numbers that are nearly correct or extreme.
 */
import { ByteWriter, type Prng } from '../../../src/foundation/base/index.js';
import {
  encodeBulkFrame,
  encodeReachability,
  encodeLeaving,
  encodeMapRequest,
  GossipWriter,
  RaftFrameWriter,
} from '../../../src/replication/codec/index.js';
import type { PeerChannel } from '../../../src/foundation/ports/index.js';
import type { Message, SnapshotMeta } from '../../../src/replication/raft/index.js';
import { makeConfiguration, makeMessage, MESSAGE_TYPES } from '../../support/raft/builders.js';

export interface ForgedFrame {
  readonly channel: PeerChannel;
  readonly bytes: Uint8Array;
}

const KEPT_MAX = 400;
const LAST_ID = 2 ** 32 - 1;
const LAST = Number.MAX_SAFE_INTEGER;
/** Values that overwrite a number in a real frame: zero, the maximum id, the maximum number, and a large jump. */
const NUMBERS = [
  [0, 0, 0, 0, 0, 0, 0, 0],
  [255, 255, 255, 255],
  [0, 31, 255, 255, 255, 255, 255, 255],
  [0, 0, 1, 0, 0, 0, 0, 0],
];

export class FrameForger {
  /** A sample of the frames that the nodes sent. */
  private readonly sent: ForgedFrame[] = [];
  private readonly w = new ByteWriter(256);

  constructor(private readonly prng: Prng) {}

  noteSent(channel: PeerChannel, frame: Uint8Array): void {
    const kept = { channel, bytes: frame.slice() };
    if (this.sent.length < KEPT_MAX) this.sent.push(kept);
    else this.sent[this.prng.below(KEPT_MAX)] = kept;
  }

  draw(): ForgedFrame {
    switch (this.prng.below(5)) {
      case 0:
        return this.noise();
      case 1:
        return this.changed();
      case 2:
        return { channel: 'forward', bytes: this.gossip().slice() };
      case 3:
        return { channel: 'bulk', bytes: this.transfer().slice() };
      default:
        return { channel: 'raft', bytes: this.message().slice() };
    }
  }

  private number(): number {
    const { prng } = this;
    return prng.pick([0, 1, 2, 3, prng.below(20), prng.below(200), 2 ** 31, LAST_ID, 2 ** 40, LAST]);
  }

  private id(): number {
    return this.prng.pick([1, 2, 3, 1, 2, 3, this.prng.below(9), LAST_ID]);
  }

  /** Uses a real frame's version and kind, so that parsing gets past the header. */
  private noise(): ForgedFrame {
    const { prng } = this;
    const bytes = Uint8Array.from({ length: prng.below(200) }, () => prng.below(256));
    bytes.set([1, prng.below(12)].slice(0, bytes.length));
    return { channel: prng.pick(['raft', 'forward', 'bulk'] as const), bytes };
  }

  private changed(): ForgedFrame {
    const { prng } = this;
    const { channel, bytes: real } = prng.pick(this.sent);
    if (prng.chance(0.2)) return { channel, bytes: real.slice(0, prng.below(real.length)) };
    const bytes = real.slice();
    const at = prng.below(bytes.length);
    if (prng.chance(0.5)) bytes.set(prng.pick(NUMBERS).slice(0, bytes.length - at), at);
    else bytes[at] = prng.below(256);
    return { channel, bytes };
  }

  private snapshot(): SnapshotMeta {
    const highestId = Math.max(3, this.id());
    const configuration = makeConfiguration([1, 2, 3], { version: this.number(), highestId });
    return { index: Math.max(1, this.number()), term: this.number(), configuration };
  }

  private message(): Uint8Array {
    const { prng } = this;
    const type = prng.pick(MESSAGE_TYPES);
    const drawn = Object.entries(makeMessage(type)).map(([name, value]): [string, unknown] => {
      if (name === 'from' || name === 'to') return [name, this.id()];
      // Usually use a value that the receiver accepts.
      if (name === 'configurationVersion' && prng.chance(0.5)) return [name, 1];
      if (typeof value === 'number') return [name, this.number()];
      return [name, typeof value === 'boolean' ? prng.chance(0.5) : value];
    });
    const message = Object.fromEntries(drawn) as unknown as Message;
    const writer = new RaftFrameWriter();
    writer.begin({
      node: this.id(),
      bootNumber: this.number(),
      wallMs: this.number(),
      mapVersion: this.number(),
      endings: prng.chance(0.8) ? null : { number: Math.max(1, this.number()), groups: [this.id()] },
      sessionAheadMs: 0,
      timeAheadMs: 0,
      timeSource: 0,
      isLowOnDisk: prng.chance(0.1),
      memoryPressure: 0,
    });
    const group = prng.pick([0, 1, 2, 0, 1, 2, 9, LAST_ID]);
    writer.add(group, message.type === 'snapshot' ? { ...message, snapshot: this.snapshot() } : message);
    return writer.finish();
  }

  private gossip(): Uint8Array {
    const { prng, w } = this;
    const unreachable = [this.id(), this.id()];
    switch (prng.below(4)) {
      case 0:
        return encodeReachability(w, [
          { node: this.id(), bootNumber: this.number(), sequence: this.id(), unreachable },
        ]);
      case 1:
        return encodeLeaving(w, this.id());
      case 2:
        return encodeMapRequest(w, this.number());
      default: {
        const writer = new GossipWriter();
        writer.begin(this.id(), this.number());
        for (let i = 0; i < 5; i++) writer.add(prng.below(4), this.number(), this.id(), this.id());
        return writer.finish();
      }
    }
  }

  private transfer(): Uint8Array {
    const { prng, w } = this;
    const transfer = prng.below(3);
    switch (prng.below(5)) {
      case 0:
        return encodeBulkFrame(w, { kind: 'resume', transfer, offset: this.number() });
      case 1:
        return encodeBulkFrame(w, { kind: 'ack', transfer, nextOffset: this.number() });
      case 2:
        return encodeBulkFrame(w, { kind: 'done', transfer, ok: prng.chance(0.5), reason: 'so' });
      case 3: {
        const bytes = new Uint8Array(prng.below(50));
        return encodeBulkFrame(w, { kind: 'chunk', transfer, offset: this.number(), bytes });
      }
      default: {
        const [group, from, to, term] = [prng.below(3), this.id(), this.id(), this.number()];
        const file = { snapshot: this.snapshot(), bytes: this.number(), crc: prng.u32() };
        return encodeBulkFrame(w, { kind: 'offer', transfer, group, from, to, term, ...file });
      }
    }
  }
}
