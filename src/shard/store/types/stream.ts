/**
 * Streams (docs/design/data.md#streams). A stream is stored in two trees. The first holds the entries in ID order
 * (stream-entries.ts). The second is a sorted tree that holds a metadata record called the head, followed by the consumer groups
 * (stream-groups.ts) and the idempotent producers (stream-producers.ts). See stream-id.ts for
 * how numbers and IDs are encoded.
 *
 *   head:   u8 0 | last ID | highest deleted ID | entries added minus length | next group or consumer number
 *              | u8 entries that the first block has at least
 *
 * The other numbers in the head are wide, meaning that they always take nine bytes. If the stream's last ID is the same as
 * its last entry's ID, the head stores 0-0 instead. That way, adding an entry doesn't change the head.
 *
 * Every change gives the key a new version, even marking a consumer as seen, because rollbacks, slot migrations and copies
 * recognize a value by its version.
 */
import {
  copyBytes,
  EMPTY_BYTES,
  encodeUtf8,
  wordOf,
  type ByteWriter,
  type Element,
} from '../../../foundation/base/index.js';
import type { Arguments } from '../../protocol/index.js';
import type { StoredItem } from '../table/item.js';
import { beginRecord, Collection, type CollectionHost, type ValueType } from './collection.js';
import type { Records } from './records.js';
import { blockLengthAt } from './stream-blocks.js';
import { StreamEntries, writeEntryString } from './stream-entries.js';
import { isReleased, NAME_BYTES_MAX, StreamGroups, type Group, type Ranks } from './stream-groups.js';
import { ID_TEXT_BYTES_MAX, RecordCursor, StreamId, writeNumber } from './stream-id.js';
import { PRODUCER_LIMITS, StreamProducers } from './stream-producers.js';

export const STREAM: ValueType<Stream> = {
  code: 5,
  name: 'stream',
  // Entries are only appended, so they fill their pages completely, like list elements. Their tree is therefore marked
  // as unsorted, which makes each record count less toward the memory limit than it would in a sorted tree.
  trees: [false, true],
  canPack: false,
  create: () => new Stream(STREAM),
};

const HEAD_TAG = 0;
const RELEASED_POSITION_MAX = 2 ** 32;
/** The most work to spend on finding the ends of blocks for one command. It covers at least 1,000 small entries. */
const BLOCKS_STEPS_MAX = 100_000;
const ZERO_ID = new StreamId();

/** In this class, `index` means an entry's position in the stream, from 0 to `size`. */
export class Stream extends Collection {
  /** The ID of the last entry that was ever added, unless XSETID has changed it. */
  readonly lastId = new StreamId();
  /** The highest ID that XDEL has removed. */
  readonly maxDeletedId = new StreamId();
  /** The current entry's ID. */
  readonly shownId = new StreamId();
  readonly entries = new StreamEntries(this.records, this);
  private readonly shown = new RecordCursor();
  private readonly tagged = this.parts[1] as Records;
  readonly groups = new StreamGroups(this.tagged, this.shown, this);
  readonly producers = new StreamProducers(this.tagged, this.shown);
  private removedCount = 0;
  private nextNumber = 0;
  /** A lower bound that saves most trims from measuring the first block (stream-blocks.ts). It changes no result. */
  private firstBlockLengthMin = 0;
  /** Whether the stored head omits the last ID, which then comes from the last entry. */
  private isLastIdImplied = false;

  override get encoding(): string {
    return 'stream';
  }

  /** A stream without entries keeps its key, its last ID and its groups. */
  override get isEmpty(): boolean {
    return false;
  }

  get entriesAdded(): number {
    return Math.min(this.removedCount + this.size, Number.MAX_SAFE_INTEGER);
  }

  /** The first entry's ID, or 0-0 if the stream is empty. Valid until another entry is read. */
  get firstId(): StreamId {
    return this.size === 0 ? ZERO_ID : this.at(0);
  }

  override open(host: CollectionHost, item: StoredItem | null): void {
    super.open(host, item);
    this.lastId.fill(0);
    this.maxDeletedId.fill(0);
    this.removedCount = this.nextNumber = this.firstBlockLengthMin = 0;
    this.isLastIdImplied = false;
    if (this.tagged.count === 0) return;
    const head = this.shown.reset(this.tagged.peek(0), 1);
    head.id(this.lastId);
    head.id(this.maxDeletedId);
    this.removedCount = head.number();
    this.nextNumber = head.number();
    this.firstBlockLengthMin = head.number();
    this.isLastIdImplied = this.lastId.isZero;
    if (this.isLastIdImplied && this.size > 0)
      this.lastId.copy(this.shown.reset(this.records.peek(this.size - 1)).id(this.shownId));
  }

