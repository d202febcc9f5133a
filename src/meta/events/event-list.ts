/**
 * The cluster's list of events, as the replicas of the meta group keep it (docs/decisions/0064-events.md). It is no part of
 * `MetaState`, so an event makes no new version of the shard map, and is not sent to every node.
 *
 * Invariants: ids grow by one; a batch is added once; the list has at most `EVENTS_MAX` events.
 *
 * Encoded: u8 layout 1 | u64 last id | u32 count | (u64 id | event)… | u32 count | (u32 node | u64 boot number | u64 sequence)…
 */
import { ByteReader, ByteWriter, type NodeId } from '../../base/index.js';
import { decodeEvent, encodeEvent, type EventBatch, type NewEvent } from './event-batch.js';

export const EVENTS_MAX = 2000;
const LAYOUT = 1;

export interface StoredEvent extends NewEvent {
  readonly id: number;
}

export class EventList {
  /** The id of the newest event; 0 before the first. */
  lastId = 0;
  private readonly events: StoredEvent[] = [];
  private readonly countsByKind = new Map<string, number>();
  /** The last batch of each node. */
  private readonly batches = new Map<NodeId, Pick<EventBatch, 'bootNumber' | 'sequence'>>();

  /** Oldest first. */
  get all(): readonly StoredEvent[] {
    return this.events;
  }

  add(event: NewEvent): void {
    this.keep({ ...event, id: ++this.lastId });
    if (this.events.length > EVENTS_MAX) this.dropOne();
  }

  /** Does nothing for a batch that was added before, or whose sender is not among the `nodes` of the cluster. */
  addBatch({ sender, bootNumber, sequence, events }: EventBatch, nodes: ReadonlySet<NodeId>): void {
    const last = this.batches.get(sender) ?? { bootNumber: -1, sequence: 0 };
    const isNew = bootNumber === last.bootNumber ? sequence > last.sequence : bootNumber > last.bootNumber;
    if (!isNew || !nodes.has(sender)) return;
    for (const node of this.batches.keys()) if (!nodes.has(node)) this.batches.delete(node);
    this.batches.set(sender, { bootNumber, sequence });
    for (const event of events) this.add(event);
  }

  encode(): Uint8Array {
    const w = new ByteWriter(4096);
    w.u8(LAYOUT);
    w.u64(this.lastId);
    w.u32(this.events.length);
    for (const event of this.events) {
      w.u64(event.id);
      encodeEvent(w, event);
    }
    w.u32(this.batches.size);
    for (const [node, { bootNumber, sequence }] of this.batches) {
      w.u32(node);
      w.u64(bootNumber);
      w.u64(sequence);
    }
    return w.take();
  }

  /** Throws `RangeError` or `ShortBytesError`. */
  static decode(bytes: Uint8Array): EventList {
    const r = new ByteReader(bytes);
    const layout = r.u8();
    if (layout !== LAYOUT) throw new RangeError(`events of layout ${layout}, this build reads ${LAYOUT}`);
    const list = new EventList();
    list.lastId = r.u64();
    for (let left = r.u32(); left > 0; left--) list.keep({ id: r.u64(), ...decodeEvent(r) });
    for (let left = r.u32(); left > 0; left--)
      list.batches.set(r.u32(), { bootNumber: r.u64(), sequence: r.u64() });
    if (r.remaining > 0) throw new RangeError(`events with ${r.remaining} bytes left over`);
    return list;
  }

  private keep(event: StoredEvent): void {
    this.events.push(event);
    this.countsByKind.set(event.kind, (this.countsByKind.get(event.kind) ?? 0) + 1);
  }

  /** Drops the oldest event of the most frequent kind, so that a flood of one kind pushes out no other. */
  private dropOne(): void {
    const { events, countsByKind } = this;
    const most = Math.max(...countsByKind.values());
    const at = events.findIndex(({ kind }) => countsByKind.get(kind) === most);
    const [{ kind }] = events.splice(at, 1) as [StoredEvent];
    if (most === 1) countsByKind.delete(kind);
    else countsByKind.set(kind, most - 1);
  }
}
