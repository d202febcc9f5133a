/** The loop that runs a script. It advances the top frame, which is a Lua function or a task, and unwinds after errors. */
import { ALL } from '../compiler/bytecode.js';
import { LuaError, type Call, type LuaValue, type Results, type Task } from '../values.js';
import { runInstructions } from './instructions.js';
import type { Machine } from './machine.js';
import { UNNAMED } from './operators.js';
import { Resume, Suspend, type Frame, type Thread } from './thread.js';

/** Throwing an exception is slow in V8. Charged each time that an error reaches this loop. */
const THROW_STEPS = 400;
/** For creating a generator, or resuming one to receive the results of its call. */
const TASK_STEPS = 8;

export class Interpreter {
  /** Once the script has ended: its first result, or else its error and the line that raised it. */
  result: LuaValue = undefined;
  error: LuaError | null = null;
  errorLine = 0;
  private isStarted = false;
  /** Whether `error` is on its way to a task that may catch it. */
  private isUnwinding = false;
  /** Whether the top task has yielded only to pause. Resuming it is free, or pauses would change the charges. */
  private isTaskPaused = false;

  constructor(private readonly machine: Machine) {}

  /**
   * Runs until the script ends, and then returns true, or until the slice is over.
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
        // Instructions don't check whether their step exceeds the budget.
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
      } else {
        runInstructions(machine, frame, frame.closure);
      }
    }
  }

  /** Returns true if it is the main thread. */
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
    // If the task throws, it has ended, and unwinding has to pass its frame.
    frame.task = null;
    let step: IteratorResult<Call | undefined, Results>;
    if (isUnwinding) step = task.throw(error);
    else step = task.next(isTaskPaused ? [] : machine.readValues(frame.base, machine.thread.top));
    if (isUnwinding) this.error = null;
    if (step.done === true) return machine.finishNative(frame, step.value);
    frame.task = task;

    const request = step.value;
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
