/**
 * One run of a script: its threads, function calls and returns.
 *
 * No method here runs Lua code. A call only pushes a frame, which the loop in interpreter.ts picks up, so V8's stack
 * stays flat whatever the script does.
 */
import type { WorkBudget } from '../../compute/index.js';
import {
  ALL,
  INSTRUCTION_WORDS,
  LINE_SHIFT,
  Op,
  OP_MASK,
  operandName,
  type Chunk,
  type Prototype,
  type VariableName,
} from '../compiler/bytecode.js';
import { numberToString } from '../numbers.js';
import { allocateString } from '../strings.js';
import { newTable, type LuaTable } from '../table.js';
import {
  Call,
  DEPTH_MAX,
  DepthCost,
  LuaError,
  LuaFunction,
  LuaObject,
  NativeFunction,
  SHARED_ID,
  type LuaValue,
  type Results,
  type Runtime,
  type Task,
} from '../values.js';
import { getIndex, less, metamethod, operandError, UNNAMED, type OperatorRuntime } from './operators.js';

// The state of running Lua code: closures, call frames and coroutines. All of it is on the heap.

/** A local that a closure has captured. It stays in its register until its scope ends. */
export class Upvalue {
  value: LuaValue = undefined;
  /** See `LuaObject.mark`. */
  mark = 0;
  /** The stack of `thread`. Both are null once the upvalue is closed. */
  stack: LuaValue[] | null;

  /** @param next The frame's next open upvalue. */
  constructor(
    public thread: Thread | null,
    readonly slot: number,
    public next: Upvalue | null,
  ) {
    this.stack = thread?.stack ?? null;
  }

  get memoryBytes(): number {
    return UPVALUE_BYTES;
  }
}

export class Closure extends LuaFunction {
  constructor(
    id: number,
    readonly chunk: Chunk,
    readonly prototype: Prototype,
    readonly upvalues: readonly Upvalue[],
  ) {
    super(id);
  }

  get memoryBytes(): number {
    return CLOSURE_BYTES + POINTER_BYTES * this.upvalues.length;
  }
}

/** Faster than `instanceof`, which follows the whole prototype chain of a library function. */
function isClosure(value: LuaValue): value is Closure {
  return typeof value === 'object' && value.constructor === Closure;
}

/** A call in progress. "Slots" are positions in the thread's stack. */
export class Frame {
  /** Exactly one of `closure` and `native` is set. */
  closure: Closure | null = null;
  native: NativeFunction | null = null;
  /** The generator that `native` returned to finish its work, if any (see `Task`). */
  task: Task | null = null;
  /** The call whose results `task` waits for. */
  waitsFor: Call | null = null;
  /** The position of the next instruction. */
  pc = 0;
  /** The extra arguments are in the slots just below `base`. */
  varargCount = 0;
  /** The number of calling frames that tail calls have replaced with this frame. */
  tailCalls = 0;
  /** The list of upvalues that refer to this frame's registers. */
  openUpvalues: Upvalue | null = null;

  /**
   * @param base The slot of register 0. A native frame uses the slots from here on for the calls that its task makes,
   *   and for their results.
   * @param resultSlot Where the call's `resultCount` results go.
   * @param callerDepth The thread's depth before the call.
   * @param canYield False in a metamethod, an iterator, or a function that library code has called. It is also false in
   *   every function that they call.
   */
  constructor(
    readonly caller: Frame | null,
    public base: number,
    readonly resultSlot: number,
    readonly resultCount: number,
    readonly callerDepth: number,
    readonly canYield: boolean,
  ) {}

  /** Returns one word of the instruction that this Lua function is running. */
  instructionWord(index: number): number {
    return this.closure?.chunk.code[this.pc - INSTRUCTION_WORDS + index] ?? 0;
  }

  get line(): number {
    return this.instructionWord(0) >> LINE_SHIFT;
  }
}

