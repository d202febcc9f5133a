/**
 * Where a watch is: a position in each shard. Every event has one, so making the next one must be cheap. A `WatchPosition`
 * is therefore a change on top of an earlier one, and becomes text only when the program asks for it.
 */
import type { GroupId } from '../../base/index.js';
import { positionsFromText, positionsToText, type PositionMessage } from '../../codec/cache/index.js';
import { invalidArgument } from '../invalid-argument.js';

type Positions = ReadonlyMap<GroupId, PositionMessage>;

/** After so many changes, and one more for each shard, they are folded into a new map. */
const CHANGES_MIN = 64;

interface Change {
  readonly shard: GroupId;
  readonly position: PositionMessage;
  readonly before: Change | null;
  readonly count: number;
}

export class WatchPosition {
  constructor(
    private readonly base: Positions = new Map(),
    private readonly last: Change | null = null,
  ) {}

  with(shard: GroupId, position: PositionMessage): WatchPosition {
    const count = (this.last?.count ?? 0) + 1;
    if (count > CHANGES_MIN + this.base.size) return new WatchPosition(this.toMap().set(shard, position));
    return new WatchPosition(this.base, { shard, position, before: this.last, count });
  }

  toMap(): Map<GroupId, PositionMessage> {
    const changes: [GroupId, PositionMessage][] = [];
    for (let change = this.last; change !== null; change = change.before)
      changes.push([change.shard, change.position]);
    return new Map([...this.base, ...changes.reverse()]);
  }

  toText(clusterId: string): string {
    return positionsToText(clusterId, this.toMap());
  }
}

/** Throws INVALID_ARGUMENT. */
export function parsePosition(text: unknown): { clusterId: string; position: WatchPosition } {
  const read = typeof text === 'string' ? positionsFromText(text) : null;
  if (read === null)
    throw invalidArgument('from', text, "the position of an event or a watch, 'now' or 'oldest'");
  return { clusterId: read.clusterId, position: new WatchPosition(read.positions) };
}
