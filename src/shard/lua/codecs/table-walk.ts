/** One level of the explicit stack that the encoders use to traverse nested tables. Metatables are ignored. */
import type { WorkBudget } from '../../compute/index.js';
import type { LuaTable } from '../table.js';
import type { LuaValue } from '../values.js';

const WALK_STEPS = 4;
const KEYS_PER_MEASURE = 256;
const INDEX_MAX = 0x7fffffff;

/**
 * What a walk visits: the values at indexes 1, 2 and so on (`list`), each key followed by its value (`pairs`), or only
 * the keys (`keys`).
 */
export type WalkOrder = 'list' | 'pairs' | 'keys';

export class TableWalk {
  readonly depth: number;
  /** Null until `begin`. */
  order: WalkOrder | null = null;
  /** How many values `next` has returned. */
  visited = 0;
  /** Set by `measure`. */
  keyCount = 0;
  /** Set by `measure`: the highest key if all keys are positive 32-bit integers, and -1 otherwise. */
  highestIndex = 0;
  private total = 0;
  private position = -1;

  constructor(
    private readonly table: LuaTable,
    readonly parent: TableWalk | null,
    private readonly budget: WorkBudget,
  ) {
    budget.charge(WALK_STEPS);
    this.depth = parent === null ? 1 : parent.depth + 1;
  }

  /** Scans the next batch of keys. Returns true once all keys have been scanned. */
  measure(): boolean {
    const { table, budget } = this;
    for (let i = 0; i < KEYS_PER_MEASURE; i++) {
      budget.charge(1);
      this.position = table.nextPosition(this.position + 1, budget);
      if (this.position < 0) return true;
      this.keyCount++;
      if (this.highestIndex < 0) continue;
      const key = table.keyAt(this.position);
      const isIndex = typeof key === 'number' && key >= 1 && key <= INDEX_MAX && Number.isInteger(key);
      this.highestIndex = isIndex ? Math.max(this.highestIndex, key) : -1;
    }
    return false;
  }

  /** @param count The list's length if `order` is `list`, and `keyCount` otherwise. */
  begin(order: WalkOrder, count: number): void {
    this.order = order;
    this.total = order === 'pairs' ? 2 * count : count;
  }

  get isDone(): boolean {
    return this.visited === this.total;
  }

  next(): LuaValue {
    const { table, order, budget } = this;
    const visited = ++this.visited;
    if (order === 'list') return table.get(visited, budget);
    if (order === 'pairs' && visited % 2 === 0) return table.valueAt(this.position);
    this.position = table.nextPosition(this.position + 1, budget);
    return table.keyAt(this.position);
  }
}
