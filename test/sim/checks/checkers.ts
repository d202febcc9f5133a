/**
 * Checks safety while a run is in progress. Every replica reports what it does (ReplicaObserver), and each report must
 * be consistent with all earlier reports from all replicas. The runner calls `check()` after every event, so that a
 * violation stops the run at the event that caused it.
 *
 * - S1: A group has at most one leader per term.
 * - S2: Entries with the same index and term are identical, and so are all entries before them (log matching).
 * - S3: All replicas have the same committed prefix, and no replica overwrites a committed entry.
 * - S4: A new leader's log contains all committed entries.
 * - S5: Replicas at the same applied index have the same state hash. Entries are applied once, in order.
 * - S6: Every write that was acknowledged to a client is in a committed entry.
 * - S7: In each version of the shard map, every slot has the same owner on all nodes (map-agreement.ts).
 * - S9: No two shards serve the same key, according to their own states (key-owners.ts).
 *
 * An exception in a state machine also violates S5, even though the node survives it.
 *
 * The checker knows a replica's log only from its reports. A crash loses the log's unpersisted tail, so after a restart
 * the checker keeps only the committed part and ignores the rest until it is reported again. To limit memory use, the
 * maps are regularly cut down to each group's newest `WINDOW` facts.
 */
import { crc32 } from '../../../src/adapters/hashes.js';
import {
  META_GROUP,
  must,
  type GroupId,
  type LogIndex,
  type NodeId,
  type ReplicaId,
  type Term,
} from '../../../src/foundation/base/index.js';
import { REPLICA_ID_GAP } from '../../../src/cluster/meta/index.js';
import { toShardMap } from '../../../src/cluster/membership/cluster-view.js';
import type { ReplicaObserver, RoutingMap } from '../../../src/foundation/ports/index.js';
import { EntryKind } from '../../../src/replication/raft/index.js';
import { ByReplica } from './by-replica.js';
import { ClusterTruth } from './cluster-truth.js';
import { factsOf, KeyOwners } from './key-owners.js';
import { MapAgreement } from './map-agreement.js';
import type { SimLoop } from '../world/loop.js';

const WINDOW = 20_000;
const GROUPS_MAX = 65_536;
const UNKNOWN_TERM: Term = -1;

interface EntryFacts {
  readonly term: Term;
  readonly crc: number;
  /** The previous entry's term, or -1 if no replica has reported it yet. */
  previousTerm: Term;
}

/** An entry as a replica reports it. */
interface ReportedEntry {
  readonly index: LogIndex;
  readonly term: Term;
  readonly data: Uint8Array;
}

interface GroupFacts {
  readonly leaders: Map<Term, ReplicaId>;
  /** Keyed by term and index. */
  readonly entries: Map<number | string, EntryFacts>;
  readonly committed: Map<LogIndex, { term: Term; crc: number }>;
  readonly hashes: Map<LogIndex, { hash: string; who: string }>;
  highestCommitted: LogIndex;
  /** The highest index that any replica has applied. */
  highestSeen: LogIndex;
}

interface ReplicaFacts {
  readonly name: string;
  /** Entries have `data` until they are committed. */
  readonly log: Map<LogIndex, { term: Term; crc: number; data?: Uint8Array | undefined }>;
  last: LogIndex;
  commit: LogIndex;
  /** -1 if unknown, because a replica that has just started loads its state from a checkpoint. */
  applied: LogIndex;
}

/**
 * Builds a unique value with a marker, so that it can be found in an entry's bytes regardless of the encoding around
 * it.
 */
export function uniqueValue(client: number, count: number): string {
  return `<${client}.${count}>`;
}
const UNIQUE_VALUE = /<\d+\.\d+>/g;

export class SafetyCheckers implements ReplicaObserver {
  elections = 0;
  snapshots = 0;
  /** How often a replica applied an entry. `truth` and `owners` change only then. */
  applies = 0;
  violation: string | null = null;
  /** Set by tests that plant an exception in a state machine. */
  allowsMachineFailures = false;
  /** Called when a leader is elected. Some faults are injected at that moment. */
  onLeader: ((node: NodeId, group: GroupId, term: Term) => void) | null = null;
  /** Called when a state machine's entry is applied for the first time. */
  onEntry: ((group: GroupId, data: Uint8Array) => void) | null = null;
  /** Keyed by group and history (see `group`). */
  private readonly groups = new Map<number, GroupFacts>();
  private readonly replicas = new ByReplica<ReplicaFacts>((node, group, id) => ({
    name: `replica ${id} of group ${group} on node ${node}`,
    log: new Map(),
    last: 0,
    commit: 0,
    applied: -1,
  }));
  private readonly committedValues = new Set<string>();
  private readonly maps = new MapAgreement();
  readonly truth = new ClusterTruth();
  readonly owners = new KeyOwners();

