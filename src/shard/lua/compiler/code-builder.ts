/** Generates code while the parser reads the source: allocates registers, tracks scopes, and resolves names. */
import type { WorkBudget } from '../../compute/index.js';
import type { LuaValue } from '../values.js';
import {
  ALL,
  INPUT_NAMES,
  INSTRUCTION_WORDS,
  LINE_SHIFT,
  Op,
  Origin,
  originBits,
  REGISTER_MASK,
  type Chunk,
  type Prototype,
} from './bytecode.js';
import { CompileError, type Lexer, type Name } from './lexer.js';

/** Most functions share this array, so creating their closures touches less memory. */
const NO_CAPTURES: readonly number[] = [];

// Limits per function, as in Lua 5.1.
const REGISTERS_MAX = 250;
const LOCALS_MAX = 200;
const UPVALUES_MAX = 60;

/** Upper estimates of the memory that V8 uses. */
const CONSTANT_BYTES = 48;
const PROTOTYPE_BYTES = 256;
const CAPTURE_BYTES = 16;

const INSTRUCTION_STEPS = 3;
const FUNCTION_STEPS = 20;
const LOCAL_STEPS = 3;

/** Operands that refer to the constants that every chunk has. The operand `~i` means constant number `i`. */
export const NIL = ~0;
export const TRUE = ~1;
export const FALSE = ~2;
const UNKNOWN_NAME = ~3;
/**
 * Marks the end of a list of jumps whose target isn't known yet. Until `patch` fills in the target, each jump's target
 * field holds the position of the previous jump in the list.
 */
export const NO_JUMP = -1;

/**
 * The last instruction of an expression, held back until the result's destination is known. It has to be emitted before
 * any other code.
 */
export class Expression {
  /** Whether it may be assigned to. */
  isVariable = false;
  /** The `originBits` of its value. */
  origin = 0;

  /** @param base This register and all higher registers are free once the instruction has run. */
  constructor(
    public op: Op,
    public b: number,
    public c: number,
    readonly base: number,
    readonly line: number,
  ) {}

  get hasManyValues(): boolean {
    return this.op === Op.call || this.op === Op.vararg;
  }
}

interface Local {
  readonly name: Name;
  /** The value of `Name.local` before this local was declared. */
  readonly shadowed: number;
  readonly owner: FunctionScope;
  readonly register: number;
  /** Whether other functions use it through `Op.getMainLocal`. */
  readonly isMainLocal: boolean;
  isUsed: boolean;
  isCaptured: boolean;
}

/** A function that is being compiled. */
class FunctionScope {
  parameterCount = 0;
  isVararg = false;
  usesVararg = false;
  /** The implicit variable `arg` of a vararg function. */
  argLocal: Local | null = null;
  /** Locals occupy the lowest registers, and temporary values follow them. */
  localCount = 0;
  freeRegister = 0;
  registerCount = 0;
  /** The number of times that this function's locals were captured. */
  captureCount = 0;
  /** The `break` jumps of the innermost loop; null outside of loops. */
  breaks: number | null = null;
  /** The locals of enclosing functions that it uses, and those of them that it captures. */
  readonly outerLocals: Local[] = [];
  readonly upvalues: Local[] = [];
  readonly captures: number[] = [];

  constructor(
    readonly parent: FunctionScope | null,
    readonly start: number,
    readonly line: number,
  ) {}
}

export class CodeBuilder {
  scope = new FunctionScope(null, 0, 0);
  /** The position of the next instruction. */
  position = 0;
  private code = new Int32Array(4 * INSTRUCTION_WORDS);
  private readonly constants: LuaValue[] = [undefined, true, false, '?'];
  private readonly prototypes: Prototype[] = [];
  /** The locals in scope, including those of all enclosing functions. */
  private readonly locals: Local[] = [];

  constructor(
    private readonly lexer: Lexer,
    private readonly budget: WorkBudget,
  ) {}

  finish(name: string): Chunk {
    this.addPrototype();
    return { name, code: this.code, constants: this.constants, prototypes: this.prototypes };
  }

  // Instructions.

  /** Returns the instruction's position. */
  emit(op: Op, a: number, b = 0, c = 0, line = this.lexer.previousLine): number {
    this.budget.charge(INSTRUCTION_STEPS);
    const at = this.position;
    if (at === this.code.length) {
      this.budget.allocate(this.code.byteLength);
      const grown = new Int32Array(2 * at);
      grown.set(this.code);
      this.code = grown;
    }
    const { code } = this;
    code[at] = op | (line << LINE_SHIFT);
    code[at + 1] = a;
    code[at + 2] = b;
    code[at + 3] = c;
    this.position += INSTRUCTION_WORDS;
    return at;
  }

