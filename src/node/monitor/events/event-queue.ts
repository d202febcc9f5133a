/**
 * The events of this node that the meta group doesn't have yet. It bounds how many there are, whatever happens: each kind has an
 * allowance that refills by one event a minute. Beyond it, events are folded into one, which waits for the next refill.
 */
import type { MonoMs, NodeId } from '../../../base/index.js';
import { BATCH_EVENTS_MAX, eventText, type NewEvent } from '../../../meta/index.js';
import type { Clock, ClusterEventKind, EventRecorder, EventSubject } from '../../../ports/index.js';

const REFILL_MS = 60_000;
const BURST = 20;
/** The kinds that clients or ordinary load can cause without end. */
const SMALL_BURSTS: Partial<Record<ClusterEventKind, number>> = { checkpoint: 3, login_refused: 5 };
const COUNT_MAX = 0xffff_ffff;

interface Allowance {
  left: number;
  refilledMs: MonoMs;
  folded: NewEvent | null;
}

export class EventQueue implements EventRecorder {
  private readonly waiting: NewEvent[] = [];
  private readonly allowances = new Map<ClusterEventKind, Allowance>();

  constructor(
    private readonly nodeId: NodeId,
    private readonly clock: Clock,
  ) {}

  record(kind: ClusterEventKind, text: string, { node = this.nodeId, shard = 0 }: EventSubject = {}): void {
    const allowance = this.allowanceOf(kind);
    const count = Math.min(COUNT_MAX, 1 + (allowance.folded?.count ?? 0));
    const atMs = Math.floor(this.clock.wallMs());
    allowance.folded = { atMs, kind, node, shard, count, text: eventText(text) };
    this.admit(allowance);
  }

  /** Removes the events that may be sent now, oldest first. */
  take(): NewEvent[] {
    for (const kind of this.allowances.keys()) this.admit(this.allowanceOf(kind));
    return this.waiting.splice(0);
  }

  private admit(allowance: Allowance): void {
    if (allowance.folded === null || allowance.left < 1 || this.waiting.length === BATCH_EVENTS_MAX) return;
    this.waiting.push(allowance.folded);
    allowance.folded = null;
    allowance.left--;
  }

  private allowanceOf(kind: ClusterEventKind): Allowance {
    const nowMs = this.clock.monoMs();
    const burst = SMALL_BURSTS[kind] ?? BURST;
    const allowance = this.allowances.get(kind) ?? { left: burst, refilledMs: nowMs, folded: null };
    allowance.left = Math.min(burst, allowance.left + (nowMs - allowance.refilledMs) / REFILL_MS);
    allowance.refilledMs = nowMs;
    this.allowances.set(kind, allowance);
    return allowance;
  }
}
