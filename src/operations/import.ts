/**
 * Runs a one-time import from any source: checks the source, adds shards for its data, makes the cluster read-only for
 * everyone else (copies/claim.ts) and copies the keys.
 */
import { QuorateError } from '../foundation/base/errors/index.js';
import { NO_PLACEMENTS } from '../foundation/base/index.js';
import { importReasonOf } from '../foundation/settings/index.js';
import { COPIED_VALUE_BYTES_MAX, type KeyState } from '../client/index.js';
import { ITEM_CHARGE_BYTES } from '../shard/store/index.js';
import type { AdminClient } from './cluster.js';
import {
  Claim,
  claimOptionsOf,
  Promoted,
  REPORT_MS,
  withBulk,
  type CopyOptions,
  type Selection,
} from './copies/claim.js';
import { savedBytesOf } from './compression.js';
import { fileInput, type ImportFile } from './copies/file-import.js';
import { Mirror, runMirror, type Source } from './copies/mirror.js';
import { RedisSource, type RedisServer } from './copies/redis/redis-source.js';
import { CopyCounts, type CopySummary } from './copies/copy-counts.js';
import { HistoryLost, historyLostWithChoices } from './copies/source-history.js';
import type { PromotionForecast } from './copies/redis/promotion-forecast.js';
import { Target, type KeyStore } from './copies/target.js';
import { notesTo, reporting, type OnProgress, type Status } from './progress.js';
import { splitAhead, type ExpectedData } from './split-ahead.js';

export type { CopyOptions } from './copies/claim.js';
export type { HostNames } from './copies/redis/redis-connection.js';
export type { Method, RedisServer } from './copies/redis/redis-source.js';
export type { CopySummary } from './copies/copy-counts.js';
export type { ImportFile } from './copies/file-import.js';
export { DATABASES } from './copies/target.js';

/**
 * The assumed per-second write rate of a small cluster. A dry run writes nothing, so it can't measure the real rate.
 */
export const ASSUMED_RATE = { keys: 50_000, bytes: 20 * 1024 * 1024 } as const;
/** The same for reading it, which a comparison does. */
const ASSUMED_READ_RATE = { keys: 50_000, bytes: 100 * 1024 * 1024 } as const;
/** How long a promotion takes if it has nothing to compare. */
const PROMOTION_MS = 3000;
const POLL_MS = 50;

export interface ImportOptions extends CopyOptions {
  readonly source: ImportFile | RedisServer;
  /** Receives a JSON line for each skipped key. */
  readonly onSkipped?: (line: string) => void;
}

export interface ImportResult extends CopySummary {
  readonly source: string;
  readonly durationMs: number;
}

export interface ImportEstimate extends CopySummary {
  readonly source: string;
  readonly dryRun: true;
  /** The memory needed for one replica of the data, if the cluster compresses large strings. */
  readonly memoryBytes: number;
  readonly readMs: number;
  readonly estimatedMs: number;
  /** For a server. `pauseMs` is how long its writes have to pause, and `comparedPauseMs` the same if all is compared. */
  readonly promotion?: PromotionForecast & { readonly pauseMs: number; readonly comparedPauseMs: number };
}

interface Input {
  readonly name: string;
  /** Absent for a file. */
  readonly source?: Source;
  /** Checks that the input is readable, before the cluster is changed. Returns its size, if that is known. */
  verify(selection: Selection, store: KeyStore): Promise<readonly ExpectedData[]>;
  copyTo(target: Target, signal: AbortSignal, beforeFirstWrite?: () => Promise<void>): Promise<void>;
}

export function importKeys(
  admin: AdminClient,
  options: ImportOptions,
  onProgress: OnProgress,
): Promise<ImportResult> {
  const { ports } = admin;
  const claimOptions = claimOptionsOf(options);
  const input = inputOf(admin, options.source, onProgress, options.merge === true);
  const counts = new CopyCounts(options.onSkipped);
  return withBulk(admin, async (bulk) => {
    const claim = new Claim(admin, bulk, {
      ...claimOptions,
      reason: importReasonOf(input.name),
    });
    await claim.check();
    if (claim.history !== null)
      await input.source?.continueFrom(claim.history).catch((error: unknown) => {
        throw error instanceof HistoryLost ? historyLostWithChoices(input.name) : error;
      });
    const checking = (): Status => ({ kind: 'checking', source: input.name });
    let expected: readonly ExpectedData[] = [];
    const verify = async (): Promise<void> => void (expected = await input.verify(claimOptions, bulk));
    if (!(await reporting(ports, onProgress, checking, verify))) throw interrupted();
    await splitAhead(admin, expected, onProgress);

    const beganMs = ports.monoMs();
    const status = (): Status => ({
      kind: 'imported',
      keys: counts.keys,
      bytes: counts.bytes,
      elapsedMs: ports.monoMs() - beganMs,
    });
    // The copy continues if a report fails, because it doesn't need the meta group.
    const reportProgress = async (signal: AbortSignal): Promise<void> => {
      for (let dueMs = ports.monoMs() + REPORT_MS; !signal.aborted; await ports.sleep(POLL_MS)) {
        if (ports.monoMs() < dueMs) continue;
        await claim.reportProgress(counts, input.source?.expectedKeys).catch(() => undefined);
        dueMs = ports.monoMs() + REPORT_MS;
      }
    };
    try {
      const copy = async (signal: AbortSignal): Promise<void> => {
        const target = await claim.renew(counts);
        void reportProgress(signal);
        // With the history stored, a second run can't delete a partial copy because the source has lost its data.
        await input.copyTo(target, signal, () => claim.storeHistory(input.source?.history ?? null));
        await claim.checkWritten(counts);
      };
      if (!(await reporting(ports, onProgress, status, copy)))
        throw new QuorateError('OUTCOME_UNKNOWN', 'interrupted: the import is not complete');
    } catch (error) {
      if (QuorateError.is(error) && error.code === 'READ_ONLY' && claim.token !== 0) await claim.verify();
      if (error instanceof HistoryLost && claim.token !== 0) throw historyLostWithChoices(input.name);
      throw await claim.explain(error);
    }
    await claim.release().catch((error: unknown) => {
      if (!(error instanceof Promoted)) throw error;
    });
    return { source: input.name, durationMs: Math.round(ports.monoMs() - beganMs), ...counts.summary() };
  });
}

