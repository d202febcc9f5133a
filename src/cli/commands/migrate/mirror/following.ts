/**
 * Runs a mirror for a command: until the copy is complete, or until the cluster is promoted. It reports the progress to the user and
 * to the cluster, and after a failure it begins again at the last position that is certain.
 */
import { QuorateError, type ErrorReason } from '../../../../base/errors/index.js';
import { count, durationText } from '../../../output/text.js';
import type { CommandRun } from '../../../runtime/command-run.js';
import { setCopiedUpTo } from '../../../runtime/read-only.js';
import { Promoted, type Claim } from '../claim.js';
import type { ProgressLine } from '../progress-line.js';
import type { Tally } from '../tally.js';
import type { Target } from '../target.js';
import { Mirror, type Source } from './mirror.js';
import type { StateFile } from './state-file.js';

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
    const { run, source, claim, tally, stateFile } = this.deps;
    const mirror = new Mirror(source, await claim.renew(tally), run.deps.tty.sleep);
    this.mirror = mirror;
    if (claim.token !== 0) stateFile.store(claim.token, this.position);
    await runMirror(source, mirror, this.position, signal, (ended) => this.report(mirror, ended));
  }

  /**
   * Each report is of a time after the one before was stored. So the second new report that `promote` sees covers all writes before
   * its start, whatever the clocks of the two machines say.
   */
  private async report(mirror: Mirror, ended: AbortSignal): Promise<void> {
    const { run, claim, stateFile, line, source } = this.deps;
    const { tty } = run.deps;
    const { token } = claim;
    let [storedAtMs, dueMs] = [this.deps.wallMs(), 0];
    for (; !ended.aborted; await tty.sleep(LOOK_MS)) {
      const { applied } = mirror;
      const isFirst = applied !== null && this.completeAtMs === 0;
      this.completeAtMs = applied?.completeAtMs ?? this.completeAtMs;
      if (token !== 0 && (isFirst || tty.monoMs() >= dueMs)) {
        dueMs = tty.monoMs() + REPORT_MS;
        if (applied !== null) stateFile.store(token, applied.position);
        const isNew = applied !== null && applied.completeAtMs > storedAtMs;
        if (await this.tellCluster(isNew ? applied.completeAtMs : null)) storedAtMs = this.deps.wallMs();
      }
      if (isFirst)
        line.note(
          `the copy is complete; following ${source.name} until ${token === 0 ? 'Ctrl-C' : '`quorate promote`'}`,
        );
    }
  }

  /** Returns whether the time was stored. Copying goes on while the meta group is away. */
  private async tellCluster(completeAtMs: number | null): Promise<boolean> {
    try {
      await this.deps.claim.verify();
      if (completeAtMs !== null) await setCopiedUpTo(this.deps.run, completeAtMs);
      return completeAtMs !== null;
    } catch (error) {
      if (!QuorateError.is(error) || FINAL.has(error.code)) throw error;
      return false;
    }
  }
}
