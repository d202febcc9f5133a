/**
 * One attempt at a slice of a slot migration (docs/design/moving-keys.md#slot-migrations), from the first batch until all
 * shards are prepared to commit. A slot migration moves keys from source shards to target shards, and is recorded in the
 * meta group as a *plan*.
 *
 *   1. Send each shard its ownership (the keys that it owns now and will own next). Send the targets their settings.
 *   2. Copy in rounds, as far as the targets' memory allows.
 *   3. Seal the sources, which stops commands on the moving keys, and copy the last changes.
 *   4. Prepare all shards, and check that the counts of keys sent and received match.
 *
 * A round reads a batch from some of the sources, and writes its records to their targets. A target may have several
 * batches in flight (copy-pace.ts). Each command is retried until it has a result. After any failure, the next attempt
 * scans its sources from the beginning. For a placement change it *resumes* the copy: the targets keep their keys, and get
 * only those that differ (docs/design/moving-keys.md#kept-copies).
 *
 * The shards' times can differ after clocks were wrong. The attempt then converts all expiries by the difference that it
 * found in step 1, and commits only if step 4 finds the same (docs/design/time.md).
 */
import {
  assert,
  Backoff,
  ByteReader,
  ByteWriter,
  containsKeys,
  gather,
  hasSlot,
  must,
  slotCountOf,
  CLOCK_AGREEMENT_MS,
  shiftExpiry,
  type GroupId,
  type KeyPlacements,
  type MapVersion,
  type MonoMs,
  type OwnedKeys,
  type Ownership,
} from '../../../foundation/base/index.js';
import {
  BatchState,
  beginCompareCopy,
  beginReceive,
  combineAmounts,
  encodeListCopy,
  encodeReadBatch,
  encodeSeal,
  encodeSetOwnership,
  forEachRecord,
  KeyCounts,
  latestEpochsOf,
  LIST_COPY_END,
  MigrationOutcome,
  readBatch,
  readMigrationOutcome,
  readOwnershipStatus,
  RECORD_LENGTH_BYTES,
  RecordKind,
  Tag,
  type Batch,
  type PreparedCopy,
  type Summary,
} from '../../../shard/protocol/index.js';
import { NO_LINKS, shiftRecords } from '../../../shard/kv/index.js';
import {
  openSlotMigration,
  ownershipOf,
  takesPart,
  shardWithId,
  type SlotMigrationPlan,
  type MetaState,
} from '../../meta/index.js';
import { clusterSettingsOf } from '../../../foundation/settings/index.js';
import type { CoordinatorPorts, ShardSettings } from '../ports.js';
import { BEHIND, type CopyPace } from './copy-pace.js';

/** The number of sources read per round before sealing. */
const SOURCES_AT_ONCE = 8;
/** How often a copy fetches changes while it is paused or throttled. */
const PAUSED_ROUND_MS = 100;
/** The sources are sealed after this time even if changes arrive faster than they are copied. */
const CATCH_UP_MS_MAX = 10_000;
/** The plan is aborted if a target has been out of memory for this long. */
const FULL_MS_MAX = 30_000;
/**
 * The plan is aborted if the shards were sealed for this long without success, because every further attempt would
 * block their clients again.
 */
export const SEALED_MS_MAX = 32_000;
/** A command's timeout doubles each time it expires, because a batch may contain a 64 MiB value. */
const WAIT_MS = 2000;
const WAIT_MS_MAX = 16_000;
const RETRY_BACKOFF = new Backoff(10, 250);
/** Batches are joined into one command up to this size. */
const RECEIVE_BYTES = 2 * 1024 * 1024;

const TIME_NOTE = "the difference between the shards' times changed; quorate doctor checks the clocks";

export interface SlotMigrationProgress {
  readonly plan: number;
  /** The number of keys copied in this attempt, and the bytes copied, which include later changes to those keys. */
  keys: number;
  bytes: number;
  /** The fraction of the sources that has been scanned, from 0 to 1. */
  ratio: number;
  /** The time from sealing until the targets have applied the commit. 0 until then. */
  pausedMs: number;
}

/**
 * `commit` means that every shard is prepared, `attempt` means try again, and `abort` means that retrying wouldn't
 * help.
 */
export type AttemptEnd = (step: 'commit' | 'attempt' | 'abort', note: string) => void;

