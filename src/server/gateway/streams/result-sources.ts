/**
 * The long results that this node has produced, and that some node has yet to read
 * (docs/design/requests.md#long-replies). Reading a slice changes nothing, so a lost slice is simply read again.
 *
 * Invariant: a source is dropped when its reader closes it or stops renewing it, or when it is evicted.
 */
import {
  LONG_RESULT_BYTES,
  RESULT_BUFFERS,
  WRITE_GRACE_MS,
  type ByteWriter,
  type ClientMemory,
  type MemoryAccount,
  type MonoMs,
  type NodeId,
} from '../../../foundation/base/index.js';
import { bytesOnlyHeldBy } from '../../../shard/store/index.js';
import { giveResult, holdResult, putStreamHandle } from '../../../shard/protocol/index.js';
import type { ResultSource, StreamOpener } from '../../../shard/kv/index.js';
import type { Timers } from '../../../foundation/ports/index.js';

/** A source that hasn't been read or renewed for this long is dropped. */
export const UNUSED_MS_MAX = 10_000;
/** A graceful shutdown waits for a source that was read this recently. */
const ACTIVE_MS = 1000;
/** Measuring visits every old page, so the pause after it grows with their size. */
const MEASURED_BYTES_PER_MS = 256 * 1024;
const SOURCE_OVERHEAD_BYTES = 1024;
/** A result is long if it takes more than this fraction of `limits.outputBytesMax`, or more than `LONG_RESULT_BYTES`. */
const WHOLE_SHARE = 1 / 32;
const IDS_PER_START = 2 ** 32;
const STARTS_MAX = 2 ** 20;

export type RequestKind = 'read' | 'write';

export interface ResultSourcesDeps {
  readonly nodeId: NodeId;
  /** Increases each time this node starts. */
  readonly bootNumber: number;
  readonly memory: ClientMemory;
  readonly outputBytesMax: number;
  readonly now: () => MonoMs;
  readonly timers: Timers;
}

interface OpenSource {
  readonly source: ResultSource;
  readonly account: MemoryAccount;
  /** Null unless the source has large buffers. */
  bufferAccount: MemoryAccount | null;
  readonly openedMs: MonoMs;
  renewedMs: MonoMs;
  readMs: MonoMs;
}

export class ResultSources implements StreamOpener {
  /** A longer result is sent in slices. */
  readonly wholeBytesMax: number;
  readonly sliceBytes: number;
  /** The memory of collections' pages that only these sources still use, as of the last measurement. */
  oldVersionBytes = 0;
  /** The size of the sources that hold their whole result, by the kind of request. */
  readonly heldBytes = { read: 0, write: 0 };
  private readonly byId = new Map<number, OpenSource>();
  private lastId: number;
  private nextMeasureMs: MonoMs = -Infinity;
  private unusedBytes = 0;
  /** Null unless a measurement is running. It still reads the pages of these dropped sources. */
  private closedWhileMeasuring: ResultSource[] | null = null;

  constructor(private readonly deps: ResultSourcesDeps) {
    this.wholeBytesMax = Math.min(LONG_RESULT_BYTES, Math.ceil(deps.outputBytesMax * WHOLE_SHARE));
    this.sliceBytes = Math.ceil(this.wholeBytesMax / 2);
    this.lastId = (deps.bootNumber % STARTS_MAX) * IDS_PER_START;
  }

  get count(): number {
    return this.byId.size;
  }

  /** Whether any source is being read. */
  get isActive(): boolean {
    const sinceMs = this.deps.now() - ACTIVE_MS;
    for (const { readMs } of this.byId.values()) if (readMs > sinceMs) return true;
    return false;
  }

  /** Whether the node's memory for clients has room for a read's result. If not, it makes room for the read's retry. */
  hasRoomFor(bytes: number): boolean {
    const { memory } = this.deps;
    if (memory.hasRoomFor(bytes)) return true;
    memory.waitForRoom(bytes, () => undefined);
    return false;
  }

  canKeep(builtBytes: number, bufferBytes: number): boolean {
    const { memory } = this.deps;
    return (
      memory.bytes + builtBytes + bufferBytes <=
      memory.limitWith(this.unusedBytes, this.oldVersionBytes + builtBytes)
    );
  }

