/**
 * The claim that `quorate import` or `quorate follow` holds on the cluster that it copies data into. The claim decides
 * whether the copy is allowed, makes the cluster read-only for everyone else, and detects when it has been revoked
 * (docs/design/copies.md#following-a-source).
 *
 * The command stores a random writer token in the `readOnly` setting, and only writes with that token are applied. The
 * claim is revoked when another command stores its own token, or when the cluster is promoted (made writable again).
 */
import { bytesText, count, timeText } from '../text.js';
import { ALL_SLOTS, QuorateError } from '../../foundation/base/index.js';
import { BulkClient } from '../../client/index.js';
import type { ReadOnlySetting } from '../../foundation/settings/index.js';
import { usageError, withCache, type AdminClient } from '../cluster.js';
import { KeyPrefixes } from './key-prefixes.js';
import { KeySample } from './key-sample.js';
import { InvalidLibrary } from './libraries.js';
import {
  becomeWriter,
  copiedUpToOf,
  copyNoteOf,
  randomWriterToken,
  makeWritable,
  readOnlyOf,
  setCopiedUpTo,
  setCopyNote,
} from './read-only.js';
import type { CopyCounts } from './copy-counts.js';
import { DATABASES, Target, type DatabaseChoice } from './target.js';

/** While `quorate follow` runs, the reason in the cluster's `readOnly` setting starts with this text. */
export const FOLLOWING = 'it follows ';

/** How often a copy reports its progress to the cluster. */
export const REPORT_MS = 2000;

const ADD_MEMORY = 'give the cluster more memory (`quorate doctor`)';
/** What the user has to do before the copy can finish, by error code. */
const REMEDIES: Readonly<Record<string, string>> = {
  OUT_OF_MEMORY: ADD_MEMORY,
  MEMORY_SHARE_EXCEEDED: ADD_MEMORY,
  LOW_MEMORY: ADD_MEMORY,
  PREFIX_FULL: ADD_MEMORY,
  SHARD_FULL: 'split the shard that has reached its size limit (`quorate doctor`)',
};

export interface ClaimOptions {
  /**
   * Shown to rejected clients and in `quorate status`. A command with the same `reason`, `choice` and `prefixes` resumes an earlier
   * run.
   */
  readonly reason: string;
  readonly choice: DatabaseChoice | null;
  readonly prefixes: KeyPrefixes;
  /** What to do if the cluster has keys: refuse to start, delete them, or add to them while clients keep writing. */
  readonly mode: 'reject' | 'replace' | 'merge';
  /** The options to suggest when the copy is rejected. */
  readonly advice: string;
  /** The source's name, if the command keeps following it. */
  readonly follows?: string;
}

/** Which of the source's keys are copied, and what happens to the cluster's. */
export type Selection = Pick<ClaimOptions, 'choice' | 'prefixes' | 'mode'>;

export interface CopyOptions {
  readonly merge?: boolean;
  readonly replace?: boolean;
  /** If set, only this source database is copied. */
  readonly database?: number | undefined;
  readonly toDatabase?: number;
  /** If set, only the keys with one of these prefixes are copied. */
  readonly prefix?: readonly string[] | undefined;
}

export function claimOptionsOf({
  merge,
  replace,
  toDatabase,
  prefix,
  database: from,
}: CopyOptions): Omit<ClaimOptions, 'reason'> {
  if (merge === true && replace === true) throw usageError("--merge and --replace can't be used together");
  if (from === undefined && toDatabase !== undefined) throw usageError('--to-database needs --database');
  const choice: DatabaseChoice | null = from === undefined ? null : { from, to: toDatabase ?? from };
  if (choice !== null && choice.to >= DATABASES.length)
    throw usageError(
      `Quorate has databases 0 to ${DATABASES.length - 1}`,
      'choose one of them with --to-database',
    );
  for (const text of prefix ?? [])
    if (text === '' || text.endsWith('*'))
      throw usageError(
        text === '' ? '--prefix is empty' : '--prefix takes the start of a key, and not a pattern',
        'write it as in --prefix session:',
      );
  const mode = merge === true ? 'merge' : replace === true ? 'replace' : 'reject';
  return {
    choice,
    prefixes: new KeyPrefixes(prefix),
    mode,
    advice: '--merge adds to its keys, and --replace deletes them',
  };
}

