/**
 * Runs backups, imports and other operations for the HTTP API. This file, the operations and the SDK are loaded on
 * first use.
 */
import { QuorateError } from '../../base/index.js';
import { connectWith } from '../../client/index.js';
import { createBackup, DownloadedArchive, Target, UploadedArchive } from '../../operations/backup.js';
import { AdminClient, TIMEOUTS_MS, withCache, type AdminPorts } from '../../operations/cluster.js';
import { explainKey, type ExplainOptions, type Explanation } from '../../operations/explain.js';
import { exportKeys, type ExportOptions } from '../../operations/export.js';
import { promote } from '../../operations/follow.js';
import { estimateImport, importKeys, type CopyOptions } from '../../operations/import.js';
import { BACKUP_RATE, describeProgress, RATE_MIN, type OnProgress } from '../../operations/progress.js';
import { abortRestore, rejectEarly, restoreBackup, type RestoreOptions } from '../../operations/restore.js';
import { collectSupportBundle } from '../../operations/support-bundle.js';
import { bytesText } from '../../operations/text.js';
import type { JobAdapters, ScratchFile } from './deps.js';
import type { HttpJob } from './jobs.js';

/** The timeout of each call for the support bundle, which must not wait long for a node that is down. */
const BUNDLE_CALL_MS = 5_000;
const LOG_PROGRESS_MS = 10_000;
/**
 * If a restore is unfinished, `quorate status` suggests a command. This placeholder stands for the backup's location in
 * that command.
 */
const RESTORED = 'UNPACKED_ARCHIVE';

/** A stub for the SDK's value formats. Jobs copy raw bytes, so they never encode or decode values. */
const unused = (): never => {
  throw new QuorateError('INTERNAL', 'jobs do not support value formats');
};
const NO_FORMAT = { encode: unused, decode: unused };
const NO_FORMATS = { structured: NO_FORMAT, msgpack: NO_FORMAT, deflate: unused, inflate: unused };

/** A rate of 0 means no limit. */
interface Rate {
  readonly bytesPerSecond?: number;
}

/**
 * The jobs, by route ID. The route's schema has already validated their fields. A job resolves to its response, or to
 * nothing if it responds with a download.
 */
export const DATA_JOBS = {
  async backup(job: HttpJob, { bytesPerSecond = BACKUP_RATE }: Rate, adapters: JobAdapters) {
    const writer = adapters.createTarWriter((bytes) => job.download(bytes));
    const target = new Target(new DownloadedArchive(writer, () => job.caller.deps.clock.wallMs()), adapters);
    await createBackup(
      adminOf(job, TIMEOUTS_MS.backup),
      { target, secret: null, rate: rateOf(bytesPerSecond) },
      logOf(job),
    );
    await writer.finish();
  },

  async restore(
    job: HttpJob,
    { bytesPerSecond = 0, ...query }: Rate & Partial<RestoreOptions>,
    adapters: JobAdapters,
  ) {
    const admin = adminOf(job, TIMEOUTS_MS.backup);
    const options: RestoreOptions = {
      ttl: 'keep',
      settings: true,
      users: true,
      ...query,
      rate: rateOf(bytesPerSecond),
    };
    await rejectEarly(admin, options);
    return Upload.during(job, adapters.openScratchFile, async (upload) => {
      await upload.receive();
      const target = new Target(await UploadedArchive.open(adapters, upload), adapters);
      return (await restoreBackup(admin, { ...options, target, secret: null, words: RESTORED }, logOf(job)))
        .summary;
    });
  },

  async abortRestore(job: HttpJob, query: Pick<RestoreOptions, 'dryRun'>) {
    return { aborted: (await abortRestore(adminOf(job, TIMEOUTS_MS.backup), query)).aborted };
  },

  async export(job: HttpJob, query: Omit<ExportOptions, 'write'>) {
    const write = async (chunks: AsyncIterable<Uint8Array>): Promise<void> => {
      for await (const chunk of chunks) await job.download(chunk);
    };
    await exportKeys(adminOf(job, TIMEOUTS_MS.copy), { ...query, write }, logOf(job));
  },

  import(job: HttpJob, query: CopyOptions & { readonly dryRun?: boolean }, adapters: JobAdapters) {
    const admin = adminOf(job, TIMEOUTS_MS.copy);
    const file = { name: 'an upload', valueBytesMax: job.caller.deps.limits.valueBytesMax };
    // A dry run reads the body once, and needs no disk.
    if (query.dryRun === true)
      return estimateImport(
        admin,
        { ...query, source: { ...file, read: () => job.upload(), isRereadable: false } },
        logOf(job),
      );
    return Upload.during(job, adapters.openScratchFile, (upload) => {
      const source = {
        ...file,
        fetch: () => upload.receive(),
        read: () => upload.read(),
        isRereadable: true,
      };
      return importKeys(admin, { ...query, source }, logOf(job));
    });
  },

  async promote(
    job: HttpJob,
    { force, timeoutMs }: { readonly force?: boolean; readonly timeoutMs?: number },
  ) {
    return (await promote(adminOf(job, timeoutMs ?? TIMEOUTS_MS.promotion), { force }, logOf(job))).summary;
  },

  deletePrefix: (job: HttpJob, { prefix }: { readonly prefix: Uint8Array }) =>
    withCache(adminOf(job, TIMEOUTS_MS.copy), async (cache) => ({
      deleted: await cache.deletePrefix(prefix),
    })),

  async supportBundle(job: HttpJob, _query: object, adapters: JobAdapters) {
    const { files } = await collectSupportBundle(adminOf(job, BUNDLE_CALL_MS), {}, logOf(job));
    await job.download(await adapters.packArchive(files));
  },
};