interface Participant {
  readonly id: GroupId;
  readonly ownership: Ownership;
  readonly next: OwnedKeys;
  readonly isSource: boolean;
  readonly isTarget: boolean;
  /** The shard's time minus the wall-clock time, when the attempt began. */
  aheadOfWallMs: number;
  /** For a source: its last batch, without the records. */
  last: Omit<Batch, 'records'> | null;
  /** For a target: this round's records, and the number of commands that were sent to it. */
  records: Uint8Array[];
  receivedCount: number;
  /** For a source: the unmatched offers and listed keys that go with its next read. */
  readonly fromTargets: ByteWriter;
  /** For a target: how far its kept keys have been listed. */
  listCursor: number;
  /** The numbers of the batches that the shard hasn't confirmed, and what to do after the next confirmation. */
  readonly inFlight: Set<number>;
  onWritten?: (() => void) | null;
  /** Set once the shard has confirmed that it is sealed (for a source), and that it is prepared. */
  isSealed?: true;
  isPrepared?: true;
  /** For a target: the `ShardSettings.key` of the settings that it has applied. */
  settingsKey?: string;
}

export class Attempt {
  readonly epoch: MapVersion;
  readonly progress: SlotMigrationProgress;
  /** When the first source was asked to seal, or null before that. */
  sealedAtMs: MonoMs | null = null;
  private isOver = false;
  private readonly shards: readonly Participant[];
  private readonly sources: readonly Participant[];
  readonly targets: readonly Participant[];
  private readonly placements: KeyPlacements;
  /**
   * Whether linked keys, which scripts need in one shard, may end up in different shards. This is
   * always allowed when the operator changes a placement (a rule that keeps certain keys in one shard), because
   * placements define which keys belong together. It is also allowed after the first slice, because stopping would no
   * longer keep them together, and if the cluster moves keys back together automatically.
   */
  private readonly maySeparate: boolean;
  /** The fraction of the source's slots that this and the later slices move. */
  private readonly ratioLeft: number;
  private nextSource = 0;
  private copiedAtMs: MonoMs | null = null;
  private hadRoomAtMs: MonoMs | null = null;
  /** The last round that was allowed to copy new keys. */
  private lastCopy = { beganAtMs: 0, bytes: 0 };

  /**
   * @param sealedMsMax If the shards aren't prepared after being sealed for this long, the attempt is abandoned, which
   *   unseals them.
   */
  constructor(
    private readonly ports: CoordinatorPorts,
    state: MetaState,
    { id, kind, slotMigration }: SlotMigrationPlan,
    private readonly sealedMsMax: number,
    private readonly pace: CopyPace,
    private readonly onEnd: AttemptEnd,
  ) {
    assert(slotMigration.phase === 'copying', `plan ${id} began an attempt while ${slotMigration.phase}`);
    this.epoch = slotMigration.epoch;
    const { isForced, slots, movedSlotCount } = slotMigration;
    this.maySeparate =
      isForced || kind === 'place' || movedSlotCount > 0 || clusterSettingsOf(state).placesAutomatically;
    const source = shardWithId(state, slotMigration.source);
    this.ratioLeft = source === undefined ? 0 : (slotCountOf(slots) - movedSlotCount) / slotCountOf(source);
    pace.restart();
    this.progress = { plan: id, keys: 0, bytes: 0, ratio: 0, pausedMs: 0 };
    this.shards = state.shards
      .filter((shard) => takesPart(slotMigration, shard))
      .map((shard) => {
        const ownership = ownershipOf(state, shard);
        const next = must(ownership.next, 'the next keys of a shard in an attempt');
        const roles = { isSource: !containsKeys(next, ownership), isTarget: !containsKeys(ownership, next) };
        return {
          id: shard.id,
          ownership,
          next,
          ...roles,
          aheadOfWallMs: 0,
          last: null,
          records: [],
          receivedCount: 0,
          fromTargets: new ByteWriter(64),
          listCursor: ownership.isResuming ? 0 : LIST_COPY_END,
          inFlight: new Set<number>(),
        };
      });
    this.sources = this.shards.filter(({ isSource }) => isSource);
    this.targets = this.shards.filter(({ isTarget }) => isTarget);
    this.placements = must(this.shards[0], 'a shard in an attempt').next.placements;
  }

