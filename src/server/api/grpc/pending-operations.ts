/** The operations of one Pipeline stream that have no result yet. Their records are reused. */
import { assert, type MonoMs } from '../../../foundation/base/index.js';
import type { PipelineRequestReader } from '../../../foundation/cache-codec/index.js';
import { RunningOperation } from './running-operation.js';
import { TraceContext, type CorrelationIdSource } from './trace-context.js';

export class PendingOperation extends RunningOperation {
  /** While its result is being added to the response, it is `replying`. */
  stage: 'unused' | 'running' | 'replying' = 'unused';
  /** The client's ID for it. */
  id = 0;
  reportsWaiting = false;
  /** The size of its command, if that counts toward `PendingOperations.commandBytes`. */
  bytes = 0;
  /** See pipeline-blocking.ts. */
  generation = 0;
  /** The lengths of the further keys that a get's command reads, or null if there are none (further-keys.ts). */
  furtherKeyBytes: readonly number[] | null = null;

  constructor(
    readonly token: number,
    context: TraceContext,
  ) {
    super(context);
  }
}

export class PendingOperations {
  count = 0;
  /** The total size of their commands. */
  commandBytes = 0;
  /** All records by token, and those that aren't in use. */
  private records: PendingOperation[] = [];
  private unused: PendingOperation[] = [];

  constructor(private readonly ids: CorrelationIdSource) {}

  at(token: number): PendingOperation {
    return this.records[token] as PendingOperation;
  }

  running(): PendingOperation[] {
    return this.records.filter(({ stage }) => stage === 'running');
  }

  /** Returns a record for the reader's current operation. */
  add(reader: PipelineRequestReader, nowMs: MonoMs): PendingOperation {
    const { records } = this;
    const operation = this.unused.pop() ?? new PendingOperation(records.length, new TraceContext(this.ids));
    records[operation.token] = operation;
    operation.stage = 'running';
    operation.id = reader.id;
    operation.reportsWaiting = reader.header.waitsForLongRequests;
    this.count++;
    return operation.begin(reader, nowMs);
  }

  countCommand(operation: PendingOperation, bytes: number): void {
    operation.bytes = bytes;
    this.commandBytes += bytes;
  }

  remove(operation: PendingOperation): void {
    assert(operation.stage !== 'unused', 'an operation ended twice');
    this.count--;
    this.commandBytes -= operation.bytes;
    operation.stage = 'unused';
    operation.bytes = 0;
    operation.furtherKeyBytes = null;
    operation.context.span = null;
    operation.clear();
    this.unused.push(operation);
  }

  /** Frees all records. Tokens start from 0 again. */
  clear(): void {
    this.records = [];
    this.unused = [];
    this.count = this.commandBytes = 0;
  }
}
