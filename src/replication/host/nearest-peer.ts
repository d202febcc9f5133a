/**
 * Finds the node that acknowledges a group's read rounds fastest, so that a busy leader can send rounds only to that node
 * (docs/design/requests.md#short-paths). In a read round, a leader confirms that it still leads before it serves reads.
 *
 * Each tick of the Raft timer starts a race: the tick's first round goes to all voters, and the first node to respond
 * is used for the rest of the tick. A node that slows down or fails is therefore dropped within one tick. Groups that
 * are on the same nodes share one race, so that their rounds also share frames.
 */
import type { GroupId, NodeId } from '../../foundation/base/index.js';
import type { Configuration, Message } from '../raft/index.js';

/**
 * With fewer `read_round` messages per tick than this, rounds go to all voters. Using only the nearest node would save
 * little, and using all voters gives lower tail latency.
 */
export const BUSY_ROUND_MESSAGES = 32;

interface Race {
  readonly group: GroupId;
  readonly round: number;
  /** 0 until a node has responded. */
  winner: NodeId;
}

export class NearestPeer {
  private sentInTick = 0;
  private wasBusy = false;
  /** This tick's races, by `keyOf`. */
  private readonly races = new Map<string, Race>();
  private readonly keys = new WeakMap<Configuration, string>();

  constructor(private readonly configurationOf: (group: GroupId) => Configuration | undefined) {}

  /** Returns the group's nearest node, or 0 while its rounds go to all voters. */
  nodeOf(group: GroupId): NodeId {
    return this.raceOf(group)?.winner ?? 0;
  }

  tick(): void {
    if (this.wasBusy) this.races.clear();
    this.wasBusy = this.sentInTick >= BUSY_ROUND_MESSAGES;
    this.sentInTick = 0;
  }

  onSent(group: GroupId, message: Message): void {
    if (message.type !== 'read_round') return;
    this.sentInTick++;
    if (this.wasBusy && this.raceOf(group) === undefined)
      this.races.set(this.keyOf(group), { group, round: message.round, winner: 0 });
  }

  onReceived(from: NodeId, group: GroupId, message: Message): void {
    if (message.type !== 'read_round_response') return;
    const race = this.raceOf(group);
    if (race?.winner === 0 && race.group === group && message.round >= race.round) race.winner = from;
  }

  private raceOf(group: GroupId): Race | undefined {
    return this.wasBusy ? this.races.get(this.keyOf(group)) : undefined;
  }

  /** Lists the group's nodes. */
  private keyOf(group: GroupId): string {
    const configuration = this.configurationOf(group);
    if (configuration === undefined) return '';
    let key = this.keys.get(configuration);
    if (key === undefined) {
      const nodes = configuration.homes.map(({ node }) => node);
      this.keys.set(configuration, (key = nodes.sort((a, b) => a - b).join()));
    }
    return key;
  }
}
