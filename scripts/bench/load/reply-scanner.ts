/**
 * Counts RESP2 replies in a byte stream without decoding them, because a load generator only needs to know that a reply
 * arrived and whether it was an error. The input may be split anywhere. An array counts as one reply.
 */

const CR = 13;
const LF = 10;
const PLUS = 43;
const MINUS = 45;
const COLON = 58;
const DOLLAR = 36;
const STAR = 42;
const ZERO = 48;

export interface ReplyHandler {
  /**
   * `error` is the text of an error reply or of an array's first error, possibly truncated. It is null for any other
   * reply.
   */
  (error: string | null): void;
}

const ERROR_CHARS_MAX = 200;

export class ReplyScanner {
  /** The type byte of the reply whose first line is being read, or 0 between replies. */
  private kind = 0;
  /** The bytes that remain to be skipped in a bulk string, including its CRLF. */
  private toSkip = 0;
  /** The number of values still missing from the reply. An array's header adds its element count. */
  private missing = 1;
  private error: string | null = null;
  private length = 0;
  private isNegative = false;
  private text = '';
  private isAfterCr = false;

  constructor(private readonly onReply: ReplyHandler) {}

  feed(bytes: Uint8Array): void {
    let at = 0;
    while (at < bytes.length) {
      if (this.toSkip > 0) {
        const skipped = Math.min(this.toSkip, bytes.length - at);
        this.toSkip -= skipped;
        at += skipped;
        if (this.toSkip === 0) this.endValue();
        continue;
      }
      this.take(bytes[at++] as number);
    }
  }

  private take(byte: number): void {
    if (this.kind === 0) {
      if (byte !== PLUS && byte !== MINUS && byte !== COLON && byte !== DOLLAR && byte !== STAR) {
        throw new Error(`a reply begins with byte ${byte}`);
      }
      this.kind = byte;
      this.length = 0;
      this.isNegative = false;
      this.text = '';
      return;
    }
    if (this.isAfterCr && byte === LF) {
      this.endLine();
      return;
    }
    this.isAfterCr = byte === CR;
    if (this.isAfterCr) return;
    if (this.kind === DOLLAR || this.kind === STAR) {
      if (byte === MINUS) this.isNegative = true;
      else this.length = this.length * 10 + (byte - ZERO);
    } else if (this.kind === MINUS && this.text.length < ERROR_CHARS_MAX) {
      this.text += String.fromCharCode(byte);
    }
  }

  private endLine(): void {
    const { kind } = this;
    this.kind = 0;
    this.isAfterCr = false;
    if (kind === MINUS) this.error ??= this.text;
    if (kind === STAR && !this.isNegative) this.missing += this.length;
    if (kind === DOLLAR && !this.isNegative) this.toSkip = this.length + 2;
    else this.endValue();
  }

  private endValue(): void {
    if (--this.missing > 0) return;
    const { error } = this;
    this.missing = 1;
    this.error = null;
    this.onReply(error);
  }
}
