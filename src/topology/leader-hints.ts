/**
 * The leader of each group, as far as this node has heard. A hint has the term and the configuration version in which
 * it was seen. A lower pair never replaces a higher one, so gossip may arrive late, twice or in any order, and all
 * nodes end up with the same hints. Hints are for routing, and prove nothing.
 *
 * Every accepted hint gets the next sequence number of this table. Gossip keeps one cursor for each peer and sends what came
 * after it. So the cost of a round depends on the number of changes, not on the number of groups.
 */
import {
  isImplausible,
  type ByteReader,
  type ByteWriter,
  type GroupId,
  type NodeId,
  type Term,
} from '../base/index.js';

export interface LeaderHint {
  readonly term: Term;
  readonly configurationVersion: number;
  /** 0: the term is known, but not its leader. */
  readonly node: NodeId;
}

interface StoredHint extends LeaderHint {
  /**
   * The hint was stored before the last start of this node: good for routing, but no sign that there is a leader now.
   */
  readonly isOld: boolean;
  readonly sequence: number;
}

const FORMAT_VERSION = 1;
/** u32 group, u64 term, u64 configuration version, u32 node. */
const HINT_BYTES = 24;
/** Twice as many as a cluster with one shard for each slot has. Hints for more groups are dropped. */
const GROUP_COUNT_MAX = 32_768;
/** Shorter lists of changes are not compacted. */
const CHANGES_COMPACT_MIN = 64;

export class LeaderHints {
  private readonly hints = new Map<GroupId, StoredHint>();
  /** Changes in order: ascending sequence numbers, and the group of each. `compact` removes outdated ones. */
  private changeSequences: number[] = [];
  private changeGroups: GroupId[] = [];
  private lastSequence = 0;

  /** A cursor after all present hints. */
  get sequence(): number {
    return this.lastSequence;
  }

  get groupCount(): number {
    return this.hints.size;
  }

  get(group: GroupId): LeaderHint | null {
    return this.hints.get(group) ?? null;
  }

  /** The group's leader, 0 when unknown. */
  nodeOf(group: GroupId): NodeId {
    return this.hints.get(group)?.node ?? 0;
  }

  /** Whether a leader was heard of since this node started. */
  isFresh(group: GroupId): boolean {
    const hint = this.hints.get(group);
    return hint !== undefined && hint.node !== 0 && !hint.isOld;
  }

  /** Accepts a hint unless it is lower than the present one; returns whether anything changed. */
  update(group: GroupId, term: Term, configurationVersion: number, node: NodeId, isOld = false): boolean {
    const present = this.hints.get(group);
    if (present === undefined) {
      if (this.hints.size >= GROUP_COUNT_MAX || isImplausible(0, term)) return false;
    } else if (!isNewer(present, term, configurationVersion, node, isOld)) {
      return false;
    }
    const sequence = ++this.lastSequence;
    this.hints.set(group, { term, configurationVersion, node, isOld, sequence });
    this.changeSequences.push(sequence);
    this.changeGroups.push(group);
    if (this.changeGroups.length > 2 * this.hints.size + CHANGES_COMPACT_MIN) this.compact();
    return true;
  }

  /**
   * Writes the hints that changed after `cursor` (0: all), oldest change first, at most `countMax`. Returns the next
   * cursor, which equals `cursor` when there was nothing to write.
   */
  encodeSince(cursor: number, countMax: number, w: ByteWriter): number {
    w.u8(FORMAT_VERSION);
    const countAt = w.length;
    w.u32(0);
    let count = 0;
    const reached = this.visitSince(cursor, countMax, (group, hint) => {
      w.u32(group);
      w.u64(hint.term);
      w.u64(hint.configurationVersion);
      w.u32(hint.node);
      count++;
    });
    w.putU32(countAt, count);
    return reached;
  }

  /** Visits the hints that `encodeSince` would write; returns the next cursor. */
  visitSince(cursor: number, countMax: number, visit: (group: GroupId, hint: LeaderHint) => void): number {
    let count = 0;
    let reached = cursor;
    for (let i = this.firstChangeAfter(cursor); i < this.changeGroups.length && count < countMax; i++) {
      const group = this.changeGroups[i] as GroupId;
      const hint = this.hints.get(group) as StoredHint;
      reached = this.changeSequences[i] as number;
      if (hint.sequence !== reached) continue; // replaced by a later change of the same group
      visit(group, hint);
      count++;
    }
    return reached;
  }

  /**
   * Merges hints that `encodeSince` wrote before the last start; returns how many changed. Throws `ShortBytesError`
   * or `RangeError` on malformed bytes. Hints before the malformed position may have been accepted by then, which is
   * harmless.
   */
  merge(reader: ByteReader): number {
    const format = reader.u8();
    if (format !== FORMAT_VERSION) throw new RangeError(`leader hints: format version ${format} is unknown`);
    const count = reader.u32();
    if (count * HINT_BYTES > reader.remaining) throw new RangeError(`leader hints: ${count} do not fit`);
    let changed = 0;
    for (let i = 0; i < count; i++) {
      const group = reader.u32();
      const term = reader.u64();
      const configurationVersion = reader.u64();
      if (this.update(group, term, configurationVersion, reader.u32(), true)) changed++;
    }
    return changed;
  }

  /** Drops the hints of the groups that `isGone` names. */
  forget(isGone: (group: GroupId) => boolean): void {
    const { size } = this.hints;
    for (const group of this.hints.keys()) if (isGone(group)) this.hints.delete(group);
    if (this.hints.size < size) this.compact();
  }

  private firstChangeAfter(cursor: number): number {
    let low = 0;
    let high = this.changeSequences.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.changeSequences[middle] as number) <= cursor) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  /** Removes outdated changes. Cursors stay valid, since they are sequence numbers. */
  private compact(): void {
    const sequences: number[] = [];
    const groups: GroupId[] = [];
    for (const [i, group] of this.changeGroups.entries()) {
      const sequence = this.changeSequences[i] as number;
      if (this.hints.get(group)?.sequence !== sequence) continue;
      sequences.push(sequence);
      groups.push(group);
    }
    this.changeSequences = sequences;
    this.changeGroups = groups;
  }
}

/** Whether term and configuration version are higher; or equal, and the hint names a leader that wasn't known. */
function isNewer(
  present: StoredHint,
  term: Term,
  configurationVersion: number,
  node: NodeId,
  isOld: boolean,
): boolean {
  // An impossibly high term would hide all true ones, and is kept across restarts.
  if (term !== present.term) return term > present.term && !isImplausible(present.term, term);
  if (configurationVersion !== present.configurationVersion) {
    return configurationVersion > present.configurationVersion;
  }
  return node !== 0 && (present.node === 0 || (present.isOld && !isOld));
}
