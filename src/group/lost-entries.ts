/**
 * Two checks of a leader's messages that show a replica that entries were lost although they had been
 * acknowledged. If one of them fails, the replica can't be trusted any more, and is replaced
 * (docs/decisions/0034-without-fsync.md).
 */
import type { ReplicaId, Term } from '../base/index.js';
import type { Message, Raft, StepVerdict } from '../raft/index.js';

type Heartbeat = Extract<Message, { readonly type: 'heartbeat' }>;

/** One such heartbeat may be the mistake of a damaged peer; a leader that repeats it is right. */
const HEARTBEATS_MIN = 10;

/**
 * This replica's log lost its end: it acknowledged entries that its disk did not keep. A leader never tells a
 * follower a commit index beyond what that follower acknowledged, so a heartbeat that does is malformed
 * (raft/dispatch.ts), unless the follower's log has become shorter.
 */
export class LostTailCheck {
  private leader: ReplicaId = 0;
  private term: Term = 0;
  private heartbeats = 0;

  /** True once the leader has said often enough that the log should be longer. */
  onHeartbeat({ from, term, commit }: Heartbeat, verdict: StepVerdict, lastIndex: number): boolean {
    if (verdict !== 'malformed' || !(commit > lastIndex)) {
      this.heartbeats = 0;
      return false;
    }
    if (from !== this.leader || term !== this.term) this.heartbeats = 0;
    this.leader = from;
    this.term = term;
    return ++this.heartbeats >= HEARTBEATS_MIN;
  }
}

/**
 * The group lost an entry that this replica knows to be committed. Raft rules that out as long as
 * acknowledged entries are durable. Without fsync a power loss may take the entry from most replicas, and the
 * group then continues with a shorter log. A replica that still has the entry holds a state that the others
 * never reach.
 *
 * A leader that has the entry never asks about a place before it: it begins at the end of its own log, and
 * goes back no further than to where the two logs agree.
 */
export class LostCommitCheck {
  /** The leaders of all terms up to this one have the committed entries. */
  private confirmedTerm: Term = 0;

  /** Returns true when the message shows that its leader lacks a committed entry. */
  contradicts(message: Message, raft: Pick<Raft, 'commit' | 'lastIndex' | 'term' | 'termAt'>): boolean {
    const { term } = message;
    if (term <= this.confirmedTerm || term < raft.term) return false;
    if (message.type !== 'append' && message.type !== 'snapshot') return false;
    const { commit } = raft;
    const isConfirmed = commit === 0 || hasEntry(message, commit, raft);
    if (isConfirmed === true) this.confirmedTerm = term;
    return isConfirmed === false;
  }
}

/** Whether the sender's log has this replica's entry at `index`; null when the message doesn't show it. */
function hasEntry(
  message: Extract<Message, { readonly type: 'append' | 'snapshot' }>,
  index: number,
  raft: Pick<Raft, 'lastIndex' | 'termAt'>,
): boolean | null {
  const term = raft.termAt(index);
  if (message.type === 'snapshot') {
    const { snapshot } = message;
    return snapshot.index > index || (snapshot.index === index && snapshot.term === term);
  }
  const { prevIndex, prevTerm, entries } = message;
  if (prevIndex < index) return entries[index - prevIndex - 1]?.term === term;
  const agrees = prevIndex <= raft.lastIndex && raft.termAt(prevIndex) === prevTerm;
  if (prevIndex === index) return agrees;
  return agrees ? true : null;
}
