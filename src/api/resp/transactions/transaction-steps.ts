/**
 * How the reply to a queued command is made, if not from a single result of a shard. Most commands need no such object:
 * transaction-reply.ts encodes their results one after the other.
 */
import { ByteReader, type ByteWriter } from '../../../base/index.js';
import { skipResult, writeError, type RespVersion, type ResultEncoder } from '../../../kv/index.js';
import { CommandSpec } from '../command-context.js';
import type { MultiShardCommand } from '../multi-shard/multi-shard-command.js';

export interface TransactionStep {
  /** Appends the reply. `results` has a reader for each part of the transaction, at its next result. */
  write(w: ByteWriter, version: RespVersion, results: readonly ByteReader[], encoder: ResultEncoder): void;
}

/** The command needed no shard, or was refused before it was sent to one. */
export class FinishedReply implements TransactionStep {
  constructor(
    readonly bytes: Uint8Array,
    /** HELLO changes it for the replies that follow. */
    readonly versionAfter: RespVersion,
  ) {}

  write(w: ByteWriter): void {
    w.bytes(this.bytes);
  }
}

/** The command has results of several shards, or is a scan. */
export class JoinedReply implements TransactionStep {
  /** The part of the transaction that has the command's next result. */
  readonly partOfResult: number[] = [];

  constructor(
    private readonly command: MultiShardCommand,
    private readonly spec: CommandSpec,
  ) {}

  write(w: ByteWriter, version: RespVersion, results: readonly ByteReader[], encoder: ResultEncoder): void {
    const { command, spec } = this;
    let needsMore = false;
    this.partOfResult.forEach((part, index) => {
      const reader = results[part] as ByteReader;
      const start = reader.position;
      skipResult(reader);
      const result = new ByteReader(reader.buffer, start, reader.position);
      needsMore = command.takeResult(index, result, Infinity) || needsMore;
    });
    if (needsMore) {
      writeError(w, `ERR '${spec.name}' found more than one step of a transaction can read; run it outside`);
    } else {
      command.encode(w, version, spec.name, encoder);
    }
  }
}
