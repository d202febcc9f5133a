/**
 * Tracks the commands of sampled requests through a node's replicas, and records a tracing span for each stage.
 *
 *   through the log:  batch --+-- commit ------------------ apply
 *                             +-- fsync (on this node)
 *                             +-- replicate (one per follower, until it acknowledges)
 *   a read:           read index -- read
 *
 * This class only observes. It doesn't intercept results, so a traced command takes the same path as an untraced
 * command. No instance exists if tracing is disabled.
 */
import type { LogIndex, MonoMs, NodeId, Term } from '../../../foundation/base/index.js';
import type { Clock, Span } from '../../../foundation/ports/index.js';
import type { Message } from '../../raft/index.js';
import type { CommandSink } from '../commands.js';
import type { ReplicaContext } from '../replica-context.js';
import type { WriteBatch } from './write-batch.js';

/** How long to wait for acknowledgments from slow followers after the command has been answered. */
const LATE_ACK_MS_MAX = 2_000;

export interface FollowedCommand {
  readonly replica: ReplicaContext;
  readonly sink: CommandSink;
  readonly token: number;
  readonly span: Span;
  readonly isInLog: boolean;
  readonly submittedMs: MonoMs;
}

interface Proposal {
  readonly index: LogIndex;
  readonly term: Term;
  readonly proposedMs: MonoMs;
  readonly acknowledged: Set<NodeId>;
  isCommitted: boolean;
}

export class CommandStages {
  private readonly unproposed = new Set<FollowedCommand>();
  private readonly proposed = new Map<ReplicaContext, Map<FollowedCommand, Proposal>>();
  /** The proposed commands that have been answered, with the time of each reply, oldest first. */
  private readonly replied = new Map<FollowedCommand, MonoMs>();
  /** When the entry or read batch that is currently producing results started running. */
  private runningSinceMs: MonoMs = 0;

  constructor(
    private readonly clock: Clock,
    private readonly whenDurable: (run: () => void) => void,
  ) {}

  /**
   * Starts tracking a command that is being submitted to the replica. The caller must pass the return value to `end`.
   */
  follow(
    replica: ReplicaContext,
    sink: CommandSink,
    token: number,
    isInLog: boolean,
    span: Span,
  ): FollowedCommand {
    const command = { replica, sink, token, span, isInLog, submittedMs: this.clock.monoMs() };
    if (isInLog) this.unproposed.add(command);
    return command;
  }

  /**
   * Records the spans of a command that has ended. `hasRun` is true if the replica is delivering the command's result,
   * and false if the command failed or was abandoned.
   */
  end(command: FollowedCommand, hasRun: boolean): void {
    const { replica, span, isInLog, submittedMs } = command;
    const nowMs = this.clock.monoMs();
    const proposal = this.proposed.get(replica)?.get(command);
    // Record the unfinished stage too, because the point of a trace is to show where a command got stuck.
    if (this.unproposed.delete(command)) span.record('batch', submittedMs, nowMs);
    if (proposal?.isCommitted === false) this.endCommit(command, proposal);
    const waitedUntilMs = hasRun ? Math.max(submittedMs, this.runningSinceMs) : nowMs;
    if (!isInLog) span.record('read index', submittedMs, waitedUntilMs);
    if (hasRun) span.record(isInLog ? 'apply' : 'read', waitedUntilMs, nowMs);
    if (proposal === undefined || areAllFollowers(proposal.acknowledged, replica)) this.forget(command);
    else this.replied.set(command, nowMs);
    this.forgetOld(nowMs);
  }

  // The replicas and their host call the methods below.

  onProposed(replica: ReplicaContext, batch: WriteBatch, index: LogIndex, term: Term): void {
    if (this.unproposed.size === 0) return;
    for (const command of this.unproposed) {
      if (command.replica !== replica || !isIn(batch, command)) continue;
      const { span, submittedMs } = command;
      const proposedMs = this.clock.monoMs();
      this.unproposed.delete(command);
      span.record('batch', submittedMs, proposedMs, {
        'quorate.batch.commands': batch.count,
        'quorate.batch.bytes': batch.data.length,
      });
      const ofReplica = this.proposed.get(replica) ?? new Map<FollowedCommand, Proposal>();
      ofReplica.set(command, { index, term, proposedMs, acknowledged: new Set(), isCommitted: false });
      this.proposed.set(replica, ofReplica);
      this.whenDurable(() => span.record('fsync', proposedMs, this.clock.monoMs()));
    }
  }

  /** Called when the replica has accepted a message from node `from`. */
  onMessage(replica: ReplicaContext, from: NodeId, message: Message): void {
    if (this.proposed.size === 0 || message.type !== 'append_response' || message.reject) return;
    for (const [command, { index, term, proposedMs, acknowledged }] of this.proposed.get(replica) ?? []) {
      if (message.term !== term || message.index < index || acknowledged.has(from)) continue;
      acknowledged.add(from);
      command.span.record('replicate', proposedMs, this.clock.monoMs(), { 'quorate.peer.node': from });
      if (this.replied.has(command) && areAllFollowers(acknowledged, replica)) this.forget(command);
    }
  }

  onCommitted(replica: ReplicaContext): void {
    if (this.proposed.size === 0) return;
    for (const [command, proposal] of this.proposed.get(replica) ?? []) {
      if (!proposal.isCommitted && proposal.index <= replica.raft.commit) this.endCommit(command, proposal);
    }
  }

  /** Called when a replica starts applying an entry or running a batch of reads. */
  onRunning(): void {
    this.runningSinceMs = this.clock.monoMs();
  }

  private endCommit({ span }: FollowedCommand, proposal: Proposal): void {
    proposal.isCommitted = true;
    const attributes = { 'quorate.log.index': proposal.index, 'quorate.log.term': proposal.term };
    span.record('commit', proposal.proposedMs, this.clock.monoMs(), attributes);
  }

  private forgetOld(nowMs: MonoMs): void {
    for (const [command, repliedMs] of this.replied) {
      if (nowMs - repliedMs < LATE_ACK_MS_MAX) return;
      this.forget(command);
    }
  }

  private forget(command: FollowedCommand): void {
    this.replied.delete(command);
    const ofReplica = this.proposed.get(command.replica);
    ofReplica?.delete(command);
    if (ofReplica?.size === 0) this.proposed.delete(command.replica);
  }
}

function areAllFollowers(nodes: ReadonlySet<NodeId>, { raft }: ReplicaContext): boolean {
  return nodes.size >= raft.configuration.homes.length - 1;
}

function isIn({ sinks, tokens }: WriteBatch, { sink, token }: FollowedCommand): boolean {
  for (let at = tokens.indexOf(token); at >= 0; at = tokens.indexOf(token, at + 1))
    if (sinks[at] === sink || sinks[at]?.inner === sink) return true;
  return false;
}
