/**
 * Writes one backup's directory: a checkpoint of each shard, the logs from each checkpoint up to a cut, and finally the
 * cut's manifest. A cut is one log index per shard, chosen so that together they form a consistent state. A continuous
 * backup, called an archive, then keeps adding cuts (docs/design/copies.md#backups-and-the-archive). No other
 * writer ever adds to the same directory.
 */
import { QuorateError } from '../../foundation/base/errors/index.js';
import {
  concatBytes,
  copyBytes,
  equalBytes,
  hasSlots,
  META_GROUP,
  VERSION,
  type GroupId,
} from '../../foundation/base/index.js';
import {
  META_BACKUP,
  type ControlMethods,
  type CutShard,
  type LogPosition,
} from '../../foundation/ports/index.js';
import { callControl } from '../cluster.js';
import type { Pace } from '../progress.js';
import { asChunks, joinChunks } from './chunk-reader.js';
import type { ClusterCalls } from './cluster-calls.js';
import { copyCheckpoint, copyLog, type CopyDeps } from './copy-shard.js';
import type { BackupKey } from './encryption.js';
import { TargetError } from './errors.js';
import {
  backupIdAt,
  cutName,
  dataName,
  LOG_PART_BYTES_MAX,
  MANIFEST_FORMAT,
  signed,
  type BackupFile,
  type LogPart,
  type Manifest,
  type ShardBackup,
} from './manifest.js';
import { checkCheckpoint } from './shard-content.js';
import { checkFile, cipherNameOf, type Target } from './target.js';

/**
 * How long the first attempt at a cut may pause writes. The goal is a pause of less than 50 ms. Retries get more time.
 */
const FIRST_PAUSE_MS = 45;
/** A node's timer can fire late, so the pause limit sent to the node is at most this fraction of `pauseMsMax`. */
const TIMER_SHARE = 0.9;
/**
 * Checkpoint copying is interrupted this often to fetch the logs, so that the nodes don't have to retain many entries.
 */
const CATCH_UP_MS = 30_000;
/** How often the request to retain logs is renewed. A node honors each request for ten times this long. */
const RENEW_MS = 30_000;
const KEEP_CALL_MS = 2000;
/**
 * If the nodes discard a shard's log before it is copied, the writer copies a new checkpoint and tries again. The cut
 * fails once that has happened this many times to one shard.
 */
const LOSSES_MAX = 3;
/**
 * A busy node takes a while to answer each read, so several shards' logs are copied at once. Each copy buffers about
 * `PART_BYTES` in memory.
 */
const LOGS_AT_ONCE = 16;
const PART_BYTES = LOG_PART_BYTES_MAX / 4;
const LOG_FILE_BYTES = 8 * 1024 * 1024;
const ID_SUFFIX_BYTES = 4;

type Cut = ControlMethods['backupCut']['response'];

/** What the backup's directory contains for one shard: a checkpoint, and the log from there up to `end`. */
interface Chain {
  readonly checkpoint: ShardBackup['checkpoint'];
  readonly end: LogPosition;
  /** The parts that no manifest lists yet. */
  readonly log: readonly LogPart[];
}

export interface WriterOptions extends CopyDeps, Pick<Manifest, 'intervalMs'> {
  readonly pauseMsMax: number;
}

export interface WrittenCut {
  readonly manifest: Manifest;
  readonly pauseMs: number;
}

export class BackupWriter {
  private readonly calls: ClusterCalls;
  private readonly target: Target;
  private readonly pace: Pace;
  private readonly key: BackupKey | null;
  private chains = new Map<GroupId, Chain>();
  /** The shards whose checkpoint and log must be in the backup. */
  private wanted: readonly GroupId[];
  /** The shard whose checkpoint is being copied. */
  private copying: GroupId | null = null;
  /** These three fields describe the next manifest. */
  private cut = 0;
  private logs: BackupFile[] = [];
  private fileCount = 0;
  private serial = 0;
  private lastCutMs = 0;
  private meta: { readonly bytes: Uint8Array; readonly file: BackupFile } | null = null;
  /** A manifest whose write failed. The file may exist anyway, so its cut number can't be reused. */
  private unwritten: (WrittenCut & { readonly name: string }) | null = null;
  private users: { readonly version: number; readonly table: Uint8Array } | null = null;
  private firstManifest: BackupFile | null = null;
  private pauseMs = FIRST_PAUSE_MS;
  private renewedAtMs = 0;