  /**
   * Starts by sending each shard its ownership. If an earlier attempt sealed the shard, this unseals it. The first
   * round then waits for `restMs`, so that the commands that were blocked can run.
   */
  start(delayMs: number, restMs: number): void {
    this.after(delayMs, () =>
      gather(
        this.shards,
        (shard, done) => this.sendOwnership(shard, done),
        () =>
          this.sendSettings(() =>
            this.openKeptCopies(() =>
              restMs === 0 ? this.copyRound() : this.after(restMs, () => this.copyRound()),
            ),
          ),
      ),
    );
  }

  /** Stops sending commands, without calling `onEnd`. */
  cancel(): void {
    this.isOver = true;
  }

  private end(...[step, note]: Parameters<AttemptEnd>): void {
    if (this.isOver) return;
    assert(
      step !== 'commit' || this.shards.every(({ isPrepared }) => isPrepared),
      'an attempt committed before all of its shards were prepared',
    );
    this.isOver = true;
    this.onEnd(step, note);
  }

  // ---- the steps

  private sendOwnership(shard: Participant, done: () => void): void {
    const w = new ByteWriter(256);
    encodeSetOwnership(w, shard.ownership);
    this.send(shard.id, w, (result) => {
      const status = readOwnershipStatus(result);
      if (status?.epoch !== this.epoch) return false;
      shard.aheadOfWallMs = status.aheadOfWallMs;
      done();
      return true;
    });
  }

  /** The targets that don't have all of the cluster's current settings, each with the settings to send. */
  private missingSettings(): { readonly target: Participant; readonly settings: ShardSettings }[] {
    const state = this.ports.state();
    return this.targets.flatMap((target) => {
      const shard = state === null ? undefined : shardWithId(state, target.id);
      if (state === null || shard === undefined) return [];
      const settings = this.ports.settingsOfShard(state, shard);
      return settings.key === target.settingsKey ? [] : [{ target, settings }];
    });
  }

  private sendSettings(done: () => void): void {
    const sendOne = (id: GroupId, command: Uint8Array, next: () => void): void => {
      const w = new ByteWriter(command.length);
      w.bytes(command);
      this.send(id, w, ([tag]) => {
        if (tag === Tag.failed || tag === Tag.error) return false;
        next();
        return true;
      });
    };
    gather(
      this.missingSettings(),
      ({ target, settings }, next) => {
        target.settingsKey = settings.key;
        gather(
          settings.commands,
          (command, sent) => sendOne(target.id, command, sent),
          () => next(),
        );
      },
      done,
    );
  }

  private copyRound(isThrottled = false): void {
    assert(this.sealedAtMs === null, 'a round of the copy began after the sources were sealed');
    const { ports, sources } = this;
    const beganAtMs = ports.monoMs();
    const state = ports.state();
    const isRunning = state !== null && openSlotMigration(state)?.state === 'running';
    // A lack of memory pauses only the copying of new keys. Changes to keys that were already copied are never held
    // back.
    const lacksMemory = !this.isAllRead && !ports.copyMemory.hasRoom(this.progress.keys, this.progress.bytes);
    if (this.hadRoomAtMs === null || !(isRunning && lacksMemory)) this.hadRoomAtMs = beganAtMs;
    if (beganAtMs - this.hadRoomAtMs >= FULL_MS_MAX)
      return this.end(
        'abort',
        'the target shard has no memory for the keys; its nodes must be up and have memory to spare',
      );
    const isPaused = !isRunning || lacksMemory;
    const round = Array.from(
      { length: Math.min(SOURCES_AT_ONCE, sources.length) },
      () => sources[this.nextSource++ % sources.length] as Participant,
    );
    this.pace.onSourceSize(ports.copyMemory.sourceBytes(), this.ratioLeft, beganAtMs);
    const pace = this.pace.beginRound(ports.settings().copyBytesPerSecondMax, beganAtMs);
    this.readAll(round, isPaused || isThrottled ? 0 : pace.copyBytes, () =>
      this.writeAll(this.isAllRead ? 1 : pace.batchesInFlight, () => {
        const nowMs = ports.monoMs();
        const least = Math.min(...sources.map(({ last }) => last?.state ?? BatchState.copying));
        this.copiedAtMs =
          isPaused || least === BatchState.copying || !this.isAllListed ? null : (this.copiedAtMs ?? nowMs);
        if (
          this.copiedAtMs !== null &&
          (least > BatchState.behind || nowMs - this.copiedAtMs >= CATCH_UP_MS_MAX)
        )
          return this.sendSettings(() => this.seal());
        const tookMs = nowMs - beganAtMs;
        const bytes = round.reduce((sum, { last }) => sum + (last?.copiedBytes ?? 0), 0);
        if (!isThrottled) this.lastCopy = { beganAtMs, bytes };
        const { lastCopy } = this;
        const throttledMs =
          lastCopy.beganAtMs + (1000 * lastCopy.bytes) / ports.settings().copyBytesPerSecondMax - nowMs;
        const isBehind = this.copiedAtMs !== null;
        const restMs = isPaused
          ? PAUSED_ROUND_MS
          : isBehind
            ? 0
            : Math.min(PAUSED_ROUND_MS, pace.restRatio * tookMs);
        // Keep reading changes during a long throttle, because a source abandons the copy if it isn't read regularly.
        if (throttledMs > 2 * PAUSED_ROUND_MS) this.after(PAUSED_ROUND_MS, () => this.copyRound(true));
        else
          this.after(Math.max(restMs, throttledMs), () =>
            this.isAllRead ? this.listKeptKeys(() => this.copyRound()) : this.copyRound(),
          );
      }),
    );
  }