/** A coroutine, or the script's main thread. */
export class Thread extends LuaObject {
  status: 'suspended' | 'running' | 'normal' | 'dead' = 'suspended';
  /** Null before it starts and after it ends. */
  frame: Frame | null = null;
  /** The slot just past a list of values whose length is known only at run time, such as a call's results. */
  top = 0;
  /**
   * `depth` is this thread's share of the recursion depth (see `DEPTH_MAX`). `outerDepth` is the share of the threads
   * that are waiting for this one.
   */
  depth = 0;
  outerDepth = 0;
  /** A new frame is charged to the work budget only if it takes `frameCount` to a new maximum. */
  frameCount = 0;
  chargedFrameCount = 0;
  resumer: Thread | null = null;

  /** @param stack The registers of all frames. It never shrinks. */
  constructor(
    id: number,
    body: Closure,
    readonly stack: LuaValue[],
  ) {
    super(id);
    this.stack[0] = body;
  }

  get type(): 'thread' {
    return 'thread';
  }

  get memoryBytes(): number {
    return THREAD_BYTES + SLOT_BYTES * this.stack.length + FRAME_BYTES * this.chargedFrameCount;
  }
}

/**
 * A task yields this object to run the suspended coroutine `callee`. The task gets back the values that the coroutine
 * yields or returns.
 */
export class Resume extends Call {}

/**
 * A task yields this object to suspend the running coroutine. The task gets back the values that the coroutine is later
 * resumed with.
 */
export class Suspend extends Call {}

/**
 * The maximum number of arguments or results in one call. It bounds the work of library functions that loop over their
 * arguments.
 */
export const VALUES_MAX = 32_000;
export const STACK_SLOTS_MAX = 1_000_000;

/** Upper estimates of the memory that V8 uses. A slot includes spare capacity and a boxed number. */
const SLOT_BYTES = 32;
const FRAME_BYTES = 136;
const CLOSURE_BYTES = 136;
const UPVALUE_BYTES = 88;
const POINTER_BYTES = 8;
/** The memory of a thread, including the task of a pending `coroutine.yield`. */
const THREAD_BYTES = 768;

const CALL_STEPS = 3;
const NATIVE_CALL_STEPS = 4;
const NESTED_CALL_STEPS = 4;
// The steps charged for creating an object. They mostly pay for the garbage collector's work on objects that survive.
const FRAME_STEPS = 10;
const CLOSURE_STEPS = 12;
const THREAD_STEPS = 100;

/** Looks up a global variable. @throws LuaError if it doesn't exist. */
export type GlobalLookup = (runtime: Runtime, name: string) => LuaValue;

/** The slot of the main function's register 0. It follows the function itself. */
export const MAIN_BASE = 1;
const NO_UPVALUES: readonly Upvalue[] = [];
/** The main thread starts with a copy of this stack, which most scripts never outgrow. */
const MAIN_STACK: LuaValue[] = [];
while (MAIN_STACK.length < 112) MAIN_STACK.push(undefined);

export class Machine implements OperatorRuntime {
  /** The running thread. */
  thread: Thread;
  /** The main thread's stack, which has the main function's registers from `MAIN_BASE` on. */
  readonly mainStack = MAIN_STACK.slice();
  private readonly main: Closure;
  /** The values of `INPUT_NAMES`. Empty in a function library. */
  inputs: LuaValue[] = [];
  /** In a function library: the registered function to call after the main function. */
  callback: LuaValue = undefined;
  /**
   * The number of waiting tasks that don't say which values they refer to (`Call.kept`). Garbage isn't collected while
   * there is one. That is the case in a callback of `table.sort`, `table.foreach`, `table.foreachi`, `string.gsub` or
   * `load`, in an error handler of `xpcall`, and in a metamethod for a comparison or for `tostring`.
   */
  opaqueTasks = 0;
  /** The number of the last traversal (collector.ts). */
  lastMark = 0;
  private lastId = SHARED_ID;
  private readonly stateKinds: unknown[] = [];
  private readonly states: unknown[] = [];

