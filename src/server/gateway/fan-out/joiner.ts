/**
 * Takes apart and joins results of any size (docs/design/requests.md#long-replies). Its methods pause
 * whenever they have done enough for one event loop turn.
 */
import { assert, ByteReader, ByteWriter, EMPTY_BYTES, readU32 } from '../../../foundation/base/index.js';
import {
  ARRAY_HEAD_BYTES,
  giveResult,
  putArray,
  skipHead,
  Tag,
  takeResultBytes,
} from '../../../shard/protocol/index.js';
import type { Pausable } from '../../../shard/compute/index.js';
import type { ResultStreams } from '../streams/result-streams.js';
import { headOfTables, isProblem, resultOf, tablesOf } from './results.js';

/** Parsing an element takes about as long as copying this many bytes to new memory. */
const ELEMENT_BYTES = 8;
/** The same for the bookkeeping of a transaction's command. */
const COMMAND_BYTES = 256;
const SLICES_PER_TURN = 4;

export type JoinerStreams = Pick<ResultStreams, 'join' | 'discard' | 'sliceBytes'>;

export class Joiner {
  /** The work that is left in this turn, in copied bytes. */
  private bytesLeft: number;
  /** The buffers of the joined results. */
  private readonly buffers: Uint8Array[] = [];

  constructor(private readonly streams: JoinerStreams) {
    this.bytesLeft = SLICES_PER_TURN * streams.sliceBytes;
  }

  /** Returns views of the results in an array. */
  *elementsOf(array: Uint8Array): Pausable<Uint8Array[]> {
    const elements: Uint8Array[] = [];
    const reader = new ByteReader(array, ARRAY_HEAD_BYTES);
    for (let left = readU32(array, 1); left > 1; left--) {
      const start = reader.position;
      for (let missing = this.skip(reader, 1); missing > 0; missing = this.skip(reader, missing))
        yield* this.pause();
      elements.push(array.subarray(start, reader.position));
    }
    if (reader.remaining > 0) elements.push(array.subarray(reader.position));
    return elements;
  }

  /** Returns an array of these results. If any of them is a stream, so is the array. */
  *arrayOf(elements: readonly Uint8Array[]): Pausable<Uint8Array> {
    const head = arrayHead(elements.length);
    if (!elements.some(isStream)) return yield* this.concat(head, elements, 0);
    const others = elements.filter((each) => !isStream(each));
    const inputs = [yield* this.concat(EMPTY_BYTES, others, 0)];
    const order = elements.map((each) => (isStream(each) ? inputs.push(each) - 1 : 0));
    return this.streams.join(head, inputs, order, 0);
  }

  /**
   * Element `i` is the next one of `arrays[arrayOfElement[i]]`. If any array is a problem, the first one is
   * the result. Otherwise, if any is a stream, so is the result.
   */
  *interleave(arrays: readonly Uint8Array[], arrayOfElement: readonly number[]): Pausable<Uint8Array> {
    const problem = arrays.find(isProblem);
    if (problem !== undefined) {
      for (const array of arrays) this.streams.discard(array, 0);
      return problem;
    }
    if (arrays.some(isStream))
      return this.streams.join(arrayHead(arrayOfElement.length), arrays, arrayOfElement);
    const w = this.writerOf(arrays.reduce((sum, { length }) => sum + length, ARRAY_HEAD_BYTES));
    putArray(w, arrayOfElement.length);
    const readers = arrays.map((array) => new ByteReader(array, ARRAY_HEAD_BYTES));
    for (const index of arrayOfElement) {
      const reader = readers[index] as ByteReader;
      const { buffer, position: start } = reader;
      const count = skipHead(reader);
      assert(count === 0, 'a divided command returned nested collections');
      this.bytesLeft -= ELEMENT_BYTES;
      for (let at = start; (at = this.copy(w, buffer, at, reader.position)) < reader.position;)
        yield* this.pause();
    }
    return w.view();
  }

  /** Joins the results of reads of one stream each. Returns the first result if no stream had entries. */
  *tables(results: readonly Uint8Array[]): Pausable<Uint8Array> {
    const tables = tablesOf(results);
    if (tables.length === 0) return results[0] as Uint8Array;
    if (tables.some(isStream)) return streamTables(this.streams, tables);
    return yield* this.concat(headOfTables(tables), tables, ARRAY_HEAD_BYTES);
  }

  /** Counts the work for one command of a transaction. */
  shouldPauseAfterCommand(): boolean {
    return (this.bytesLeft -= COMMAND_BYTES) <= 0;
  }

  *pause(): Pausable<void> {
    yield;
    this.bytesLeft = SLICES_PER_TURN * this.streams.sliceBytes;
  }

  /** Call this when the joined results have been delivered. */
  release(): void {
    for (const buffer of this.buffers.splice(0)) giveResult(buffer);
  }

  private writerOf(resultBytes: number): ByteWriter {
    const w = new ByteWriter(0);
    this.buffers.push((w.buffer = takeResultBytes(resultBytes)));
    return w;
  }

  /** Leaves out the first `skippedBytes` of each piece. */
  private *concat(
    head: Uint8Array,
    pieces: readonly Uint8Array[],
    skippedBytes: number,
  ): Pausable<Uint8Array> {
    const w = this.writerOf(pieces.reduce((sum, { length }) => sum + length - skippedBytes, head.length));
    w.bytes(head);
    for (const piece of pieces) {
      this.bytesLeft -= ELEMENT_BYTES;
      for (let at = skippedBytes; (at = this.copy(w, piece, at, piece.length)) < piece.length;)
        yield* this.pause();
    }
    return w.view();
  }

  /** Skips `missing` results, or as much of them as this turn allows. Returns how many are still missing. */
  private skip(reader: ByteReader, missing: number): number {
    for (; missing > 0 && this.bytesLeft > 0; this.bytesLeft -= ELEMENT_BYTES)
      missing += skipHead(reader) - 1;
    return missing;
  }

  /** Copies as much as this turn allows, and returns where it has stopped. */
  private copy(w: ByteWriter, source: Uint8Array, start: number, end: number): number {
    const to = Math.min(end, start + Math.max(0, this.bytesLeft));
    w.bytes(source, start, to);
    this.bytesLeft -= to - start;
    return to;
  }
}

/** Joins the results of `tablesOf` as the client reads them. Each one has a key and its entries. */
function streamTables(streams: JoinerStreams, tables: readonly Uint8Array[]): Uint8Array {
  return streams.join(
    headOfTables(tables),
    tables,
    tables.flatMap((_, index) => [index, index]),
  );
}

export function isStream(result: Uint8Array): boolean {
  return result[0] === Tag.stream;
}

function arrayHead(count: number): Uint8Array {
  return resultOf((w) => putArray(w, count));
}