  /** Whether every key has been read at least once. */
  private get isAllRead(): boolean {
    return this.sources.every(({ last }) => last !== null && last.state !== BatchState.copying);
  }

  private seal(): void {
    assert(this.sealedAtMs === null, 'an attempt sealed its sources twice');
    assert(this.isAllRead, 'the sources were sealed before all of their keys were read');
    assert(this.isAllListed, 'the sources were sealed before they had checked all kept keys');
    assert(
      this.targets.every(({ records, inFlight }) => records.length + inFlight.size === 0),
      'the sources were sealed before the copied keys were written',
    );
    this.sealedAtMs = this.ports.monoMs();
    const { sealedMsMax } = this;
    const step = sealedMsMax < SEALED_MS_MAX ? 'attempt' : 'abort';
    this.after(sealedMsMax, () => {
      const unsealed = this.sources.find(({ isSealed }) => !isSealed);
      const cause = unsealed
        ? `; shard ${unsealed.id} had no leader, or was locked by cross-shard transactions`
        : '';
      this.end(step, `the last step took longer than ${sealedMsMax} ms${cause}`);
    });
    const w = new ByteWriter(16);
    encodeSeal(w, this.epoch, this.maySeparate);
    gather(
      this.sources,
      (source, done) =>
        this.write(source, w, () => {
          source.isSealed = true;
          done();
        }),
      () => this.sealedRound(),
    );
  }

  private sealedRound(): void {
    const incomplete = (): Participant[] =>
      this.sources.filter(({ last }) => last?.state !== BatchState.complete);
    this.readAll(incomplete(), BEHIND.copyBytes, () => {
      if (incomplete().length === 0 && this.targets.every(({ records }) => bytesOf(records) <= RECEIVE_BYTES))
        this.prepare();
      else this.writeAll(1, () => this.sealedRound());
    });
  }

