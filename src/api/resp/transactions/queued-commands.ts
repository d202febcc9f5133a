/**
 * The commands that a client sent since MULTI, one behind the other in one buffer. They stay as they came: their
 * functions run at EXEC, since a SELECT or HELLO among them changes what the later ones mean.
 *
 *   (u16 row | u32 count | u32 end of each argument, from the first byte of all | bytes of all arguments)…
 *
 * One command at a time is current, and can be read as the arguments of a function.
 */
import { ByteWriter, readU32 } from '../../../base/index.js';
import type { Arguments } from '../../../kv/index.js';

const BUFFER_INITIAL = 128;
const COUNT_AT = 2;
const ENDS_AT = 6;

export class QueuedCommands implements Arguments {
  /** Number of commands. */
  length = 0;
  private w = new ByteWriter(BUFFER_INITIAL);
  /** Position of the current command, for `moveTo`. */
  position = 0;
  /** Number of its arguments. */
  count = 0;
  private argumentsAt = 0;
  /** Position of the next command. */
  private next = 0;

  get bytes(): Uint8Array {
    return this.w.buffer;
  }

  /** Bytes of all commands. */
  get size(): number {
    return this.w.length;
  }

  /** Memory that the queue takes. */
  get capacity(): number {
    return this.w.buffer.length;
  }

  start(index: number): number {
    return index === 0 ? this.argumentsAt : this.end(index - 1);
  }

  end(index: number): number {
    return this.argumentsAt + readU32(this.w.buffer, this.position + ENDS_AT + 4 * index);
  }

  /** Adds a command; `row` is its row in the command table. */
  add(row: number, args: Arguments): void {
    const { w } = this;
    const { count } = args;
    w.u16(row);
    w.u32(count);
    let end = 0;
    for (let i = 0; i < count; i++) {
      end += args.end(i) - args.start(i);
      w.u32(end);
    }
    for (let i = 0; i < count; i++) w.bytes(args.bytes, args.start(i), args.end(i));
    this.length++;
  }

  /** Makes the first command the next one. */
  rewind(): void {
    this.next = 0;
  }

  /** Moves to the next command; returns its row. */
  moveToNext(): number {
    return this.moveTo(this.next);
  }

  /** Moves to the command at a position; returns its row. */
  moveTo(position: number): number {
    const { buffer } = this.w;
    this.position = position;
    this.count = readU32(buffer, position + COUNT_AT);
    this.argumentsAt = position + ENDS_AT + 4 * this.count;
    this.next = this.end(this.count - 1);
    return ((buffer[position] as number) << 8) | (buffer[position + 1] as number);
  }

  /** Forgets all commands. A buffer of more than `bytesKeptMax` is given back. */
  clear(bytesKeptMax: number): void {
    this.length = 0;
    if (this.w.buffer.length > bytesKeptMax) this.w = new ByteWriter(BUFFER_INITIAL);
    else this.w.reset();
  }
}