  /** Starts a new backup, whose time and ID come from the cluster's clock. Call `close` when it is done. */
  static async begin(options: WriterOptions): Promise<BackupWriter> {
    const { calls } = options;
    const { nowMs: beganMs } = await calls.askLeader(META_GROUP, 'backupBegin', {});
    return new BackupWriter(options, backupIdAt(beganMs, calls.randomId(ID_SUFFIX_BYTES)), beganMs);
  }

  private constructor(
    private readonly options: WriterOptions,
    readonly id: string,
    readonly beganMs: number,
  ) {
    ({ calls: this.calls, target: this.target, pace: this.pace, key: this.key } = options);
    this.wanted = this.calls.shards.toSorted((a, b) => a.firstSlot - b.firstSlot).map(({ id }) => id);
    this.calls.onCall = () => {
      if (this.nowMs - this.renewedAtMs >= RENEW_MS) void this.keepLogs();
    };
  }

  /**
   * Takes a cut and writes its files. After a failure, calling this again resumes the work. `check` is called with the
   * manifest before it is written.
   */
  async addCut(check?: (manifest: Manifest) => Promise<void>): Promise<WrittenCut> {
    const { target } = this;
    const written = (this.unwritten ??= await this.prepareCut());
    await check?.(written.manifest);
    const file = await target.writeManifest(written.name, written.manifest);
    await this.readBack(file);
    this.firstManifest ??= file;
    this.unwritten = null;
    return written;
  }

  /** False if the backup's first manifest is missing or corrupt, in which case no later cut can be restored. */
  async isIntact(): Promise<boolean> {
    const { name = '', bytes = 0 } = this.firstManifest ?? {};
    const manifest = await this.target.readManifest(name, bytes);
    return manifest !== null && !QuorateError.is(manifest);
  }

  /** Lets the nodes discard the logs that they retained for this backup. */
  close(): Promise<void> {
    this.chains.clear();
    this.copying = null;
    return this.keepLogs();
  }

  private get nowMs(): number {
    return this.calls.admin.ports.monoMs();
  }

  private async prepareCut(): Promise<WrittenCut & { readonly name: string }> {
    const losses = new Map<GroupId, number>();
    for (;;) {
      await this.copyCheckpoints();
      const cut = await this.takeCutWithUsers();
      for (const shard of await this.copyLogs(cut)) {
        losses.set(shard, (losses.get(shard) ?? 0) + 1);
        if (losses.get(shard) === LOSSES_MAX) throw tooSlow(shard);
      }
      if (cut.shards.every(({ position }) => !hasSlots(position) || this.chains.has(position.id)))
        return this.describe(cut, await this.copyMeta(cut));
    }
  }

  private async copyCheckpoints(): Promise<void> {
    const { target, key, pace, wanted, chains } = this;
    const endMs = this.nowMs + CATCH_UP_MS;
    for (const shard of wanted) {
      if (chains.has(shard)) continue;
      if (this.nowMs >= endMs) return;
      if (this.cut === 0) pace.step('copying', 'shard', chains.size, wanted.length);
      this.copying = shard;
      void this.keepLogs();
      const checkpoint = await copyCheckpoint(this.options, shard, () => this.newName(`shard-${shard}.ckpt`));
      if (checkpoint === null) continue;
      await reportCorruptionAsLoss(
        target,
        checkCheckpoint(target, checkpoint, key, () => pace.yieldIfDue()),
      );
      chains.set(shard, { checkpoint, end: checkpoint, log: [] });
      this.fileCount++;
    }
  }

  /** Requests the user table only the first time and after it changes, because each such request is audited. */
  private async takeCutWithUsers(): Promise<Cut> {
    const known = this.users;
    if (known !== null) {
      const cut = await this.takeCut(false);
      if (cut.usersVersion === known.version)
        return { ...cut, content: { ...cut.content, users: known.table } };
    }
    const cut = await this.takeCut(true);
    this.users = { version: cut.usersVersion, table: cut.content.users };
    return cut;
  }