export class Claim {
  /** The read-only setting from before this command started. Null if the cluster was writable. */
  former: ReadOnlySetting | null = null;
  /** The source's history (source-history.ts), if this command continues the work of an earlier one. */
  history: string | null = null;
  private storedHistory: string | null = null;
  private wasEmpty = false;
  private isFirstCopy = true;
  /**
   * Every token that this command has tried to store. Any of them may be current, because a response may have been
   * lost.
   */
  private readonly tokens = new Set<number>();
  private target: Target | null = null;
  private writer = 0;
  private hasMarked = false;
  private hasEndedReports = false;
  private readonly reportsInFlight = new Set<Promise<void>>();
  private readonly sample = new KeySample();

  constructor(
    private readonly admin: AdminClient,
    private readonly bulk: BulkClient,
    private readonly options: ClaimOptions,
  ) {}

  /** Whether an earlier run of the same command has left the cluster read-only. */
  get isResumed(): boolean {
    return this.former !== null && this.former.writer !== 0 && this.former.reason === this.reason;
  }

  /**
   * The reason that is stored in the `readOnly` setting. It names the databases and prefixes, so that only a command for the
   * same ones can resume. A resumed command deletes such keys without asking again.
   */
  private get reason(): string {
    const { reason, choice, prefixes } = this.options;
    const databases = choice === null ? '' : ` (database ${choice.from} into ${choice.to})`;
    return `${reason}${databases}${prefixes.includesAll ? '' : ` (keys ${prefixes.id})`}`;
  }

  /** Whether the cluster's record of an earlier copy says nothing about this one. */
  private get startsOver(): boolean {
    return !this.isResumed || (this.options.follows !== undefined && this.history === null);
  }

  private get wasFollowing(): boolean {
    return this.former !== null && this.former.writer !== 0 && this.former.reason.startsWith(FOLLOWING);
  }

  /** The current writer token, or 0 when merging. */
  get token(): number {
    return this.writer;
  }

  /** True if this command hasn't sent any keys to the cluster. */
  get isUnused(): boolean {
    return this.target?.isEmpty ?? this.wasEmpty;
  }

  /** Changes nothing. Rejects with REJECTED if the cluster would lose data and the user hasn't agreed to that. */
  async check(): Promise<void> {
    const { admin, options } = this;
    this.former = await readOnlyOf(admin);
    const continues = options.follows === undefined ? this.isResumed : this.wasFollowing;
    if (continues) this.history = await copyNoteOf(admin, 'history');
    else await this.rejectIfPromoted();
    this.isFirstCopy = this.startsOver || (await copiedUpToOf(admin)) === 0;
    this.wasEmpty = !(await hasKeys(this.bulk));
    if (options.mode !== 'merge' && this.isResumed) return;
    if (this.former !== null && (options.mode !== 'replace' || this.former.writer === 0)) {
      throw new QuorateError('REJECTED', `the cluster is read-only: ${this.former.reason}`, {
        next: 'nothing was changed; `quorate promote` makes it writable',
      });
    }
    if (options.mode === 'merge' || (this.wasEmpty && this.former === null)) return;
    if (options.mode === 'reject')
      throw new QuorateError('REJECTED', 'the cluster is not empty', {
        next: `nothing was changed; ${options.advice}`,
      });
    await admin.ports.confirm?.(
      `Cluster ${this.bulk.clusterId} will lose all keys ${options.prefixes.includesAll ? '' : 'with these prefixes '}that the source does not have`,
    );
  }

