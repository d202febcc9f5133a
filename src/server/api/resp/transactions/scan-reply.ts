/**
 * The reply of a command on all keys inside a transaction. It is computed from one result for each of the command's
 * cursors. The results may arrive in slices, which can end inside a key.
 */
import { ByteReader, ByteWriter, readU32 } from '../../../../foundation/base/index.js';
import {
  skipHead,
  Tag,
  writeError,
  type RespVersion,
  type ResultEncoder,
} from '../../../../shard/protocol/index.js';
import type { LongReply } from '../long-reply.js';
import type { QueryingCommand } from '../scans/multi-shard-command.js';

const STRING_HEAD_BYTES = 5;

export class ScanReply {
  private cursor = 0;
  /** What has arrived of the cursor's result, where its last element begins, and what is still missing. */
  private readonly result = new ByteWriter(64);
  private elementAt = 0;
  private missingElements = 1;
  private missingStringBytes = 0;
  /** True if a cursor needs a second query, which a transaction can't send. */
  private needsQueries = false;
  private long: LongReply | null = null;

  constructor(
    private readonly command: QueryingCommand,
    private readonly name: string,
  ) {}

  get needsResults(): boolean {
    return this.cursor < this.command.cursorCount;
  }

  get heldBytes(): number {
    return this.result.length + (this.long?.heldBytes ?? this.command.keptBytes);
  }

  /** Appends the whole reply. */
  write(w: ByteWriter, version: RespVersion, results: ByteReader, encoder: ResultEncoder): void {
    this.read(results, Infinity, false);
    this.writeSlice(w, Infinity, version, encoder);
  }

  /** Reads up to about `bytesEnough` bytes of results. See `QueryingCommand.takeKeyAhead` for `isLimited`. */
  read(results: ByteReader, bytesEnough: number, isLimited: boolean): void {
    const { command, result } = this;
    const end = Math.min(results.end, results.position + bytesEnough);
    while (this.needsResults && results.position < end && this.readElement(results)) {
      const { elementAt } = this;
      if (command.takeKeyAhead !== undefined && result.buffer[elementAt] === Tag.bytes) {
        command.takeKeyAhead(result.buffer, elementAt + STRING_HEAD_BYTES, result.length, isLimited);
        // The page now ends with its number of keys.
        result.length = elementAt;
        result.putU32(elementAt - 4, 0);
      }
      if (--this.missingElements > 0) continue;
      if (command.takeResult(this.cursor++, new ByteReader(result.view()), Infinity))
        this.needsQueries = true;
      result.reset();
      this.missingElements = 1;
    }
  }

  /** Returns false if the slice ends inside the element. */
  private readElement(results: ByteReader): boolean {
    const { buffer, position } = results;
    if (this.missingStringBytes === 0) {
      this.elementAt = this.result.length;
      if (buffer[position] === Tag.bytes)
        this.missingStringBytes = STRING_HEAD_BYTES + readU32(buffer, position + 1);
      else this.missingElements += skipHead(results);
    }
    const stringBytes = Math.min(this.missingStringBytes, results.remaining);
    results.skip(stringBytes);
    this.result.bytes(buffer, position, results.position);
    return (this.missingStringBytes -= stringBytes) === 0;
  }

  /** Once all results have been read, writes until `w` has about `endBytes` bytes. Returns whether the reply is complete. */
  writeSlice(w: ByteWriter, endBytes: number, version: RespVersion, encoder: ResultEncoder): boolean {
    const { command, name } = this;
    if (this.needsQueries) {
      writeError(w, `ERR '${name}' has too much to read inside a transaction; run it outside of MULTI`);
      return true;
    }
    const long = (this.long ??= command.longReply?.(version) ?? null);
    if (long === null) command.encode(w, version, name, encoder);
    else long.writeSlice(w, endBytes - w.length, encoder);
    return long?.isWritten ?? true;
  }
}