  /** Makes a list of jumps continue at the next instruction. */
  patch(jumps: number): void {
    for (let at = jumps; at !== NO_JUMP;) {
      const previous = this.code[at + 1] as number;
      this.code[at + 1] = this.position;
      at = previous;
    }
  }

  /** Returns the constant's index. */
  addConstant(value: LuaValue): number {
    this.budget.allocate(CONSTANT_BYTES);
    return this.constants.push(value) - 1;
  }

  nameConstant(name: Name): number {
    if (name.constant < 0) name.constant = this.addConstant(name.text);
    return name.constant;
  }

  // Expressions.

  expression(op: Op, b = 0, c = 0, base = this.scope.freeRegister): Expression {
    return new Expression(op, b, c, base, this.lexer.previousLine);
  }

  /** Reserves `count` registers and returns the first one. */
  reserve(count: number): number {
    const { scope } = this;
    const first = scope.freeRegister;
    scope.freeRegister += count;
    if (scope.freeRegister > scope.registerCount) {
      if (scope.freeRegister > REGISTERS_MAX) throw this.lexer.error('function or expression too complex');
      scope.registerCount = scope.freeRegister;
    }
    return first;
  }

  /** Puts the expression's first value in a register, and frees its temporary registers. */
  store(value: Expression, register: number): void {
    const { op, b, c, line } = value;
    if (op === Op.call || op === Op.move) {
      if (op === Op.call) this.emit(op, 1, b, c, line);
      if (b < 0 || (b & REGISTER_MASK) !== register) this.emit(Op.move, register, b);
    } else if (op === Op.closure) {
      this.code[c + 1] = register;
    } else {
      this.emit(op, register, b, op === Op.vararg ? 1 : c, line);
    }
    this.scope.freeRegister = value.base;
  }

  /** Puts the expression's first value in the next free register. Returns that register as an operand. */
  push(value: Expression): number {
    this.store(value, value.base);
    return this.reserve(1) | value.origin;
  }

  /** Puts `count` values of a call or `...` in the next free registers. With `ALL`, the registers aren't reserved. */
  pushMany(value: Expression, count: number): void {
    if (value.op === Op.vararg) this.emit(Op.vararg, value.base, 0, count);
    else this.emit(value.op, count, value.b, value.c, value.line);
    this.scope.freeRegister = value.base;
    if (count !== ALL) this.reserve(count);
  }

  /** The expression as an operand. Constants and locals need no instruction. */
  operand(value: Expression): number {
    return value.op === Op.move ? value.b : this.push(value);
  }

  assign(target: Expression, value: Expression, line = this.lexer.previousLine): void {
    if (target.op === Op.move) return this.store(value, target.b & REGISTER_MASK);
    const operand = this.operand(value);
    if (target.op === Op.getIndex) this.emit(Op.setIndex, target.b, target.c, operand, line);
    else if (target.op === Op.getMainLocal) this.emit(Op.setMainLocal, target.b, operand, 0, line);
    else this.emit(target.op === Op.getUpvalue ? Op.setUpvalue : Op.setGlobal, target.b, operand, 0, line);
  }

  /**
   * If the operand is a local, copies it to a new register, so that a later assignment to the local doesn't change the
   * operand.
   */
  snapshot(operand: number): number {
    if (operand < 0 || (operand & REGISTER_MASK) >= this.scope.localCount) return operand;
    const register = this.reserve(1);
    this.emit(Op.move, register, operand);
    return register | (operand & ~REGISTER_MASK);
  }

  // Variables.

  variable(name: Name): Expression {
    const constant = this.nameConstant(name);
    const local = name.local < 0 ? undefined : this.locals[name.local];
    let variable: Expression;
    if (local === undefined) {
      variable = this.expression(Op.getGlobal, constant, INPUT_NAMES.indexOf(name.text));
      variable.origin = originBits(Origin.global, constant);
    } else if (local.owner === this.scope) {
      const origin = originBits(Origin.local, constant);
      variable = this.expression(Op.move, local.register | origin);
      variable.origin = origin;
    } else {
      this.countOuterLocal(local);
      variable = local.isMainLocal
        ? this.expression(Op.getMainLocal, local.register)
        : this.expression(Op.getUpvalue, this.capture(this.scope, local));
      variable.origin = originBits(Origin.upvalue, constant);
    }
    if (local !== undefined) local.isUsed = true;
    variable.isVariable = true;
    return variable;
  }