  /**
   * Prevents a promoted cluster from following again. A supervisor may restart `quorate follow` after the promotion,
   * possibly with --replace and on another machine.
   */
  private async rejectIfPromoted(): Promise<void> {
    if (this.options.follows === undefined) return;
    const followed = await copyNoteOf(this.admin, 'followed');
    if (followed === null) return;
    throw new QuorateError(
      'REJECTED',
      `the cluster was promoted after following ${followed}, and following again would undo its clients' writes`,
      { next: 'nothing was changed; to follow again, first run `quorate config reset readOnly.followed`' },
    );
  }

  /** Stores a note about the running copy. Does nothing after `endReports`. */
  async report(note: 'history' | 'problems', text: string | null): Promise<void> {
    if (this.hasEndedReports) return;
    const stored = setCopyNote(this.admin, note, text);
    this.reportsInFlight.add(stored);
    await stored.finally(() => this.reportsInFlight.delete(stored));
  }

  /** Resolves once no report is being sent or retried, so that none replaces a note that is stored afterward. */
  async endReports(): Promise<void> {
    this.hasEndedReports = true;
    await Promise.allSettled(this.reportsInFlight);
  }

  /** Whether this command, or the run that it resumes, is still the cluster's writer. */
  async isHeld(): Promise<boolean> {
    const writer = (await readOnlyOf(this.admin))?.writer ?? 0;
    return this.tokens.has(writer) || (this.isResumed && writer === this.former?.writer);
  }

  /** The cluster keeps the history, so that it also stops a command that is run again on another machine. */
  async storeHistory(history: string | null): Promise<void> {
    if (this.writer === 0 || history === this.storedHistory) return;
    await this.report('history', history);
    this.storedHistory = history;
  }

  /** Makes `quorate status` show how far the first copy has come. `expectedKeys` is 0 if it is unknown. */
  async reportProgress({ keys, bytes }: CopyCounts, expectedKeys = 0): Promise<void> {
    if (this.writer === 0 || !this.isFirstCopy) return;
    const share = keys < expectedKeys ? `, about ${Math.floor((100 * keys) / expectedKeys)}%` : '';
    const written = `${count(keys, 'key')} (${bytesText(bytes)}${share})`;
    await this.report('problems', `${written} copied by ${timeText(this.bulk.wallMs)}`);
  }

  /** Reads back a sample of the written keys, and reports those that the cluster has dropped or changed. */
  async checkWritten(counts: CopyCounts): Promise<void> {
    const { checked, lost } = await this.sample.check(this.bulk);
    const doubt = `${lost} of ${count(checked, 'key that was', 'keys that were')} read back ${lost === 1 ? 'is' : 'are'} missing or different; check the cluster's memory, eviction policy and rules`;
    counts.setWarning('lost keys', lost === 0 ? null : doubt);
  }

  /**
   * Stores a new token, so that writes with an earlier token are no longer applied. Rejects with the same errors as
   * `verify`.
   */
  async renew(counts: CopyCounts): Promise<Target> {
    const { admin, bulk, options } = this;
    await bulk.syncClock();
    if (options.mode !== 'merge') {
      const isFirst = this.tokens.size === 0;
      const seen = isFirst ? this.former : await this.verify();
      if (isFirst && this.startsOver) {
        await setCopiedUpTo(admin, 0);
        await setCopyNote(admin, 'problems', null);
        if (this.history === null) await setCopyNote(admin, 'history', null);
      }
      this.writer = randomWriterToken();
      this.tokens.add(this.writer);
      await becomeWriter(admin, bulk, seen, { reason: this.reason, writer: this.writer });
      // A client may have written since the check.
      if (isFirst && this.wasEmpty) {
        this.wasEmpty = !(await hasKeys(bulk));
        if (!this.wasEmpty && this.former === null && options.mode === 'reject') {
          await this.release();
          throw new QuorateError('REJECTED', 'clients are writing to the cluster', { next: options.advice });
        }
      }
      // Store the source's name before the first write. The cluster then remembers that it followed this source, no
      // matter how it is later made writable.
      if (options.follows !== undefined && !this.hasMarked)
        await setCopyNote(admin, 'followed', options.follows);
      this.hasMarked = options.follows !== undefined;
    }
    return (this.target = new Target(bulk, counts, {
      ...options,
      writer: this.writer,
      isEmpty: this.isUnused,
      loadLibraries: this.loadLibraries.bind(this, this.writer),
      // Don't sample keys when merging, because clients may delete them.
      sample: options.mode === 'merge' ? null : this.sample,
    }));
  }

