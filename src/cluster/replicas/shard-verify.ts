/**
 * Handles `quorate shard verify`, which checks that all of a shard's replicas hold the same items and that none is
 * corrupt. It uses a mark: a log entry whose only effect is that each replica remembers its state hash at that index.
 *
 *   1. The receiving node has the shard's leader append a mark to the shard's log. The leader responds with the index
 *      and the members.
 *   2. The node queries every member for its state hash at that index, and has it rehash all items (`StateAudits`).
 *   3. The node compares the responses.
 *
 * The hash that most replicas have is assumed to be correct. A mark changes no data, so it is safe to append another
 * one if the leader changes or a replica no longer knows its hash at the index.
 */
import {
  count,
  ByteReader,
  ByteWriter,
  gather,
  META_GROUP,
  reasonFromNumber,
  type GroupId,
} from '../../foundation/base/index.js';
import type { CommandSink, Replica } from '../../replication/group/index.js';
import { ShardReplica } from '../../replication/shard-replica/index.js';
import type { Host } from '../../replication/host/index.js';
import { encodeMark } from '../../shard/kv/index.js';
import { Tag } from '../../shard/protocol/index.js';
import type {
  AuditRequest,
  AuditResponse,
  Clock,
  ControlFailure,
  MarkResponse,
  ReplicaVerdict,
  StateRehash,
  Timers,
  VerifyRequest,
  VerifyResponse,
} from '../../foundation/ports/index.js';
import type { ClusterView, NodeCalls } from '../membership/index.js';

/** Time between attempts to append a mark. */
const RETRY_MS = 100;
const MARK_CALL_MS = 3000;
/** When this node calls another node, it waits this much longer than the timeout that it gave that node. */
const REPLY_MS = 1000;
/** The longest time that a request may wait. */
const TIMEOUT_MS_MAX = 600_000;
/** Maximum marks per request. Another mark is appended if a replica no longer knows its hash at the index. */
const ROUNDS_MAX = 3;
/** The size of one recorded log index with its hash. */
const NOTE_BYTES = 16;

type Reply<T> = (failure: ControlFailure | null, response: T | null) => void;

export interface ShardVerifierDeps extends StateAuditsDeps {
  readonly view: ClusterView;
  readonly calls: NodeCalls;
}

interface Replied {
  readonly member: MarkResponse['members'][number];
  readonly failure: ControlFailure | null;
  readonly audit: AuditResponse | null;
}

export class ShardVerifier {
  readonly audits: StateAudits;

  constructor(private readonly deps: ShardVerifierDeps) {
    this.audits = new StateAudits(deps);
  }

  stop(): void {
    this.audits.stop();
  }

  verify({ group, timeoutMs }: VerifyRequest, done: Reply<VerifyResponse>): void {
    const { view, clock } = this.deps;
    if (group === META_GROUP || view.replicasOf(group).length === 0)
      return done({ code: 'INVALID_ARGUMENT', message: `there is no shard ${group}` }, null);
    this.round(group, clock.monoMs() + Math.min(timeoutMs, TIMEOUT_MS_MAX), ROUNDS_MAX, done);
  }

  /** Appends a mark to the log of a shard that this node leads. */
  mark(group: GroupId, done: Reply<MarkResponse>): void {
    const replica = this.deps.host.replica(group);
    if (replica === null || !replica.serves)
      return done({ code: 'NOT_LEADER', message: `this node does not lead shard ${group}` }, null);
    const command = new ByteWriter(8);
    encodeMark(command);
    const sink: CommandSink = {
      onResult: (_token, bytes, start, end) => {
        const r = new ByteReader(bytes, start, end);
        const tag = r.u8();
        if (tag === Tag.int) done(null, { index: r.u64(), members: membersOf(replica) });
        else {
          const code = tag === Tag.failed ? reasonFromNumber(r.u8()) : 'INTERNAL';
          done({ code, message: 'the log entry that starts the verification was not applied' }, null);
        }
      },
      onRejected: (_token, reason) =>
        done({ code: reason, message: 'the log entry that starts the verification was rejected' }, null),
    };
    replica.submitWrite(command.buffer, 0, command.length, sink, 0);
  }

