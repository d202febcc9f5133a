/**
 * Measures the memory that a script can still reach, and returns the rest to its budget
 * (docs/design/data.md#the-work-budget). V8 frees the garbage, but at times that differ between replicas, so the budget
 * can't rely on V8's figures. This measurement depends only on the script's own state.
 *
 * V8 may store a string as a view of a longer one, or as a tree of its parts, and doesn't say so. A short string can
 * therefore keep much memory alive. So before any memory is returned, each string is replaced with a plain copy.
 * A string and its copy both exist until every reference has been replaced, and that extra memory isn't charged.
 */
import type { Pausable, WorkBudget } from '../../compute/index.js';
import { copyOfString, SHARING_BYTES_MIN, STRING_OVERHEAD_BYTES } from '../strings.js';
import { LuaTable } from '../table.js';
import { NativeFunction, SHARED_ID, type LuaObject, type LuaValue } from '../values.js';
import { Closure, Thread, type Machine, type Upvalue } from './machine.js';

const OBJECT_STEPS = 6;
const COPY_STEPS = 8;
/** The strings are copied only if at most this share of the memory is still in use. */
const LIVE_SHARE_MAX = 7 / 8;
/**
 * Strings have no identity, so each reference would count as a copy. But a string of at least this length is counted
 * once if it equals the last string of that length.
 */
const COMPARED_BYTES_MIN = 64;
const RECENT_STRINGS = 256;
/** A measurement is abandoned after comparing this many times the script's memory. */
const COMPARED_FACTOR_MAX = 4;

/** Call it only between two instructions, and only if `machine.opaqueTasks` is 0. */
export function* collectGarbage(machine: Machine): Pausable<void> {
  const { budget } = machine;
  const liveBytesMax = LIVE_SHARE_MAX * budget.heapBytes;
  const measured = new Traversal(machine, false);
  const isWorthwhile = yield* measured.run(liveBytesMax);
  if (isWorthwhile) yield* new Traversal(machine, true).run(liveBytesMax);
  budget.setHeapBytes(isWorthwhile ? measured.bytes : budget.heapBytes);
}

/** One visit of all reachable values. */
class Traversal {
  /** An upper estimate of the memory of the values that were visited, once their strings have been copied. */
  bytes = 0;
  private comparedBytes = 0;
  private readonly budget: WorkBudget;
  private readonly mark: number;
  /** The lists whose values haven't been visited yet. */
  private readonly pending: LuaValue[][];
  /** The upvalues whose strings haven't been visited yet. A closure can have too many to visit without a pause. */
  private readonly pendingUpvalues: Upvalue[] = [];
  private readonly recent = new Array<string>(RECENT_STRINGS).fill('');

  constructor(
    machine: Machine,
    private readonly copiesStrings: boolean,
  ) {
    this.budget = machine.budget;
    this.mark = ++machine.lastMark;
    this.pending = [machine.inputs, [machine.thread]];
    this.addValue(machine.callback);
  }

  /** Returns false, without finishing, if the values need more than `bytesMax`. */
  *run(bytesMax: number): Pausable<boolean> {
    const { budget, pending, pendingUpvalues } = this;
    for (let values = pending.pop(); values !== undefined; values = pending.pop()) {
      for (let i = 0; i < values.length; i++) {
        this.visitAt(values, i);
        while (pendingUpvalues.length > 0) {
          const upvalue = pendingUpvalues.pop() as Upvalue;
          upvalue.value = this.visitString(upvalue.value as string);
          if (budget.shouldPause) yield;
        }
        if (this.bytes > bytesMax || this.comparedBytes > COMPARED_FACTOR_MAX * bytesMax) return false;
        if (budget.shouldPause) yield;
      }
    }
    // The next traversal replaces these strings.
    this.recent.fill('');
    return true;
  }

  /** Separate from `run`, whose variables would keep a replaced string alive during a pause. */
  private visitAt(values: LuaValue[], i: number): void {
    const value = values[i];
    this.budget.charge(1);
    if (typeof value === 'string') values[i] = this.visitString(value);
    else if (typeof value === 'object' && value.mark !== this.mark && value.id !== SHARED_ID)
      this.visitObject(value);
  }

  /** Returns the string to keep in its place. */
  private visitString(text: string): string {
    const { budget, recent } = this;
    const { length } = text;
    const last = recent[length % RECENT_STRINGS] as string;
    if (length >= COMPARED_BYTES_MIN && last.length === length) {
      budget.chargeBytes(length);
      this.comparedBytes += length;
      if (last === text) return this.copiesStrings ? last : text;
    }
    // V8 keeps all strings of length 0 and 1 in a shared table.
    if (length > 1) this.bytes += STRING_OVERHEAD_BYTES + length;
    let kept = text;
    if (this.copiesStrings && length >= SHARING_BYTES_MIN) {
      budget.charge(COPY_STEPS);
      budget.chargeBytes(length);
      kept = copyOfString(text);
    }
    if (length >= COMPARED_BYTES_MIN) recent[length % RECENT_STRINGS] = kept;
    return kept;
  }

  private visitObject(object: LuaObject): void {
    object.mark = this.mark;
    this.bytes += object.memoryBytes;
    this.budget.charge(OBJECT_STEPS);
    if (object instanceof LuaTable) {
      this.addList(object.array);
      this.addList(object.entries);
      this.addValue(object.metatable ?? undefined);
    } else if (object instanceof Closure) this.visitClosure(object);
    else if (object instanceof Thread) this.visitThread(object);
    else if (object instanceof NativeFunction) this.addList(object.captured);
  }

  private visitClosure({ upvalues }: Closure): void {
    this.budget.charge(2 * upvalues.length);
    for (const upvalue of upvalues) {
      if (upvalue.mark === this.mark) continue;
      upvalue.mark = this.mark;
      this.bytes += upvalue.memoryBytes;
      // An open upvalue keeps its thread's whole stack alive.
      if (upvalue.thread !== null) this.addValue(upvalue.thread);
      else if (typeof upvalue.value === 'string') this.pendingUpvalues.push(upvalue);
      else this.addValue(upvalue.value);
    }
  }

  private visitThread(thread: Thread): void {
    this.addList(thread.stack);
    this.addValue(thread.resumer ?? undefined);
    for (let { frame } = thread; frame !== null; frame = frame.caller) {
      this.budget.charge(OBJECT_STEPS);
      this.addValue(frame.closure ?? frame.native ?? undefined);
      this.addValue(frame.waitsFor?.callee);
      this.addList(frame.waitsFor?.kept ?? []);
      // These are alive even if no closure refers to them any more.
      for (let upvalue = frame.openUpvalues; upvalue !== null; upvalue = upvalue.next) {
        this.budget.charge(1);
        this.bytes += upvalue.memoryBytes;
      }
    }
  }

  private addList(values: LuaValue[]): void {
    if (values.length > 0) this.pending.push(values);
  }

  private addValue(value: LuaValue): void {
    if (typeof value === 'object' && value.mark !== this.mark) this.pending.push([value]);
  }
}