  constructor(private readonly loop: SimLoop) {}

  /** Throws if a violation was found since the last call. */
  check(): void {
    if (this.violation !== null) throw new SafetyViolation(this.violation);
  }

  /** Called when a node restarts. Its uncommitted entries may have been lost. */
  onRestart(node: NodeId): void {
    for (const replica of this.replicas.onNode(node)) {
      for (const index of [...replica.log.keys()]) if (index > replica.commit) replica.log.delete(index);
      replica.last = replica.commit;
      replica.applied = -1;
    }
  }

  /** Checks S6 for a value whose write was acknowledged. */
  onAcknowledgedValue(value: string): void {
    const unique = value.match(UNIQUE_VALUE)?.[0];
    if (unique !== undefined && !this.committedValues.has(unique)) {
      this.report('S6', `the acknowledged value ${unique} is in no committed entry`);
    }
  }

  onRole(node: NodeId, group: GroupId, replica: ReplicaId, role: string, term: Term): void {
    this.loop.note(`role ${node} ${group} ${replica} ${role} ${term}`);
    if (role !== 'leader') return;
    const facts = this.group(group, replica);
    const other = facts.leaders.get(term);
    if (other === replica) return;
    if (other !== undefined) {
      this.report('S1', `replicas ${other} and ${replica} both lead group ${group} in term ${term}`);
    }
    facts.leaders.set(term, replica);
    this.elections++;
    const committed = facts.committed.get(facts.highestCommitted);
    const own = this.replicas.get(node, group, replica).log.get(facts.highestCommitted);
    if (committed && own && (own.term !== committed.term || own.crc !== committed.crc)) {
      this.report('S4', `the leader ${replica} of group ${group} lacks entry ${facts.highestCommitted}`);
    }
    this.onLeader?.(node, group, term);
  }

  onAppend(node: NodeId, group: GroupId, id: ReplicaId, entries: readonly ReportedEntry[]): void {
    const first = entries[0];
    if (!first) return;
    const facts = this.group(group, id);
    const replica = this.replicas.get(node, group, id);
    let last = first.index;
    let previousTerm = first.index === 1 ? 0 : (replica.log.get(first.index - 1)?.term ?? UNKNOWN_TERM);
    for (const entry of entries) {
      const crc = crc32(entry.data);
      const old = replica.log.get(entry.index);
      if (old && entry.index <= replica.commit && (old.term !== entry.term || old.crc !== crc)) {
        this.report('S3', `${replica.name} overwrites its committed entry ${entry.index}`);
      }
      this.matchEntry(facts, replica, entry, crc, previousTerm);
      previousTerm = entry.term;
      replica.log.set(entry.index, { term: entry.term, crc, data: entry.data });
      last = entry.index;
    }
    for (let i = last + 1; i <= replica.last; i++) replica.log.delete(i);
    replica.last = last;
    forgetOldest(replica.log);
  }

  onCommit(node: NodeId, group: GroupId, id: ReplicaId, commit: LogIndex, _term: Term): void {
    const facts = this.group(group, id);
    const replica = this.replicas.get(node, group, id);
    for (let i = replica.commit + 1; i <= commit; i++) {
      const entry = replica.log.get(i);
      if (!entry) continue;
      // If applying an entry pauses, its first requests get replies before the entry counts as applied.
      if (entry.data && !facts.committed.has(i)) this.noteValues(entry.data);
      this.matchCommitted(facts, replica, i, entry.term, entry.crc);
      entry.data = undefined;
    }
    replica.commit = Math.max(replica.commit, commit);
  }

  onApply(
    node: NodeId,
    group: GroupId,
    id: ReplicaId,
    entry: Parameters<ReplicaObserver['onApply']>[3],
    hash: () => string,
    machine?: object,
  ): void {
    const { index, term, data } = entry;
    if (group === META_GROUP && this.truth.onApply(id, entry) && this.truth.state !== null)
      this.matchMap('group 0', toShardMap(this.truth.state));
    const facts = this.group(group, id);
    const replica = this.replicas.get(node, group, id);
    const state = hash();
    this.applies++;
    this.loop.note(state);
    this.loop.noteNumbers(node * GROUPS_MAX + group, index, term);
    if (replica.applied >= 0 && index !== replica.applied + 1) {
      this.report('S5', `${replica.name} applied ${index} after ${replica.applied}`);
    }
    replica.applied = index;
    if (!facts.committed.has(index)) this.noteValues(data);
    this.matchCommitted(facts, replica, index, term, crc32(data));
    if (index > facts.highestSeen) {
      facts.highestSeen = index;
      if (entry.kind === EntryKind.normal) this.onEntry?.(group, data);
    }
    this.matchHash(facts, replica, index, state);
    this.owners.isLost ||= id >= REPLICA_ID_GAP;
    const shard = machine === undefined ? null : factsOf(machine);
    const wrong = shard === null ? null : this.owners.take(group, index, shard);
    if (wrong !== null) this.report('S9', wrong);
  }

