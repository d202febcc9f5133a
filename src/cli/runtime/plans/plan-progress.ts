/**
 * Progress of a plan, on standard error: on a terminal one line that is drawn again and again; elsewhere a new
 * line whenever a move enters another phase, and from time to time.
 */
import type { PlanInfo } from '../../../ports/index.js';
import { isMoveOver, progressLine, sentShare } from '../../output/plan-text.js';
import type { CommandRun } from '../command-run.js';

/** Without a terminal: how often a line is printed although no phase changed. */
const LINE_MS = 10_000;
/** Before this share of the plan is done, its pace says little about the rest. */
const TELLING_SHARE = 0.05;
/** A plan whose moves are over ends within a second, unless a replica is left that has nowhere to go. */
const ENDING_MS = 3_000;

export class PlanProgress {
  private phases = '';
  private shownMs = -Infinity;
  private first: { readonly atMs: number; readonly share: number } | null = null;
  /** When the last of its moves was over; null: some are not. */
  private overSinceMs: number | null = null;

  constructor(private readonly run: CommandRun) {}

  show(plan: PlanInfo): void {
    const { tty } = this.run.deps;
    const nowMs = tty.monoMs();
    const progress = progressLine(plan, { columns: tty.columns, leftMs: this.leftMsOf(plan, nowMs) });
    const line = this.isStuck(plan, nowMs)
      ? `${progress}, what is left on node ${plan.node} has nowhere to go yet`
      : progress;
    if (tty.columns > 0) {
      tty.showProgress(line.slice(0, tty.columns - 1));
      return;
    }
    const phases = plan.moves.map(({ phase }) => phase).join();
    if (phases === this.phases && nowMs - this.shownMs < LINE_MS) return;
    this.phases = phases;
    this.shownMs = nowMs;
    this.run.printNote(line);
  }

  end(): void {
    const { tty } = this.run.deps;
    if (tty.columns > 0) tty.showProgress('');
  }

  /** Estimated from the progress since the first call; 0 until there is enough of it. */
  private leftMsOf(plan: PlanInfo, nowMs: number): number {
    const share = sentShare(plan);
    this.first ??= { atMs: nowMs, share };
    const gained = share - this.first.share;
    return gained < TELLING_SHARE ? 0 : ((nowMs - this.first.atMs) * (1 - share)) / gained;
  }

  private isStuck(plan: PlanInfo, nowMs: number): boolean {
    const isOver =
      plan.state === 'running' && plan.node !== 0 && plan.moves.every(({ phase }) => isMoveOver(phase));
    this.overSinceMs = isOver ? (this.overSinceMs ?? nowMs) : null;
    return this.overSinceMs !== null && nowMs - this.overSinceMs > ENDING_MS;
  }
}
