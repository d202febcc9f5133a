/**
 * Two checks that use the leader's messages to detect that acknowledged entries were lost. A replica that fails either
 * check can no longer be trusted and is replaced (docs/design/storage.md#writes-without-fsync).
 */
import type { ReplicaId, Term } from '../../foundation/base/index.js';
import type { Message, Raft, StepVerdict } from '../raft/index.js';

type Heartbeat = Extract<Message, { readonly type: 'heartbeat' }>;

/**
 * The replica counts as having lost entries after this many consecutive heartbeats whose commit index is beyond the end
 * of the local log. A single such heartbeat could come from a faulty peer.
 */
const HEARTBEATS_MIN = 10;

/**
 * Detects that this replica lost the end of its log, because its disk didn't keep entries that it acknowledged. A
 * leader never sends a follower a commit index above what the follower acknowledged. So if a heartbeat's commit index
 * is beyond the end of the follower's log, either the heartbeat is malformed (replication/raft/dispatch.ts) or the log
 * has shrunk.
 */
export class LostTailCheck {
  private leader: ReplicaId = 0;
  private term: Term = 0;
  private heartbeats = 0;

  /** Returns true once enough consecutive heartbeats have shown that the log should be longer. */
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
 * Detects that the group lost an entry that this replica knows to be committed. Raft rules this out as long as
 * acknowledged entries are durable. Without fsync, however, a power loss can remove the entry from a majority, and the
 * group then continues with a shorter log. A replica that still has the entry has diverged from the others.
 *
 * The check relies on how a leader probes a follower: the leader starts at the end of its own log, and backs up only to
 * where the two logs match. If the leader has the committed entry, the logs match at that entry, so the leader never
 * backs up past it.
 */
export class LostCommitCheck {
  /** The leaders of all terms up to this one are known to have the committed entries. */
  private confirmedTerm: Term = 0;

  /** Returns true if the message shows that its leader is missing a committed entry. */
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

/** Whether the sender's log contains this replica's entry at `index`. Returns null if the message is inconclusive. */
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
