/**
 * The spans of sampled commands between a front end and a replica. `route` covers the whole time in the gateway,
 * `forward` covers each attempt on another node, and `forwarded` is its counterpart on that node. Their child spans
 * come from replication/group/writes/command-stages.ts.
 *
 * Invariant: a command is tracked here only while its gateway or forward server is waiting for its response.
 */
import {
  reasonFromNumber,
  type ErrorReason,
  type GroupId,
  type NodeId,
} from '../../../foundation/base/index.js';
import {
  isInLog,
  type CommandSink,
  type CommandStages,
  type FollowedCommand,
  type Replica,
} from '../../../replication/group/index.js';
import { Tag } from '../../../shard/protocol/index.js';
import type { Span } from '../../../foundation/ports/index.js';

interface TracedCommand {
  readonly span: Span;
  /** At most one of these two is set, and represents the current attempt. */
  forward: Span | null;
  local: FollowedCommand | null;
}

/** One sink's traced commands, keyed by token. All methods except `add` ignore commands that aren't traced. */
export class CommandSpans {
  private readonly commands = new Map<number, TracedCommand>();

  constructor(
    private readonly sink: CommandSink,
    private readonly stages: CommandStages,
  ) {}

  /** Starts tracking the command. Its span is ended when the command finishes. */
  add(token: number, span: Span | null): void {
    if (span !== null) this.commands.set(token, { span, forward: null, local: null });
  }

  /** The command is being submitted to a replica on this node. */
  onSubmitted(token: number, replica: Replica, flags: number): void {
    const command = this.beginAttempt(token);
    if (command !== undefined)
      command.local = this.stages.follow(replica, this.sink, token, isInLog(flags), command.span);
  }

  /**
   * Call this when the command is sent to another node. Returns the trace context to send with it, or '' if it has
   * none.
   */
  onForwarded(token: number, node: NodeId, via: NodeId): string {
    const command = this.beginAttempt(token);
    if (command === undefined) return '';
    const attributes = { 'quorate.peer.node': node, ...(via === 0 ? {} : { 'quorate.relay.node': via }) };
    command.forward = command.span.child('forward', attributes, 'client');
    return command.forward?.traceParent ?? '';
  }

  /** The current attempt has failed. Another one may follow. */
  onAttemptFailed(token: number, reason: ErrorReason): void {
    const command = this.find(token);
    if (command !== undefined) this.endAttempt(command, reason);
  }

  /** Changes the command's token. */
  rename(token: number, newToken: number): void {
    const command = this.find(token);
    if (command === undefined) return;
    this.commands.delete(token);
    this.commands.set(newToken, command);
  }

  /** Returns the command's span, or null if the command isn't traced. */
  spanOf(token: number): Span | null {
    return this.commands.get(token)?.span ?? null;
  }

  /** Stops tracking the command, and returns its span, which is still open. */
  take(token: number): Span | null {
    const span = this.beginAttempt(token)?.span ?? null;
    this.commands.delete(token);
    return span;
  }

  /** Ends the command's span, given the result that starts at `bytes[start]`. */
  onReply(token: number, bytes: Uint8Array, start: number): void {
    if (this.commands.size === 0) return;
    this.end(token, bytes[start] === Tag.failed ? reasonFromNumber(bytes[start + 1] as number) : null);
  }

  end(token: number, error: string | null): void {
    const command = this.find(token);
    if (command === undefined) return;
    this.commands.delete(token);
    this.endAttempt(command, error);
    command.span.end(error);
  }

  private find(token: number): TracedCommand | undefined {
    return this.commands.size === 0 ? undefined : this.commands.get(token);
  }

  private beginAttempt(token: number): TracedCommand | undefined {
    // If an attempt is still open, it was abandoned without a response.
    this.onAttemptFailed(token, 'OUTCOME_UNKNOWN');
    return this.find(token);
  }

  private endAttempt(command: TracedCommand, error: string | null): void {
    command.forward?.end(error);
    if (command.local !== null) this.stages.end(command.local, error === null);
    command.forward = command.local = null;
  }
}

export function shardAttributes(shard: GroupId): { readonly 'quorate.shard': GroupId } {
  return { 'quorate.shard': shard };
}
