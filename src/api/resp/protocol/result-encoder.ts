/**
 * Encodes results of the state machine (kv/encoding/result.ts) as replies. One encoder serves all connections of a
 * server; its fields describe the result that was encoded last.
 */
import { assert, ByteReader, ByteWriter, reasonFromNumber, type ErrorReason } from '../../../base/index.js';
import { KvError, readMessages, Tag } from '../../../kv/index.js';
import { Outcome, outcomeOf } from '../../front-end-metrics.js';
import { IDLE_BUFFER_BYTES_MAX } from '../limits.js';
import { putDumpPayload } from './dump-payload.js';
import { failureText, kvErrorText } from './error-table.js';
import {
  writeArray,
  writeBigInt,
  writeBulk,
  writeBulkText,
  writeError,
  writeInt,
  writeMap,
  writeNull,
  writeSimple,
  type RespVersion,
} from './reply-writer.js';
import { writeScriptReply } from './script-reply.js';

/** How a result becomes a reply. */
export const Shape = {
  /** As it is. */
  plain: 0,
  /** Milliseconds become seconds, rounded as in Redis. */
  seconds: 1,
  /** OK becomes 1, and nil becomes 0. */
  flag: 2,
  /** A number becomes OK. */
  done: 3,
  /** An array becomes the map of LCS, with the places of the matches and the length. */
  matches: 4,
  /** A value becomes the payload of DUMP. */
  dump: 5,
  /** Nil is the error of RESTORE for a key that exists. */
  restored: 6,
} as const;
export type Shape = (typeof Shape)[keyof typeof Shape];

type Publish = (toShardChannel: boolean, channel: Uint8Array, message: Uint8Array) => void;

export class ResultEncoder {
  private readonly reader = new ByteReader(new Uint8Array(0));
  private payload = new ByteWriter();
  /** Why the command failed; only valid after the outcomes `failed` and `unknown`. */
  reason: ErrorReason = 'INTERNAL';
  /** Gets what a script published. It is called while a reply is being written, so it must not write itself. */
  publish: Publish = () => undefined;
  /** A shard lacked a script that was sent without its text. */
  onScriptMissing = (): void => undefined;
  /** Values and nulls of the result: the hits and misses of a read. */
  values = 0;
  nulls = 0;

  /** Appends the reply for the result `bytes[start, end)` of the command `name`. */
  encode(
    w: ByteWriter,
    bytes: Uint8Array,
    start: number,
    end: number,
    shape: Shape,
    version: RespVersion,
    name: string,
  ): Outcome {
    const reader = this.reader.reset(bytes, start, end);
    this.values = this.nulls = 0;
    const outcome = this.encodeOne(w, reader, shape, version, name);
    if (reader.remaining !== 0) assert(false, `result of ${name} has ${reader.remaining} bytes left over`);
    return outcome;
  }

  /** Appends the reply for the result at the reader, and moves the reader past it. */
  encodeOne(w: ByteWriter, reader: ByteReader, shape: Shape, version: RespVersion, name: string): Outcome {
    const tag = reader.u8();
    switch (tag) {
      case Tag.ok:
        if (shape === Shape.flag) writeInt(w, 1);
        else writeSimple(w, 'OK');
        return Outcome.ok;
      case Tag.nil:
        if (shape === Shape.restored) {
          writeError(w, 'BUSYKEY Target key name already exists.');
          return Outcome.error;
        }
        if (shape === Shape.flag) writeInt(w, 0);
        else writeNull(w, version);
        this.nulls++;
        return Outcome.ok;
      case Tag.int:
        if (shape === Shape.done) {
          reader.skip(8);
          writeSimple(w, 'OK');
        } else writeInteger(w, reader.safeI64(), shape);
        return Outcome.ok;
      case Tag.bytes: {
        const count = reader.u32();
        const at = reader.position;
        reader.skip(count);
        if (shape === Shape.dump) this.writeDump(w, reader.buffer, at, at + count);
        else writeBulk(w, reader.buffer, at, at + count);
        this.values++;
        return Outcome.ok;
      }
      case Tag.array: {
        const count = reader.u32();
        if (shape === Shape.matches) return this.encodeMatches(w, reader, version, name);
        writeArray(w, count);
        for (let i = 0; i < count; i++) this.encodeOne(w, reader, shape, version, name);
        return Outcome.ok;
      }
      case Tag.text:
        writeSimple(w, reader.utf8(reader.u8()));
        return Outcome.ok;
      case Tag.reply: {
        const count = reader.u32();
        const at = reader.position;
        reader.skip(count);
        return writeScriptReply(w, reader.buffer, at, at + count, version) ? Outcome.error : Outcome.ok;
      }
      case Tag.messages:
        readMessages(reader, this.publish);
        return this.encodeOne(w, reader, shape, version, name);
      case Tag.error:
        return this.encodeError(w, reader.u8(), name);
      default:
        assert(tag === Tag.failed, `unknown result tag ${tag} for ${name}`);
        return this.encodeFailure(w, reader);
    }
  }

  /** Appends the reply for a `KvError`. */
  encodeError(w: ByteWriter, error: number, name: string): Outcome {
    if (error === KvError.scriptMissing) this.onScriptMissing();
    writeError(w, kvErrorText(error, name));
    return Outcome.error;
  }

  private writeDump(w: ByteWriter, value: Uint8Array, start: number, end: number): void {
    const { payload } = this;
    payload.reset();
    putDumpPayload(payload, value, start, end);
    writeBulk(w, payload.buffer, 0, payload.length);
    if (payload.buffer.length > IDLE_BUFFER_BYTES_MAX) this.payload = new ByteWriter();
  }

  private encodeMatches(w: ByteWriter, reader: ByteReader, version: RespVersion, name: string): Outcome {
    writeMap(w, version, 2);
    writeBulkText(w, 'matches');
    this.encodeOne(w, reader, Shape.plain, version, name);
    writeBulkText(w, 'len');
    return this.encodeOne(w, reader, Shape.plain, version, name);
  }

  private encodeFailure(w: ByteWriter, reader: ByteReader): Outcome {
    this.reason = reasonFromNumber(reader.u8());
    const detail = reader.string16();
    reader.skip(4); // the leader's node: only for gRPC clients
    writeError(w, failureText(this.reason, detail));
    return outcomeOf(this.reason);
  }
}

function writeInteger(w: ByteWriter, value: number | bigint, shape: Shape): void {
  if (typeof value === 'bigint') writeBigInt(w, value);
  // -1 and -2 mean that there is no expiry or no key.
  else if (shape === Shape.seconds && value >= 0) writeInt(w, Math.floor((value + 500) / 1000));
  else writeInt(w, value);
}
