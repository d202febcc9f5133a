/** The state of running Lua code: closures, call frames and coroutines. All of it is on the heap. */
import { LINE_SHIFT, INSTRUCTION_WORDS, type Chunk, type Prototype } from '../compiler/bytecode.js';
import { Call, LuaFunction, LuaObject, type LuaValue, type NativeFunction, type Task } from '../values.js';

/** A local that a closure has captured. It stays in its register until its scope ends. */
export class Upvalue {
  value: LuaValue = undefined;

  /** @param next The frame's next open upvalue. */
  constructor(
    public stack: LuaValue[] | null,
    readonly slot: number,
    public next: Upvalue | null,
  ) {}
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
}

/** A call in progress. "Slots" are positions in the thread's stack. */
export class Frame {
  /** Exactly one of `closure` and `native` is set. */
  closure: Closure | null = null;
  native: NativeFunction | null = null;
  /** The rest of the work of `native`. */
  task: Task | null = null;
  /** The position of the next instruction. */
  pc = 0;
  /** The extra arguments are in the slots just below `base`. */
  varargCount = 0;
  /** The callers that tail calls have replaced with this frame. */
  tailCalls = 0;
  /** The list of upvalues that refer to its registers. */
  openUpvalues: Upvalue | null = null;

  /**
   * @param base The slot of register 0. A task makes its calls there.
   * @param resultSlot Where its `resultCount` results go.
   * @param callerDepth The thread's depth before the call.
   * @param canYield False in and below a metamethod, an iterator, or a function that library code has called.
   */
  constructor(
    readonly caller: Frame | null,
    public base: number,
    readonly resultSlot: number,
    readonly resultCount: number,
    readonly callerDepth: number,
    readonly canYield: boolean,
  ) {}

  /** A word of the running instruction of a Lua function. */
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
  /** The registers of all frames. It never shrinks. */
  readonly stack: LuaValue[] = [undefined];
  /** The slot after the last of a variable number of values. */
  top = 0;
  /** Its own share of the depth counter, and that of the threads that wait for it. */
  depth = 0;
  outerDepth = 0;
  /** Frames are charged only when there are more of them than ever before. */
  frameCount = 0;
  chargedFrameCount = 0;
  resumer: Thread | null = null;

  constructor(id: number, body: Closure) {
    super(id);
    this.stack[0] = body;
  }

  get type(): 'thread' {
    return 'thread';
  }
}

/** Yielded by a task to run the suspended coroutine `callee`. Evaluates to the values that it yields or returns. */
export class Resume extends Call {}

/** Yielded by a task to suspend the running coroutine. Evaluates to the values that it is resumed with. */
export class Suspend extends Call {}
