/**
 * Keeps leader hints on disk, so a node that starts can forward commands at once instead of waiting for gossip. It writes them
 * seldom: an outdated hint costs one refusal, which names the right leader.
 */
import type { MonoMs } from '../../base/index.js';
import type { LeaderHints } from '../../topology/index.js';
import { encodeHints, mergeHints } from '../start/node-identity.js';

/** By then the first leaders after a start are known. */
const FIRST_MS = 5000;
const RETRY_MS = 60_000;

export class LeaderHintCache {
  private writtenSequence = 0;
  private dueMs = 0;

  constructor(
    private readonly hints: LeaderHints,
    private readonly write: (bytes: Uint8Array) => void,
  ) {}

  /** `kept`: the hints that an earlier start stored; null when there are none. */
  load(kept: Uint8Array | null, nowMs: MonoMs): void {
    if (kept !== null) mergeHints(this.hints, kept);
    this.writtenSequence = this.hints.sequence;
    this.dueMs = nowMs + FIRST_MS;
  }

  poll(nowMs: MonoMs): void {
    const { sequence } = this.hints;
    if (nowMs < this.dueMs || sequence === this.writtenSequence) return;
    this.dueMs = nowMs + RETRY_MS;
    this.writtenSequence = sequence;
    this.write(encodeHints(this.hints));
  }
}
