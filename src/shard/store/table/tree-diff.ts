/**
 * Finds the edits that turn one version of a tree into a later one. The versions share the pages that haven't changed,
 * so the work depends on the number of changed pages, and not on the size of the tree.
 */
import { NO_BLOCK } from './blocks.js';
import { Column, emptyRecordView, Page, type RecordView } from './pages.js';
import { compareRecord, TreeReader, type Tree } from './tree.js';

/**
 * Receives the edits in ascending order. A rank is a record's position in the tree, after all earlier edits have been
 * applied.
 */
export interface TreeEdits {
  remove(rank: number, count: number): void;
  insert(rank: number, record: RecordView): void;
  /** Reports that this many records were processed, and returns whether to pause now. */
  shouldPause(records: number): boolean;
}

/** A run of records that is in both trees, with the rank at which it starts in each tree. */
interface SharedRun {
  readonly beforeRank: number;
  readonly afterRank: number;
  readonly count: number;
}

/** The pages at one height of a tree that may differ from the other tree, keyed by page number. */
type Level = Map<number, { readonly rank: number; readonly count: number }>;

const page = new Page();

/** Neither tree may change or be released until the generator has finished or is dropped. */
export function* diffTrees(before: Tree, after: Tree, edits: TreeEdits): Generator<undefined, void> {
  const runs = before.count === 0 || after.count === 0 ? [] : yield* findSharedRuns(before, after, edits);
  runs.sort((a, b) => a.afterRank - b.afterRank);
  runs.push({ beforeRank: before.count, afterRank: after.count, count: 0 });
  const gap = new Gap(before, after, edits);
  for (const { beforeRank, afterRank, count } of runs) {
    if (beforeRank < gap.beforeRank) continue;
    if (beforeRank > gap.beforeRank || afterRank > gap.afterRank)
      yield* after.isSorted ? gap.merge(beforeRank, afterRank) : gap.align(beforeRank, afterRank);
    gap.beforeRank = beforeRank + count;
    gap.afterRank = afterRank + count;
  }
}

function* findSharedRuns(before: Tree, after: Tree, edits: TreeEdits): Generator<undefined, SharedRun[]> {
  const runs: SharedRun[] = [];
  const [beforeHeight, afterHeight] = [heightOf(before), heightOf(after)];
  let beforeLevel: Level = new Map();
  let afterLevel: Level = new Map();
  for (let height = Math.max(beforeHeight, afterHeight); height > 0; height--) {
    if (height === beforeHeight) beforeLevel.set(before.root, { rank: 0, count: before.count });
    if (height === afterHeight) afterLevel.set(after.root, { rank: 0, count: after.count });
    for (const [number, { rank, count }] of afterLevel) {
      if (edits.shouldPause(1)) yield;
      const shared = beforeLevel.get(number);
      if (shared === undefined) continue;
      runs.push({ beforeRank: shared.rank, afterRank: rank, count });
      beforeLevel.delete(number);
      afterLevel.delete(number);
    }
    if (height === 1) break;
    beforeLevel = yield* childrenOf(beforeLevel, edits);
    afterLevel = yield* childrenOf(afterLevel, edits);
  }
  page.close();
  return runs;
}

/** The number of levels in the tree, which is 1 for a single leaf. */
function heightOf({ root }: Tree): number {
  let height = 0;
  for (let number = root; number !== NO_BLOCK; height++)
    number = page.open(number).isLeaf ? NO_BLOCK : page.get(Column.child, 0);
  return height;
}

function* childrenOf(branches: Level, edits: TreeEdits): Generator<undefined, Level> {
  const children: Level = new Map();
  for (const [number, branch] of branches) {
    const childCount = page.open(number).count;
    for (let i = 0, { rank } = branch; i < childCount; rank += page.get(Column.count, i++))
      children.set(page.get(Column.child, i), { rank, count: page.get(Column.count, i) });
    if (edits.shouldPause(childCount)) yield;
  }
  return children;
}

/** Compares the records between two shared runs. */
class Gap {
  beforeRank = 0;
  afterRank = 0;
  private readonly before: TreeReader;
  private readonly after: TreeReader;
  private readonly beforeRecord = emptyRecordView();
  private readonly afterRecord = emptyRecordView();

  constructor(
    before: Tree,
    after: Tree,
    private readonly edits: TreeEdits,
  ) {
    this.before = new TreeReader().reset(before);
    this.after = new TreeReader().reset(after);
  }

  /** Compares the records of sorted trees, as in a merge. */
  *merge(beforeEnd: number, afterEnd: number): Generator<undefined, void> {
    while (this.beforeRank < beforeEnd && this.afterRank < afterEnd) {
      const order = this.compare(this.beforeRank, this.afterRank);
      if (order < 0) this.edits.remove(this.afterRank, 1);
      if (order > 0) this.edits.insert(this.afterRank, this.afterRecord);
      if (order <= 0) this.beforeRank++;
      if (order >= 0) this.afterRank++;
      if (this.edits.shouldPause(1)) yield;
    }
    yield* this.replace(beforeEnd, afterEnd);
  }

  /**
   * Compares the records of lists. Matching records at the start and end of the gap are kept, as after a push or a pop.
   * If the remaining parts have the same length, only the records that differ are replaced. Otherwise, all of them are.
   */
  *align(beforeEnd: number, afterEnd: number): Generator<undefined, void> {
    const hasBoth = (): boolean => this.beforeRank < beforeEnd && this.afterRank < afterEnd;
    for (; hasBoth() && this.compare(beforeEnd - 1, afterEnd - 1) === 0; beforeEnd--, afterEnd--)
      if (this.edits.shouldPause(1)) yield;
    for (; hasBoth(); this.beforeRank++, this.afterRank++) {
      if (this.compare(this.beforeRank, this.afterRank) !== 0) {
        if (beforeEnd - this.beforeRank !== afterEnd - this.afterRank) break;
        this.edits.remove(this.afterRank, 1);
        this.edits.insert(this.afterRank, this.afterRecord);
      }
      if (this.edits.shouldPause(1)) yield;
    }
    yield* this.replace(beforeEnd, afterEnd);
  }

  private *replace(beforeEnd: number, afterEnd: number): Generator<undefined, void> {
    if (beforeEnd > this.beforeRank) this.edits.remove(this.afterRank, beforeEnd - this.beforeRank);
    for (; this.afterRank < afterEnd; this.afterRank++) {
      this.after.read(this.afterRank, this.afterRecord);
      this.edits.insert(this.afterRank, this.afterRecord);
      if (this.edits.shouldPause(1)) yield;
    }
  }

  private compare(beforeRank: number, afterRank: number): number {
    const { beforeRecord, afterRecord } = this;
    this.before.read(beforeRank, beforeRecord);
    this.after.read(afterRank, afterRecord);
    return compareRecord(beforeRecord, afterRecord.bytes, afterRecord.start, afterRecord.end);
  }
}