  private prepare(): void {
    assert(
      this.sources.every(({ isSealed, last }) => isSealed && last?.state === BatchState.complete),
      'the shards were prepared before every source was sealed and read to its end',
    );
    const summaries = this.sources.map(({ last }) => must(last?.summary, "a source's summary"));
    const sent = summaries.reduce((sum, { keyCounts }) => sum.add(keyCounts), new KeyCounts());
    const received = new KeyCounts();
    /** How much each shard's offset from the wall clock has changed during the attempt. */
    const driftsMs = this.sources.map(
      ({ last, aheadOfWallMs }) => (last?.aheadOfWallMs ?? 0) - aheadOfWallMs,
    );
    const floor = {
      lastVersion: Math.max(0, ...summaries.map(({ lastVersion }) => lastVersion)),
      clockUs: Math.max(0, ...summaries.map(({ clockUs }) => clockUs)),
      fullness: combineAmounts(
        summaries.map(({ fullness }) => fullness),
        Math.max,
      ),
    };
    // Most sources have the same fences, so keep only the highest of each session.
    const ascending = summaries
      .flatMap((summary) => summary.fences)
      .sort((a, b) => a.level - b.level || a.grantedMs - b.grantedMs);
    const fences = [
      ...new Map(ascending.map((fence) => [`${fence.session} ${fence.owner}`, fence])).values(),
    ];
    const prepareShard = (shard: Participant, done: () => void): void => {
      const keyCounts = shard.last?.summary?.keyCounts ?? new KeyCounts();
      const last = shard.isTarget
        ? { ...floor, ...this.timesFor(shard), keyCounts, fences }
        : {
            lastVersion: 0,
            timestampMs: 0,
            clockUs: 0,
            keyCounts,
            links: [],
            fences: [],
            watchEpochs: latestEpochsOf([]),
            fullness: [],
          };
      this.receive(shard, shard.records.splice(0), last, (result) => {
        const copy = must(result, 'the copy of a prepared shard');
        shard.isPrepared = true;
        received.add(copy.keyCounts);
        if (shard.isTarget) driftsMs.push(copy.aheadOfWallMs - shard.aheadOfWallMs);
        done();
      });
    };
    gather(this.shards, prepareShard, () => {
      if (this.missingSettings().length > 0) return this.end('attempt', "the cluster's settings changed");
      if (Math.max(...driftsMs) - Math.min(...driftsMs) > CLOCK_AGREEMENT_MS)
        return this.end('attempt', TIME_NOTE);
      if (received.equals(sent)) return this.end('commit', '');
      const fields = { plan: this.progress.plan, sentKeys: sent.keyCount, receivedKeys: received.keyCount };
      this.ports.logger.error("a slot migration's copy differs from its source", fields);
      this.end('attempt', 'the copy differed from its source');
    });
  }

  /** The parts of the sources' summaries that have times, converted to the target's time. */
  private timesFor(target: Participant): Pick<Summary, 'timestampMs' | 'links' | 'watchEpochs'> {
    const summaries = this.sources.map((source) => {
      const { timestampMs, links, watchEpochs } = must(source.last?.summary, "a source's summary");
      const shift = (timeMs: number): number => shiftExpiry(timeMs, shiftMsOf(source, target));
      return {
        timestampMs: shift(timestampMs),
        links: links.map((link) => ({ ...link, usedMs: shift(link.usedMs) })),
        watchEpochs: { ...watchEpochs, rewoundMs: shift(watchEpochs.rewoundMs) },
      };
    });
    const timestampMs = Math.max(0, ...summaries.map((summary) => summary.timestampMs));
    const links = summaries.flatMap((summary) => summary.links);
    const watchEpochs = latestEpochsOf(summaries.map((summary) => summary.watchEpochs));
    return { timestampMs, links: NO_LINKS.with(links, timestampMs).list, watchEpochs };
  }

  // ---- resuming a copy

  /** An empty batch waits until a target has dropped the keys that it couldn't keep. */
  private openKeptCopies(done: () => void): void {
    const resuming = this.targets.filter(({ ownership }) => ownership.isResuming);
    if (resuming.length === 0) return done();
    gather(
      resuming,
      (target, next) => this.receive(target, [], null, () => next()),
      () => this.pruneKeptCopies(done),
    );
  }

  /**
   * Frees the memory of deleted keys before any new key needs it. The keys are listed again after the scan, because only
   * then does a source notice every further deletion.
   */
  private pruneKeptCopies(done: () => void): void {
    if (!this.isAllListed)
      return this.listKeptKeys(() =>
        this.readAll(this.sources, 0, () => this.writeAll(1, () => this.pruneKeptCopies(done))),
      );
    for (const target of this.targets) target.listCursor = 0;
    done();
  }

  private compareOffers(
    source: Participant,
    commands: ReadonlyMap<Participant, ByteWriter>,
    done: () => void,
  ): void {
    const compare = ([target, command]: [Participant, ByteWriter], next: () => void): void =>
      this.readCopy(target, command, (r) => {
        source.fromTargets.bytes(r.view(r.remaining));
        next();
      });
    gather([...commands], compare, done);
  }

  private get haveSourcesHeardAll(): boolean {
    return this.sources.every(({ fromTargets }) => fromTargets.length === 0);
  }