  constructor(
    main: Chunk,
    readonly getGlobal: GlobalLookup,
    readonly budget: WorkBudget,
    readonly host: Runtime['host'],
  ) {
    budget.spendHeap(SLOT_BYTES * MAIN_STACK.length);
    this.main = this.load(main);
    this.thread = this.newThread(this.main, this.mainStack);
    this.thread.status = 'running';
  }

  // The interface for library functions.

  newId(): number {
    return ++this.lastId;
  }

  state<T>(kind: new (runtime: Runtime) => T): T {
    const { stateKinds } = this;
    for (let i = 0; i < stateKinds.length; i++) if (stateKinds[i] === kind) return this.states[i] as T;
    const state = new kind(this);
    stateKinds.push(kind);
    this.states.push(state);
    return state;
  }

  /** The depth counter. */
  get depth(): number {
    return this.thread.outerDepth + this.thread.depth;
  }

  enter(cost: number): void {
    // Redis has about the same limits for calls, but allows deeper data and backtracking.
    if (this.depth + cost > DEPTH_MAX)
      throw cost === DepthCost.data ? this.limitError('stack overflow') : this.error('stack overflow');
    this.thread.depth += cost;
  }

  leave(cost: number): void {
    this.thread.depth -= cost;
  }

  *index(value: LuaValue, key: LuaValue): Task<LuaValue> {
    const result = getIndex(this, value, key, UNNAMED);
    return result instanceof Call ? (yield result)[0] : result;
  }

  *lessThan(a: LuaValue, b: LuaValue): Task<boolean> {
    const result = less(this, a, b, false);
    return result instanceof Call ? (yield result)[0] === true : result;
  }

  // Errors.

  error(message: string): LuaError {
    return this.raise(this.thread.frame?.native ? 1 : 0, message);
  }

  limitError(message: string): LuaError {
    this.host.onLimit(message);
    return this.error(message);
  }

  /**
   * Creates an error from `value`. A string or number is prefixed with the source position of the function that is
   * `level` calls above the running one, if that function is Lua code.
   */
  raise(level: number, value: LuaValue): LuaError {
    const message = typeof value === 'number' ? numberToString(value, this.budget) : value;
    if (typeof message !== 'string') return new LuaError(value);
    let { frame } = this.thread;
    for (; frame !== null && level > 0; frame = frame.caller) {
      this.budget.charge(1);
      level -= 1 + frame.tailCalls;
    }
    const position = level === 0 && frame?.closure ? `${frame.closure.chunk.name}:${frame.line}: ` : '';
    allocateString(this.budget, position.length + message.length);
    return new LuaError(position + message);
  }

  argumentError(index: number, problem: string): LuaError {
    const caller = this.thread.frame?.caller;
    const op = (caller?.instructionWord(0) ?? 0) & OP_MASK;
    const isDirectCall = op === Op.call || op === Op.tailCall;
    const callee =
      isDirectCall && caller?.closure
        ? operandName(caller.closure.chunk, caller.instructionWord(2))
        : undefined;
    const name = callee?.name ?? (op === Op.iteratorCall ? '(for generator)' : '?');
    const position = callee?.origin === 'method' ? index : index + 1;
    if (position === 0) return this.error(`calling '${name}' on bad self (${problem})`);
    return this.error(`bad argument #${position} to '${name}' (${problem})`);
  }

  variableName(operand: number): VariableName | undefined {
    const closure = this.thread.frame?.closure;
    return closure ? operandName(closure.chunk, operand) : undefined;
  }

  // Closures.

  /** The main function of a chunk. */
  load(chunk: Chunk): Closure {
    this.budget.allocate(CLOSURE_BYTES);
    return new Closure(this.newId(), chunk, chunk.prototypes.at(-1) as Prototype, NO_UPVALUES);
  }

