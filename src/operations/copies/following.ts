/**
 * Runs a mirror for a command: until the copy is complete, or until the cluster is promoted. It reports the progress to the user and
 * to the cluster, and after a failure it begins again at the last position that is certain.
 */
import { QuorateError, type ErrorReason } from '../../base/errors/index.js';
import { count, durationText } from '../text.js';
import type { CommandRun } from '../../cli/runtime/command-run.js';
import { copyNoteOf, setCopiedUpTo, setCopyNote } from './read-only.js';
import { Promoted, type Claim } from './claim.js';
import type { ProgressLine } from './progress-line.js';
import type { Tally } from './tally.js';
import type { Target } from './target.js';
import { Mirror, type Source } from './mirror.js';
import type { StateFile } from './state-file.js';

/** The setting `readOnly.check` is this word and a number, first from `promote` and then from the follower. */
export const CHECK = { requested: 'requested', done: 'done' } as const;

const LOOK_MS = 50;
const REPORT_MS = 2000;
const RETRY_MS = 2000;
/** Another attempt would fail in the same way. */
const FINAL: ReadonlySet<ErrorReason> = new Set([
  'INVALID_ARGUMENT',
  'UNAUTHENTICATED',
  'PERMISSION_DENIED',
  'REFUSED',
  'WRONG_CLUSTER',
  'UNSUPPORTED_VERSION',
]);

export interface FollowingDeps {
  readonly run: CommandRun;
  readonly source: Source;
  readonly claim: Claim;
  readonly tally: Tally;
  readonly line: ProgressLine;
  readonly stateFile: StateFile;
  /** By the clock that the source's times are of. */
  wallMs(): number;
}

/** Resolves when the target has a complete copy. */
export function copyOnce(
  run: CommandRun,
  source: Source,
  target: Target,
  signal: AbortSignal,
): Promise<void> {
  const { sleep } = run.deps.tty;
  const mirror = new Mirror(source, target, sleep);
  return runMirror(source, mirror, null, signal, async (ended) => {
    while (mirror.applied === null && !ended.aborted) await sleep(LOOK_MS);
  });
}

/** Runs the source, the mirror and `watch` together, until one of them ends. */
async function runMirror(
  source: Source,
  mirror: Mirror,
  position: unknown,
  signal: AbortSignal,
  watch: (ended: AbortSignal) => Promise<void>,
): Promise<void> {
  const attempt = new AbortController();
  const abort = (): void => attempt.abort(signal.reason);
  signal.throwIfAborted();
  signal.addEventListener('abort', abort);
  try {
    await Promise.race([
      source.feed(mirror, position, attempt.signal),
      mirror.run(attempt.signal),
      watch(attempt.signal),
    ]);
  } finally {
    signal.removeEventListener('abort', abort);
    attempt.abort();
  }
}

export class Following {
  /** The cluster has all writes up to this time, in milliseconds since the epoch; 0: this run knows of no complete copy. */
  completeAtMs = 0;
  private position: unknown = null;
  private mirror: Mirror | null = null;
  /** What the cluster was last told about the copy's problems; undefined before the first report. */
  private reportedProblems: string | null | undefined;

  constructor(private readonly deps: FollowingDeps) {}

  /** Resolves when the cluster was promoted. */
  async run(signal: AbortSignal): Promise<void> {
    const { run, claim, stateFile, line } = this.deps;
    if (claim.isResumed) this.position = stateFile.positionOf(claim.former?.writer ?? 0);
    let lastFailure = '';
    for (;;) {
      try {
        await this.attempt(signal);
      } catch (error) {
        if (error instanceof Promoted) return;
        if (signal.aborted || !QuorateError.is(error) || FINAL.has(error.code) || this.mirror === null)
          throw error;
        if (error.code === 'READ_ONLY' && claim.token === 0) throw error;
        // The next attempt finds out why the token is no longer in force.
        const isNews = error.message !== lastFailure || this.mirror.applied !== null;
        if (error.code !== 'READ_ONLY' && isNews) line.note(`${error.message}; trying again`);
        lastFailure = error.message;
        this.position = this.mirror.applied?.position ?? this.position;
        this.mirror.applied = null;
        if (error.code !== 'READ_ONLY') await run.deps.tty.sleep(RETRY_MS);
        signal.throwIfAborted();
      }
    }
  }

