/**
 * Builds a large response body over many turns of the event loop. A value of megabytes takes too long to encode as JSON in
 * one turn, and may grow sixfold.
 */
import { textOf, toBase64 } from './bytes-text.js';

/** Work for one turn, in bytes or characters. A multiple of three, so that slices of Base64 need no padding. */
const SLICE_LENGTH = 3 * 64 * 1024;
/** Copying is much faster than encoding. */
const COPIED_BYTES_PER_TURN = 4 * 1024 * 1024;
const UTF8 = new TextEncoder();

export class SlicedBody {
  private readonly pieces: Uint8Array[] = [];
  private bytes = 0;
  private encodedInTurn = 0;

  constructor(
    private readonly nextTurn: () => Promise<void>,
    private readonly bytesMax: number,
  ) {}

  add(json: string): void {
    const piece = UTF8.encode(json);
    this.pieces.push(piece);
    this.bytes += piece.length;
  }

  /**
   * Adds an object with these fields, and with `value` if the bytes are UTF-8, or else `valueBase64`. Adds nothing and
   * returns false if the body would exceed its limit.
   */
  async addWithValue(fields: object, value: Uint8Array): Promise<boolean> {
    const [pieceCount, bytes] = [this.pieces.length, this.bytes];
    await this.pace(value.length);
    const text = textOf(value);
    this.add(`${JSON.stringify(fields).slice(0, -1)},"${text === null ? 'valueBase64' : 'value'}":"`);
    for (let at = 0; at < (text ?? value).length && this.bytes <= this.bytesMax; at += SLICE_LENGTH) {
      if (at > 0) await this.nextTurn();
      const end = at + SLICE_LENGTH;
      // The halves of a surrogate pair that is cut here are written as escapes, which parsers join again.
      this.add(
        text === null ? toBase64(value.subarray(at, end)) : JSON.stringify(text.slice(at, end)).slice(1, -1),
      );
    }
    this.add('"}');
    if (this.bytes <= this.bytesMax) return true;
    this.pieces.length = pieceCount;
    this.bytes = bytes;
    return false;
  }

  async finish(): Promise<Uint8Array> {
    const body = new Uint8Array(this.bytes);
    let [at, pauseAt] = [0, COPIED_BYTES_PER_TURN];
    for (const piece of this.pieces) {
      body.set(piece, at);
      at += piece.length;
      if (at < pauseAt) continue;
      pauseAt = at + COPIED_BYTES_PER_TURN;
      await this.nextTurn();
    }
    return body;
  }

  /** Waits for the next turn if this one has no room for `length` more bytes. */
  private async pace(length: number): Promise<void> {
    this.encodedInTurn += length;
    if (this.encodedInTurn <= SLICE_LENGTH) return;
    this.encodedInTurn = length;
    await this.nextTurn();
  }
}
