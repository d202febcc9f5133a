/** Finds the boundaries of RESP frames (replies and push messages), and reads and writes the few that the proxy needs. */
import { decodeLatin1, type ByteWriter } from '../foundation/base/index.js';
import { writeArray, writeBulkBytes } from '../shard/protocol/index.js';

export const ERROR = 45;
export const PUSH = 62;
export const ARRAY = 42;
export const SIMPLE = 43;
const NULL = 95;
const BULK = 36;
const MINUS = 45;
const LF = 10;
const ZERO = 48;

const Shape = { invalid: 0, line: 1, bulk: 2, list: 3, map: 4 } as const;
/** Indexed by a value's first byte. */
const SHAPES = new Uint8Array(256);
for (const [types, shape] of [
  ['+-:_,#(', Shape.line],
  ['$=!', Shape.bulk],
  ['*~>', Shape.list],
  ['%', Shape.map],
] as const)
  for (const type of types) SHAPES[type.charCodeAt(0)] = shape;

export const INCOMPLETE = -1;
export const MALFORMED = -2;

export class FrameScanner {
  private missingValues = 1;
  private bytesToSkip = 0;
  /** The shape of the value whose first line is being read. It is `invalid` between values. */
  private shape: number = Shape.invalid;
  private count = 0;

  /** The incomplete frame has at least this many more bytes. */
  get missingBytes(): number {
    return this.bytesToSkip;
  }

  /** Continues the current frame at `start`. Returns its end, `INCOMPLETE` or `MALFORMED`. */
  scan(bytes: Uint8Array, start: number): number {
    let at = start;
    while (at < bytes.length) {
      if (this.bytesToSkip > 0) {
        const skipped = Math.min(this.bytesToSkip, bytes.length - at);
        at += skipped;
        this.bytesToSkip -= skipped;
      } else {
        if (this.shape === Shape.invalid) this.shape = SHAPES[bytes[at++] as number] as number;
        if (this.shape === Shape.invalid) return MALFORMED;
        at = this.readLine(bytes, at);
        if (at === INCOMPLETE) break;
      }
      if (this.bytesToSkip === 0 && --this.missingValues === 0) {
        this.missingValues = 1;
        return at;
      }
    }
    return INCOMPLETE;
  }

  private readLine(bytes: Uint8Array, start: number): number {
    for (let at = start; at < bytes.length; at++) {
      const byte = bytes[at] as number;
      if (byte === LF) {
        if (this.shape === Shape.bulk) this.bytesToSkip = this.count + 2;
        else this.missingValues += this.shape === Shape.map ? 2 * this.count : this.count;
        this.shape = Shape.invalid;
        this.count = 0;
        return at + 1;
      }
      // A negative length means null, which has nothing after its line.
      if (byte === MINUS) this.shape = Shape.line;
      else if (this.shape !== Shape.line && byte >= ZERO) this.count = this.count * 10 + byte - ZERO;
    }
    return INCOMPLETE;
  }
}

export function hasText(bytes: Uint8Array, at: number, text: string): boolean {
  for (let i = 0; i < text.length; i++) if (bytes[at + i] !== text.charCodeAt(i)) return false;
  return true;
}

/** Whether the frame is neither an error, null nor an empty array. */
export function hasValue(bytes: Uint8Array, start: number): boolean {
  const type = bytes[start];
  const next = bytes[start + 1];
  return type !== ERROR && type !== NULL && next !== MINUS && (type === BULK || next !== ZERO);
}

/** The elements of a complete array, map or push message. Other frames have none. */
export function elementsOf(frame: Uint8Array | undefined): Uint8Array[] {
  if (frame === undefined || (SHAPES[frame[0] as number] as number) < Shape.list) return [];
  const scanner = new FrameScanner();
  const elements: Uint8Array[] = [];
  for (let at = frame.indexOf(LF) + 1, end = 0; (end = scanner.scan(frame, at)) > 0; at = end)
    elements.push(frame.subarray(at, end));
  return elements;
}

/** The content of a string, number or error, with one character per byte. */
export function contentOf(frame: Uint8Array | undefined): string {
  if (frame === undefined) return '';
  const end = frame.length - 2;
  return decodeLatin1(frame, frame[0] === BULK ? Math.min(end, frame.indexOf(LF) + 1) : 1, end);
}

/** A command's name and arguments, with one character per byte. */
export type Words = readonly string[];

export function writeCommand(w: ByteWriter, words: Words): void {
  writeArray(w, words.length);
  for (const word of words) writeBulkBytes(w, word);
}

export function bytesOf(text: string): Uint8Array {
  return Uint8Array.from(text, (character) => character.charCodeAt(0));
}

export function errorFrame(text: string): Uint8Array {
  return bytesOf(`-${text.replace(/[\r\n]/g, ' ')}\r\n`);
}