  newClosure(frame: Frame, prototypeIndex: number): Closure {
    const { chunk, upvalues: outer } = frame.closure as Closure;
    const prototype = chunk.prototypes[prototypeIndex] as Prototype;
    const { captures } = prototype;
    this.budget.allocate(CLOSURE_BYTES + POINTER_BYTES * captures.length);
    this.budget.charge(CLOSURE_STEPS);
    if (captures.length === 0) return new Closure(this.newId(), chunk, prototype, NO_UPVALUES);
    const upvalues = new Array<Upvalue>(captures.length);
    for (let i = 0; i < captures.length; i++) {
      const source = captures[i] as number;
      upvalues[i] = source < 0 ? (outer[~source] as Upvalue) : this.openUpvalue(frame, frame.base + source);
    }
    return new Closure(this.newId(), chunk, prototype, upvalues);
  }

  private openUpvalue(frame: Frame, slot: number): Upvalue {
    let visited = 0;
    let upvalue = frame.openUpvalues;
    for (; upvalue !== null && upvalue.slot !== slot; upvalue = upvalue.next) visited++;
    this.budget.charge(1 + (visited >> 2));
    if (upvalue !== null) return upvalue;
    this.budget.allocate(UPVALUE_BYTES);
    return (frame.openUpvalues = new Upvalue(this.thread, slot, frame.openUpvalues));
  }

  /** Moves the captured locals at `firstSlot` and above out of their registers. */
  closeUpvalues(frame: Frame, firstSlot: number): void {
    let visited = 0;
    let kept: Upvalue | null = null;
    for (let upvalue = frame.openUpvalues; upvalue !== null; visited++) {
      const { next } = upvalue;
      if (upvalue.slot < firstSlot) {
        upvalue.next = kept;
        kept = upvalue;
      } else {
        upvalue.value = this.thread.stack[upvalue.slot];
        upvalue.thread = upvalue.stack = upvalue.next = null;
      }
      upvalue = next;
    }
    frame.openUpvalues = kept;
    this.budget.charge(visited >> 1);
  }

  // The stack.

  /** Makes sure that the slots below `end` exist. */
  reserve(end: number): void {
    const { stack } = this.thread;
    if (end <= stack.length) return;
    if (end > STACK_SLOTS_MAX) throw this.limitError('stack overflow');
    this.budget.allocate(SLOT_BYTES * (end - stack.length));
    while (stack.length < end) stack.push(undefined);
  }

  /**
   * Copies `count` values from `source[start]` onward into the stack at `slot`, and pads or truncates them to `wanted`
   * values. Sets `thread.top` to the slot after them. When copying within the stack, the target must be below the
   * source or not overlap it.
   */
  copyValues(source: readonly LuaValue[], start: number, count: number, slot: number, wanted: number): void {
    const { thread } = this;
    const { stack } = thread;
    if (wanted === ALL) {
      if (count > VALUES_MAX) throw this.limitError('stack overflow');
      this.reserve(slot + count);
      wanted = count;
    }
    this.budget.charge(wanted >> 1);
    for (let i = 0; i < wanted; i++) stack[slot + i] = i < count ? source[start + i] : undefined;
    thread.top = slot + wanted;
  }

  /** The values from `slot` up to `end`. */
  readValues(slot: number, end: number): LuaValue[] {
    const { stack } = this.thread;
    // Array literals are much faster than `slice`.
    if (end === slot + 1) return [stack[slot]];
    if (end === slot + 2) return [stack[slot], stack[slot + 1]];
    this.budget.charge(1 + ((end - slot) >> 2));
    return stack.slice(slot, end);
  }

  // Calls.