  private round(group: GroupId, untilMs: number, roundsLeft: number, done: Reply<VerifyResponse>): void {
    this.markUntil(group, untilMs, (failure, mark) => {
      if (mark === null) return done(failure, null);
      this.auditAll(group, mark, untilMs, (replies) => {
        const isForgotten = replies.some(({ audit }) => audit?.hash === '');
        if (isForgotten && roundsLeft > 1 && this.deps.clock.monoMs() < untilMs)
          this.round(group, untilMs, roundsLeft - 1, done);
        else done(null, compare(group, mark.index, replies));
      });
    });
  }

  /** Has the shard's leader append a mark, and retries while there is no leader. */
  private markUntil(group: GroupId, untilMs: number, done: Reply<MarkResponse>): void {
    const { clock, timers } = this.deps;
    this.askLeader(group, untilMs, (failure, mark) => {
      if (mark !== null || clock.monoMs() + RETRY_MS >= untilMs) done(failure, mark);
      else timers.after(RETRY_MS, () => this.markUntil(group, untilMs, done));
    });
  }

  private askLeader(group: GroupId, untilMs: number, done: Reply<MarkResponse>): void {
    const { host, calls, clock } = this.deps;
    const deadlineMs = Math.max(1, Math.min(MARK_CALL_MS, untilMs - clock.monoMs()));
    const isLeader = host.replica(group)?.serves === true;
    const here = isLeader ? (reply: Reply<MarkResponse>): void => this.mark(group, reply) : null;
    calls.askLeader({ group, method: 'mark', request: { group }, deadlineMs, here }, done);
  }

  private auditAll(
    group: GroupId,
    { index, members }: MarkResponse,
    untilMs: number,
    done: (replies: readonly Replied[]) => void,
  ): void {
    const { host, calls, clock } = this.deps;
    const ask = (member: Replied['member'], replied: (reply: Replied) => void): void => {
      const reply: Reply<AuditResponse> = (failure, audit) => replied({ member, failure, audit });
      const waitMs = Math.max(1, Math.round(untilMs - clock.monoMs()));
      const request = { group, replica: member.replica, index, waitMs, mode: 'full' } as const;
      if (member.node === host.nodeId) this.audits.run(request, reply);
      else calls.ask(member.node, 'audit', request, waitMs + REPLY_MS, reply);
    };
    gather(members, ask, done);
  }
}

function membersOf(replica: Replica): MarkResponse['members'] {
  const { homes, learners } = replica.configuration;
  return homes.map(({ replica: id, node }) => ({ replica: id, node, isLearner: learners.includes(id) }));
}

/** Exported for tests. */
export function compare(group: GroupId, index: number, replies: readonly Replied[]): VerifyResponse {
  const usual = mostFrequent(replies.flatMap(({ audit }) => (audit === null ? [] : [audit.hash])));
  const replicas = replies.map((replied) => verdictOn(replied, usual)).sort((a, b) => a.replica - b.replica);
  const differsFrom = replicas.some(({ verdict }) => verdict === 'differs')
    ? firstDifference(replies.flatMap(({ audit }) => (audit === null ? [] : [audit.noted])))
    : 0;
  return { group, index, differsFrom, replicas };
}

