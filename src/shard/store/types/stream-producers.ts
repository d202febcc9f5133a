/**
 * The messages that a stream remembers for idempotent XADD (docs/design/data.md#streams). Their records come
 * last in the stream's sorted tree, and a stream that never used the feature has none. A producer and a message name are
 * each a length followed by bytes.
 *
 *   state:        u8 3 | u8 0 | seconds | messages per producer | added | duplicates | producers     (all wide)
 *   by name:      u8 3 | u8 1 | producer | name | ID | position, unless it equals the ID
 *   by producer:  u8 3 | u8 2 | producer | position | name
 *   by age:       u8 3 | u8 3 | ID | producer | name
 *
 * Positions order a producer's messages by arrival. A position is the message's ID, or the previous position plus one if
 * that is higher. It can be, because XIDMPRECORD accepts the ID of any entry. Messages that follow the highest possible
 * ID share that position, and are ordered by name.
 *
 * Lookups ignore expired messages, and new messages remove them, so expiry needs no timer. A stream that gets no more
 * idempotent messages keeps its last ones until XCFGSET changes a setting.
 */
import { copyBytes, IDEMPOTENCE_DEFAULT, type ByteWriter } from '../../../foundation/base/index.js';
import { beginRecord } from './collection.js';
import type { Records } from './records.js';
import type { Ranks } from './stream-groups.js';
import { StreamId, writeNumber, type RecordCursor } from './stream-id.js';

const TAG = 3;
const Section = { state: 0, byName: 1, byProducer: 2, byAge: 3 } as const;
const KEY_HEAD_BYTES = 2;
const LAST_ID = new StreamId().fill(-1);
/** Each new message removes this many expired ones, so they can't accumulate. */
const EXPIRED_PER_MESSAGE = 2;

/** The highest values of the two settings. */
export const PRODUCER_LIMITS = { seconds: 86_400, messagesMax: 10_000 } as const;

/** A copy of the state record. */
export interface ProducerState {
  /** How long a message is remembered, counted from the time in its ID. */
  seconds: number;
  /** How many messages are remembered for each producer. */
  messagesMax: number;
  added: number;
  duplicates: number;
  producers: number;
}

export interface Message {
  readonly producer: Uint8Array;
  readonly name: Uint8Array;
  readonly id: StreamId;
}

export class StreamProducers {
  constructor(
    private readonly records: Records,
    private readonly cursor: RecordCursor,
  ) {}

  get isUsed(): boolean {
    const { records } = this;
    return records.count > 0 && records.peek(records.count - 1).bytes[records.start] === TAG;
  }

  readState(): ProducerState {
    const isStored = this.seek(recordOf(Section.state));
    const next = (otherwise = 0): number => (isStored ? this.cursor.number() : otherwise);
    return {
      seconds: next(IDEMPOTENCE_DEFAULT),
      messagesMax: next(IDEMPOTENCE_DEFAULT),
      added: next(),
      duplicates: next(),
      producers: next(),
    };
  }

  putState({ seconds, messagesMax, added, duplicates, producers }: ProducerState): void {
    const w = recordOf(Section.state);
    if (this.seek(w)) this.removeRecord(w);
    for (const number of [seconds, messagesMax, added, duplicates, producers]) writeNumber(w, number, true);
    this.insertRecord(w);
  }

  /** The ranks to pass to `messageAt`, ordered by producer and then by arrival. */
  messageRanks(): Ranks {
    return [this.rankOf(recordOf(Section.byProducer)), this.rankOf(recordOf(Section.byAge))];
  }

  messageAt(rank: number): Message {
    const cursor = this.cursor.reset(this.records.read(rank), KEY_HEAD_BYTES);
    if (cursor.bytes[cursor.at - 1] === Section.byAge)
      return { id: cursor.id(), producer: this.readString(), name: this.readString() };
    const [producer, position, name] = [this.readString(), cursor.id(), this.readString()];
    return { producer, name, id: this.find(producer, name) ?? position };
  }

  /** The producer's message that arrived first. It may have expired. */
  oldestOf(producer: Uint8Array): Message | null {
    const [from, to] = this.ranksOf(producer);
    return from === to ? null : this.messageAt(from);
  }

  /** The ID of a stored message, which may have expired. */
  find(producer: Uint8Array, name: Uint8Array): StreamId | null {
    return this.seek(recordOf(Section.byName, producer, name)) ? this.cursor.id() : null;
  }

