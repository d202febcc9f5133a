/**
 * Checks one replica, for `quorate shard verify` and for replica-checks.ts: waits until the mark is applied, notes the hash of
 * the state at that index, and hashes all items in memory again.
 *
 * Hashing is done in slices between the turns of the event loop. A slice takes `SLICE_MS` at most, and the pause after it is
 * longer. Only a few replicas are checked at a time, because each check keeps the items of its moment in memory.
 */
import type { GroupId } from '../../base/index.js';
import type { Replica } from '../../group/index.js';
import type { Host } from '../../host/index.js';
import type {
  AuditRequest,
  AuditResponse,
  Clock,
  ControlFailure,
  StateRehash,
  Timers,
} from '../../ports/index.js';

const AUDITS_MAX: Readonly<Record<AuditRequest['mode'], number>> = { full: 4, slow: 4, hash: 256 };
/** The longest time that a check may wait for the mark. */
const AUDIT_MS_MAX = 600_000;
/** Time between two checks whether the mark is applied. */
const POLL_MS = 5;
const SLICE_MS = 1;
const PAUSE_MS = 2;
/** Checks that nobody waits for take a twentieth of the node's time together. */
const SLOW_PAUSE_MS = 19;
/** Such a check goes faster when this share of the items that it keeps has been overwritten. */
const GARBAGE_SHARE_MAX = 0.1;
/** Steps in a slice, whatever the clock says. A step takes some tenths of a millisecond at most. */
const SLICE_STEPS_MAX = 64;

type Done = (failure: ControlFailure | null, response: AuditResponse | null) => void;

export interface StateAuditsDeps {
  readonly host: Host;
  readonly clock: Clock;
  readonly timers: Timers;
}

export class StateAudits {
  /** Groups whose replica on this node is about to be fenced. It answers no check. */
  readonly withheld = new Set<GroupId>();
  private readonly running: Record<AuditRequest['mode'], number> = { full: 0, slow: 0, hash: 0 };
  private stopped = false;

  constructor(private readonly deps: StateAuditsDeps) {}

  /** The node stops: all checks end. */
  stop(): void {
    this.stopped = true;
  }

  run(request: AuditRequest, done: Done): void {
    const { clock } = this.deps;
    const { mode } = request;
    if (this.running[mode] >= AUDITS_MAX[mode]) {
      const message = `${AUDITS_MAX[mode]} replicas are being verified here already`;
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
    else if (replica.machine.isPaused === true && replica.servesAnyReads)
      replica.betweenEntries(() => this.awaitMark(request, untilMs, done));
    else if (replica.appliedIndex >= request.index && replica.servesAnyReads)
      this.audit(replica, request, untilMs, done);
    else if (this.deps.clock.monoMs() >= untilMs) {
      const message = `it had applied ${replica.appliedIndex} of ${request.index} when time was over`;
      done({ code: 'UNAVAILABLE', message }, null);
    } else this.deps.timers.after(POLL_MS, () => this.awaitMark(request, untilMs, done));
  }

  private audit(replica: Replica, request: AuditRequest, untilMs: number, done: Done): void {
    const marked = stateAt(replica, request);
    if (request.mode === 'hash') {
      done(null, { ...marked, isRotten: false, rehashedIndex: 0, items: 0 });
      return;
    }
    const rehash = replica.machine.rehash?.();
    if (rehash === undefined) {
      done({ code: 'INVALID_ARGUMENT', message: 'this group has no items to verify' }, null);
      return;
    }
    const rehashedIndex = replica.appliedIndex;
    this.slice(rehash, request, untilMs, (problem) => {
      rehash.drop();
      const { isRotten, items } = rehash;
      if (problem === null) done(null, { ...marked, isRotten, rehashedIndex, items });
      else done({ code: 'UNAVAILABLE', message: problem }, null);
    });
  }

  /** Returns the replica, or the reason why it can't be checked. */
  private find({ group, replica: id }: AuditRequest): Replica | string {
    if (this.stopped) return 'the node is stopping';
    const replica = this.deps.host.replica(group);
    if (replica === null || replica.id !== id) return `replica ${id} of shard ${group} is not here`;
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
    if (clock.monoMs() >= untilMs) return done(`not all of it was hashed in time: ${rehash.items} items`);
    const isSlow = request.mode === 'slow' && rehash.garbageShare < GARBAGE_SHARE_MAX;
    const pauseMs = isSlow ? SLOW_PAUSE_MS * this.running.slow : PAUSE_MS;
    timers.after(pauseMs, () => this.slice(rehash, request, untilMs, done));
  }
}

function stateAt(
  { machine, appliedIndex }: Replica,
  { index, mode }: AuditRequest,
): Pick<AuditResponse, 'hash' | 'noted'> {
  return {
    hash: appliedIndex === index ? machine.stateHash() : (machine.hashAt?.(index) ?? ''),
    noted: (mode === 'full' ? machine.hashesUpTo?.(index) : undefined) ?? new Uint8Array(0),
  };
}