export function explain(job: HttpJob, options: ExplainOptions): Promise<Explanation> {
  return explainKey(adminOf(job, job.caller.deps.limits.requestTimeoutMs), options);
}

/**
 * Creates the client through which a job calls the cluster. Once the HTTP client has disconnected, these calls fail.
 * That is how a job is stopped, since nothing interrupts it directly.
 */
function adminOf(job: HttpJob, timeoutMs: number): AdminClient {
  const { clock, timers, entropy } = job.caller.deps;
  const ports: AdminPorts = {
    control: job.control,
    async connect(options) {
      job.throwIfAbandoned();
      const { transport } = job;
      const client = await connectWith(
        { clock, timers, entropy, transport, formats: NO_FORMATS, tracer: null },
        options,
      );
      job.onAbandoned(() => void client.close());
      return client;
    },
    defaultEndpoints: () => Promise.resolve([job.endpoint]),
    entropy,
    monoMs: () => clock.monoMs(),
    sleep: (ms) => job.sleep(ms),
  };
  return new AdminClient(ports, timeoutMs);
}

/** Returns a progress callback that logs every note immediately, and other progress periodically. */
function logOf(job: HttpJob): OnProgress {
  const { clock } = job.caller.deps;
  let loggedMs = clock.monoMs();
  return (progress) => {
    if (progress.kind === 'note') job.note(progress.text);
    else if (progress.kind !== 'idle' && clock.monoMs() - loggedMs >= LOG_PROGRESS_MS) {
      loggedMs = clock.monoMs();
      job.note(describeProgress(progress));
    }
  };
}

function rateOf(given: number): number {
  if (given === 0) return Infinity;
  if (given >= RATE_MIN) return given;
  throw new QuorateError('INVALID_ARGUMENT', `bytesPerSecond: expected 0, or at least ${RATE_MIN}`);
}

const READ_BYTES = 256 * 1024;

/**
 * Require twice the upload's size, because free space is measured only periodically and the uploaded keys need space
 * too.
 */
const FREE_SPACE_RATIO = 2;

/** A request body that is stored on the node's disk, so that it can be verified before it is used. */
class Upload {
  /** The number of bytes received so far. */
  bytes = 0;

  private constructor(
    private readonly job: HttpJob,
    private readonly file: ScratchFile,
  ) {}

  /** Runs `work` with a temporary file, which is deleted afterward. `openFile` is null on a node without a disk. */
  static async during<T>(
    job: HttpJob,
    openFile: (() => Promise<ScratchFile>) | null,
    work: (upload: Upload) => Promise<T>,
  ): Promise<T> {
    if (openFile === null) {
      throw new QuorateError('REJECTED', 'this node has no disk to store the upload on (--storage memory)', {
        next: 'use `quorate restore` or `quorate import`',
      });
    }
    const file = await openFile();
    try {
      return await work(new Upload(job, file));
    } finally {
      await file.close();
    }
  }

  /** Stores the whole request body in the file. Rejects with DISK_FULL if there isn't enough free space. */
  async receive(): Promise<void> {
    const { job, file } = this;
    if (!job.caller.deps.hasRoomFor(FREE_SPACE_RATIO * job.uploadBytes)) throw noRoomFor(job.uploadBytes);
    for await (const piece of job.upload()) {
      this.bytes += piece.length;
      if (!job.caller.deps.hasRoomFor(this.bytes)) throw noRoomFor(this.bytes);
      await file.append(piece).catch((error: unknown) => {
        const { code } = error as NodeJS.ErrnoException;
        throw code === 'ENOSPC' || code === 'EDQUOT' ? noRoomFor(this.bytes) : error;
      });
    }
  }

  /** Reads in small pieces, so that the node's other work isn't delayed. */
  async *read(start = 0, end = this.bytes): AsyncIterable<Uint8Array> {
    for (let at = start; at < Math.min(end, this.bytes); at += READ_BYTES) {
      this.job.throwIfAbandoned();
      yield await this.file.read(at, Math.min(READ_BYTES, end - at));
    }
  }
}

function noRoomFor(bytes: number): QuorateError {
  return new QuorateError(
    'DISK_FULL',
    `this node needs free disk space for twice the upload's size (2 x ${bytesText(bytes)}): nothing was changed`,
    { next: 'send the request to another node, or use the CLI, which needs no disk space on a node' },
  );
}