  private takeCut(withUsers: boolean): Promise<Cut> {
    const { calls } = this;
    const limitMs = Math.floor(TIMER_SHARE * this.options.pauseMsMax);
    return calls.atLeader(META_GROUP, async (address) => {
      const pauseMsMax = Math.min(this.pauseMs, limitMs);
      try {
        const cut = await calls.ask(address, 'backupCut', {
          clusterId: calls.cluster.clusterId,
          pauseMsMax,
          withUsers,
        });
        this.pauseMs = Math.max(FIRST_PAUSE_MS, 2 * cut.pauseMs);
        return cut;
      } catch (error) {
        if (!QuorateError.is(error) || error.code !== 'DEADLINE_EXCEEDED') throw error;
        this.pauseMs = 2 * pauseMsMax;
        throw new QuorateError(error.code, `couldn't take a consistent cut: ${error.message}`, {
          next: 'run `quorate doctor` to check for slow nodes and disks; if nodes are far apart, raise --max-pause',
        });
      }
    });
  }

  /**
   * Copies each shard's log up to the cut. The chains are updated only if all files could be written. Returns the
   * shards whose logs the nodes had already discarded.
   */
  private async copyLogs(cut: Cut): Promise<GroupId[]> {
    // During a split, an archive already copies the new shard while keys are still moving into it. The first cut after
    // the split then doesn't have to wait for that shard's checkpoint.
    const shards = cut.shards.filter(
      ({ position, isFilling }) => hasSlots(position) || (isFilling && this.options.intervalMs > 0),
    );
    const files = new LogFiles(this.options, () => this.newName('log'));
    const chains = new Map<GroupId, Chain>();
    const lost: GroupId[] = [];
    const failures: unknown[] = [];
    const left = shards.values();
    const work = async (): Promise<void> => {
      for (const shard of left) {
        const { id, index, term } = shard.position;
        const chain = this.chains.get(id);
        if (chain === undefined || failures.length > 0) continue;
        const parts = await this.copyParts(shard, chain.end, files);
        if (parts === null) lost.push(id);
        else chains.set(id, { ...chain, end: { index, term }, log: [...chain.log, ...parts] });
      }
    };
    await Promise.all(
      Array.from({ length: LOGS_AT_ONCE }, () => work().catch((error: unknown) => failures.push(error))),
    );
    try {
      if (failures.length > 0) throw failures[0];
      await files.flush();
      for (const file of files.written) await this.readBack(file);
    } catch (error) {
      // The next attempt copies the same entries again, so these files would only waste space.
      await Promise.allSettled(files.written.map(({ name }) => this.target.remove(name)));
      throw error;
    }
    this.logs.push(...files.written);
    this.fileCount += files.written.length;
    this.chains = chains;
    this.wanted = shards.map(({ position }) => position.id);
    this.copying = null;
    void this.keepLogs();
    return lost;
  }

  /** Copies one shard's log up to the cut. Returns null if the nodes have already discarded that log. */
  private async copyParts(shard: CutShard, from: LogPosition, files: LogFiles): Promise<LogPart[] | null> {
    const parts: LogPart[] = [];
    const pages: Uint8Array[] = [];
    let bytes = 0;
    const endPart = async (): Promise<void> => {
      if (bytes > 0) parts.push(await files.add(concatBytes(pages.splice(0))));
      bytes = 0;
    };
    const isCopied = await copyLog(this.calls, shard, from, async (records) => {
      pages.push(records);
      bytes += records.length;
      if (bytes >= PART_BYTES) await endPart();
    });
    if (!isCopied) return null;
    await endPart();
    return parts;
  }

  private async copyMeta({ content }: Cut): Promise<BackupFile> {
    const bytes = META_BACKUP.encode(content);
    if (this.meta !== null && equalBytes(this.meta.bytes, bytes)) return this.meta.file;
    const file = await this.target.write(this.newName('meta'), asChunks(bytes), this.key);
    await this.readBack(file);
    this.meta = { bytes, file };
    this.fileCount++;
    return file;
  }