  onSnapshot(node: NodeId, group: GroupId, id: ReplicaId, index: LogIndex, term: Term, hash: string): void {
    this.loop.note(`snapshot ${node} ${group} ${index} ${term} ${hash}`);
    this.snapshots++;
    const facts = this.group(group, id);
    const replica = this.replicas.get(node, group, id);
    const committed = facts.committed.get(index);
    if (committed && committed.term !== term) {
      this.report('S3', `${replica.name} got a snapshot of ${index} in term ${term}, not ${committed.term}`);
    }
    replica.log.clear();
    if (committed) replica.log.set(index, committed);
    replica.last = index;
    replica.commit = index;
    replica.applied = index;
    this.matchHash(facts, replica, index, hash);
  }

  onMachineFailure(node: NodeId, group: GroupId, id: ReplicaId, error: string): void {
    const replica = this.replicas.get(node, group, id);
    if (!this.allowsMachineFailures)
      this.report('S5', `the state machine of ${replica.name} threw: ${error}`);
    replica.applied = -1;
  }

  onMap(node: NodeId, map: RoutingMap): void {
    this.matchMap(`node ${node}`, map);
  }

  private matchMap(who: string, map: RoutingMap): void {
    const wrong = this.maps.take(who, map);
    if (wrong !== null) this.report('S7', wrong);
  }

  private matchEntry(
    facts: GroupFacts,
    replica: ReplicaFacts,
    { index, term }: ReportedEntry,
    crc: number,
    previousTerm: Term,
  ): void {
    // A number is faster, but is exact only until the group's second recovery.
    const key = term < 2 ** 21 ? term * 2 ** 32 + index : `${term} ${index}`;
    const known = facts.entries.get(key);
    if (!known) {
      facts.entries.set(key, { term, crc, previousTerm });
      forgetOldest(facts.entries);
      return;
    }
    if (known.crc !== crc) this.report('S2', `${replica.name} has another entry ${index} of term ${term}`);
    if (known.previousTerm === UNKNOWN_TERM) known.previousTerm = previousTerm;
    else if (previousTerm !== UNKNOWN_TERM && previousTerm !== known.previousTerm) {
      this.report('S2', `${replica.name}: before entry ${index} of term ${term} stands term ${previousTerm}`);
    }
  }

  private matchCommitted(
    facts: GroupFacts,
    replica: ReplicaFacts,
    index: LogIndex,
    term: Term,
    crc: number,
  ): void {
    const known = facts.committed.get(index);
    if (!known) {
      facts.committed.set(index, { term, crc });
      facts.highestCommitted = Math.max(facts.highestCommitted, index);
      forgetOldest(facts.committed);
    } else if (known.term !== term || known.crc !== crc) {
      this.report('S3', `${replica.name} committed another entry ${index}: term ${term}, not ${known.term}`);
    }
  }

  private matchHash(facts: GroupFacts, replica: ReplicaFacts, index: LogIndex, hash: string): void {
    const known = facts.hashes.get(index);
    if (!known) {
      facts.hashes.set(index, { hash, who: replica.name });
      forgetOldest(facts.hashes);
    } else if (known.hash !== hash) {
      this.report('S5', `at ${index} ${replica.name} has state ${hash}, but ${known.who} ${known.hash}`);
    }
  }

  private noteValues(data: Uint8Array): void {
    const text = Buffer.from(data.buffer, data.byteOffset, data.byteLength).toString('latin1');
    for (const value of text.match(UNIQUE_VALUE) ?? []) this.committedValues.add(value);
  }

  private report(rule: string, what: string): void {
    this.violation ??= `${rule}: ${what} (at ${this.loop.now().toFixed(3)} ms)`;
  }

  /**
   * A replica that is recovered alone after its group lost its majority starts a new history, which its later followers
   * share.
   */
  private group(group: GroupId, id: ReplicaId): GroupFacts {
    const history = Math.floor(id / REPLICA_ID_GAP) * GROUPS_MAX + group;
    if (!this.groups.has(history)) {
      this.groups.set(history, {
        leaders: new Map(),
        entries: new Map(),
        committed: new Map(),
        hashes: new Map(),
        highestCommitted: 0,
        highestSeen: 0,
      });
    }
    return must(this.groups.get(history), 'group');
  }
}

export class SafetyViolation extends Error {
  override readonly name = 'SafetyViolation';
}

/** Maps keep insertion order, so the first key is the oldest. Deletes many at once, since iterating steps over deleted keys. */
function forgetOldest<K, V>(map: Map<K, V>): void {
  if (map.size <= WINDOW * 1.25) return;
  for (const key of map.keys()) {
    map.delete(key);
    if (map.size === WINDOW) return;
  }
}