  /** `table[key]`. `key` is an operand. */
  field(table: number, key: number, base: number): Expression {
    const field = this.expression(Op.getIndex, table, key, base);
    const isNamed = key < 0 && typeof this.constants[~key] === 'string';
    field.origin = originBits(Origin.field, isNamed ? ~key : ~UNKNOWN_NAME);
    field.isVariable = true;
    return field;
  }

  /** Checks that `count` more locals fit. */
  checkLocals(count: number): void {
    if (this.scope.localCount + count > LOCALS_MAX)
      throw this.limitError(this.scope, LOCALS_MAX, 'local variables');
  }

  /** Brings a local into scope, in the register after the last local. The caller reserves that register. */
  declare(name: Name, isMainLocal = false): Local {
    this.budget.charge(LOCAL_STEPS);
    this.checkLocals(1);
    const owner = this.scope;
    const register = owner.localCount++;
    const local = {
      name,
      shadowed: name.local,
      owner,
      register,
      isMainLocal,
      isUsed: false,
      isCaptured: false,
    };
    name.local = this.locals.push(local) - 1;
    return local;
  }

  /** Ends the scope of all but the first `localCount` locals. */
  endBlock(localCount: number): void {
    if (this.dropLocals(localCount)) this.emit(Op.close, localCount);
  }

  /**
   * Removes all but the first `localCount` locals. Returns whether a closure has captured any of the removed locals.
   */
  private dropLocals(localCount: number): boolean {
    const { scope } = this;
    let isCaptured = false;
    for (; scope.localCount > localCount; scope.localCount--) {
      const local = this.locals.pop() as Local;
      local.name.local = local.shadowed;
      isCaptured ||= local.isCaptured;
    }
    scope.freeRegister = localCount;
    return isCaptured;
  }

  /** Applies Lua's limit on upvalues to each function between this one and the local's owner. */
  private countOuterLocal(local: Local): void {
    for (let { scope } = this; scope !== local.owner; scope = scope.parent as FunctionScope) {
      const { outerLocals } = scope;
      this.budget.charge(1 + (outerLocals.length >> 4));
      if (outerLocals.includes(local)) return;
      if (outerLocals.push(local) > UPVALUES_MAX) throw this.limitError(scope, UPVALUES_MAX, 'upvalues');
    }
  }

  /**
   * Returns the index of the function's upvalue for a local of an enclosing function. The recursion is bounded by the
   * parser's nesting depth.
   */
  private capture(scope: FunctionScope, local: Local): number {
    this.budget.charge(1 + (scope.upvalues.length >> 4));
    const index = scope.upvalues.indexOf(local);
    if (index >= 0) return index;
    this.budget.allocate(CAPTURE_BYTES);
    this.budget.charge(LOCAL_STEPS);
    const parent = scope.parent as FunctionScope;
    scope.captures.push(parent === local.owner ? local.register : ~this.capture(parent, local));
    local.isCaptured = true;
    local.owner.captureCount++;
    return scope.upvalues.push(local) - 1;
  }

  private limitError(scope: FunctionScope, limit: number, what: string): CompileError {
    const subject = scope.parent === null ? 'main function' : `function at line ${scope.line}`;
    return new CompileError(this.lexer.line, `${subject} has more than ${limit} ${what}`);
  }

  // Functions.

  /** Begins a nested function. Its code is embedded in the parent function's code, which jumps over it. */
  beginFunction(line: number): FunctionScope {
    this.emit(Op.closure, 0);
    return (this.scope = new FunctionScope(this.scope, this.position, line));
  }

  /** Ends a nested function. Its instruction is already at position `c`, and `store` only fills in the register. */
  endFunction(): Expression {
    const at = this.scope.start - INSTRUCTION_WORDS;
    const prototype = this.addPrototype();
    this.code[at + 2] = prototype;
    this.code[at + 3] = this.position;
    this.scope = this.scope.parent as FunctionScope;
    return this.expression(Op.closure, prototype, at);
  }

  /** Returns the index of the prototype. */
  private addPrototype(): number {
    this.budget.charge(FUNCTION_STEPS);
    this.budget.allocate(PROTOTYPE_BYTES);
    const { start, parameterCount, isVararg, usesVararg, argLocal, registerCount } = this.scope;
    const captures = this.scope.captures.length === 0 ? NO_CAPTURES : this.scope.captures;
    this.emit(Op.return, 0);
    this.dropLocals(0);
    const usesArgTable = argLocal !== null && argLocal.isUsed && !usesVararg;
    return (
      this.prototypes.push({ start, parameterCount, isVararg, usesArgTable, registerCount, captures }) - 1
    );
  }
}
