/**
 * The checkpoints that backups are reading from this node. Each file stays open, and so on disk, until its last page was read or
 * nobody has asked for a while. So a slow target costs the node no memory.
 */
import type { MonoMs, WallMs } from '../../base/index.js';
import type { Replica } from '../../group/index.js';
import type { Clock, ControlFailure, ControlMethods, Timers } from '../../ports/index.js';
import type { CheckpointStore, CheckpointStream } from '../../storage/index.js';
import type { Answered } from '../cluster/node-calls.js';
import { catchUp } from './replica-commands.js';

const PAGE_BYTES = 256 * 1024;
const IDLE_MS_MAX = 300_000;
/** Beyond this the oldest one is given up: most likely its command was killed. */
const CUTS_MAX = 16;

const NOT_READY: ControlMethods['backupRead']['response'] = {
  isReady: false,
  ...{ index: 0, term: 0, timeMs: 0, fileBytes: 0, crc: 0, dataBytes: 0 },
  page: new Uint8Array(0),
};

interface Cut {
  usedAtMs: MonoMs;
  timeMs: WallMs;
  dataBytes: number;
  /** Both are null while the checkpoint is being written. */
  stream: CheckpointStream | null;
  failure: ControlFailure | null;
}

export interface ShardCutsDeps {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly checkpointStore: CheckpointStore;
  readonly hasRoomFor: (bytes: number) => boolean;
  /** Grows with every start of the node, so that the id of a cut is not used again. */
  readonly bootNumber: number;
}

export class ShardCuts {
  private readonly cuts = new Map<number, Cut>();
  private lastId: number;

  constructor(private readonly deps: ShardCutsDeps) {
    this.lastId = deps.bootNumber * 2 ** 32;
  }

  /** Returns the id of the new cut. */
  begin(replica: Replica): number {
    const { clock, timers, checkpointStore, hasRoomFor } = this.deps;
    const [oldest = 0] = this.cuts.keys();
    if (this.cuts.size >= CUTS_MAX) this.release(oldest);
    const id = ++this.lastId;
    const cut: Cut = { usedAtMs: clock.monoMs(), timeMs: 0, dataBytes: 0, stream: null, failure: null };
    this.cuts.set(id, cut);
    const fail = (why: string): void => {
      cut.failure = { code: 'UNAVAILABLE', message: `shard ${replica.group} has no checkpoint here: ${why}` };
    };
    catchUp(replica, timers, (failure) => {
      if (failure !== null) return fail(failure.message);
      cut.timeMs = clock.wallMs();
      const { bytes = 0, coldBytes = 0 } = replica.machine.figures?.() ?? {};
      cut.dataBytes = bytes + coldBytes;
      // A checkpoint that fills the disk would end the node.
      const isCurrent = replica.checkpoints.pointers[0]?.index === replica.appliedIndex;
      if (!isCurrent && !hasRoomFor(cut.dataBytes)) return fail('the disk is nearly full');
      replica.checkpoints.request((outcome) => {
        if (outcome.kind !== 'done')
          return fail(outcome.kind === 'empty' ? 'its log is empty' : outcome.reason);
        checkpointStore.openStream(replica.group, outcome.pointer, (error, stream) => {
          if (stream === null) fail(String(error));
          else if (this.cuts.has(id)) cut.stream = stream;
          else stream.release();
        });
      });
    });
    return id;
  }

  read(
    { cut: id, offset, release }: ControlMethods['backupRead']['request'],
    reply: Answered<'backupRead'>,
  ): void {
    if (release) {
      this.release(id);
      return reply(null, NOT_READY);
    }
    const cut = this.cuts.get(id);
    if (cut === undefined)
      return reply({ code: 'UNAVAILABLE', message: 'the node has given up the cut' }, null);
    cut.usedAtMs = this.deps.clock.monoMs();
    const { stream, failure, timeMs, dataBytes } = cut;
    if (failure !== null) {
      this.release(id);
      return reply(failure, null);
    }
    if (stream === null) return reply(null, NOT_READY);
    const { bytes: fileBytes, crc, meta } = stream;
    if (offset >= fileBytes)
      return reply({ code: 'INVALID_ARGUMENT', message: `the cut has ${fileBytes} bytes` }, null);
    stream.read(offset, new Uint8Array(Math.min(PAGE_BYTES, fileBytes - offset)), (error, page) => {
      const isFailed = error !== null || page.length === 0;
      if (isFailed || offset + page.length === fileBytes) this.release(id);
      if (isFailed) {
        const why = error?.message ?? 'it ends too early';
        return reply({ code: 'UNAVAILABLE', message: `a checkpoint can't be read: ${why}` }, null);
      }
      const { index, term } = meta;
      reply(null, { isReady: true, index, term, timeMs, fileBytes, crc, dataBytes, page });
    });
  }

  poll(nowMs: MonoMs): void {
    for (const [id, { usedAtMs }] of this.cuts) if (nowMs - usedAtMs > IDLE_MS_MAX) this.release(id);
  }

  stop(): void {
    for (const id of this.cuts.keys()) this.release(id);
  }

  private release(id: number): void {
    this.cuts.get(id)?.stream?.release();
    this.cuts.delete(id);
  }
}
