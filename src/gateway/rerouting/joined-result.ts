/** Waits for the results of all pieces of a divided request (division.ts), and joins them into one result. */
import { ByteWriter, copyBytes, reasonFromNumber, type ErrorReason } from '../../base/index.js';
import {
  failureText,
  isTransaction,
  isWriteOp,
  KvError,
  PART_REJECTIONS,
  putErrorText,
  putFailed,
  Tag,
  worseFailure,
  type Script,
} from '../../kv/index.js';
import type { PendingCounts, ResultSink } from '../pending-commands.js';
import type { Division } from '../division.js';

/** Submit each piece with its index as the token, which is passed back to `onResult`. */
export class JoinedResult implements ResultSink {
  /**
   * Shared with the connection that sent the request, so the pieces stay in order with that connection's other
   * commands.
   */
  readonly pending: PendingCounts;
  readonly divides: ResultSink['divides'];
  private readonly results: Uint8Array[] = [];
  private missing: number;

  constructor(
    private readonly sink: ResultSink,
    private readonly token: number,
    private readonly division: Division,
  ) {
    this.pending = sink.pending;
    this.divides = sink.divides;
    this.missing = division.pieces.length;
  }

  hasRoomForReply(): boolean {
    return this.sink.hasRoomForReply?.(this.token) ?? true;
  }

  get extendedDeadline(): ResultSink['extendedDeadline'] {
    return this.sink.extendedDeadline;
  }

  scriptOf(digest: string): Script | undefined {
    return this.sink.scriptOf?.(digest);
  }

  onResult(index: number, bytes: Uint8Array, start: number, end: number): void {
    this.results[index] = copyBytes(bytes, start, end);
    if (--this.missing > 0) return;
    const result = this.join();
    this.sink.onResult(this.token, result, 0, result.length);
  }

  private join(): Uint8Array {
    const { results, division } = this;
    const problems = results.filter((result) => !hasRun(result));
    if (problems.length === 0)
      return (
        results.find(([tag]) => tag === Tag.error) ?? division.join?.(results) ?? (results[0] as Uint8Array)
      );
    const hasWritten = division.pieces.some(
      ({ request }, index) => isWriteOp(request[0] as number) && hasRun(results[index] as Uint8Array),
    );
    if (hasWritten) {
      // The applied parts' replies may be the only copy of what they removed. The other parts' commands get the error.
      const isOfTransaction = division.pieces.every(({ request }) => isTransaction(request[0] as number));
      if (isOfTransaction && division.join !== null && problems.every(isRejection))
        return division.join(results.map(failureAsError));
      const w = new ByteWriter(128);
      putFailed(w, 'OUTCOME_UNKNOWN', 'only part of the command was applied', 0);
      return w.view();
    }
    return problems.reduce((a, b) => (worseFailure(reasonOf(a), reasonOf(b)) === reasonOf(a) ? a : b));
  }
}

/** Whether the command ran. `replyNotKept` means that it ran and only its reply is missing. */
function hasRun([tag, error]: Uint8Array): boolean {
  if (tag !== Tag.error) return tag !== Tag.failed;
  return error === KvError.replyNotKept;
}

function isRejection(problem: Uint8Array): boolean {
  return problem[0] === Tag.error || PART_REJECTIONS.includes(reasonOf(problem));
}

function failureAsError(result: Uint8Array): Uint8Array {
  if (result[0] !== Tag.failed) return result;
  const w = new ByteWriter(128);
  putErrorText(w, failureText(reasonOf(result), ''));
  return w.view();
}

function reasonOf([tag, number = 0]: Uint8Array): ErrorReason {
  return tag === Tag.failed ? reasonFromNumber(number) : 'REJECTED';
}