  private describe(cut: Cut, meta: BackupFile): WrittenCut & { readonly name: string } {
    const { id, beganMs } = this;
    const { intervalMs } = this.options;
    const shards = cut.shards.flatMap(({ position, committed, skipped }): ShardBackup[] => {
      const chain = this.chains.get(position.id);
      if (chain === undefined || !hasSlots(position)) return [];
      this.chains.set(position.id, { ...chain, log: [] });
      return [{ ...position, committed, skipped, checkpoint: chain.checkpoint, log: chain.log }];
    });
    // Keep cut times increasing, even if this cut was taken by a node with a slower clock.
    this.lastCutMs = Math.max(cut.timeMs, this.lastCutMs + 1);
    const manifest: Manifest = {
      ...{ format: MANIFEST_FORMAT, id, cut: this.cut++, clusterId: this.calls.cluster.clusterId },
      ...{ clusterVersion: cut.clusterVersion, programVersion: VERSION },
      ...{ beganMs, cutMs: this.lastCutMs, intervalMs, meta, logs: this.logs, shards },
    };
    const name = cutName(manifest, this.fileCount);
    this.logs = [];
    this.fileCount = 0;
    return { name, manifest: signed(manifest, this.key), pauseMs: cut.pauseMs };
  }

  private newName(kind: string): string {
    return dataName(this.id, this.cut, ++this.serial, kind);
  }

  private async readBack(file: BackupFile): Promise<void> {
    const { target } = this;
    await reportCorruptionAsLoss(
      target,
      checkFile(target, file, null, () => undefined),
    );
  }

  /**
   * Requests that the nodes retain the logs that haven't been copied yet. All nodes get the request, because any
   * replica may have to serve a log. If a node misses the request and discards a log, at worst that shard's checkpoint
   * has to be copied again.
   */
  private async keepLogs(): Promise<void> {
    const { calls, chains, copying } = this;
    this.renewedAtMs = this.nowMs;
    const logs = [...chains].map(([shard, { end }]) => ({ shard, after: end.index }));
    if (copying !== null && !chains.has(copying)) logs.push({ shard: copying, after: 0 });
    const request = { reader: this.id, logs };
    await Promise.allSettled(
      calls.cluster.nodes
        .filter(({ isAlive }) => isAlive)
        .map(({ addresses }) =>
          callControl(calls.admin.ports.control, addresses.grpc, 'backupKeep', request, KEEP_CALL_MS),
        ),
    );
  }
}

/** Packs parts of the shards' logs into a small number of files. */
class LogFiles {
  readonly written: BackupFile[] = [];
  private name: string | null = null;
  private packed: Uint8Array[] = [];
  private packedBytes = 0;
  /** Parts are packed one at a time, because each part's encryption key depends on its offset. */
  private turn: Promise<unknown> = Promise.resolve();

  constructor(
    private readonly deps: CopyDeps,
    private readonly newName: () => string,
  ) {}

  /** The part reaches the target only after `flush`. After a failure, all later parts fail too. */
  add(records: Uint8Array): Promise<LogPart> {
    const part = this.turn.then(() => this.pack(records));
    this.turn = part;
    return part;
  }

  async flush(): Promise<void> {
    if (this.name === null) return;
    const bytes = concatBytes(this.packed);
    this.written.push(await this.deps.target.write(this.name, asChunks(bytes), null));
    this.name = null;
    this.packed = [];
    this.packedBytes = 0;
  }

  private async pack(records: Uint8Array): Promise<LogPart> {
    const { key, target } = this.deps;
    const place = { name: (this.name ??= this.newName()), offset: this.packedBytes };
    const frame = copyBytes(target.adapters.compressor.compress(records));
    const stored = key === null ? frame : await joinChunks(key.encrypt(cipherNameOf(place), asChunks(frame)));
    this.packed.push(stored);
    this.packedBytes += stored.length;
    if (this.packedBytes >= LOG_FILE_BYTES) await this.flush();
    return {
      ...place,
      bytes: stored.length,
      crc32: target.adapters.crc32(stored),
      plainBytes: records.length,
    };
  }
}

async function reportCorruptionAsLoss(target: Target, reading: Promise<void>): Promise<void> {
  await reading.catch((error: unknown) => {
    throw QuorateError.is(error) && error.code === 'BAD_BACKUP' ? lostFile(target, error) : error;
  });
}

export function lostFile(target: Target, { message }: { readonly message: string }): TargetError {
  const next = 'find out what is deleting or changing files there, then run the command again';
  return new TargetError('BAD_BACKUP', `${target.name} has lost a file: ${message}`, next);
}

function tooSlow(shard: GroupId): QuorateError {
  return new QuorateError(
    'UNAVAILABLE',
    `shard ${shard} is discarding its log faster than it can be copied`,
    {
      next: "raise --rate or the nodes' log.bytesMax, and check their free disk space",
    },
  );
}
