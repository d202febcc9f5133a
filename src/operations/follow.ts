/**
 * Keeps a cluster a read-only copy of a source, and promotes it (docs/decisions/0058-import-and-follow.md). The
 * follower reports its progress to the cluster. After a failure it resumes from the last position that is known to be
 * applied.
 */
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { QuorateError, type ErrorReason } from '../base/errors/index.js';
import type { CommandRun } from '../cli/runtime/command-run.js';
import { EXIT } from '../cli/runtime/exit-codes.js';
import type { BulkClient } from '../client/index.js';
import { Claim, FOLLOWING, Promoted, type ClaimOptions } from './copies/claim.js';
import { Mirror, type Source } from './copies/mirror.js';
import type { ProgressLine } from './copies/progress-line.js';
import { copyNoteOf, setCopiedUpTo, setCopyNote } from './copies/read-only.js';
import type { Tally } from './copies/tally.js';
import type { DatabaseChoice, Target } from './copies/target.js';
import { count, durationText } from './text.js';

export interface FollowOptions extends Omit<ClaimOptions, 'reason'> {
  readonly stateFile: string | undefined;
}

export interface FollowDeps {
  readonly bulk: BulkClient;
  readonly source: Source;
  readonly tally: Tally;
  readonly line: ProgressLine;
}

/** Resolves to the exit code. */
export async function followSource(
  run: CommandRun,
  deps: FollowDeps,
  options: FollowOptions,
): Promise<number> {
  const { bulk, source, tally, line } = deps;
  const { contextsFile } = run.deps;
  const byDefault =
    contextsFile && path.join(path.dirname(contextsFile), 'followers', `${bulk.clusterId}.json`);
  const stateFile = new StateFile(
    options.mode === 'merge' ? null : (options.stateFile ?? byDefault),
    line.note,
    options.choice,
  );
  const claim = new Claim(run, bulk, {
    ...options,
    reason: `${FOLLOWING}${source.name} until it is promoted`,
    follows: source.name,
  });
  await claim.check();

  const following = new Following({ ...deps, run, claim, stateFile, wallMs: () => bulk.wallMs });
  let isPromoted: boolean;
  try {
    isPromoted = await line.during(
      () => following.progressText(),
      (signal) => following.run(signal),
    );
  } catch (error) {
    const explained = await claim.explain(error);
    if (claim.isUnused && claim.former === null) stateFile.remove();
    throw explained;
  }

  const upTo = following.completeAtMs === 0 ? null : new Date(following.completeAtMs).toISOString();
  const copied = tally.isComplete
    ? `it has all writes of ${source.name}`
    : `the copy of ${source.name} is incomplete, and has changes`;
  const copy = upTo === null ? 'the copy is not complete' : `${copied} up to ${upTo}`;
  const stays =
    claim.token === 0
      ? []
      : ['the cluster stays read-only: repeat the command to go on, or use `quorate promote`'];
  run.print({ source: source.name, isPromoted, copiedUpTo: upTo, ...tally.data() }, [
    `${isPromoted ? 'the cluster was promoted' : 'stopped'}; ${copy}`,
    ...(isPromoted ? [] : stays),
    ...tally.skippedLines(),
  ]);
  return upTo !== null && tally.isComplete ? EXIT.done : EXIT.failed;
}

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

/**
 * Runs a mirror for a command: until the copy is complete, or until the cluster is promoted. It reports the progress to the user and
 * to the cluster, and after a failure it begins again at the last position that is certain.
 */
class Following {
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

const STATE_FILE_VERSION = 1;

/**
 * The file in which a follower keeps its position. It only saves work: without it, or with one that is damaged or of another writer or database,
 * the follower copies everything anew.
 *
 *   { "version": 1, "writer": token in the target's setting readOnly, "position": as the source defines it, or null,
 *     "choice": { "from": database, "to": database }, only if one database is copied }
 */
export class StateFile {
  private hasWarned = false;

  /** `file` null: nothing is kept. */
  constructor(
    readonly file: string | null,
    private readonly warn: (line: string) => void,
    private readonly choice: DatabaseChoice | null = null,
  ) {}

  /** The position that this writer has stored; null if there is none. */
  positionOf(writer: number): unknown {
    try {
      const state = JSON.parse(readFileSync(this.file ?? '', 'utf8')) as Record<string, unknown>;
      const isSameCopy = JSON.stringify(state['choice'] ?? null) === JSON.stringify(this.choice);
      return state['version'] === STATE_FILE_VERSION && state['writer'] === writer && isSameCopy
        ? state['position']
        : null;
    } catch {
      return null;
    }
  }

  store(writer: number, position: unknown): void {
    if (this.file === null) return;
    try {
      mkdirSync(path.dirname(this.file), { recursive: true });
      writeFileSync(
        `${this.file}.${process.pid}`,
        `${JSON.stringify({ version: STATE_FILE_VERSION, writer, position, choice: this.choice ?? undefined })}\n`,
      );
      renameSync(`${this.file}.${process.pid}`, this.file);
    } catch (error) {
      if (!this.hasWarned)
        this.warn(`the position can't be kept, so a new start will copy everything: ${String(error)}`);
      this.hasWarned = true;
    }
  }

  remove(): void {
    if (this.file !== null && existsSync(this.file)) rmSync(this.file);
  }
}
