/**
 * The loop that runs a script. It advances the top frame of the call stack, and unwinds the stack after errors. A frame
 * runs either a Lua function or a task. A task is library code that is written as a generator (`Task`).
 *
 * Reusing call frames, and inlining less to make the machine code smaller, didn't make a job queue's scripts faster.
 */
import type { Pausable } from '../../compute/index.js';
import { ALL, INSTRUCTION_WORDS, Op, OP_MASK, REGISTER_MASK, type Ops } from '../compiler/bytecode.js';
import { LuaTable, newTable } from '../table.js';
import { Call, LuaError, type LuaValue, type Results, type Task } from '../values.js';
import { collectGarbage } from './collector.js';
import {
  MAIN_BASE,
  Resume,
  Suspend,
  type Closure,
  type Frame,
  type Machine,
  type Thread,
  type Upvalue,
} from './machine.js';
import {
  arithmetic,
  concat,
  equal,
  getIndex,
  iterateDirectly,
  less,
  modulo,
  operandError,
  setIndex,
  toNumber,
  UNNAMED,
} from './operators.js';

/** Steps charged to the script's budget each time that an error reaches this loop. Throwing is slow in V8. */
const THROW_STEPS = 400;
/** The cost of creating a generator, or of resuming it with the results of a call that it made. */
const TASK_STEPS = 8;

export class Interpreter {
  /** Set when the script finishes: its first result, or else its error and the line that raised it. */
  result: LuaValue = undefined;
  error: LuaError | null = null;
  errorLine = 0;
  private isStarted = false;
  /** Whether `error` is propagating to a task that may catch it. */
  private isUnwinding = false;
  /**
   * Whether the top task has yielded only to pause. Resuming it then costs no steps, because a script must use the same
   * amount of its budget however often it is paused.
   */
  private isTaskPaused = false;
  /** The garbage collection that has paused, if any. */
  private collection: Pausable<void> | null = null;

  constructor(private readonly machine: Machine) {}

  /**
   * Runs until the script finishes or the time slice ends. Returns true if the script finished.
   * @throws BudgetExceededError
   */
  run(): boolean {
    for (;;) {
      try {
        return this.advance();
      } catch (error) {
        if (!(error instanceof LuaError)) throw error;
        this.machine.budget.charge(THROW_STEPS);
        if (error !== this.error) this.errorLine = this.currentLine();
        this.error = error;
        this.isUnwinding = true;
      }
    }
  }

  private advance(): boolean {
    const { machine } = this;
    const { budget } = machine;
    if (!this.isStarted) {
      this.isStarted = true;
      machine.call(0, 0, 0, 1, false, UNNAMED);
    }
    for (;;) {
      if (budget.shouldPause) {
        // Instructions don't check whether they exceed the budget, so check it here.
        budget.charge(0);
        return false;
      }
      const { thread } = machine;
      const { frame } = thread;
      if (frame === null) {
        if (this.finishThread(thread)) return true;
      } else if (frame.task !== null) {
        this.runTask(frame, frame.task);
        if (this.isTaskPaused) return false;
      } else if (this.isUnwinding || frame.closure === null) {
        budget.charge(1);
        machine.popFrame(frame);
      } else if (budget.isCollectionDue && machine.opaqueTasks === 0) {
        this.collection ??= collectGarbage(machine);
        if (this.collection.next().done !== true) return false;
        this.collection = null;
      } else {
        runInstructions(machine, frame, frame.closure);
      }
    }
  }

  /** Returns true if the finished thread is the main thread. */
  private finishThread(thread: Thread): boolean {
    const { machine } = this;
    if (thread.resumer === null) {
      if (!this.isUnwinding) this.result = thread.stack[0];
      return true;
    }
    const results = this.isUnwinding ? [] : machine.readValues(0, thread.top);
    machine.leaveCoroutine('dead');
    machine.sendToTask(results);
    return false;
  }

  private runTask(frame: Frame, task: Task): void {
    const { machine } = this;
    const { error, isUnwinding, isTaskPaused } = this;
    this.isUnwinding = this.isTaskPaused = false;
    if (!isTaskPaused) machine.budget.charge(TASK_STEPS);
    // Detach the task while it runs. If it throws, it has finished, and unwinding must pop its frame instead of
    // resuming it.
    frame.task = null;
    if (frame.waitsFor?.kept === null) machine.opaqueTasks--;
    frame.waitsFor = null;
    let step: IteratorResult<Call | undefined, Results>;
    if (isUnwinding) step = task.throw(error);
    else step = task.next(isTaskPaused ? [] : machine.readValues(frame.base, machine.thread.top));
    if (isUnwinding) this.error = null;
    if (step.done === true) return machine.finishNative(frame, step.value);
    frame.task = task;

    const request = step.value;
    frame.waitsFor = request ?? null;
    if (request?.kept === null) machine.opaqueTasks++;
    if (request === undefined) {
      this.isTaskPaused = true;
    } else if (request instanceof Resume) {
      machine.resume(request.callee as Thread, request.args);
    } else if (request instanceof Suspend) {
      machine.leaveCoroutine('suspended');
      machine.sendToTask(request.args);
    } else {
      machine.callNested(request, frame.base, frame.base, ALL);
    }
  }

