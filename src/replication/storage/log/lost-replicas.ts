/**
 * Records that entire replicas may have been lost along with part of the log. If batches of log writes are missing,
 * this node may have had a replica of a group even though the log has no records of that group. That replica may have
 * voted and acknowledged entries. Recreating that replica with the same id could let it vote twice. After such a loss,
 * the first attempt to create a replica of each group is therefore rejected. The group's leader then chooses a new id
 * that this node has certainly never used.
 *
 * The record is stored with `LogStore.putNodeValue`. Group 2^32 - 1 stands for all unlisted groups:
 *
 *   u8 1 | (u32 group, u32 highest rejected replica id)…
 */
import { ByteReader, ByteWriter, type GroupId, type ReplicaId } from '../../../foundation/base/index.js';

export const VALUE_LOST = 'lost';
const VERSION = 1;
/** Stands for all unlisted groups. `clear` stores it with replica id 0, so that none of their replicas is rejected. */
const ALL_OTHERS: GroupId = 0xffffffff;

export class LostReplicas {
  private constructor(private readonly rejected: Map<GroupId, ReplicaId> | null) {}

  /** Decodes the stored value, which is undefined if the log has never lost data. */
  static from(value: Uint8Array | undefined): LostReplicas {
    if (value === undefined) return new LostReplicas(null);
    const r = new ByteReader(value);
    const version = r.u8();
    if (version !== VERSION)
      throw new RangeError(
        `the lost replica record has version ${version}, but this build reads version ${VERSION}`,
      );
    const rejected = new Map<GroupId, ReplicaId>();
    while (r.remaining > 0) rejected.set(r.u32(), r.u32());
    return new LostReplicas(rejected);
  }

  /**
   * Returns a record with no rejections. A new loss invalidates earlier rejections, because any replica may have been
   * created and lost since then.
   */
  static afterNewLoss(): LostReplicas {
    return new LostReplicas(new Map());
  }

  /** Whether the log has ever lost batches. */
  get isPossible(): boolean {
    return this.rejected !== null;
  }

  has(group: GroupId, replica: ReplicaId): boolean {
    if (this.rejected === null) return false;
    return replica <= (this.rejected.get(group) ?? this.rejected.get(ALL_OTHERS) ?? Infinity);
  }

  /**
   * Called when the data directory is assigned to a new node, which has had no replicas. Returns false if nothing was
   * lost.
   */
  clear(): boolean {
    this.rejected?.clear();
    this.rejected?.set(ALL_OTHERS, 0);
    return this.rejected !== null;
  }

  /** Records a rejection. Returns false if the replica was already rejected. */
  reject(group: GroupId, replica: ReplicaId): boolean {
    if (this.rejected === null || replica <= (this.rejected.get(group) ?? 0)) return false;
    this.rejected.set(group, replica);
    return true;
  }

  encode(): Uint8Array {
    const w = new ByteWriter(64);
    w.u8(VERSION);
    for (const [group, replica] of this.rejected ?? []) {
      w.u32(group);
      w.u32(replica);
    }
    return w.take();
  }
}
