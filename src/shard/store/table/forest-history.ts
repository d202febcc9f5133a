/**
 * Keeps earlier versions of a large collection for the undo journal (docs/design/data.md#collections).
 *
 * A clone would make the next edit copy a page on each level of a tree. A history instead records how to reverse each
 * edit. When that gets more expensive than the copies, or a tree is released, the history takes a clone and stops
 * recording. In both cases, a version is `forest` with the later edits reversed. Edits are recorded by rank, so they
 * apply to any layout of pages.
 */
import { ByteWriter, EMPTY_BYTES } from '../../../foundation/base/index.js';
import { emptyRecordView } from './pages.js';
import { Forest, TreeReader, type Tree, type TreeObserver } from './tree.js';

/** These limits bound a history's memory, and the work of `restore`. They don't affect results. */
const EDITS_MAX = 64;
const REMOVED_BYTES_MAX = 2048;
/** A later clone would keep the inserted records, even if the request removes them again. */
const INSERTED_BYTES_MAX = 4096;
const REMOVED_RANGE_MAX = 8;
const SPARE_HISTORIES_MAX = 32;

const WORDS_PER_EDIT = 3;
const INSERTED = -1;
const NO_FOREST = new Forest([]);

const spare: ForestHistory[] = [];
const reader = new TreeReader();
const record = emptyRecordView();

export class ForestHistory implements TreeObserver {
  /** The number of recorded edits, which identifies the forest's current version. */
  editCount = 0;
  private forest = NO_FOREST;
  private isRecording = false;
  private users = 0;
  private insertedBytes = 0;
  /** For each edit, the index of its tree, its rank, and `INSERTED` or the length of the removed record. */
  private readonly edits: number[] = [];
  private removed: ByteWriter | null = null;

  /** Returns a history that can restore the forest's current version. Each call needs its own `release`. */
  static of(forest: Forest): ForestHistory {
    let history = (forest.trees[0] as Tree).observer as ForestHistory | null;
    if (history === null) {
      history = spare.pop() ?? new ForestHistory();
      history.forest = forest;
      history.setRecording(true);
    }
    history.users++;
    return history;
  }

  release(): void {
    if (--this.users > 0) return;
    if (this.isRecording) this.setRecording(false);
    else this.forest.release();
    this.forest = NO_FOREST;
    this.editCount = this.insertedBytes = 0;
    this.removed?.reset();
    if (spare.length < SPARE_HISTORIES_MAX) spare.push(this);
  }

  /** Returns the version with this `editCount` as a new forest, which the caller must release. */
  restore(editCount: number): Forest {
    const { edits, removed } = this;
    const forest = this.forest.clone();
    let end = removed?.length ?? 0;
    for (let edit = this.editCount - 1; edit >= editCount; edit--) {
      const at = WORDS_PER_EDIT * edit;
      const tree = forest.trees[edits[at] as number] as Tree;
      const rank = edits[at + 1] as number;
      const length = edits[at + 2] as number;
      if (length === INSERTED) tree.remove(rank, rank + 1);
      else {
        tree.insert(rank, (removed as ByteWriter).buffer, end - length, end);
        end -= length;
      }
    }
    return forest;
  }

  beforeEdit(tree: Tree, rank: number, removedCount: number, insertedBytes: number): void {
    const { editCount } = this;
    const inserts = insertedBytes >= 0;
    if (inserts && (this.insertedBytes += insertedBytes) > INSERTED_BYTES_MAX) return this.takeClone();
    if (removedCount > REMOVED_RANGE_MAX || editCount + removedCount >= EDITS_MAX) return this.takeClone();
    if (removedCount > 0 && !this.addRemovals(tree, rank, removedCount)) return this.takeClone();
    if (inserts) this.add(tree, rank, INSERTED);
  }

  beforeRelease(): void {
    this.takeClone();
  }

  /** Returns false, and records nothing, if the records are too long. */
  private addRemovals(tree: Tree, rank: number, count: number): boolean {
    const removed = (this.removed ??= new ByteWriter(64));
    const { editCount } = this;
    const { length } = removed;
    reader.reset(tree);
    for (let i = 0; i < count; i++) {
      reader.read(rank + i, record);
      const { bytes, start, end } = record;
      record.bytes = EMPTY_BYTES;
      if (removed.length + end - start > REMOVED_BYTES_MAX) {
        this.editCount = editCount;
        removed.length = length;
        return false;
      }
      removed.bytes(bytes, start, end);
      this.add(tree, rank, end - start);
    }
    return true;
  }

  private add(tree: Tree, rank: number, length: number): void {
    const { edits } = this;
    const at = WORDS_PER_EDIT * this.editCount++;
    edits[at] = this.forest.trees.indexOf(tree);
    edits[at + 1] = rank;
    edits[at + 2] = length;
  }

  private takeClone(): void {
    this.setRecording(false);
    this.forest = this.forest.clone();
  }

  private setRecording(isRecording: boolean): void {
    this.isRecording = isRecording;
    for (let i = 0; i < this.forest.trees.length; i++)
      (this.forest.trees[i] as Tree).observer = isRecording ? this : null;
  }
}