  private get isAllListed(): boolean {
    return this.haveSourcesHeardAll && this.targets.every(({ listCursor }) => listCursor >= LIST_COPY_END);
  }

  /** Passes the next kept keys to their sources, which remove those that were deleted. */
  private listKeptKeys(done: () => void): void {
    const target = this.targets.find(({ listCursor }) => listCursor < LIST_COPY_END);
    if (target === undefined || !this.haveSourcesHeardAll) return done();
    const w = new ByteWriter(32);
    encodeListCopy(w, this.epoch, target.listCursor);
    this.readCopy(target, w, (r) => {
      target.listCursor = r.u64();
      const records = r.view(r.remaining);
      forEachRecord(records, (start, end, database, keyStart, keyEnd) => {
        const slot = target.ownership.placements.slotOf(database, records, keyStart, keyEnd);
        this.sources
          .find(({ ownership }) => hasSlot(ownership, slot))
          ?.fromTargets.bytes(records, start, end);
      });
      done();
    });
  }

  private readCopy({ id }: Participant, command: ByteWriter, done: (result: ByteReader) => void): void {
    this.send(id, command, (result) => {
      const r = new ByteReader(result);
      const tag = r.u8();
      if (tag === Tag.bytes) done(new ByteReader(r.view(r.u32())));
      else if (tag === Tag.nil) this.end('attempt', brokenNote(id));
      else return false;
      return true;
    });
  }

  // ---- batches

  private readAll(sources: readonly Participant[], copyBytesMax: number, done: () => void): void {
    gather(sources, (source, next) => this.read(source, copyBytesMax, next), done);
  }

  private read(source: Participant, copyBytesMax: number, done: () => void): void {
    const { progress, sources } = this;
    const w = new ByteWriter(32);
    encodeReadBatch(w, this.epoch, source.last?.token ?? 0, copyBytesMax);
    w.bytes(source.fromTargets.view());
    source.fromTargets.reset();
    this.send(source.id, w, (result) => {
      const batch = readBatch(result);
      if (batch === null) {
        if (result[0] !== Tag.nil) return false;
        this.end(
          'attempt',
          `shard ${source.id} changed its leader, or one of its databases was flushed or swapped`,
        );
        return true;
      }
      const { records, ...last } = batch;
      source.last = last;
      this.pace.onBatch(batch.copiedBytes, records.length > batch.copiedBytes, this.ports.monoMs());
      progress.keys += batch.copiedKeys;
      progress.bytes += records.length;
      progress.ratio = sources.reduce((sum, each) => sum + (each.last?.ratio ?? 0), 0) / sources.length;
      this.compareOffers(source, this.distribute(source, records), done);
      return true;
    });
  }

  /** Queues the records for their targets. Returns any offers as a `compareCopy` command for each target. */
  private distribute(source: Participant, records: Uint8Array): Map<Participant, ByteWriter> {
    const { targets, placements } = this;
    const commands = new Map<Participant, ByteWriter>();
    const [first] = targets;
    if (records.length > 0 && first !== undefined && targets.length === 1 && !source.ownership.isResuming) {
      first.records.push(shiftRecords(records, shiftMsOf(source, first)));
      return commands;
    }
    forEachRecord(records, (start, end, database, keyStart, keyEnd) => {
      const slot = placements.slotOf(database, records, keyStart, keyEnd);
      const target = targets.find(({ next }) => hasSlot(next, slot));
      if (target === undefined) return;
      const shiftMs = shiftMsOf(source, target);
      if (records[start + RECORD_LENGTH_BYTES] !== RecordKind.offer)
        return void target.records.push(shiftRecords(records.subarray(start, end), shiftMs));
      // An offer that matched would keep a copy whose expiry an earlier attempt didn't convert.
      if (shiftMs !== 0) return source.fromTargets.bytes(records, start, end);
      let w = commands.get(target);
      if (w === undefined) {
        commands.set(target, (w = new ByteWriter(1024)));
        beginCompareCopy(w, this.epoch);
      }
      w.bytes(records, start, end);
    });
    return commands;
  }

