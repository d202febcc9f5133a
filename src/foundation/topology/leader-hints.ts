/**
 * Each group's last known leader. A hint records the term and configuration version in which the leader was seen. An
 * older hint never replaces a newer one, so gossip can arrive late, twice or out of order, and all nodes still converge
 * on the same hints. Hints are only used for routing, and guarantee nothing.
 *
 * Every accepted hint gets this table's next sequence number. Gossip keeps a cursor for each peer and sends the hints
 * after that cursor, so the cost of a gossip round depends on the number of changes rather than the number of groups.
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
  /** 0 if the term is known but its leader isn't. */
  readonly node: NodeId;
}

interface StoredHint extends LeaderHint {
  /**
   * The hint was stored before this node last started. It is useful for routing, but doesn't show that there is a
   * leader now.
   */
  readonly isOld: boolean;
  readonly sequence: number;
}

const FORMAT_VERSION = 1;
/** u32 group, u64 term, u64 configuration version, u32 node. */
const HINT_BYTES = 24;
/**
 * The maximum number of hints. It is twice the number of slots, which is enough even if every slot has its own shard.
 * Once the table is full, hints for new groups are dropped.
 */
const GROUP_COUNT_MAX = 32_768;
/** Change lists shorter than this aren't compacted. */
const CHANGES_COMPACT_MIN = 64;

export class LeaderHints {
  private readonly hints = new Map<GroupId, StoredHint>();
  /** The changes in order, as ascending sequence numbers and their groups. `compact` removes superseded changes. */
  private changeSequences: number[] = [];
  private changeGroups: GroupId[] = [];
  private lastSequence = 0;

  /** A cursor that points past all current hints. */
  get sequence(): number {
    return this.lastSequence;
  }

  get groupCount(): number {
    return this.hints.size;
  }

  get(group: GroupId): LeaderHint | null {
    return this.hints.get(group) ?? null;
  }

  /** The group's leader, or 0 if it is unknown. */
  nodeOf(group: GroupId): NodeId {
    return this.hints.get(group)?.node ?? 0;
  }

  /** Whether this node has learned of a leader since it started. */
  isFresh(group: GroupId): boolean {
    const hint = this.hints.get(group);
    return hint !== undefined && hint.node !== 0 && !hint.isOld;
  }

  /** Accepts a hint unless it is older than the current one. Returns whether anything changed. */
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
   * Writes up to `countMax` hints that changed after `cursor` (0 for all), oldest change first. Returns the next
   * cursor, which equals `cursor` if there was nothing to write.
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

  /** Visits the hints that `encodeSince` would write, and returns the next cursor. */
  visitSince(cursor: number, countMax: number, visit: (group: GroupId, hint: LeaderHint) => void): number {
    let count = 0;
    let reached = cursor;
    for (let i = this.firstChangeAfter(cursor); i < this.changeGroups.length && count < countMax; i++) {
      const group = this.changeGroups[i] as GroupId;
      const hint = this.hints.get(group) as StoredHint;
      reached = this.changeSequences[i] as number;
      if (hint.sequence !== reached) continue; // superseded by a later change to the same group
      visit(group, hint);
      count++;
    }
    return reached;
  }

  /**
   * Merges hints that `encodeSince` wrote in a previous run, and returns how many changed. Throws `ShortBytesError` or
   * `RangeError` on malformed input. Hints before the error may already have been accepted, which is harmless.
   */
  merge(reader: ByteReader): number {
    const format = reader.u8();
    if (format !== FORMAT_VERSION) throw new RangeError(`leader hints: format version ${format} is unknown`);
    const count = reader.u32();
    if (count * HINT_BYTES > reader.remaining)
      throw new RangeError(`leader hints: too few bytes for ${count} hints`);
    let changed = 0;
    for (let i = 0; i < count; i++) {
      const group = reader.u32();
      const term = reader.u64();
      const configurationVersion = reader.u64();
      if (this.update(group, term, configurationVersion, reader.u32(), true)) changed++;
    }
    return changed;
  }

  /** Drops the hints of groups for which `isGone` returns true. */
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

  /** Removes superseded changes. Cursors stay valid, because they are sequence numbers. */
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

/**
 * Whether a hint should replace `present`. The higher term wins, and then the higher configuration version. If both are
 * equal, a hint that names a leader wins in two cases: `present` names no leader, or `present` is from before this node
 * started and the hint isn't.
 */
function isNewer(
  present: StoredHint,
  term: Term,
  configurationVersion: number,
  node: NodeId,
  isOld: boolean,
): boolean {
  // An implausibly high term would block all later hints with real terms, and would persist across restarts.
  if (term !== present.term) return term > present.term && !isImplausible(present.term, term);
  if (configurationVersion !== present.configurationVersion) {
    return configurationVersion > present.configurationVersion;
  }
  return node !== 0 && (present.node === 0 || (present.isOld && !isOld));
}