  override close(): void {
    this.shown.bytes = EMPTY_BYTES;
    this.entries.close();
    super.close();
  }

  // Entries.

  /** Moves to the entry at `index`, which must be less than `size`, and returns `shownId`. */
  at(index: number): StreamId {
    return this.shown.reset(this.records.read(index)).id(this.shownId);
  }

  /** Like `at`, and lets `entries.next` read the entry's fields and values. */
  readEntry(index: number): StreamId {
    this.work.onVisited(1, this.entries.open(index, this.shownId));
    return this.shownId;
  }

  /** A copy of the entry at an index below `size`. `strings` are its fields and values, alternating. */
  entryAt(index: number): { id: StreamId; strings: Uint8Array[] } {
    const id = this.readEntry(index).clone();
    const strings: Uint8Array[] = [];
    const { string } = this.entries;
    while (this.entries.next()) strings.push(copyBytes(string.bytes, string.start, string.end));
    return { id, strings };
  }

  /**
   * The number of entries with a lower ID. With `isAfter`, an entry with this ID is counted too. `id` must not be
   * `shownId`.
   */
  indexOf(id: StreamId, isAfter = false): number {
    const bound = isAfter ? 1 : 0;
    let high = this.size - 1;
    // Most searches land at either end of the stream, because readers have caught up or there is nothing to trim.
    if (high < 0 || this.at(high).compare(id) < bound) return high + 1;
    if (this.at(0).compare(id) >= bound) return 0;
    let low = 1;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.at(middle).compare(id) < bound) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  /** The index of the entry with this ID; -1 if there is none. */
  find(id: StreamId): number {
    const index = this.indexOf(id);
    return index < this.size && this.at(index).compare(id) === 0 ? index : -1;
  }

  hasEntriesAfter(id: StreamId): boolean {
    return this.size > 0 && this.at(this.size - 1).compare(id) > 0;
  }

  /**
   * Adds an entry whose fields and values are the arguments starting at `firstAt`. `id` must be higher than `lastId`.
   */
  appendArguments(id: StreamId, args: Arguments, firstAt: number): void {
    const w = beginRecord();
    id.write(w);
    for (let at = firstAt; at < args.count; at++)
      writeEntryString(w, at - firstAt, args.bytes, args.start(at), args.end(at));
    this.appendRecord(id, w);
  }

  /** The inverse of `entryAt`. `id` must be higher than `lastId`. */
  append(id: StreamId, strings: readonly Uint8Array[]): void {
    const w = beginRecord();
    id.write(w);
    for (const [i, string] of strings.entries()) writeEntryString(w, i, string, 0, string.length);
    this.appendRecord(id, w);
  }

  /** Removes consecutive entries, by default the oldest, in about the same time for any number of them. Returns `count`. */
  trim(count: number, from = 0): number {
    if (count > 0) this.remove(from, from + count);
    return count;
  }

  /**
   * Trims as with `~`. Of the oldest `count` entries, removes those in whole blocks, or all of them if they are too many
   * to measure. Returns the number of removed entries.
   */
  trimWholeBlocks(count: number): number {
    if (count === this.size) return this.trim(count);
    if (count === 0 || count < this.firstBlockLengthMin) return 0;
    const { entries, work } = this;
    const stepsLeftMin = work.stepsLeft - BLOCKS_STEPS_MAX;
    let whole = 0;
    let length = 0;
    while (whole + (length = blockLengthAt(entries, whole, work)) <= count) {
      if (work.stepsLeft < stepsLeftMin) return this.trim(count);
      whole += length;
    }
    if (whole > 0) this.remove(0, whole, length);
    else if (this.isChanged) {
      this.firstBlockLengthMin = length;
      this.writeHead();
    }
    return whole;
  }

  /** Removes one entry, as XDEL does. */
  delete(index: number): void {
    if (this.at(index).compare(this.maxDeletedId) > 0) this.maxDeletedId.copy(this.shownId);
    this.remove(index, index + 1);
  }

  /** `lastId` must be at least the ID of the last entry. */
  setCounters(lastId: StreamId, maxDeletedId: StreamId, entriesAdded: number): void {
    this.lastId.copy(lastId);
    this.maxDeletedId.copy(maxDeletedId);
    this.removedCount = Math.max(0, entriesAdded - this.size);
    this.writeHead();
  }

  /** An unused number for a group or a consumer. */
  takeNumber(): number {
    this.nextNumber++;
    this.writeHead();
    return this.nextNumber - 1;
  }

  // Conversion to and from the portable form in which collections are copied (foundation/base/elements.ts).

