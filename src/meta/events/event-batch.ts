/**
 * Events as bytes, and the command by which a node adds some to the cluster's list.
 *
 *   event:        u64 wall ms | string16 kind | u32 node | u32 shard | u32 count | string16 text
 *   batch:        u32 node | u64 boot number | u64 sequence | u16 count | event…
 *   recordEvents: u8 24 | batch
 */
import { ByteWriter, type ByteReader, type GroupId, type NodeId, type WallMs } from '../../base/index.js';
import { CommandKind } from '../outcome.js';

export const EVENT_TEXT_LENGTH_MAX = 300;
export const BATCH_EVENTS_MAX = 256;
const KIND = /^[a-z_]{1,32}$/;

export interface NewEvent {
  readonly atMs: WallMs;
  /** A newer build may record kinds that this one doesn't know. */
  readonly kind: string;
  readonly node: NodeId;
  readonly shard: GroupId;
  /** How many events were folded into this one. */
  readonly count: number;
  readonly text: string;
}

export interface EventBatch {
  /** The node that sends the batch. With its boot number and the sequence, a repeated batch is recognised. */
  readonly sender: NodeId;
  readonly bootNumber: number;
  readonly sequence: number;
  readonly events: readonly NewEvent[];
}

export function encodeEventBatch({ sender, bootNumber, sequence, events }: EventBatch): Uint8Array {
  const w = new ByteWriter(256);
  w.u32(sender);
  w.u64(bootNumber);
  w.u64(sequence);
  w.u16(events.length);
  for (const event of events) encodeEvent(w, event);
  return w.take();
}

export function encodeRecordEvents(batch: Uint8Array): Uint8Array {
  const w = new ByteWriter(batch.length + 1);
  w.u8(CommandKind.recordEvents);
  w.bytes(batch);
  return w.take();
}

/** Throws `RangeError` or `ShortBytesError`. */
export function decodeEventBatch(r: ByteReader): EventBatch {
  const [sender, bootNumber, sequence, count] = [r.u32(), r.u64(), r.u64(), r.u16()];
  if (count > BATCH_EVENTS_MAX) throw new RangeError(`a batch of ${count} events`);
  const events = Array.from({ length: count }, () => decodeEvent(r));
  if (r.remaining > 0) throw new RangeError(`a batch of events with ${r.remaining} bytes left over`);
  return { sender, bootNumber, sequence, events };
}

export function encodeEvent(w: ByteWriter, { atMs, kind, node, shard, count, text }: NewEvent): void {
  w.u64(atMs);
  w.string16(kind);
  w.u32(node);
  w.u32(shard);
  w.u32(count);
  w.string16(text);
}

export function decodeEvent(r: ByteReader): NewEvent {
  const [atMs, kind] = [r.u64(), r.string16()];
  const event = { atMs, kind, node: r.u32(), shard: r.u32(), count: r.u32(), text: r.string16() };
  if (!KIND.test(kind) || event.text.length > EVENT_TEXT_LENGTH_MAX) throw new RangeError('malformed event');
  return event;
}

/** The text as an event may have it: short, and without characters that control a terminal or are half of one. */
export function eventText(text: string): string {
  const short = text.length > EVENT_TEXT_LENGTH_MAX ? `${text.slice(0, EVENT_TEXT_LENGTH_MAX - 1)}…` : text;
  return short.replace(/[\p{Cc}\p{Cs}\p{Zl}\p{Zp}\p{Bidi_Control}]/gu, '?');
}
