/**
 * The history of client requests and replies. The simulator, integration tests and chaos runs all use this format.
 *
 * Each operation is one line of JSON (`HistoryLine`). This file maintains these invariants:
 * - `fail` is only used if the operation was definitely never appended to the log, so it never takes effect.
 * - An `unknown` operation has `return_ns: null`. It may take effect at any time after its call, or never.
 * - A client number has at most one operation in flight, and isn't reused after an `unknown`.
 *
 * Times are nanoseconds since the harness started, so that a JSON number can represent them exactly.
 */
import { assert } from '../../src/foundation/base/index.js';

/** `put_if_absent` is SET NX, `put_if_present` is SET XX, and `cad` is compare-and-delete. */
export type HistoryOp =
  | 'get'
  | 'put'
  | 'put_if_absent'
  | 'put_if_present'
  | 'del'
  | 'cas'
  | 'cad'
  | 'incr'
  | 'touch'
  | 'persist';
export type HistoryStatus = 'ok' | 'fail' | 'unknown';

/** Values are strings, counts are numbers, and null means that the key doesn't exist. */
export type HistoryValue = string | number | null;

export interface HistoryLine {
  /** Marks a `cad` that the cluster itself performed (evictions.ts). */
  readonly eviction?: true | undefined;
  readonly client: number;
  readonly op: HistoryOp;
  readonly key: string;
  /** The value to write, or the increment for `incr`. Null for other operations. */
  readonly value: HistoryValue;
  /** The expected value of a `cas` by value. */
  readonly expected: HistoryValue;
  /**
   * `get` returns the value or null, `put` returns null, and `incr` returns the new number. `persist` returns 1 on
   * success, 0 if the key has no TTL, and null if the key doesn't exist. Other operations return 1 if they were applied
   * and 0 if not.
   */
  readonly output: HistoryValue;
  readonly status: HistoryStatus;
  readonly call_ns: number;
  readonly return_ns: number | null;
  // These fields are omitted from the JSON when undefined. The recorder always sets all of them, so that the checker's
  // hundreds of thousands of steps per run see objects of a single shape.
  /** Set for `touch`, and for writes with a TTL. */
  readonly ttl_ms?: number | undefined;
  /** The expected version of a `cas` or `cad` by version. 0 means that the key must not exist. */
  readonly expected_version?: number | undefined;
  /** The key's version after the operation, as reported in the reply. 0 means that the key doesn't exist. */
  readonly version?: number | undefined;
  /** For a stale `get`, how long before its call it may have taken effect. */
  readonly stale_ms?: number | undefined;
}

/**
 * The ordering guarantee for a connection's operations on one key:
 * - `all`: the operation takes effect after all earlier operations.
 * - `writes`: it takes effect after earlier writes. The SDK may resend reads at any time.
 * - `none`: it takes effect at any time between its call and return. This applies to reads that any replica may serve.
 */
export type OrderPromise = 'all' | 'writes' | 'none';

/**
 * An operation in flight. `connection` and `position` (the send order on that connection) are only used by the order
 * check. They and `order` may be set after the operation has begun.
 */
export interface OpenOperation {
  readonly isEviction?: true;
  readonly client: number;
  readonly op: HistoryOp;
  readonly key: string;
  readonly value: HistoryValue;
  readonly expected: HistoryValue;
  readonly ttlMs: number;
  readonly callNs: number;
  connection: number;
  position: number;
  /** Defaults to `all`. */
  order?: OrderPromise;
  readonly expectedVersion?: number | undefined;
  readonly staleMs?: number | undefined;
}

export interface RecordedOperation {
  readonly asked: OpenOperation;
  readonly version: number | undefined;
  readonly output: HistoryValue;
  readonly status: HistoryStatus;
  readonly returnNs: number | null;
}

export class History {
  readonly operations: RecordedOperation[] = [];
  acknowledged = 0;
  failed = 0;
  unknown = 0;
  private nextClient = 1;
  private readonly open = new Set<number>();
  private readonly retired = new Set<number>();

  /** `countMax` bounds the memory of a run. */
  constructor(private readonly countMax = 1_000_000) {}

  freshClient(): number {
    return this.nextClient++;
  }

  begin(operation: OpenOperation): void {
    assert(
      !this.retired.has(operation.client),
      `client ${operation.client} was reused after an unknown outcome`,
    );
    assert(!this.open.has(operation.client), `client ${operation.client} has two operations in flight`);
    this.open.add(operation.client);
  }

  /** `version` is the version in the reply, if the reply has one. */
  end(
    operation: OpenOperation,
    status: HistoryStatus,
    output: HistoryValue,
    nowNs: number,
    version?: number,
  ): void {
    assert(this.open.delete(operation.client), `client ${operation.client} has no operation in flight`);
    assert(this.operations.length < this.countMax, `the history exceeds ${this.countMax} operations`);
    if (status === 'unknown') this.retired.add(operation.client);
    if (status === 'ok') this.acknowledged++;
    else if (status === 'fail') this.failed++;
    else this.unknown++;
    const returnNs = status === 'unknown' ? null : nowNs;
    this.operations.push({ asked: operation, status, output, returnNs, version });
  }

  lines(): HistoryLine[] {
    return this.operations.map((operation) => toHistoryLine(operation));
  }
}

export function toHistoryLine(operation: RecordedOperation, callNs = operation.asked.callNs): HistoryLine {
  const { asked, output, status, returnNs, version } = operation;
  return {
    client: asked.client,
    op: asked.op,
    key: asked.key,
    value: asked.value,
    expected: asked.expected,
    output,
    status,
    call_ns: callNs,
    return_ns: returnNs,
    ttl_ms: asked.ttlMs > 0 ? asked.ttlMs : undefined,
    expected_version: asked.expectedVersion,
    version,
    stale_ms: asked.staleMs,
    eviction: asked.isEviction,
  };
}

/** Encodes one operation per JSON line, with a trailing newline. */
export function encodeHistory(lines: readonly HistoryLine[]): string {
  return lines.map((line) => JSON.stringify(line) + '\n').join('');
}

const OPS: readonly string[] = [
  'get',
  'put',
  'put_if_absent',
  'put_if_present',
  'del',
  'cas',
  'cad',
  'incr',
  'touch',
  'persist',
] satisfies readonly HistoryOp[];

/** Parses the output of `encodeHistory`. Throws an error with the line number on invalid input. */
export function decodeHistory(text: string): HistoryLine[] {
  const lines: HistoryLine[] = [];
  text.split('\n').forEach((row, i) => {
    if (row === '') return;
    const line = JSON.parse(row) as HistoryLine;
    const whole =
      Number.isSafeInteger(line.client) &&
      OPS.includes(line.op) &&
      typeof line.key === 'string' &&
      Number.isSafeInteger(line.call_ns) &&
      (line.status === 'unknown'
        ? line.return_ns === null
        : (line.status === 'ok' || line.status === 'fail') &&
          Number.isSafeInteger(line.return_ns) &&
          (line.return_ns as number) >= line.call_ns);
    if (!whole) throw new Error(`history line ${i + 1} is malformed: ${row}`);
    lines.push(line);
  });
  return lines;
}
