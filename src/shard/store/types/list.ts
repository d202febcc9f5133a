/** Lists. Each element is stored as one record, in both the packed form and the large form (collection.ts). */
import type { Element } from '../../../foundation/base/index.js';
import type { RecordView } from '../table/pages.js';
import { stepsForBytes, type Pausable } from '../../compute/index.js';
import { Collection, type ValueType } from './collection.js';
import { PAGE_STEPS } from './records.js';

/** Copying an element to a new tree costs about this many steps of the request's work budget. */
const COPY_STEPS = 16;

export const LIST: ValueType<List> = {
  code: 1,
  name: 'list',
  trees: [false],
  canPack: true,
  create: () => new List(LIST),
};

export class List extends Collection {
  override get encoding(): string {
    return this.isPacked ? 'listpack' : 'quicklist';
  }

  override *elementsFrom(index: number): Generator<Element, void> {
    for (let i = index; i < this.size; i++) {
      const { bytes, start, end } = this.at(i);
      yield [bytes.subarray(start, end)];
    }
  }

  override addElement(element: Element): boolean {
    const [value] = element;
    if (value === undefined || element.length > 1) return false;
    this.insert(this.size, value, 0, value.length);
    return true;
  }

  /** The element at an index below `size`. It is valid until the collection changes or the command pauses. */
  at(index: number): RecordView {
    return this.records.read(index);
  }

  /** Whether the element at `index` equals `bytes[start, end)`. */
  isAt(index: number, bytes: Uint8Array, start: number, end: number): boolean {
    const record = this.records.read(index);
    return record.end - record.start === end - start && record.startsWith(bytes, start, end);
  }

  /** `index` is from 0 to `size`. The bytes must not be an element of this list. */
  insert(index: number, bytes: Uint8Array, start: number, end: number): void {
    this.makeRoom(end - start);
    this.records.insert(index, bytes, start, end);
  }

  /** Removes the elements in `[from, to)`. */
  remove(from: number, to: number): void {
    this.records.remove(from, to);
  }

  /**
   * Removes the `count` elements in `[from, to)` that equal `value`. The list must not be packed.
   * @throws BudgetExceededError before it changes anything.
   */
  *removeEqual(value: Uint8Array, from: number, to: number, count: number): Pausable<void> {
    if (count === to - from) return this.remove(from, to);
    const isEqual = (index: number): boolean => this.isAt(index, value, 0, value.length);
    const oneByOneSteps = PAGE_STEPS * count;
    const copySteps = COPY_STEPS * this.size + stepsForBytes(this.charge);
    this.work.ensure(Math.min(oneByOneSteps, copySteps));
    if (copySteps < oneByOneSteps)
      return yield* this.retain(this.records, (index) => index < from || index >= to || !isEqual(index));
    for (let index = to - 1; index >= from; index--) {
      if (isEqual(index)) this.remove(index, index + 1);
      if (this.shouldPause()) yield;
    }
  }
}
