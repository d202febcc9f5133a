/**
 * Finds the node that acknowledges read rounds fastest, so that a busy leader can send rounds only to that node
 * (docs/decisions/0101-fewer-rounds.md). In a read round, a leader confirms that it still leads before it serves reads.
 *
 * Each tick of the Raft timer starts a race: the tick's first round goes to all voters, and the first node to respond
 * is used for the rest of the tick. A node that slows down or fails is therefore dropped within one tick.
 */
import type { GroupId, NodeId } from '../base/index.js';
import type { Message } from '../raft/index.js';

/**
 * With fewer `read_round` messages per tick than this, rounds go to all voters. Using only the nearest node would save
 * little, and using all voters gives lower tail latency.
 */
export const BUSY_ROUND_MESSAGES = 32;
const NO_GROUP = -1;

export class NearestPeer {
  /** The nearest node, or 0 while rounds go to all voters. */
  node: NodeId = 0;
  private sentInTick = 0;
  private wasBusy = false;
  private raceGroup: GroupId = NO_GROUP;
  private raceRound = 0;

  tick(): void {
    this.wasBusy = this.sentInTick >= BUSY_ROUND_MESSAGES;
    this.sentInTick = 0;
    this.node = 0;
    this.raceGroup = NO_GROUP;
  }

  onSent(group: GroupId, message: Message): void {
    if (message.type !== 'read_round' || this.sentInTick++ > 0 || !this.wasBusy) return;
    this.raceGroup = group;
    this.raceRound = message.round;
  }

  onReceived(from: NodeId, group: GroupId, message: Message): void {
    if (group !== this.raceGroup || message.type !== 'read_round_response' || message.round < this.raceRound)
      return;
    this.node = from;
    this.raceGroup = NO_GROUP;
  }
}