  progressText(): string {
    const { tally } = this.deps;
    const written = `${tally.sizeText()} written, ${count(tally.deleted, 'deletion')}`;
    if (this.completeAtMs === 0) return `copying: ${written}`;
    const lag = durationText(Math.max(0, this.deps.wallMs() - this.completeAtMs));
    return `${this.mirror?.isScanning === true ? 'copying anew' : 'following'}: lag under ${lag}, ${written}`;
  }

  private async attempt(signal: AbortSignal): Promise<void> {
    const { run, source, claim, tally } = this.deps;
    const mirror = new Mirror(source, await claim.renew(tally), run.deps.tty.sleep);
    this.mirror = mirror;
    if (claim.token !== 0) this.storePosition(claim.token, this.position);
    await runMirror(source, mirror, this.position, signal, (ended) => this.report(mirror, ended));
  }

  /** Only this process knows what was skipped. So an incomplete copy keeps no position, and a restart finds it all again. */
  private storePosition(token: number, position: unknown): void {
    this.deps.stateFile.store(token, this.deps.tally.isComplete ? position : null);
  }

  /**
   * Answers a request of `promote` once the copy is complete up to a time after the request was seen. That covers all writes before
   * the start of `promote`, whatever the clocks of the two machines say.
   */
  private async report(mirror: Mirror, ended: AbortSignal): Promise<void> {
    const { run, claim, line, source, tally } = this.deps;
    const { tty } = run.deps;
    const { token } = claim;
    let dueMs = 0;
    let request = null as { readonly text: string; readonly seenAtMs: number } | null;
    for (; !ended.aborted; await tty.sleep(LOOK_MS)) {
      const { applied } = mirror;
      const isFirst = applied !== null && this.completeAtMs === 0;
      const isCaughtUp: boolean =
        request !== null && applied !== null && applied.completeAtMs > request.seenAtMs;
      if (isFirst || isCaughtUp) await claim.checkWritten(tally);
      this.completeAtMs = applied?.completeAtMs ?? this.completeAtMs;
      if (token !== 0 && (isFirst || isCaughtUp || tty.monoMs() >= dueMs)) {
        dueMs = tty.monoMs() + REPORT_MS;
        if (applied !== null) this.storePosition(token, applied.position);
        try {
          await this.tellCluster(applied?.completeAtMs ?? null);
          if (isCaughtUp && request !== null)
            await setCopyNote(run, 'check', request.text.replace(CHECK.requested, CHECK.done), request.text);
          const text = (await copyNoteOf(run, 'check')) ?? '';
          if (!text.startsWith(CHECK.requested)) request = null;
          else if (text !== request?.text) {
            request = { text, seenAtMs: this.deps.wallMs() };
            source.recheck?.();
          }
        } catch (error) {
          // Copying goes on while the meta group is away.
          if (!QuorateError.is(error) || FINAL.has(error.code)) throw error;
        }
      }
      if (isFirst) {
        const state = tally.isComplete
          ? 'the copy is complete'
          : `the copy is incomplete: ${tally.problemsText()}`;
        line.note(`${state}; following ${source.name} until ${token === 0 ? 'Ctrl-C' : '`quorate promote`'}`);
      }
    }
  }

  /** The problems are stored first, so the cluster never has a time without them. */
  private async tellCluster(completeAtMs: number | null): Promise<void> {
    const { run, claim, tally } = this.deps;
    await claim.verify();
    if (completeAtMs === null) return;
    const problems = tally.problemsText();
    if (problems !== this.reportedProblems) {
      this.reportedProblems = undefined;
      await setCopyNote(run, 'problems', problems);
      this.reportedProblems = problems;
    }
    await setCopiedUpTo(run, completeAtMs);
  }
}
