/**
 * Emits an event for each step of a replica, so that a run can be checked against a model of Raft
 * (docs/internals/testing.md#models-and-traces). Production has no tracer. Every caller checks for null first, so no
 * events are built.
 *
 * In the model, a replica sends itself two kinds of message that the Raft core (the code in this directory) doesn't
 * send. One is a candidate's own vote, and the other is a leader's acknowledgment of its own entries. The core hands
 * out its output in batches, called Readys. Each of these two messages is reported as sent when the Ready with the vote
 * or the entries is taken, and as received when that Ready is durable. PreVote and read rounds aren't in the model, so
 * they aren't reported. Messages that the core drops without processing aren't reported either. All other messages are
 * reported as sent when they go into a Ready. To keep the events in order, the code that drives the core must therefore
 * take Readys after every input.
 */
import type { LogIndex, ReadyNumber, ReplicaId, Term } from '../../foundation/base/index.js';
import { membersOf } from './configuration.js';
import type { RaftTracer, TraceDetail, TracedChange, TracedMessage } from './trace-events.js';
import type { Configuration, Message, Role } from './types.js';

/** The part of a replica's state that is reported with each event. */
export interface TracedReplica {
  readonly id: ReplicaId;
  readonly term: Term;
  readonly vote: ReplicaId;
  readonly role: Role;
  readonly log: { readonly commit: LogIndex; readonly lastIndex: LogIndex };
  readonly configuration: Configuration;
  follower(id: ReplicaId): { readonly match: LogIndex } | null;
}

interface SelfMessage {
  readonly ready: ReadyNumber;
  readonly message: TracedMessage;
}

/** Reports the events of one replica to a tracer. */
export class Tracing {
  /** The replica's messages to itself whose Ready isn't durable yet, oldest first. */
  private toSelf: SelfMessage[] = [];
  /** The last term in which the replica's vote for itself was reported. */
  private votedTerm: Term = 0;

  constructor(
    private readonly state: TracedReplica,
    private readonly tracer: RaftTracer,
  ) {}

  report(detail: TraceDetail): void {
    const { id, term, vote, log, role, configuration } = this.state;
    this.tracer.onEvent({
      ...detail,
      id,
      term,
      vote,
      commit: log.commit,
      role: role === 'precandidate' ? 'follower' : role,
      lastIndex: log.lastIndex,
      voters: configuration.voters,
      outgoing: configuration.outgoing,
    });
  }

  received(message: Message): void {
    const traced = traceMessage(message);
    if (traced !== null) this.report({ name: 'Receive', message: traced });
  }

  /**
   * Reports that the leader appended this configuration. A member that is removed through a joint configuration is
   * reported twice: when the group enters the joint configuration, and when the group leaves it.
   */
  changed({ voters, learners, learnersNext }: Configuration): void {
    const now = this.state.configuration;
    const changes: TracedChange[] = [];
    for (const id of voters) if (!now.voters.includes(id)) changes.push({ id, action: 'AddNewServer' });
    for (const id of [...learners, ...learnersNext]) {
      const isNew = !now.learners.includes(id) && !now.learnersNext.includes(id);
      if (isNew) changes.push({ id, action: 'AddLearner' });
    }
    for (const id of membersOf(now)) {
      const stays = [voters, learners, learnersNext].some((ids) => ids.includes(id));
      if (!stays) changes.push({ id, action: 'RemoveServer' });
    }
    this.report({ name: 'ChangeConf', changes });
  }

  /** Reports that a Ready was taken. `entries` is true if it has entries to persist. */
  ready(
    number: ReadyNumber,
    messages: readonly Message[],
    messagesAfterPersist: readonly Message[],
    entries: boolean,
  ): void {
    const { state } = this;
    if (state.role === 'leader' && entries) {
      this.sendToSelf(number, { type: 'MsgAppResp', index: state.log.lastIndex });
    }
    for (const message of messages) this.sent(message);
    if (state.role === 'candidate' && this.votedTerm < state.term) {
      this.votedTerm = state.term;
      this.sendToSelf(number, { type: 'MsgVoteResp', index: 0 });
    }
    for (const message of messagesAfterPersist) this.sent(message);
    this.report({ name: 'Ready' });
  }

  /** Reports that all Readys up to `number` are durable. Called before the core updates its own state. */
  persisted(number: ReadyNumber): void {
    for (;;) {
      const first = this.toSelf[0];
      if (first === undefined || first.ready > number) return;
      this.toSelf.shift();
      this.report({ name: 'Receive', message: first.message });
    }
  }

  private sendToSelf(ready: ReadyNumber, kind: Pick<TracedMessage, 'type' | 'index'>): void {
    const { id, term } = this.state;
    const message: TracedMessage = { ...NO_BODY, ...kind, term, from: id, to: id };
    this.toSelf.push({ ready, message });
    this.report({ name: 'Send', message, progress: null });
  }

  private sent(message: Message): void {
    const traced = traceMessage(message);
    if (traced === null) return;
    const follower = message.type === 'append' ? this.state.follower(message.to) : null;
    const progress = follower === null ? null : { match: follower.match, next: traced.index + 1 };
    this.report({ name: 'Send', message: traced, progress });
  }
}

const NO_BODY = { entries: 0, logTerm: 0, index: 0, commit: 0, reject: false, rejectHint: 0 } as const;

/** Converts a message to the model's format. Returns null for message types that aren't in the model. */
function traceMessage(message: Message): TracedMessage | null {
  const { from, to, term } = message;
  const head = { ...NO_BODY, from, to, term };
  switch (message.type) {
    case 'append': {
      const { prevIndex: index, prevTerm: logTerm } = message;
      const entries = message.entries.length;
      // Cap the commit index at the message's last entry, because the receiver does the same.
      const commit = Math.min(message.commit, index + entries);
      return { ...head, type: 'MsgApp', index, logTerm, entries, commit };
    }
    case 'append_response': {
      const { index, reject, hintIndex: rejectHint, hintTerm: logTerm } = message;
      return { ...head, type: 'MsgAppResp', index, reject, rejectHint, logTerm };
    }
    case 'heartbeat':
      return { ...head, type: 'MsgHeartbeat', commit: message.commit };
    case 'heartbeat_response':
      return { ...head, type: 'MsgHeartbeatResp' };
    case 'vote':
      if (message.pre) return null;
      return { ...head, type: 'MsgVote', index: message.lastIndex, logTerm: message.lastTerm };
    case 'vote_response':
      if (message.pre) return null;
      return { ...head, type: 'MsgVoteResp', reject: !message.granted };
    case 'snapshot':
      return { ...head, type: 'MsgSnap', entries: message.snapshot.index };
    case 'read_round':
    case 'read_round_response':
    case 'read_request':
    case 'read_reply':
    case 'append_receipt':
    case 'commit':
    case 'lease_request':
    case 'lease_grant':
    case 'lease_revoke':
    case 'lease_return':
    case 'timeout_now':
    case 'removed':
    case 'suspect':
      return null;
  }
}