  findUnexpired(producer: Uint8Array, name: Uint8Array, nowMs: number): StreamId | null {
    const id = this.find(producer, name);
    return id === null || hasExpired(id, this.readState(), nowMs) ? null : id;
  }

  /** Stores a message, and removes those that it displaces. */
  remember(message: Message, nowMs: number): void {
    const state = this.readState();
    const id = this.find(message.producer, message.name);
    if (id !== null) this.remove({ ...message, id }, state);
    for (let i = 0; i < EXPIRED_PER_MESSAGE && state.producers > 0; i++) {
      const oldest = this.messageAt(this.rankOf(recordOf(Section.byAge)));
      if (!hasExpired(oldest.id, state, nowMs)) break;
      this.remove(oldest, state);
    }
    const [from, to] = this.ranksOf(message.producer);
    if (to - from >= state.messagesMax) this.remove(this.messageAt(from), state);
    state.added++;
    this.add(message, state);
  }

  /** The message must not be stored yet. */
  add({ producer, name, id }: Message, state = this.readState()): void {
    const next = this.nextPosition(producer);
    if (next === null) state.producers++;
    this.putState(state);
    const position = next !== null && next.compare(id) > 0 ? next : id;
    const byName = recordOf(Section.byName, producer, name, id);
    if (position !== id) position.write(byName);
    this.insertRecord(byName);
    this.insertRecord(recordOf(Section.byProducer, producer, position, name));
    this.insertRecord(recordOf(Section.byAge, id, producer, name));
  }

  /** Stores new settings and forgets all messages, in about the same time for any number of them. */
  reset(state: ProducerState): void {
    if (this.isUsed) this.records.remove(this.rankOf(recordOf(Section.state)), this.records.count);
    this.putState({ ...state, producers: 0 });
  }

  private remove({ producer, name, id }: Message, state: ProducerState): void {
    const { cursor } = this;
    const byName = recordOf(Section.byName, producer, name, id);
    const position = this.seek(byName) && cursor.at < cursor.end ? cursor.id() : id;
    this.removeRecord(byName);
    this.removeRecord(recordOf(Section.byProducer, producer, position, name));
    this.removeRecord(recordOf(Section.byAge, id, producer, name));
    if (!this.seek(recordOf(Section.byProducer, producer))) state.producers--;
  }

  /** The lowest position for a new message, or null if the producer has no messages. */
  private nextPosition(producer: Uint8Array): StreamId | null {
    const [from, to] = this.ranksOf(producer);
    if (from === to) return null;
    const keyBytes = recordOf(Section.byProducer, producer).length;
    const position = this.cursor.reset(this.records.read(to - 1), keyBytes).id();
    if (!position.isMax) position.step(1);
    return position;
  }

  private ranksOf(producer: Uint8Array): Ranks {
    const from = this.rankOf(recordOf(Section.byProducer, producer));
    // The second ID sorts after every name.
    return [from, this.rankOf(recordOf(Section.byProducer, producer, LAST_ID, LAST_ID))];
  }

  private rankOf({ buffer, length }: ByteWriter): number {
    return this.records.rankOf(buffer, 0, length);
  }

  /** Whether a record starts with `key`. If so, the cursor is left after the key. */
  private seek(key: ByteWriter): boolean {
    const { records } = this;
    const rank = this.rankOf(key);
    if (rank === records.count || !records.read(rank).startsWith(key.buffer, 0, key.length)) return false;
    this.cursor.reset(records, key.length);
    return true;
  }

  private insertRecord(record: ByteWriter): void {
    this.records.insert(this.rankOf(record), record.buffer, 0, record.length);
  }

  private removeRecord(key: ByteWriter): void {
    const rank = this.rankOf(key);
    this.records.remove(rank, rank + 1);
  }

  private readString(): Uint8Array {
    const { cursor } = this;
    const length = cursor.number();
    return copyBytes(cursor.bytes, cursor.at, (cursor.at += length));
  }
}

function hasExpired(id: StreamId, { seconds }: ProducerState, nowMs: number): boolean {
  return id.ms.value + 1000 * seconds < nowMs;
}

function recordOf(section: number, ...parts: readonly (Uint8Array | StreamId)[]): ByteWriter {
  const w = beginRecord();
  w.u8(TAG);
  w.u8(section);
  for (const part of parts) {
    if (part instanceof StreamId) part.write(w);
    else {
      writeNumber(w, part.length);
      w.bytes(part);
    }
  }
  return w;
}