  /** Libraries belong to no database, so only a copy that replaces or follows all keys removes any. */
  private async loadLibraries(writer: number, libraries: readonly Uint8Array[]): Promise<void> {
    const { mode, choice, prefixes, follows } = this.options;
    const removesOthers =
      writer !== 0 &&
      choice === null &&
      prefixes.includesAll &&
      (mode === 'replace' || follows !== undefined);
    if (removesOthers || libraries.length > 0)
      await this.admin.call('loadFunctions', { libraries, removesOthers, writer });
  }

  /**
   * Returns the `readOnly` setting. Rejects with `Promoted` if the cluster is writable, and with REJECTED if it has
   * another writer.
   */
  async verify(): Promise<ReadOnlySetting> {
    const setting = await readOnlyOf(this.admin);
    if (setting === null) throw new Promoted();
    if (this.tokens.has(setting.writer)) return setting;
    throw new QuorateError('REJECTED', `another command has taken over the cluster: ${setting.reason}`, {
      next: 'this command has stopped writing; `quorate status` shows the state of the cluster',
    });
  }

  /** Makes the cluster writable. */
  async release(): Promise<void> {
    if (this.tokens.size === 0) return;
    const setting = await this.verify();
    if (this.hasMarked) await setCopyNote(this.admin, 'followed', null);
    await setCopyNote(this.admin, 'problems', null);
    await this.storeHistory(null);
    await makeWritable(this.admin, this.bulk, setting);
  }

  /**
   * Handles a failure. Releases the cluster if it is still unchanged, and otherwise adds the cluster's state to the
   * error.
   */
  async explain(error: unknown): Promise<unknown> {
    if (
      !QuorateError.is(error) ||
      error.code === 'REJECTED' ||
      error.code === 'WRONG_CLUSTER' ||
      this.target === null
    )
      return error;
    if ((this.isUnused || error instanceof InvalidLibrary) && this.former === null)
      return this.release().then(
        () => error,
        () => error,
      );
    const state = this.writer === 0 ? 'some keys may have been written' : 'the cluster stays read-only';
    const first =
      REMEDIES[error.code] ?? REMEDIES[error.details['lastReason'] ?? ''] ?? error.details['next'];
    const next = `${first === undefined ? '' : `${first}; `}${state}: run the command again to finish the copy`;
    return new QuorateError(error.code, error.message, { next });
  }
}

async function hasKeys(bulk: BulkClient): Promise<boolean> {
  const pages = await Promise.all(DATABASES.map((database) => bulk.keysOf(ALL_SLOTS, database).next()));
  return pages.some(({ done }) => done !== true);
}

export class Promoted extends QuorateError {
  constructor() {
    super('REJECTED', 'the cluster was promoted before the copy was complete', {
      next: 'clients can write to it now; use --merge to add the keys anyway',
    });
  }
}

/** Runs `work` with a bulk client. Also learns all node addresses, because a copy may outlive any single node. */
export async function withBulk<T>(admin: AdminClient, work: (bulk: BulkClient) => Promise<T>): Promise<T> {
  const { nodes } = await admin.call('cluster', { forwarded: false });

  admin.addAddresses(nodes.filter(({ state }) => state !== 'removed').map(({ addresses }) => addresses.grpc));
  return withCache(admin, (cache) => work(new BulkClient(cache)));
}