  override *elementsFrom(index: number): Generator<Element, void> {
    const { groups, producers, size } = this;
    for (let i = index; i < size; i++) {
      const { id, strings } = this.entryAt(i);
      yield elementOf('entry', id).concat(strings);
    }
    if (index <= size) yield elementOf('stream', this.lastId, this.entriesAdded, this.maxDeletedId);
    let skipped = Math.max(0, index - size - 1);
    function* afterSkipped([from, to]: Ranks): Generator<number> {
      const first = Math.min(to, from + skipped);
      skipped -= first - from;
      for (let rank = first; rank < to; rank++) yield rank;
    }
    const [firstGroup, groupsEnd] = groups.groupRanks();
    for (let groupRank = firstGroup; groupRank < groupsEnd; groupRank++) {
      this.work.check();
      const group = groups.groupAt(groupRank);
      if (skipped > 0) skipped--;
      else yield elementOf('group', group.name, group.lastId, group.entriesRead ?? -1);
      for (const rank of afterSkipped(groups.consumerRanks(group))) {
        const { name, seenMs, activeMs } = groups.consumerAt(rank);
        yield elementOf('consumer', group.name, name, seenMs, ...(activeMs === seenMs ? [] : [activeMs]));
      }
      for (const rank of afterSkipped(groups.pendingRanks(group))) {
        const pending = groups.pendingAt(group, rank);
        const { id, consumer, deliveredMs, deliveries } = pending;
        yield isReleased(group, pending)
          ? elementOf('nacked', group.name, id, groups.countReleasedBefore(group, pending), deliveries)
          : elementOf('pending', group.name, groups.nameOf(group, consumer), id, deliveredMs, deliveries);
      }
    }
    if (!producers.isUsed) return;
    for (const rank of afterSkipped(producers.messageRanks())) {
      const { producer, name, id } = producers.messageAt(rank);
      yield elementOf('idmp-id', producer, name, id);
    }
    const { seconds, messagesMax, added, duplicates } = producers.readState();
    if (skipped === 0) yield elementOf('idmp', seconds, messagesMax, added, duplicates);
  }

  override addElement(element: Element): boolean {
    const { length } = element;
    const kind = wordOf(element[0]);
    if (kind === 'idmp' || kind === 'idmp-id') return this.addProducerElement(kind, element);
    if (kind !== 'entry' && kind !== 'stream') return this.addGroupElement(kind, element);
    const id = idOf(element[1]);
    if (id === null) return false;
    if (kind === 'entry') {
      if (length < 4 || length % 2 !== 0 || id.compare(this.lastId) <= 0) return false;
      this.append(id, element.slice(2));
      return true;
    }
    const [entriesAdded, maxDeletedId] = [numberOf(element[2]), idOf(element[3])];
    if (length !== 4 || maxDeletedId === null || entriesAdded < this.size || this.hasEntriesAfter(id))
      return false;
    this.setCounters(id, maxDeletedId, entriesAdded);
    return true;
  }

  private addProducerElement(kind: string, element: Element): boolean {
    const { producers } = this;
    // The head must stay the first record.
    if (this.tagged.count === 0 || element.length !== (kind === 'idmp' ? 5 : 4)) return false;
    if (kind === 'idmp') {
      const [, seconds = 0, messagesMax = 0, added = 0, duplicates = 0] = element.map(numberOf);
      if (seconds < 1 || messagesMax < 1 || added < 0 || duplicates < 0) return false;
      if (seconds > PRODUCER_LIMITS.seconds || messagesMax > PRODUCER_LIMITS.messagesMax) return false;
      producers.putState({ ...producers.readState(), seconds, messagesMax, added, duplicates });
      return true;
    }
    const [, producer = EMPTY_BYTES, name = EMPTY_BYTES] = element;
    const id = idOf(element[3]);
    if (id === null || Math.max(producer.length, name.length) > NAME_BYTES_MAX) return false;
    if (producers.find(producer, name) !== null) return false;
    producers.add({ producer, name, id });
    return true;
  }

  private addGroupElement(kind: string, element: Element): boolean {
    const { groups } = this;
    const [, groupName = EMPTY_BYTES, name = EMPTY_BYTES] = element;
    const group = groups.findGroup(groupName);
    if (kind === 'group' && element.length === 4) {
      const lastId = idOf(element[2]);
      const entriesRead = wordOf(element[3]) === '-1' ? null : numberOf(element[3]);
      if (group !== null || groupName.length > NAME_BYTES_MAX || lastId === null || entriesRead === -1)
        return false;
      groups.addGroup(groupName, lastId, entriesRead);
      return true;
    }
    if (group === null) return false;
    const consumer = groups.findConsumer(group, name);
    if (kind === 'consumer' && (element.length === 4 || element.length === 5)) {
      const [seenMs, activeMs] = [numberOf(element[3]), numberOf(element.at(-1))];
      if (consumer !== null || name.length > NAME_BYTES_MAX || seenMs < 0) return false;
      if (activeMs < 0 && wordOf(element[4]) !== '-1') return false;
      groups.addConsumer(group, name, seenMs, Math.min(activeMs, Number.MAX_SAFE_INTEGER - 1));
      return true;
    }
    const [id, deliveredMs, deliveries] = [
      idOf(element.at(-3)),
      numberOf(element.at(-2)),
      numberOf(element.at(-1)),
    ];
    const isNacked = kind === 'nacked' && element.length === 5 && deliveredMs <= RELEASED_POSITION_MAX;
    const owner = isNacked ? group : kind === 'pending' && element.length === 6 ? consumer : null;
    if (owner === null || id === null) return false;
    if (deliveredMs < 0 || deliveries < 0 || groups.findPending(group, id) !== null) return false;
    groups.putPending(group, { id, consumer: owner.number, deliveredMs, deliveries });
    return true;
  }

