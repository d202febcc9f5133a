/**
 * Follows the commands of sampled requests through the replicas of a node, and records a span for each stage.
 *
 *   in the log:  batch --+-- commit ------------------ apply
 *                        +-- fsync (of this node)
 *                        +-- replicate (one for each follower, until its acknowledgement)
 *   a read:      read index -- read
 *
 * It only watches: a command keeps its sink and its token, so it takes the same way as without a trace. A node without
 * tracing has no such object.
 */
import type { LogIndex, MonoMs, NodeId, Term } from '../../base/index.js';
import type { Clock, Span } from '../../ports/index.js';
import type { Message } from '../../raft/index.js';
import type { CommandSink } from '../commands.js';
import type { ReplicaContext } from '../replica-context.js';
import type { WriteBatch } from './write-batch.js';

/** How long followers that are slower than the majority are waited for, once the command has its answer. */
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
  /** The proposed commands that have their answers, with the times of these, the oldest first. */
  private readonly answered = new Map<FollowedCommand, MonoMs>();
  /** When the entry or the reads began to run whose results are being handed out. */
  private runningSinceMs: MonoMs = 0;

  constructor(
    private readonly clock: Clock,
    private readonly whenDurable: (run: () => void) => void,
  ) {}

  /** The command is being submitted to the replica. The caller must call `end` with the result. */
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

  /** `hasRun`: the replica is handing out the command's result. Otherwise it has failed, or its caller has given up. */
  end(command: FollowedCommand, hasRun: boolean): void {
    const { replica, span, isInLog, submittedMs } = command;
    const nowMs = this.clock.monoMs();
    const proposal = this.proposed.get(replica)?.get(command);
    // The stage in which a command got stuck is what its trace is read for.
    if (this.unproposed.delete(command)) span.record('batch', submittedMs, nowMs);
    if (proposal?.isCommitted === false) this.endCommit(command, proposal);
    const waitedUntilMs = hasRun ? Math.max(submittedMs, this.runningSinceMs) : nowMs;
    if (!isInLog) span.record('read index', submittedMs, waitedUntilMs);
    if (hasRun) span.record(isInLog ? 'apply' : 'read', waitedUntilMs, nowMs);
    if (proposal === undefined || areAllFollowers(proposal.acknowledged, replica)) this.forget(command);
    else this.answered.set(command, nowMs);
    this.forgetOld(nowMs);
  }

  // Called by the replicas and their host.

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

  /** The replica has taken a message from that node. */
  onMessage(replica: ReplicaContext, from: NodeId, message: Message): void {
    if (this.proposed.size === 0 || message.type !== 'append_response' || message.reject) return;
    for (const [command, { index, term, proposedMs, acknowledged }] of this.proposed.get(replica) ?? []) {
      if (message.term !== term || message.index < index || acknowledged.has(from)) continue;
      acknowledged.add(from);
      command.span.record('replicate', proposedMs, this.clock.monoMs(), { 'quorate.peer.node': from });
      if (this.answered.has(command) && areAllFollowers(acknowledged, replica)) this.forget(command);
    }
  }

  onCommitted(replica: ReplicaContext): void {
    if (this.proposed.size === 0) return;
    for (const [command, proposal] of this.proposed.get(replica) ?? []) {
      if (!proposal.isCommitted && proposal.index <= replica.raft.commit) this.endCommit(command, proposal);
    }
  }

  /** A replica begins to apply an entry, or to run a batch of reads. */
  onRunning(): void {
    this.runningSinceMs = this.clock.monoMs();
  }

  private endCommit({ span }: FollowedCommand, proposal: Proposal): void {
    proposal.isCommitted = true;
    const attributes = { 'quorate.log.index': proposal.index, 'quorate.log.term': proposal.term };
    span.record('commit', proposal.proposedMs, this.clock.monoMs(), attributes);
  }

  private forgetOld(nowMs: MonoMs): void {
    for (const [command, answeredMs] of this.answered) {
      if (nowMs - answeredMs < LATE_ACK_MS_MAX) return;
      this.forget(command);
    }
  }

  private forget(command: FollowedCommand): void {
    this.answered.delete(command);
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
    if (sinks[at] === sink) return true;
  return false;
}