function verdictOn({ member, failure, audit }: Replied, usual: string): ReplicaVerdict {
  if (audit === null) {
    const detail = failure?.message ?? 'no response';
    return { ...member, verdict: 'unreachable', hash: '', rehashedIndex: 0, items: 0, detail };
  }
  const { hash, rehashedIndex, items } = audit;
  const known = { ...member, hash, rehashedIndex, items };
  if (audit.isCorrupt) {
    return { ...known, verdict: 'corrupt', detail: 'its data in memory is corrupt' };
  }
  if (hash === '') {
    return {
      ...known,
      verdict: 'unreachable',
      detail: 'it no longer had its hash for the log index being compared; try again',
    };
  }
  if (hash !== usual)
    return { ...known, verdict: 'differs', detail: 'its state differs from most other replicas' };
  return { ...known, verdict: 'equal', detail: '' };
}

function mostFrequent(hashes: readonly string[]): string {
  const counts = new Map<string, number>();
  for (const hash of hashes) if (hash !== '') counts.set(hash, (counts.get(hash) ?? 0) + 1);
  let best = '';
  for (const [hash, count] of counts) if (count > (counts.get(best) ?? 0)) best = hash;
  return best;
}

/** The first index at which two replicas have different hashes, if they agree at an earlier index. Otherwise 0. */
function firstDifference(noted: readonly Uint8Array[]): number {
  const known = new Map<number, bigint>();
  let agreedAt = Infinity;
  let differsAt = Infinity;
  for (const bytes of noted) {
    const r = new ByteReader(bytes);
    while (r.remaining >= NOTE_BYTES) {
      const index = r.u32() * 2 ** 32 + r.u32();
      const hash = r.i64();
      const other = known.get(index);
      if (other === undefined) known.set(index, hash);
      else if (other === hash) agreedAt = Math.min(agreedAt, index);
      else differsAt = Math.min(differsAt, index);
    }
  }
  return agreedAt < differsAt && differsAt < Infinity ? differsAt : 0;
}

const AUDITS_MAX: Readonly<Record<AuditRequest['mode'], number>> = { full: 4, slow: 4, hash: 256 };
/** The longest time that a check may wait for the mark. */
const AUDIT_MS_MAX = 600_000;
/** How often to check whether the mark has been applied. */
const POLL_MS = 5;
const SLICE_MS = 1;
const PAUSE_MS = 2;
/** The pause after each slice of a background check. Together, such checks use a twentieth of the node's time. */
const SLOW_PAUSE_MS = 19;
/**
 * A background check speeds up once this fraction of the items has been overwritten, because their old values stay in
 * memory until the check ends.
 */
const GARBAGE_SHARE_MAX = 0.1;
/** Maximum steps per slice, regardless of the clock. A step takes at most a few tenths of a millisecond. */
const SLICE_STEPS_MAX = 64;

type Done = (failure: ControlFailure | null, response: AuditResponse | null) => void;

export interface StateAuditsDeps {
  readonly host: Host;
  readonly clock: Clock;
  readonly timers: Timers;
}

/**
 * Checks one replica, for `quorate shard verify` and replica-checks.ts. It waits until the mark is applied, records the
 * state hash at that index, and rehashes all items in memory.
 *
 * Hashing runs in slices between event loop turns. A slice takes at most `SLICE_MS`, and is followed by a longer pause.
 * Only a few replicas are checked at a time, because each check retains a point-in-time view of the items in memory.
 */
class StateAudits {
  /**
   * Groups whose local replica is about to be fenced (taken out of service to be rebuilt). Checks of these replicas are
   * rejected.
   */
  readonly withheld = new Set<GroupId>();
  private readonly running: Record<AuditRequest['mode'], number> = { full: 0, slow: 0, hash: 0 };
  private stopped = false;

  constructor(private readonly deps: StateAuditsDeps) {}

  /** Cancels all checks when the node stops. */
  stop(): void {
    this.stopped = true;
  }

  run(request: AuditRequest, done: Done): void {
    const { clock } = this.deps;
    const { mode } = request;
    if (this.running[mode] >= AUDITS_MAX[mode]) {
      const message = `this node is already verifying ${AUDITS_MAX[mode]} replicas`;
      done({ code: 'OVERLOADED', message }, null);
      return;
    }
    this.running[mode]++;
    const finish: Done = (failure, response) => {
      this.running[mode]--;
      done(failure, response);
    };
    this.awaitMark(request, clock.monoMs() + Math.min(request.waitMs, AUDIT_MS_MAX), finish);
  }