  open(source: ResultSource, out: ByteWriter, builtBytes = 0): number {
    const { nodeId, memory, now } = this.deps;
    const id = ++this.lastId;
    const evict = (): void => this.close(id);
    // Backpressure can't keep an old version from growing. A whole result is fetched whether or not its client reads.
    const account = memory.account({
      readProgress: 0,
      graceMs: source.forests.length === 0 ? Infinity : 0,
      evict,
    });
    const openedMs = now();
    const open: OpenSource = {
      source,
      account,
      bufferAccount: null,
      openedMs,
      renewedMs: openedMs,
      readMs: openedMs,
    };
    this.byId.set(id, open);
    putStreamHandle(out, { node: nodeId, id, wholeBytes: source.heldBytes });
    if (builtBytes > 0) memory.lend(this.unusedBytes, (this.oldVersionBytes += builtBytes));
    account.set(SOURCE_OVERHEAD_BYTES + source.heldBytes + builtBytes);
    if (source.bufferBytes > SOURCE_OVERHEAD_BYTES && this.byId.has(id)) {
      open.bufferAccount = memory.account({
        get readProgress() {
          return open.readMs;
        },
        // A client that reads at full speed may still be busy with the streams before this one.
        graceMs: WRITE_GRACE_MS,
        evict,
      });
      open.bufferAccount.set(source.bufferBytes);
    }
    return id;
  }

  /** Like `open`, for a complete result that is being delivered. */
  openWhole(delivered: Uint8Array, kind: RequestKind, out: ByteWriter): void {
    const result = holdResult(delivered, 0, delivered.length);
    const read: ResultSource['read'] = (position, bytesEnough, w) => {
      const end = Math.min(result.length, position + bytesEnough);
      w.bytes(result, Math.min(position, end), end);
      return end;
    };
    const close = (): void => {
      this.heldBytes[kind] -= result.length;
      giveResult(result);
    };
    this.heldBytes[kind] += result.length;
    this.open({ forests: [], heldBytes: result.length, bufferBytes: 0, read, close }, out);
  }

  /** Appends the slice at this position, and returns the next position. Returns -1 if the source has been dropped. */
  read(id: number, position: number, out: ByteWriter): number {
    const open = this.byId.get(id);
    if (open === undefined) return -1;
    open.renewedMs = open.readMs = this.deps.now();
    return open.source.read(position, this.sliceBytes, out);
  }

  renew(id: number): void {
    const open = this.byId.get(id);
    if (open !== undefined) open.renewedMs = this.deps.now();
  }

  close(id: number): void {
    const open = this.byId.get(id);
    if (open === undefined) return;
    this.byId.delete(id);
    if (this.closedWhileMeasuring === null || open.source.forests.length === 0) open.source.close();
    else this.closedWhileMeasuring.push(open.source);
    open.account.close();
    open.bufferAccount?.close();
  }

  /**
   * A whole result may contain the handles of streams that were opened shortly before it. Its reader can't renew those
   * until it has fetched all of it, so they are renewed here.
   */
  private dropUnused(nowMs: MonoMs): void {
    let wholeOpenedMs = Infinity;
    for (const [id, open] of [...this.byId].reverse()) {
      if (nowMs - open.renewedMs > UNUSED_MS_MAX) this.close(id);
      else if (open.source.heldBytes > 0) wholeOpenedMs = open.openedMs;
      else if (wholeOpenedMs - open.openedMs <= UNUSED_MS_MAX) open.renewedMs = nowMs;
    }
  }

  /**
   * Drops unused sources, and measures the old versions. Pages that several sources share count toward the oldest one.
   * `unusedBytes` is the part of `memory.max` that the node's data doesn't use.
   */
  poll(nowMs: MonoMs, unusedBytes: number): void {
    this.unusedBytes = unusedBytes;
    this.dropUnused(nowMs);
    RESULT_BUFFERS.clearIfIdle();
    if (nowMs < this.nextMeasureMs || this.closedWhileMeasuring !== null) return;
    const newestFirst = [...this.byId].reverse();
    const ids = newestFirst.map(([id]) => id);
    const measurement = bytesOnlyHeldBy(newestFirst.map(([, { source }]) => source.forests));
    this.closedWhileMeasuring = [];
    const bytesBefore = this.oldVersionBytes;
    const step = (): void => {
      if (this.closedWhileMeasuring === null) return;
      const next = measurement.next();
      if (next.done === true) this.onMeasured(ids, next.value, this.oldVersionBytes - bytesBefore);
      else this.deps.timers.soon(step);
    };
    step();
  }

  /** `builtBytes` is the size of the results that were built during the measurement. */
  private onMeasured(ids: readonly number[], sizes: readonly number[], builtBytes: number): void {
    const { memory, now } = this.deps;
    this.endMeasurement();
    this.oldVersionBytes = sizes.reduce((sum, bytes) => sum + bytes, builtBytes);
    this.nextMeasureMs = now() + this.oldVersionBytes / MEASURED_BYTES_PER_MS;
    memory.lend(this.unusedBytes, this.oldVersionBytes);
    ids.forEach((id, index) => {
      const open = this.byId.get(id);
      open?.account.set(SOURCE_OVERHEAD_BYTES + open.source.heldBytes + (sizes[index] as number));
    });
  }

  private endMeasurement(): void {
    for (const source of this.closedWhileMeasuring ?? []) source.close();
    this.closedWhileMeasuring = null;
  }

  stop(): void {
    this.endMeasurement();
    for (const id of this.byId.keys()) this.close(id);
  }
}
