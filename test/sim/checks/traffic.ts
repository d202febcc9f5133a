/** Counts what a cluster's nodes send each other, by kind. */
import { ByteReader } from '../../../src/foundation/base/index.js';
import { BusTopic } from '../../../src/cluster/bus/index.js';
import { ForwardKind } from '../../../src/replication/codec/index.js';
import type { PlainWorld } from '../worlds/plain-world.js';

const namesOf = (numbers: Record<string, number>): Map<number, string> =>
  new Map(Object.entries(numbers).map(([name, number]) => [number, name]));
const KINDS = namesOf(ForwardKind);
const TOPICS = namesOf(BusTopic);

/**
 * The kinds are `raft` (frames), the names in `ForwardKind` and the names in `BusTopic`. Each forwarded request and each bus
 * message counts, even if it shares its frame with others.
 */
export class Traffic {
  readonly messages: Record<string, number> = {};
  readonly bytes: Record<string, number> = {};
  private readonly entriesBefore: number;

  constructor(private readonly world: PlainWorld) {
    this.entriesBefore = this.totalEntries;
    world.network.peerWorld.onSent = (channel, frame) => {
      if (channel === 'forward') this.addForwarded(frame);
      else this.add(channel, 1, frame.length);
    };
  }

  /** The entries that the shards' logs have gained, counted once for each replica. */
  get entries(): number {
    return this.totalEntries - this.entriesBefore;
  }

  count(...kinds: string[]): number {
    return kinds.reduce((sum, kind) => sum + (this.messages[kind] ?? 0), 0);
  }

  private get totalEntries(): number {
    const { cluster } = this.world;
    return cluster.machines
      .flatMap((machine) => cluster.status(machine)?.replicas ?? [])
      .reduce((sum, { group, lastIndex }) => sum + (group === 0 ? 0 : lastIndex), 0);
  }

  private addForwarded(frame: Uint8Array): void {
    const r = new ByteReader(frame, 1);
    const kind = r.u8();
    const isBatch = kind === ForwardKind.request || kind === ForwardKind.response;
    if (isBatch) r.u64();
    if (kind !== ForwardKind.bus) return this.add(KINDS.get(kind), isBatch ? r.u32() : 1, frame.length);
    r.u32();
    for (let left = r.u32(); left > 0; left--) this.add(TOPICS.get(r.u8()), 1, r.view(r.u32()).length);
  }

  private add(kind: string | undefined, count: number, bytes: number): void {
    kind ??= 'unknown';
    this.messages[kind] = (this.messages[kind] ?? 0) + count;
    this.bytes[kind] = (this.bytes[kind] ?? 0) + bytes;
  }
}