  /** The line of the innermost Lua function. */
  private currentLine(): number {
    let { frame } = this.machine.thread;
    while (frame !== null && frame.closure === null) frame = frame.caller;
    return frame?.line ?? 0;
  }
}

/** The cost of a table lookup, in addition to the instruction's step. */
const LOOKUP_STEPS = 1;
/** The cost of creating a table. Most of it is garbage collection work, if the table survives. */
const NEW_TABLE_STEPS = 10;
const FOR_VALUE_NAMES = ['initial value', 'limit', 'step'];

function read(
  operand: number,
  stack: readonly LuaValue[],
  base: number,
  constants: readonly LuaValue[],
): LuaValue {
  return operand < 0 ? constants[~operand] : stack[base + (operand & REGISTER_MASK)];
}

/**
 * Executes the instructions of a Lua function. See bytecode.ts for what each one does.
 *
 * Runs until control passes to another frame, or the time slice ends.
 */
function runInstructions(machine: Machine, frame: Frame, closure: Closure): void {
  const { budget, thread } = machine;
  const { stack } = thread;
  const { code, constants } = closure.chunk;
  const { base } = frame;
  let { pc } = frame;

  // The slice also ends when the budget is exceeded. The caller then detects that and throws.
  while (budget.stepsLeft >= budget.sliceEnd) {
    budget.stepsLeft--;
    const op = (code[pc] as number) & OP_MASK;
    const a = code[pc + 1] as number;
    const b = code[pc + 2] as number;
    const c = code[pc + 3] as number;
    frame.pc = pc += INSTRUCTION_WORDS;
    // Instructions that may need a metamethod break out of the switch with their result. All other instructions
    // continue the loop.
    let result: LuaValue | Call;

    // V8 builds a jump table only if the cases are literals.
    switch (op) {
      case 0 satisfies Ops['move']:
        stack[base + a] = read(b, stack, base, constants);
        continue;
      case 1 satisfies Ops['getUpvalue']: {
        const upvalue = closure.upvalues[b] as Upvalue;
        stack[base + a] = upvalue.stack === null ? upvalue.value : upvalue.stack[upvalue.slot];
        continue;
      }
      case 2 satisfies Ops['setUpvalue']: {
        const upvalue = closure.upvalues[a] as Upvalue;
        const value = read(b, stack, base, constants);
        if (upvalue.stack === null) upvalue.value = value;
        else upvalue.stack[upvalue.slot] = value;
        continue;
      }
      case 3 satisfies Ops['getGlobal']:
        stack[base + a] =
          (c >= 0 ? machine.inputs[c] : undefined) ?? machine.getGlobal(machine, constants[b] as string);
        continue;
      case 4 satisfies Ops['setGlobal']:
        throw machine.error('Attempt to modify a readonly table');
      case 5 satisfies Ops['getIndex']:
      case 7 satisfies Ops['getMethod']: {
        const object = read(b, stack, base, constants);
        if (op === Op.getMethod) stack[base + a + 1] = object;
        budget.charge(LOOKUP_STEPS);
        const key = read(c, stack, base, constants);
        if (object instanceof LuaTable && object.metatable === null) {
          stack[base + a] = object.get(key, budget);
          continue;
        }
        result = getIndex(machine, object, key, b);
        break;
      }
      case 6 satisfies Ops['setIndex']: {
        const object = read(a, stack, base, constants);
        budget.charge(LOOKUP_STEPS);
        const call = setIndex(
          machine,
          object,
          read(b, stack, base, constants),
          read(c, stack, base, constants),
          a,
        );
        if (call === undefined) continue;
        return machine.callNested(call, base + closure.prototype.registerCount, base, 0);
      }
      case 8 satisfies Ops['newTable']:
        budget.charge(NEW_TABLE_STEPS);
        stack[base + a] = newTable(machine);
        continue;
      case 9 satisfies Ops['setList']:
        setList(machine, base + a, b === ALL ? thread.top - base - a - 1 : b, c);
        continue;
      case 10 satisfies Ops['add']:
      case 11 satisfies Ops['subtract']:
      case 12 satisfies Ops['multiply']:
      case 13 satisfies Ops['divide']:
      case 14 satisfies Ops['modulo']:
      case 15 satisfies Ops['power']:
      case 22 satisfies Ops['negate']: {
        const x = read(b, stack, base, constants);
        const y = read(c, stack, base, constants);
        if (typeof x !== 'number' || typeof y !== 'number' || op === Op.power) {
          result = arithmetic(machine, op, x, y, b, c);
          break;
        }
        if (op === Op.add) stack[base + a] = x + y;
        else if (op === Op.subtract) stack[base + a] = x - y;
        else if (op === Op.multiply) stack[base + a] = x * y;
        else if (op === Op.divide) stack[base + a] = x / y;
        else stack[base + a] = op === Op.modulo ? modulo(x, y) : -x;
        continue;
      }
      case 16 satisfies Ops['concat']:
      case 17 satisfies Ops['concatTail']: {
        const x = read(b, stack, base, constants);
        result = concat(machine, op === Op.concatTail, x, read(c, stack, base, constants), b, c);
        break;
      }
      case 18 satisfies Ops['equal']:
      case 19 satisfies Ops['notEqual']:
        result = equal(
          read(b, stack, base, constants),
          read(c, stack, base, constants),
          op === Op.equal,
          budget,
        );
        break;
      case 20 satisfies Ops['less']:
      case 21 satisfies Ops['lessOrEqual']:
        result = less(
          machine,
          read(b, stack, base, constants),
          read(c, stack, base, constants),
          op !== Op.less,
        );
        break;
      case 23 satisfies Ops['not']: {
        const value = read(b, stack, base, constants);
        stack[base + a] = value === undefined || value === false;
        continue;
      }
      case 24 satisfies Ops['length']: {
        const value = read(b, stack, base, constants);
        if (typeof value === 'string') stack[base + a] = value.length;
        else if (value instanceof LuaTable) stack[base + a] = value.length;
        else throw operandError(machine, 'get length of', value, b);
        continue;
      }
      case 25 satisfies Ops['jump']:
        frame.pc = pc = a;
        continue;
      case 26 satisfies Ops['jumpIfFalse']:
      case 27 satisfies Ops['jumpIfTrue']: {
        const value = read(b, stack, base, constants);
        if ((value === undefined || value === false) === (op === Op.jumpIfFalse)) frame.pc = pc = a;
        continue;
      }
      case 28 satisfies Ops['forPrepare']:
        prepareFor(machine, base + b);
        frame.pc = pc = a;
        continue;
      case 29 satisfies Ops['forLoop']: {
        const slot = base + b;
        const limit = stack[slot + 1] as number;
        const step = stack[slot + 2] as number;
        const counter = (stack[slot] as number) + step;
        if (step > 0 ? counter <= limit : counter >= limit) {
          stack[slot] = stack[slot + 3] = counter;
          frame.pc = pc = a;
        }
        continue;
      }
      case 30 satisfies Ops['iteratorCall']: {
        if (iterateDirectly(stack, base + b, c, budget)) continue;
        const slot = base + b + 3;
        machine.copyValues(stack, base + b, 3, slot, ALL);
        machine.call(slot, 2, slot, c, true, UNNAMED);
        if (thread.frame !== frame) return;
        continue;
      }
      case 31 satisfies Ops['iteratorLoop']:
        if ((stack[base + b + 2] = stack[base + b + 3]) !== undefined) frame.pc = pc = a;
        continue;
      case 32 satisfies Ops['call']: {
        const slot = base + (b & REGISTER_MASK);
        machine.call(slot, c === ALL ? thread.top - slot - 1 : c, slot, a, false, b);
        if (thread.frame !== frame) return;
        continue;
      }
      case 33 satisfies Ops['tailCall']: {
        const slot = base + (b & REGISTER_MASK);
        return machine.tailCall(frame, slot, c === ALL ? thread.top - slot - 1 : c, b);
      }
      case 34 satisfies Ops['return']: {
        const count = c === ALL ? thread.top - base - b : c;
        machine.popFrame(frame);
        return machine.copyValues(stack, base + b, count, frame.resultSlot, frame.resultCount);
      }
      case 35 satisfies Ops['vararg']:
        machine.copyValues(stack, base - frame.varargCount, frame.varargCount, base + a, c);
        continue;
      case 36 satisfies Ops['closure']:
        stack[base + a] = machine.newClosure(frame, b);
        frame.pc = pc = c;
        continue;
      case 37 satisfies Ops['close']:
        machine.closeUpvalues(frame, base + a);
        continue;
      case 38 satisfies Ops['getMainLocal']:
        stack[base + a] = machine.mainStack[MAIN_BASE + b];
        continue;
      case 39 satisfies Ops['setMainLocal']:
        machine.mainStack[MAIN_BASE + a] = read(b, stack, base, constants);
        continue;
    }

    if (result instanceof Call)
      return machine.callNested(result, base + closure.prototype.registerCount, base + a, 1);
    stack[base + a] = result;
  }
}

function setList(machine: Machine, slot: number, count: number, firstIndex: number): void {
  const { budget } = machine;
  const { stack } = machine.thread;
  const table = stack[slot] as LuaTable;
  for (let i = 0; i < count; i++) {
    // Unlike `put`, `push` keeps a nil in the array part, so that `#{1, nil, 3}` is 3.
    if (firstIndex + i > table.array.length) table.push(stack[slot + 1 + i], budget);
    else table.put(firstIndex + i, stack[slot + 1 + i], budget);
  }
}

function prepareFor(machine: Machine, slot: number): void {
  const { stack } = machine.thread;
  machine.budget.charge(1);
  for (let i = 0; i < FOR_VALUE_NAMES.length; i++) {
    const number = toNumber(stack[slot + i], machine.budget);
    if (number === undefined) throw machine.error(`'for' ${FOR_VALUE_NAMES[i]} must be a number`);
    stack[slot + i] = number;
  }
  // Subtract the step, because the loop begins by adding it.
  stack[slot] = (stack[slot] as number) - (stack[slot + 2] as number);
}