  /**
   * Calls the value in `slot` with the `count` values after it. Afterwards either there is a new frame, or the results
   * are already in place.
   * @param isNested True for an indirect call, such as a call to a metamethod. False for a call that is written in the
   *   source text, and for the body of a thread.
   */
  call(
    slot: number,
    count: number,
    resultSlot: number,
    resultCount: number,
    isNested: boolean,
    operand: number,
  ): void {
    const { thread } = this;
    const callee = thread.stack[slot];
    if (isClosure(callee)) {
      const base = this.placeArguments(callee.prototype, slot + 1, count);
      this.start(this.pushFrame(base, resultSlot, resultCount, isNested), callee, count);
    } else if (callee instanceof NativeFunction) {
      this.budget.charge(NATIVE_CALL_STEPS);
      const { shortcut } = callee;
      const end = slot + 1 + count;
      // A call that has begun must get its frame if it returns a task.
      const mayBegin = shortcut !== null && !isNested && this.depth < DEPTH_MAX;
      const begun = mayBegin ? shortcut(this, thread.stack, slot + 1, end, resultCount !== 0) : null;
      if (typeof begun !== 'object' || begun instanceof LuaObject)
        return this.placeResult(begun, resultSlot, resultCount);
      const frame = this.pushFrame(slot, resultSlot, resultCount, isNested);
      frame.native = callee;
      const result = begun ?? callee.body(this, this.readValues(slot + 1, end));
      if (typeof result !== 'object' || result instanceof LuaObject || Array.isArray(result)) {
        this.finishNative(frame, result as Results);
      } else {
        frame.task = result as Task;
        thread.top = slot;
      }
    } else {
      this.insertCallHandler(slot, count, operand);
      this.call(slot, count + 1, resultSlot, resultCount, isNested, operand);
    }
  }

  /** Calls `callback` once the main function has returned. Its registers are kept, because they hold the library's locals. */
  callCallback(args: readonly LuaValue[]): void {
    const slot = MAIN_BASE + this.main.prototype.registerCount + 1;
    this.copyValues([this.callback, ...args], 0, 1 + args.length, slot, ALL);
    this.call(slot, args.length, 0, 1, false, UNNAMED);
  }

  /** Calls a metamethod, or a function on behalf of a task, using the free slots starting at `slot`. */
  callNested({ callee, args }: Call, slot: number, resultSlot: number, resultCount: number): void {
    this.budget.charge(NESTED_CALL_STEPS);
    this.copyValues(args, 0, args.length, slot + 1, ALL);
    this.thread.stack[slot] = callee;
    this.call(slot, args.length, resultSlot, resultCount, true, UNNAMED);
  }

  /** Like `call`, but a Lua function takes over the frame. */
  tailCall(frame: Frame, slot: number, count: number, operand: number): void {
    const { stack } = this.thread;
    if (!(stack[slot] instanceof LuaFunction)) this.insertCallHandler(slot, count++, operand);
    const callee = stack[slot];
    if (!(callee instanceof Closure)) return this.call(slot, count, slot, ALL, false, operand);
    if (frame.openUpvalues !== null) this.closeUpvalues(frame, 0);
    const { isVararg, parameterCount } = (frame.closure as Closure).prototype;
    let first = isVararg ? frame.base - frame.varargCount - parameterCount : frame.base;
    // The callee may use the main function's locals (`Op.getMainLocal`).
    if (frame.closure === this.main) first = slot;
    this.copyValues(stack, slot + 1, count, first, count);
    frame.base = this.placeArguments(callee.prototype, first, count);
    frame.tailCalls++;
    this.start(frame, callee, count);
  }

  /** Makes the value in `slot` the first argument of its `__call` metamethod. */
  private insertCallHandler(slot: number, count: number, operand: number): void {
    const { stack } = this.thread;
    const handler = metamethod(stack[slot], '__call', this.budget);
    if (!(handler instanceof LuaFunction)) throw operandError(this, 'call', stack[slot], operand);
    this.reserve(slot + count + 2);
    this.budget.charge(count >> 1);
    for (let at = slot + count; at >= slot; at--) stack[at + 1] = stack[at];
    stack[slot] = handler;
  }

  /** Sets up the registers of a function whose `count` arguments begin at `first`. Returns its base. */
  private placeArguments(prototype: Prototype, first: number, count: number): number {
    const { stack } = this.thread;
    const { parameterCount, isVararg, registerCount } = prototype;
    const base = isVararg ? first + Math.max(count, parameterCount) : first;
    this.budget.charge(CALL_STEPS + (parameterCount >> 1));
    this.reserve(base + registerCount + 1);
    for (let i = count; i < parameterCount; i++) stack[first + i] = undefined;
    if (isVararg) {
      for (let i = 0; i < parameterCount; i++) stack[base + i] = stack[first + i];
      stack[base + parameterCount] = prototype.usesArgTable
        ? this.argTable(first + parameterCount, base)
        : undefined;
    }
    return base;
  }