  private awaitMark(request: AuditRequest, untilMs: number, done: Done): void {
    const replica = this.find(request);
    if (typeof replica === 'string') done({ code: 'UNAVAILABLE', message: replica }, null);
    else if (replica.machine.isPaused && replica.servesAnyReads)
      replica.betweenEntries(() => this.awaitMark(request, untilMs, done));
    else if (replica.appliedIndex >= request.index && replica.servesAnyReads)
      this.audit(replica, request, untilMs, done);
    else if (this.deps.clock.monoMs() >= untilMs) {
      const message = `timed out after applying ${replica.appliedIndex} of ${request.index} entries`;
      done({ code: 'UNAVAILABLE', message }, null);
    } else this.deps.timers.after(POLL_MS, () => this.awaitMark(request, untilMs, done));
  }

  private audit(replica: Replica, request: AuditRequest, untilMs: number, done: Done): void {
    const marked = stateAt(replica, request);
    if (request.mode === 'hash')
      return done(null, { ...marked, isCorrupt: false, rehashedIndex: 0, items: 0 });
    const rehash = this.deps.host.shard(replica.group)?.kv.rehash();
    if (rehash === undefined)
      return done({ code: 'INVALID_ARGUMENT', message: 'this group has no items to verify' }, null);
    const rehashedIndex = replica.appliedIndex;
    this.slice(rehash, request, untilMs, (problem) => {
      rehash.drop();
      const { isCorrupt, items } = rehash;
      if (problem === null) done(null, { ...marked, isCorrupt, rehashedIndex, items });
      else done({ code: 'UNAVAILABLE', message: problem }, null);
    });
  }

  /** Returns the replica, or the reason it can't be checked. */
  private find({ group, replica: id }: AuditRequest): Replica | string {
    if (this.stopped) return 'the node is shutting down';
    const replica = this.deps.host.replica(group);
    if (replica === null || replica.id !== id) return `replica ${id} of shard ${group} isn't on this node`;
    if (replica.suspect !== null) return `the replica is suspect: ${replica.suspect}`;
    if (replica.halt !== null) return `the replica halted at entry ${replica.halt.index}`;
    return this.withheld.has(group) ? 'the replica is about to be rebuilt' : replica;
  }

  private slice(
    rehash: StateRehash,
    request: AuditRequest,
    untilMs: number,
    done: (problem: string | null) => void,
  ): void {
    const { clock, timers } = this.deps;
    const replica = this.find(request);
    if (typeof replica === 'string') return done(replica);
    const endMs = clock.monoMs() + SLICE_MS;
    for (let left = SLICE_STEPS_MAX; left > 0; left--) {
      if (!rehash.step()) return done(null);
      if (clock.monoMs() >= endMs) break;
    }
    if (clock.monoMs() >= untilMs) return done(`timed out after hashing ${count(rehash.items, 'item')}`);
    const isSlow = request.mode === 'slow' && rehash.garbageShare < GARBAGE_SHARE_MAX;
    const pauseMs = isSlow ? SLOW_PAUSE_MS * this.running.slow : PAUSE_MS;
    timers.after(pauseMs, () => this.slice(rehash, request, untilMs, done));
  }
}

function stateAt(replica: Replica, { index, mode }: AuditRequest): Pick<AuditResponse, 'hash' | 'noted'> {
  const kv = replica instanceof ShardReplica ? replica.kv : null;
  return {
    hash: replica.appliedIndex === index ? replica.machine.stateHash() : (kv?.hashAt(index) ?? ''),
    noted: (mode === 'full' ? kv?.hashesUpTo(index) : undefined) ?? new Uint8Array(0),
  };
}
