/**
 * Where the outcome of a command goes: to the gateway's table of pending commands, or to the replies for
 * another node.
 */
import { ByteWriter, type ErrorReason, type NodeId } from '../base/index.js';
import { putFailed } from '../kv/index.js';

/**
 * For every submitted command exactly one of the two methods is called, but never before the call that
 * submitted it has returned. The bytes are views, valid during the call.
 */
export interface CommandSink {
  /**
   * The command ran: `bytes[start, end)` is its result, or an error that says that the outcome is unknown.
   */
  onResult(token: number, bytes: Uint8Array, start: number, end: number): void;
  /**
   * The command certainly did not run. `command[start, end)` are its bytes, so that it can be submitted
   * again.
   */
  onRefused(
    token: number,
    reason: ErrorReason,
    leaderNode: NodeId,
    command: Uint8Array,
    start: number,
    end: number,
  ): void;
}

/** Answers the command that made the state machine throw. Nothing retries `INTERNAL`, so it hits no other replica. */
export function answerInternalError(sink: CommandSink, token: number): void {
  const result = new ByteWriter(64);
  putFailed(result, 'INTERNAL', 'the command hit a bug in the server', 0);
  sink.onResult(token, result.buffer, 0, result.length);
}
