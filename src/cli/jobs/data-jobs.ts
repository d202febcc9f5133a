/** The commands that move data, as jobs of a node's HTTP API (docs/decisions/0069-data-over-http.md). */
import { Upload, type DataJobs, type RestoreQuery, type ScratchFile } from '../../api/index.js';
import { QuorateError } from '../../base/errors/index.js';
import { BulkClient } from '../../client/index.js';
import { backUp } from '../../operations/backup.js';
import { Target } from '../../operations/backups/target.js';
import { BACKUP_RATE, bytesPerSecond, PERSISTENT, RATE_MIN } from '../commands/backup.js';
import { abortRestore, refuseEarly, restoreFrom, type RestoreOptions } from '../../operations/restore.js';
import { membersFor } from '../../operations/node-status.js';
import { collectBundle } from '../commands/debug.js';
import { collectFactsFrom, type Facts } from '../../operations/findings/facts.js';
import { withCache, type ClusterRun } from '../runtime/command-run.js';
import { exportChunks, promote, PROMOTION_MS, refuseIfUnfinished } from '../commands/migrate.js';
import { entriesOf, reportTo } from '../../operations/copies/file-entries.js';
import { ProgressLine } from '../../operations/copies/progress-line.js';
import {
  checkEntries,
  claimOptionsOf,
  copyEntries,
  dryRun,
  importOnce,
  type Input,
} from '../../operations/import.js';
import { Tally } from '../../operations/copies/tally.js';
import { CALL_TIMEOUT } from '../../operations/copies/claim.js';
import type { BackupAdapters, CliDeps } from '../runtime/cli-deps.js';
import { DownloadedArchive, UploadedArchive } from '../../operations/backups/archive.js';
import { runAsJob, type JobPorts } from './job-run.js';

/** For one call of the support bundle, which must not wait long for a node that is gone. */
const BUNDLE_CALL_MS = 5_000;
const IMPORTED = 'an upload';
/** What stands for the backup in the command that `status` suggests for an unfinished restore. */
const RESTORED = 'UNPACKED_ARCHIVE';

export interface DataJobsDeps
  extends JobPorts, Pick<BackupAdapters, 'crc32' | 'compressor'>, Pick<CliDeps, 'packArchive'> {
  /** Null at a node without a disk. */
  readonly openScratchFile: (() => Promise<ScratchFile>) | null;
}

export function createDataJobs(deps: DataJobsDeps): DataJobs {
  const { openScratchFile, clock } = deps;
  return {
    backup: (job, query) =>
      runAsJob(job, deps, PERSISTENT.timeoutMs, async (run) => {
        const rate = rateOf(query.bytesPerSecond ?? bytesPerSecond(BACKUP_RATE));
        const archive = new DownloadedArchive(
          (bytes) => job.download(bytes),
          () => clock.wallMs(),
        );
        await backUp(run, new Target(archive, deps), null, { rate });
        await archive.finish();
      }),

    restore: (job, query) =>
      runAsJob(job, deps, PERSISTENT.timeoutMs, async (run) => {
        const options = restoreOptionsOf(query);
        await refuseEarly(run, options);
        await Upload.during(job, openScratchFile, async (upload) => {
          await upload.receive();
          const target = new Target(await UploadedArchive.open(upload), deps);
          await restoreFrom(run, { target, secret: null, words: RESTORED }, options);
        });
      }),

    abortRestore: (job, query) =>
      runAsJob(job, deps, PERSISTENT.timeoutMs, (run) => abortRestore(run, query)),

    export: (job, query) =>
      runAsJob(job, deps, CALL_TIMEOUT.timeoutMs, (run) =>
        withCache(run, async (cache) => {
          await refuseIfUnfinished(run);
          for await (const chunk of exportChunks(new BulkClient(cache), query, new Tally()))
            await job.download(chunk);
        }),
      ),

    import: (job, query) =>
      runAsJob(job, deps, CALL_TIMEOUT.timeoutMs, (run) => {
        const options = claimOptionsOf(query, query.database);
        const line = new ProgressLine(run);
        const inputOf = (receive: () => Promise<void>, read: () => AsyncIterable<Uint8Array>): Input => ({
          name: IMPORTED,
          verify: () =>
            receive().then(() =>
              checkEntries(entriesOf(IMPORTED, read(), () => undefined, job.valueBytesMax)),
            ),
          copyTo: (target, signal) =>
            copyEntries(
              entriesOf(IMPORTED, read(), reportTo(line.note, target.tally), job.valueBytesMax),
              target,
              signal,
            ),
        });
        // A dry run reads the body once, and needs no disk.
        if (query.dryRun === true)
          return dryRun(
            run,
            inputOf(
              () => Promise.resolve(),
              () => job.upload(),
            ),
            options,
            new Tally(),
            line,
          );
        return Upload.during(job, openScratchFile, (upload) =>
          importOnce(
            run,
            inputOf(
              () => upload.receive(),
              () => upload.read(),
            ),
            options,
            new Tally(),
            line,
          ),
        );
      }),

    promote: (job, query) =>
      runAsJob(job, deps, query.timeoutMs ?? PROMOTION_MS, (run) => promote(run, query)),

    deletePrefix: (job, { prefix }) =>
      runAsJob(job, deps, CALL_TIMEOUT.timeoutMs, (run) =>
        withCache(run, async (cache) => run.printData({ deleted: await cache.deletePrefix(prefix) })),
      ),

    supportBundle: (job) =>
      runAsJob(job, deps, BUNDLE_CALL_MS, async (run) => {
        const files = await collectBundle(run, await membersFor(run), () => factsOf(run));
        await job.download(await deps.packArchive(files));
      }),
  };
}

/** A job reads no page of a node, and the node's report has its metrics, too. */
function factsOf(run: ClusterRun): Promise<Facts> {
  return collectFactsFrom({
    call: run.call.bind(run),
    statusOf: ({ grpc }) => run.at(grpc).call('status', {}),
    metricsPageOf: ({ id, grpc }) =>
      run
        .at(grpc)
        .call('nodeReport', { node: id })
        .then(
          ({ metricsPage }) => metricsPage,
          () => null,
        ),
  });
}

function restoreOptionsOf({ bytesPerSecond: rate = 0, ...query }: RestoreQuery): RestoreOptions {
  return { ttl: 'keep', settings: true, users: true, ...query, rate: rateOf(rate) };
}

function rateOf(given: number): number {
  if (given === 0) return Infinity;
  if (given >= RATE_MIN) return given;
  throw new QuorateError('INVALID_ARGUMENT', `bytesPerSecond: expected 0, or at least ${RATE_MIN}`);
}