  private argTable(slot: number, end: number): LuaTable {
    const table = newTable(this);
    for (let at = slot; at < end; at++) table.push(this.thread.stack[at], this.budget);
    table.put('n', end - slot, this.budget);
    return table;
  }

  private start(frame: Frame, closure: Closure, count: number): void {
    const { start, isVararg, parameterCount } = closure.prototype;
    frame.closure = closure;
    frame.pc = start;
    frame.varargCount = isVararg ? Math.max(count - parameterCount, 0) : 0;
  }

  private pushFrame(base: number, resultSlot: number, resultCount: number, isNested: boolean): Frame {
    const { thread } = this;
    const { frame: caller, depth } = thread;
    this.enter(isNested ? DepthCost.native : DepthCost.call);
    if (++thread.frameCount > thread.chargedFrameCount) {
      this.budget.allocate(FRAME_BYTES);
      this.budget.charge(FRAME_STEPS);
      thread.chargedFrameCount++;
    }
    const canYield = caller === null ? thread.resumer !== null : caller.canYield && !isNested;
    return (thread.frame = new Frame(caller, base, resultSlot, resultCount, depth, canYield));
  }

  popFrame(frame: Frame): void {
    const { thread } = this;
    if (frame.openUpvalues !== null) this.closeUpvalues(frame, 0);
    thread.frame = frame.caller;
    thread.depth = frame.callerDepth;
    thread.frameCount--;
  }

  finishNative(frame: Frame, results: Results): void {
    const { resultSlot, resultCount } = frame;
    this.popFrame(frame);
    if (Array.isArray(results)) this.copyValues(results, 0, results.length, resultSlot, resultCount);
    else this.placeResult(results as LuaValue, resultSlot, resultCount);
  }

  private placeResult(value: LuaValue, slot: number, wanted: number): void {
    if (wanted === 1) this.thread.stack[slot] = value;
    else if (wanted !== 0) this.copyValues([value], 0, 1, slot, wanted);
  }

  // Coroutines.

  newThread(body: Closure, stack: LuaValue[] = [undefined]): Thread {
    this.budget.allocate(THREAD_BYTES);
    this.budget.charge(THREAD_STEPS);
    return new Thread(this.newId(), body, stack);
  }

  /** Switches to a suspended coroutine. */
  resume(coroutine: Thread, args: readonly LuaValue[]): void {
    const { thread } = this;
    const outerDepth = this.depth + DepthCost.native;
    if (outerDepth + coroutine.depth >= DEPTH_MAX) throw this.error('stack overflow');
    thread.status = 'normal';
    coroutine.status = 'running';
    coroutine.resumer = thread;
    coroutine.outerDepth = outerDepth;
    this.thread = coroutine;
    if (coroutine.frame !== null) return this.sendToTask(args);
    this.copyValues(args, 0, args.length, 1, ALL);
    this.call(0, args.length, 0, ALL, false, UNNAMED);
  }

  /** Switches from a coroutine back to the thread that resumed it. */
  leaveCoroutine(status: 'suspended' | 'dead'): void {
    const coroutine = this.thread;
    this.thread = coroutine.resumer as Thread;
    this.thread.status = 'running';
    coroutine.status = status;
    coroutine.resumer = null;
  }

  /** Provides the values that the running task waits for. */
  sendToTask(values: readonly LuaValue[]): void {
    this.copyValues(values, 0, values.length, (this.thread.frame as Frame).base, ALL);
  }
}

/** For the library functions that are part of the language, and need more than `Runtime` offers. */
export function machineOf(runtime: Runtime): Machine {
  return runtime as Machine;
}
