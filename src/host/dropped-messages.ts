/**
 * Counts messages that were dropped, and logs them: for each peer and reason the first one in a minute, so
 * that a peer that sends wrong messages is noticed and can't fill the log.
 */
import type { GroupId, MonoMs, NodeId } from '../base/index.js';
import type { Clock, Logger } from '../ports/index.js';
import { describeMessage, type Message } from '../raft/index.js';
import type { HostMetrics } from './host-metrics.js';

const LOGGED_AGAIN_MS = 60_000;

/** Reasons that any peer gives when it is a little behind: logged at level debug. */
const ORDINARY: ReadonlySet<string> = new Set([
  'unknown_replica',
  'stranger',
  'removed_replica',
  'old_offer',
  'halted',
]);

export class DroppedMessages {
  /** By peer and reason, of which there are few. */
  private readonly loggedAtMs = new Map<string, MonoMs>();

  constructor(
    private readonly metrics: HostMetrics,
    private readonly clock: Clock,
    private readonly logger: Logger,
  ) {}

  /** Counts without logging. */
  count(reason: string): void {
    this.metrics.dropped(reason).inc();
  }

  note(from: NodeId, reason: string, group: GroupId, message: Message): void {
    this.count(reason);
    if (reason === 'removed_replica') this.metrics.fencedReplicas.inc();
    const level = ORDINARY.has(reason) ? 'debug' : 'warn';
    if (this.isDue(from, reason))
      this.logger[level]('raft message dropped', { from, reason, group, message: describeMessage(message) });
  }

  /** A frame that can't be read. */
  noteFrame(from: NodeId, problem: string): void {
    this.count('malformed');
    if (this.isDue(from, 'frame')) this.logger.warn('malformed frame dropped', { from, problem });
  }

  private isDue(from: NodeId, reason: string): boolean {
    const key = `${from} ${reason}`;
    const nowMs = this.clock.monoMs();
    const loggedMs = this.loggedAtMs.get(key);
    if (loggedMs !== undefined && nowMs - loggedMs < LOGGED_AGAIN_MS) return false;
    this.loggedAtMs.set(key, nowMs);
    return true;
  }
}