  // How far a group has read. As in Redis, this is unknown (null) where deleted entries make it ambiguous.

  /** Advances a group to the current entry, which is at `index` and follows its last delivered one. The caller stores the group. */
  advance(group: Group, index: number): void {
    const { entriesRead, lastId } = group;
    // Unread entries may have been trimmed before the first one.
    const isCounting = entriesRead !== null && index > 0 && !this.hasGapsFrom(lastId);
    lastId.copy(this.shownId);
    group.entriesRead = isCounting ? entriesRead + 1 : this.entriesUpTo(lastId);
  }

  /** The number of entries that the group has yet to read. */
  lagOf({ entriesRead, lastId }: Group): number | null {
    if (this.size === 0) return 0;
    if (lastId.compare(this.firstId) < 0 && this.maxDeletedId.compare(this.firstId) < 0) return this.size;
    const read = entriesRead === null || this.hasGapsFrom(lastId) ? this.entriesUpTo(lastId) : entriesRead;
    return read === null ? null : this.entriesAdded - read;
  }

  /** Whether XDEL may have removed an entry at or after `id`. */
  private hasGapsFrom(id: StreamId): boolean {
    return !this.maxDeletedId.isZero && id.compare(this.maxDeletedId) <= 0;
  }

  /**
   * The number of entries ever added with an ID up to `id`, in a stream that has entries. It is only known if `id` is
   * at either end of the stream, and is null otherwise.
   */
  private entriesUpTo(id: StreamId): number | null {
    const { maxDeletedId } = this;
    const order = id.compare(this.lastId);
    if (order > 0 || (!id.isZero && id.compare(maxDeletedId) < 0)) return null;
    if (order === 0) return this.entriesAdded;
    const { firstId } = this;
    const toFirst = id.compare(firstId);
    return toFirst > 0 || this.hasGapsFrom(firstId) ? null : this.removedCount + (toFirst === 0 ? 1 : 0);
  }

  private appendRecord(id: StreamId, w: ByteWriter): void {
    this.lastId.copy(id);
    this.entries.append(w);
    if (!this.isLastIdImplied) this.writeHead();
  }

  private remove(from: number, to: number, firstBlockLengthMin = 0): void {
    this.entries.remove(from, to, this.shownId);
    this.removedCount += to - from;
    this.firstBlockLengthMin = firstBlockLengthMin;
    this.writeHead();
  }

  private writeHead(): void {
    const { tagged, size } = this;
    this.isLastIdImplied = size > 0 && this.at(size - 1).compare(this.lastId) === 0;
    const w = beginRecord();
    w.u8(HEAD_TAG);
    (this.isLastIdImplied ? ZERO_ID : this.lastId).write(w, true);
    this.maxDeletedId.write(w, true);
    writeNumber(w, this.removedCount, true);
    writeNumber(w, this.nextNumber, true);
    w.u8(this.firstBlockLengthMin);
    if (tagged.count > 0) tagged.replace(0, w.buffer, 0, w.length);
    else tagged.insert(0, w.buffer, 0, w.length);
  }
}

function elementOf(...parts: readonly (Uint8Array | StreamId | string | number)[]): Element {
  return parts.map((part) =>
    typeof part === 'object' && !(part instanceof StreamId) ? part : encodeUtf8(String(part)),
  );
}

function idOf(string: Uint8Array = EMPTY_BYTES): StreamId | null {
  const id = new StreamId();
  return string.length <= ID_TEXT_BYTES_MAX && id.parse(string, 0, string.length, 0) ? id : null;
}

/** Parses a whole number of up to 20 digits. Returns -1 for any other string. */
function numberOf(string: Uint8Array | undefined): number {
  const text = wordOf(string);
  return /^\d{1,20}$/.test(text) ? Math.min(Number(text), Number.MAX_SAFE_INTEGER) : -1;
}
