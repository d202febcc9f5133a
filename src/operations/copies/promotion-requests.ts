/**
 * The follower's side of a promotion (docs/design/copies.md#promotion). All times are the follower's
 * own, so the clock of the machine that runs `promote` doesn't matter.
 */
import type { AdminClient } from '../cluster.js';
import type { Claim } from './claim.js';
import type { CopyCounts } from './copy-counts.js';
import type { Mirror } from './mirror.js';
import { copyNoteOf, setCopyNote } from './read-only.js';

/**
 * The `readOnly.check` setting holds one of these words and a number. `promote` sets `requested`, and the follower
 * changes it to `done` once it has caught up, or to `written` if the source still takes writes.
 */
export const CHECK = { requested: 'requested', done: 'done', written: 'written' } as const;

/** How often the follower looks for a request. Writes are paused meanwhile. */
const POLL_MS = 200;
/** A final check lasts at least this long, so that it notices a source that still takes writes. */
const QUIET_MS = 1000;

interface PromotionRequestsDeps {
  readonly admin: AdminClient;
  readonly claim: Claim;
  readonly counts: CopyCounts;
  /** The current time on the clock that the source's timestamps use. */
  wallMs(): number;
}

export class PromotionRequests {
  /** The request that `mirror.check` belongs to. */
  private text = '';
  /** The copy must be complete beyond this time. It is unknown until the written keys have been read back. */
  private untilMs: number | null = null;
  private pollDueMs = 0;

  constructor(
    private readonly deps: PromotionRequestsDeps,
    private readonly mirror: Mirror,
  ) {}

  /** Call this often. `report` stores the copy's problems and its time, which `promote` reads after the answer. */
  async advance(completeAtMs: number, report: () => Promise<void>): Promise<void> {
    const { deps } = this;
    const { check } = this.mirror;
    if (check?.isWritten === true) return this.answer(CHECK.written);
    if (check === null || completeAtMs <= (this.untilMs ?? check.sinceMs)) return this.poll();
    if (this.untilMs === null) {
      await this.mirror.betweenWrites(() => deps.claim.checkWritten(deps.counts));
      this.untilMs = Math.max(check.sinceMs + QUIET_MS, deps.wallMs());
    } else {
      await report();
      await this.answer(check.isWritten ? CHECK.written : CHECK.done);
    }
  }

  private async poll(): Promise<void> {
    const { admin } = this.deps;
    if (admin.ports.monoMs() < this.pollDueMs) return;
    this.pollDueMs = admin.ports.monoMs() + POLL_MS;
    const text = (await copyNoteOf(admin, 'check')) ?? '';
    if (text === this.text) return;
    [this.text, this.untilMs] = [text, null];
    this.mirror.check = text.startsWith(CHECK.requested)
      ? { sinceMs: this.deps.wallMs(), isWritten: false }
      : null;
  }

  /** If this fails, the next poll starts the check again. */
  private async answer(word: string): Promise<void> {
    const { text } = this;
    [this.text, this.mirror.check] = ['', null];
    await setCopyNote(this.deps.admin, 'check', text.replace(CHECK.requested, word), text);
  }
}