  /** Sends all records. Calls `done` once each target has fewer than `inFlightMax` batches in flight. */
  private writeAll(inFlightMax: number, done: () => void): void {
    const writeTarget = (target: Participant, next: () => void): void => {
      const { records, inFlight } = target;
      const isFull = inFlight.size >= inFlightMax;
      target.onWritten = isFull ? () => writeTarget(target, next) : null;
      if (isFull) return;
      if (records.length === 0) return next();
      let count = 1;
      for (let bytes = bytesOf(records.slice(0, 1)); count < records.length; count++)
        if ((bytes += (records[count] as Uint8Array).length) > RECEIVE_BYTES) break;
      this.receive(target, records.splice(0, count), null, () => target.onWritten?.());
      writeTarget(target, next);
    };
    gather(this.targets, writeTarget, done);
  }

  // ---- commands

  private receive(
    shard: Participant,
    records: readonly Uint8Array[],
    last: Summary | null,
    done: (copy: PreparedCopy | null) => void,
  ): void {
    assert(shard.isPrepared !== true, `records were sent to shard ${shard.id} after it was prepared`);
    const w = new ByteWriter(256 + bytesOf(records));
    const number = shard.receivedCount++;
    beginReceive(w, this.epoch, number, last);
    for (const part of records) w.bytes(part);
    shard.inFlight.add(number);
    const onDone = (copy: PreparedCopy | null): void => {
      shard.inFlight.delete(number);
      done(copy);
    };
    this.write(shard, w, onDone, () => shard.inFlight.has(number - 1));
  }

  /** `mayBeEarly` tells whether the command could arrive before the previous batch, in which case the shard rejects it. */
  private write(
    { id }: Participant,
    command: ByteWriter,
    done: (copy: PreparedCopy | null) => void,
    mayBeEarly = () => false,
  ): void {
    let wasEarly = mayBeEarly();
    let fullSinceMs: MonoMs | null = null;
    this.send(id, command, (result) => {
      const outcome = readMigrationOutcome(result);
      if (outcome === MigrationOutcome.broken && wasEarly) {
        wasEarly = mayBeEarly();
        return false;
      }
      if (outcome === MigrationOutcome.done) done(null);
      else if (outcome !== null && typeof outcome === 'object') done(outcome);
      else if (outcome === MigrationOutcome.behind) this.end('attempt', TIME_NOTE);
      else if (outcome === MigrationOutcome.broken) this.end('attempt', brokenNote(id));
      else if (outcome === MigrationOutcome.linked) this.end('abort', linkedNote(id));
      else if (outcome !== MigrationOutcome.full) return false;
      else if (this.ports.monoMs() - (fullSinceMs ??= this.ports.monoMs()) < FULL_MS_MAX) return false;
      else this.end('abort', `shard ${id} has no memory for the keys`);
      return true;
    });
  }

  /** Resends the command with exponential backoff until `accept` returns true for its result. */
  private send(
    shard: GroupId,
    command: ByteWriter,
    accept: (result: Uint8Array) => boolean,
    tries = 1,
    waitMs = WAIT_MS,
  ): void {
    const { ports } = this;
    const deadlineMs = ports.monoMs() + waitMs;
    const onResult = (result: Uint8Array): void => {
      if (this.isOver || accept(result)) return;
      const nextWaitMs = ports.monoMs() < deadlineMs ? waitMs : Math.min(2 * waitMs, WAIT_MS_MAX);
      this.after(RETRY_BACKOFF.delayMs(tries), () =>
        this.send(shard, command, accept, tries + 1, nextWaitMs),
      );
    };
    ports.askShard(shard, command.view(), onResult, waitMs);
  }

  private after(delayMs: number, run: () => void): void {
    this.ports.after(delayMs, () => {
      if (!this.isOver) run();
    });
  }
}

/**
 * Explains that an attempt failed because of linked keys. The text names no key prefix, because it also goes into the
 * event log.
 */
function linkedNote(shard: GroupId): string {
  return (
    `scripts have started using undeclared keys of shard ${shard}; ` +
    `quorate shard split ${shard} --dry-run shows how to place them, and --force separates them`
  );
}

/** What to add to a time of the source to get the target's. */
function shiftMsOf(source: Participant, target: Participant): number {
  return target.aheadOfWallMs - source.aheadOfWallMs;
}

function brokenNote(shard: GroupId): string {
  return `a database of shard ${shard} was flushed or swapped, or the shard was recovered`;
}

function bytesOf(records: readonly Uint8Array[]): number {
  return records.reduce((sum, { length }) => sum + length, 0);
}