/** Does a dry run, which reads the source once and makes no calls to the cluster. */
export async function estimateImport(
  admin: AdminClient,
  options: ImportOptions,
  onProgress: OnProgress,
): Promise<ImportEstimate> {
  const { ports } = admin;
  const { source } = options;
  const counts = new CopyCounts(options.onSkipped);
  let savedBytes = 0;
  const target = dryRunTarget(
    counts,
    claimOptionsOf(options),
    (state) => (savedBytes += savedBytesOf(state)),
  );
  // With SCAN, the server doesn't have to create a snapshot.
  const input = inputOf(admin, 'address' in source ? { ...source, method: 'scan' } : source, onProgress);
  const beganMs = ports.monoMs();
  const status = (): Status => ({ kind: 'read', keys: counts.keys, bytes: counts.bytes });
  if (!(await reporting(ports, onProgress, status, (signal) => input.copyTo(target, signal))))
    throw interrupted();
  const readMs = ports.monoMs() - beganMs;
  const msAt = ({ keys, bytes }: { keys: number; bytes: number }): number =>
    1000 * (counts.keys / keys + counts.bytes / bytes);
  const forecast =
    'address' in source
      ? await new RedisSource(
          { ...source, follows: true, timeoutMs: admin.timeoutMs },
          { sleep: ports.sleep, note: notesTo(onProgress) },
        ).forecast()
      : null;
  const comparedPauseMs = Math.ceil(PROMOTION_MS + readMs + msAt(ASSUMED_READ_RATE));
  const pauseMs = forecast?.compares === null ? PROMOTION_MS : comparedPauseMs;
  return {
    source: input.name,
    dryRun: true,
    memoryBytes: counts.bytes - savedBytes + counts.keys * ITEM_CHARGE_BYTES,
    readMs: Math.round(readMs),
    estimatedMs: Math.ceil(readMs + msAt(ASSUMED_RATE)),
    ...(forecast && { promotion: { ...forecast, pauseMs, comparedPauseMs } }),
    ...counts.summary(),
  };
}

function inputOf(
  admin: AdminClient,
  from: ImportOptions['source'],
  onProgress: OnProgress,
  isMerge = false,
): Input {
  const { ports, timeoutMs } = admin;
  const note = notesTo(onProgress);
  if ('address' in from) {
    const source = new RedisSource({ ...from, follows: false, timeoutMs }, { sleep: ports.sleep, note });
    return {
      name: source.name,
      source,
      verify: (selection) => source.verify(selection),
      copyTo(target, signal, beforeFirstWrite) {
        const mirror = new Mirror(source, target, ports.sleep, beforeFirstWrite);
        return runMirror(source, mirror, null, signal, async (ended) => {
          while (mirror.applied === null && !ended.aborted) await ports.sleep(POLL_MS);
        });
      },
    };
  }
  return fileInput(admin, from, isMerge, note);
}

function interrupted(): QuorateError {
  return new QuorateError('REJECTED', 'interrupted', { next: 'nothing was changed' });
}

const TOO_LARGE = new QuorateError('TOO_LARGE', 'the value is too large');

function dryRunTarget(counts: CopyCounts, selection: Selection, onWrite: (state: KeyState) => void): Target {
  const isTooLarge = ({ value }: KeyState): boolean => (value?.length ?? 0) > COPIED_VALUE_BYTES_MAX;
  const store: KeyStore = {
    placements: NO_PLACEMENTS,
    get clusterMs() {
      return Date.now();
    },
    keysOf: async function* () {},
    read: () => Promise.resolve([]),
    expiriesOf: () => Promise.resolve(new Map()),
    isStaging: () => false,
    dropStaged: () => Promise.resolve(),
    write: (states) => {
      for (const state of states) onWrite(state);
      return Promise.resolve(states.filter(isTooLarge).map((state) => ({ state, error: TOO_LARGE })));
    },
  };
  return new Target(store, counts, { ...selection, writer: 0, isEmpty: true, sample: null });
}
