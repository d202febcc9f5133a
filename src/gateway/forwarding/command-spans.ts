/**
 * The spans of sampled commands between a front end and a replica: `route` for the whole time in the gateway, `forward` for
 * each attempt at another node, and there `forwarded`. The stages below them come from group/writes/command-stages.ts.
 *
 * Invariant: a command is kept here only while its gateway or its forward server waits for its answer.
 */
import { reasonFromNumber, type ErrorReason, type GroupId, type NodeId } from '../../base/index.js';
import {
  isInLog,
  type CommandSink,
  type CommandStages,
  type FollowedCommand,
  type Replica,
} from '../../group/index.js';
import { Tag } from '../../kv/index.js';
import type { Span } from '../../ports/index.js';

interface TracedCommand {
  readonly span: Span;
  /** The present attempt is at most one of these two. */
  forward: Span | null;
  local: FollowedCommand | null;
}

/** The traced commands of one sink, by their tokens. All methods but `add` ignore other commands. */
export class CommandSpans {
  private readonly commands = new Map<number, TracedCommand>();

  constructor(
    private readonly sink: CommandSink,
    private readonly stages: CommandStages,
  ) {}

  /** Ends the span when the command ends. */
  add(token: number, span: Span | null): void {
    if (span !== null) this.commands.set(token, { span, forward: null, local: null });
  }

  /** The command is being submitted to a replica on this node. */
  onSubmitted(token: number, replica: Replica, flags: number): void {
    const command = this.beginAttempt(token);
    if (command !== undefined)
      command.local = this.stages.follow(replica, this.sink, token, isInLog(flags), command.span);
  }

  /** The command is being sent to another node. Returns the context to send with it; empty if it has none. */
  onForwarded(token: number, node: NodeId, via: NodeId): string {
    const command = this.beginAttempt(token);
    if (command === undefined) return '';
    const attributes = { 'quorate.peer.node': node, ...(via === 0 ? {} : { 'quorate.relay.node': via }) };
    command.forward = command.span.child('forward', attributes, 'client');
    return command.forward?.traceParent ?? '';
  }

  /** The present attempt has failed. Another one may follow. */
  onAttemptFailed(token: number, reason: ErrorReason): void {
    const command = this.find(token);
    if (command !== undefined) this.endAttempt(command, reason);
  }

  /** The command has its answer, which begins at `bytes[start]`. */
  onAnswer(token: number, bytes: Uint8Array, start: number): void {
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
    // An attempt that is still open was given up without an answer.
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
