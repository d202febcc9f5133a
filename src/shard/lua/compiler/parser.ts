/**
 * Parses Lua 5.1 by recursive descent, and compiles it in the same pass. This is the only part of the engine that
 * recurses on V8's stack, and it does so only for nested constructs. Lists and left-associative chains are parsed in
 * loops.
 */
import { BudgetExceededError, WorkBudget } from '../../compute/index.js';
import { DEPTH_MAX, DepthCost } from '../values.js';
import { ALL, Op, Origin, originBits, REGISTER_MASK, type Chunk } from './bytecode.js';
import { CodeBuilder, Expression, FALSE, NIL, NO_JUMP, TRUE } from './code-builder.js';
import { CompileError, Lexer, Name, NAME_TOO_LONG, type Token } from './lexer.js';

/** The maximum length of a script's source text. */
export const SCRIPT_BYTES_MAX = 1024 * 1024;
/**
 * The limit on compile work, in steps (work-budget.ts). Ordinary code takes about 2.5 steps per byte. Denser code
 * reaches this limit before `SCRIPT_BYTES_MAX`.
 */
const COMPILE_STEPS_MAX = 3_000_000;
const COMPILE_MEMORY_BYTES_MAX = 64 * 1024 * 1024;
const SETUP_STEPS = 200;
const CHUNK_BYTES = 1024;
/** The cost of a compile error. Throwing an exception is slow. */
const ERROR_STEPS = 500;

const TOO_LONG = `: script is longer than ${SCRIPT_BYTES_MAX} bytes`;
const TOO_COMPLEX = ': script is too complex';

/** Whether a compile error is due to a limit that Redis doesn't have. */
export function isCompileLimit(message: string): boolean {
  return [TOO_LONG, TOO_COMPLEX, NAME_TOO_LONG].some((limit) => message.endsWith(limit));
}

export interface Compilation {
  /** The compiled code, or an error message without the chunk's name, such as `:1: unexpected symbol near '+'`. */
  readonly result: Chunk | string;
  readonly steps: number;
  /** An upper estimate of the memory that the chunk retains. */
  readonly memoryBytes: number;
}

/**
 * Compiles Lua source text. Compiling can't pause to let other work run, so it has a small work budget of its own.
 *
 * @param depth The script's current recursion depth (see `DEPTH_MAX`). It is 0 only for the script's own text.
 */
export function compile(source: string, chunkName: string, depth: number): Compilation {
  if (source.length > SCRIPT_BYTES_MAX)
    return {
      result: TOO_LONG,
      steps: SETUP_STEPS,
      memoryBytes: 0,
    };
  const budget = new WorkBudget(COMPILE_STEPS_MAX, COMPILE_MEMORY_BYTES_MAX);
  let result: Chunk | string;
  try {
    // Constants are slices of the source text, so they keep the whole text in memory.
    budget.allocate(CHUNK_BYTES + source.length);
    result = new Parser(source, budget, depth).parse(chunkName);
  } catch (error) {
    if (error instanceof CompileError) result = `:${error.line}: ${error.message}`;
    else if (error instanceof BudgetExceededError) result = TOO_COMPLEX;
    else throw error;
  }
  return {
    result,
    steps:
      COMPILE_STEPS_MAX - budget.stepsLeft + SETUP_STEPS + (typeof result === 'string' ? ERROR_STEPS : 0),
    memoryBytes: COMPILE_MEMORY_BYTES_MAX - budget.memoryBytesLeft,
  };
}

interface BinaryOperator {
  readonly op: Op;
  readonly precedence: number;
  readonly isRightAssociative: boolean;
  /** `a > b` is compiled as `b < a`. */
  readonly isSwapped: boolean;
}

function binary(op: Op, precedence: number, kind?: 'right' | 'swapped'): BinaryOperator {
  return { op, precedence, isRightAssociative: kind === 'right', isSwapped: kind === 'swapped' };
}

const BINARY_OPERATORS = new Map<Token, BinaryOperator>([
  ['or', binary(Op.jumpIfTrue, 1)],
  ['and', binary(Op.jumpIfFalse, 2)],
  ['==', binary(Op.equal, 3)],
  ['~=', binary(Op.notEqual, 3)],
  ['<', binary(Op.less, 3)],
  ['<=', binary(Op.lessOrEqual, 3)],
  ['>', binary(Op.less, 3, 'swapped')],
  ['>=', binary(Op.lessOrEqual, 3, 'swapped')],
  ['..', binary(Op.concat, 4, 'right')],
  ['+', binary(Op.add, 5)],
  ['-', binary(Op.subtract, 5)],
  ['*', binary(Op.multiply, 6)],
  ['/', binary(Op.divide, 6)],
  ['%', binary(Op.modulo, 6)],
  ['^', binary(Op.power, 8, 'right')],
]);
const UNARY_PRECEDENCE = 7;

/** The number of table constructor items that are collected in registers before they are stored. */
const LIST_BATCH = 50;
/** The number of registers that hold a `for` loop's state. */
const LOOP_REGISTERS = 3;
/** The cost of unwinding V8's stack by one level of nesting after an error. */
const LEVEL_STEPS = 100;

class Parser {
  private readonly lexer: Lexer;
  private readonly code: CodeBuilder;
  /** The name given to locals that the source can't refer to. */
  private readonly hiddenName = new Name('', '<name>');
  /** The greatest recursion depth so far. The work budget is charged `LEVEL_STEPS` only when this depth grows. */
  private chargedDepth = 0;

  /** @param depth The script's current recursion depth (see `DEPTH_MAX`). */
  constructor(
    source: string,
    private readonly budget: WorkBudget,
    private depth: number,
  ) {
    this.lexer = new Lexer(source, budget);
    this.code = new CodeBuilder(this.lexer, budget);
  }

  /** @throws CompileError, BudgetExceededError */
  parse(chunkName: string): Chunk {
    this.code.scope.isVararg = true;
    this.lexer.next();
    this.statements();
    if (this.lexer.token !== '<eof>') throw this.lexer.error("'<eof>' expected");
    return this.code.finish(chunkName);
  }

  // Tokens.

  private accept(token: Token): boolean {
    if (this.lexer.token !== token) return false;
    this.lexer.next();
    return true;
  }

  private expect(token: Token): void {
    if (!this.accept(token)) throw this.lexer.error(`'${token}' expected`);
  }

  private expectClosing(token: Token, opening: Token, line: number): void {
    if (line === this.lexer.line) this.expect(token);
    else if (!this.accept(token))
      throw this.lexer.error(`'${token}' expected (to close '${opening}' at line ${line})`);
  }

  private name(): Name {
    const { name } = this.lexer;
    this.expect('<name>');
    return name;
  }

  private isAtBlockEnd(): boolean {
    const { token } = this.lexer;
    return (
      token === 'end' || token === 'else' || token === 'elseif' || token === 'until' || token === '<eof>'
    );
  }

  private enter(): void {
    this.depth += DepthCost.native;
    if (this.depth <= this.chargedDepth) return;
    if (this.depth > DEPTH_MAX) throw new CompileError(this.lexer.line, 'chunk has too many syntax levels');
    this.budget.charge(LEVEL_STEPS);
    this.chargedDepth = this.depth;
  }

  private leave(): void {
    this.depth -= DepthCost.native;
  }

  // Statements.

  private block(): void {
    const { localCount } = this.code.scope;
    this.statements();
    this.code.endBlock(localCount);
  }

  private statements(): void {
    const { scope } = this.code;
    this.enter();
    for (let isLast = false; !isLast && !this.isAtBlockEnd();) {
      isLast = this.lexer.token === 'return' || this.lexer.token === 'break';
      this.statement();
      this.accept(';');
      scope.freeRegister = scope.localCount;
    }
    this.leave();
  }

  private statement(): void {
    const { token, line } = this.lexer;
    if (token === '<name>') return this.callOrAssignment();
    if (this.accept('local')) return this.accept('function') ? this.localFunction() : this.localVariables();
    if (this.accept('if')) return this.ifStatement(line);
    if (this.accept('return')) return this.returnStatement();
    if (this.accept('function')) return this.functionStatement(line);
    if (this.accept('break')) return this.breakStatement();
    if (token === 'for' || token === 'while' || token === 'repeat') return this.loop(token, line);
    if (!this.accept('do')) return this.callOrAssignment();
    this.block();
    this.expectClosing('end', 'do', line);
  }

  /** Returns the jump that is taken if the condition is false. */
  private condition(): number {
    const { code } = this;
    const jump = code.emit(Op.jumpIfFalse, NO_JUMP, code.operand(this.expression()));
    code.scope.freeRegister = code.scope.localCount;
    return jump;
  }

  private ifStatement(line: number): void {
    const { code, lexer } = this;
    let exits = NO_JUMP;
    do {
      const skip = this.condition();
      this.expect('then');
      this.block();
      if (lexer.token === 'else' || lexer.token === 'elseif') exits = code.emit(Op.jump, exits);
      code.patch(skip);
    } while (this.accept('elseif'));
    if (this.accept('else')) this.block();
    this.expectClosing('end', 'if', line);
    code.patch(exits);
  }

  private loop(keyword: 'for' | 'while' | 'repeat', line: number): void {
    const { code } = this;
    const { scope } = code;
    const { breaks, captureCount, localCount } = scope;
    scope.breaks = NO_JUMP;
    this.lexer.next();
    if (keyword === 'for') this.forLoop(line);
    else if (keyword === 'while') this.whileLoop(line);
    else this.repeatLoop(line);
    code.patch(scope.breaks);
    // A `break` skips the cleanup at the end of the blocks that it leaves, so close their upvalues here.
    if (scope.breaks !== NO_JUMP && scope.captureCount > captureCount) code.emit(Op.close, localCount);
    scope.breaks = breaks;
  }

  private breakStatement(): void {
    const { scope } = this.code;
    if (scope.breaks === null) throw this.lexer.error('no loop to break');
    scope.breaks = this.code.emit(Op.jump, scope.breaks);
  }

  private whileLoop(line: number): void {
    const { code } = this;
    const start = code.position;
    const exit = this.condition();
    this.expect('do');
    this.block();
    code.emit(Op.jump, start);
    this.expectClosing('end', 'while', line);
    code.patch(exit);
  }

  private repeatLoop(line: number): void {
    const { code } = this;
    const start = code.position;
    const { localCount } = code.scope;
    this.statements();
    this.expectClosing('until', 'repeat', line);
    const condition = code.operand(this.expression());
    code.endBlock(localCount);
    code.emit(Op.jumpIfFalse, start, condition);
  }

  private forLoop(line: number): void {
    const { code, lexer } = this;
    const base = code.scope.localCount;
    const names = this.nameList();
    const isNumeric = names.length === 1 && this.accept('=');
    if (isNumeric) {
      code.push(this.expression());
      this.expect(',');
      code.push(this.expression());
      code.push(this.accept(',') ? this.expression() : code.expression(Op.move, ~code.addConstant(1)));
    } else {
      if (names.length === 1 && lexer.token !== 'in') throw lexer.error("'=' or 'in' expected");
      this.expect('in');
      this.pushValues(LOOP_REGISTERS);
    }
    for (let i = 0; i < LOOP_REGISTERS; i++) code.declare(this.hiddenName);
    this.expect('do');
    const entry = code.emit(isNumeric ? Op.forPrepare : Op.jump, NO_JUMP, base);
    const body = code.position;
    for (const name of names) code.declare(name);
    code.reserve(names.length);
    this.statements();
    code.endBlock(base + LOOP_REGISTERS);
    code.patch(entry);
    if (!isNumeric) code.emit(Op.iteratorCall, 0, base, names.length, line);
    code.emit(isNumeric ? Op.forLoop : Op.iteratorLoop, body, base, 0, line);
    this.expectClosing('end', 'for', line);
    code.endBlock(base);
  }

  private nameList(): Name[] {
    const names = [this.name()];
    while (this.accept(',')) this.code.checkLocals(names.push(this.name()));
    return names;
  }

  /** Whether the current statement belongs to the script itself, outside any block or function. */
  private get isOutermost(): boolean {
    return this.depth === DepthCost.native;
  }

  private localVariables(): void {
    const { code } = this;
    const names = this.nameList();
    if (this.accept('=')) this.pushValues(names.length);
    else this.pushNils(names.length);
    for (const name of names) code.declare(name, this.isOutermost);
  }

  private localFunction(): void {
    const { code } = this;
    code.declare(this.name(), this.isOutermost);
    const register = code.reserve(1);
    code.store(this.functionBody(this.lexer.line, false), register);
  }

  private functionStatement(line: number): void {
    const { code } = this;
    let target = code.variable(this.name());
    while (this.accept('.')) target = this.namedField(target);
    const isMethod = this.accept(':');
    if (isMethod) target = this.namedField(target);
    code.assign(target, this.functionBody(line, isMethod), line);
  }

  private returnStatement(): void {
    const { code } = this;
    const base = code.scope.freeRegister;
    if (this.isAtBlockEnd() || this.lexer.token === ';') return void code.emit(Op.return, 0);
    const last = this.expressionList();
    if (last.base === base && last.op === Op.call) {
      last.op = Op.tailCall;
      code.pushMany(last, ALL);
      code.emit(Op.return, 0, base, ALL);
    } else if (last.base === base && last.op === Op.move && last.b >= 0) {
      code.emit(Op.return, 0, last.b & REGISTER_MASK, 1);
    } else {
      code.emit(Op.return, 0, base, this.pushLast(last, base));
    }
  }

  private callOrAssignment(): void {
    const { code, lexer } = this;
    let target = this.suffixedExpression();
    if (target.op === Op.call) return code.pushMany(target, 0);
    const targets = [];
    for (;;) {
      if (!target.isVariable) throw lexer.error('syntax error');
      if (targets.push(target) > REGISTER_MASK) throw lexer.error('function or expression too complex');
      if (!this.accept(',')) break;
      // Values are assigned from right to left, so a later target may change a local that this target uses.
      if (target.op === Op.getIndex) {
        target.b = code.snapshot(target.b);
        target.c = code.snapshot(target.c);
      }
      target = this.suffixedExpression();
    }
    this.expect('=');
    const base = code.scope.freeRegister;
    const last = this.expressionList();
    if (targets.length === 1 && last.base === base) return code.assign(target, last);
    this.adjust(last, base, targets.length);
    for (let i = targets.length - 1; i >= 0; i--)
      code.assign(targets[i] as Expression, code.expression(Op.move, base + i));
  }

  // Lists of values.

  /** Pushes all expressions except the last one, which it returns. */
  private expressionList(): Expression {
    let last = this.expression();
    while (this.accept(',')) {
      this.code.push(last);
      last = this.expression();
    }
    return last;
  }

  /** Pushes every value of a list's last expression. Returns the number of values starting at `base`, or `ALL`. */
  private pushLast(last: Expression, base: number): number {
    if (last.hasManyValues) {
      this.code.pushMany(last, ALL);
      return ALL;
    }
    this.code.push(last);
    return this.code.scope.freeRegister - base;
  }

  /** Parses a list of expressions into exactly `count` registers. */
  private pushValues(count: number): void {
    const base = this.code.scope.freeRegister;
    this.adjust(this.expressionList(), base, count);
  }

  /** Pushes a list's last expression, so that there are exactly `count` values starting at `base`. */
  private adjust(last: Expression, base: number, count: number): void {
    const { code } = this;
    const missing = base + count - last.base;
    if (last.hasManyValues) {
      code.pushMany(last, Math.max(missing, 0));
    } else {
      code.push(last);
      this.pushNils(missing - 1);
    }
    code.scope.freeRegister = base + count;
  }

  private pushNils(count: number): void {
    for (let i = 0; i < count; i++) this.code.emit(Op.move, this.code.reserve(1), NIL);
  }

  // Expressions.

  /** Parses an expression whose binary operators all have a higher precedence than `limit`. */
  private expression(limit = 0): Expression {
    const { code, lexer } = this;
    this.enter();
    let left = this.unaryExpression();
    for (;;) {
      const operator = BINARY_OPERATORS.get(lexer.token);
      if (operator === undefined || operator.precedence <= limit) break;
      lexer.next();
      const { op, precedence, isRightAssociative, isSwapped } = operator;
      const { base } = left;
      if (op === Op.jumpIfTrue || op === Op.jumpIfFalse) {
        code.store(left, base);
        const skip = code.emit(op, NO_JUMP, base);
        code.push(this.expression(precedence));
        code.patch(skip);
        left = code.expression(Op.move, base, 0, base);
        continue;
      }
      const b = op === Op.concat ? code.snapshot(code.operand(left)) : code.operand(left);
      const right = this.expression(isRightAssociative ? precedence - 1 : precedence);
      if (op === Op.concat && right.op === Op.concat) right.op = Op.concatTail;
      const c = code.operand(right);
      left = isSwapped ? code.expression(op, c, b, base) : code.expression(op, b, c, base);
    }
    this.leave();
    return left;
  }

  private unaryExpression(): Expression {
    switch (this.lexer.token) {
      case '<name>':
        return this.suffixedExpression();
      case '<number>':
      case '<string>':
        return this.literal();
      case 'nil':
        return this.constant(NIL);
      case 'true':
        return this.constant(TRUE);
      case 'false':
        return this.constant(FALSE);
      case '-':
        return this.unary(Op.negate);
      case 'not':
        return this.unary(Op.not);
      case '#':
        return this.unary(Op.length);
      case '{':
        return this.tableConstructor();
      case '...':
        return this.vararg();
      default:
        return this.accept('function')
          ? this.functionBody(this.lexer.line, false)
          : this.suffixedExpression();
    }
  }

  private unary(op: Op): Expression {
    this.lexer.next();
    const value = this.expression(UNARY_PRECEDENCE);
    const operand = this.code.operand(value);
    return this.code.expression(op, operand, operand, value.base);
  }

  private constant(operand: number): Expression {
    this.lexer.next();
    return this.code.expression(Op.move, operand);
  }

  private literal(): Expression {
    return this.constant(~this.code.addConstant(this.lexer.literal));
  }

  private vararg(): Expression {
    const { scope } = this.code;
    if (!scope.isVararg) throw this.lexer.error("cannot use '...' outside a vararg function");
    scope.usesVararg = true;
    this.lexer.next();
    return this.code.expression(Op.vararg);
  }

  private primaryExpression(): Expression {
    const { code, lexer } = this;
    if (lexer.token === '<name>') return code.variable(this.name());
    const { line } = lexer;
    if (!this.accept('(')) throw lexer.error('unexpected symbol');
    const inner = this.expression();
    this.expectClosing(')', '(', line);
    inner.isVariable = false;
    return inner.hasManyValues ? code.expression(Op.move, code.push(inner), 0, inner.base) : inner;
  }

  private suffixedExpression(): Expression {
    const { code, lexer } = this;
    let value = this.primaryExpression();
    for (;;) {
      if (this.accept('.')) {
        value = this.namedField(value);
      } else if (this.accept('[')) {
        const table = code.operand(value);
        const key = code.operand(this.expression());
        this.expect(']');
        value = code.field(table, key, value.base);
      } else if (this.accept(':')) {
        const object = code.operand(value);
        const name = code.nameConstant(this.name());
        code.scope.freeRegister = value.base;
        code.emit(Op.getMethod, code.reserve(2), object, ~name);
        value = this.call(value.base | originBits(Origin.method, name));
      } else if (lexer.token === '(' || lexer.token === '<string>' || lexer.token === '{') {
        value = this.call(code.push(value));
      } else {
        return value;
      }
    }
  }

  private namedField(table: Expression): Expression {
    const { code } = this;
    return code.field(code.operand(table), ~code.nameConstant(this.name()), table.base);
  }

  /** Parses the arguments for the function in the register `callee`. */
  private call(callee: number): Expression {
    const { code, lexer } = this;
    const { token, line } = lexer;
    const base = callee & REGISTER_MASK;
    let count = code.scope.freeRegister - base - 1;
    if (token === '(') {
      if (line !== lexer.previousLine) throw lexer.error('ambiguous syntax (function call x new statement)');
      lexer.next();
      if (lexer.token !== ')') count = this.pushLast(this.expressionList(), base + 1);
      this.expectClosing(')', '(', line);
    } else if (token === '<string>' || token === '{') {
      count = this.pushLast(token === '{' ? this.tableConstructor() : this.literal(), base + 1);
    } else {
      throw lexer.error('function arguments expected');
    }
    return new Expression(Op.call, callee, count, base, line);
  }

  private tableConstructor(): Expression {
    const { code, lexer } = this;
    const { scope } = code;
    const { line } = lexer;
    const table = code.push(code.expression(Op.newTable));
    let nextIndex = 1;
    let item: Expression | null = null;
    lexer.next();
    while (lexer.token !== '}') {
      if (item !== null) code.push(item);
      item = null;
      if (scope.freeRegister - table > LIST_BATCH) {
        code.emit(Op.setList, table, LIST_BATCH, nextIndex);
        nextIndex += LIST_BATCH;
        scope.freeRegister = table + 1;
      }
      if (lexer.token === '[' || (lexer.token === '<name>' && lexer.isBeforeAssignment()))
        this.keyedItem(table);
      else item = this.expression();
      if (!this.accept(',') && !this.accept(';')) break;
    }
    this.expectClosing('}', '{', line);
    const count = item === null ? scope.freeRegister - table - 1 : this.pushLast(item, table + 1);
    if (count !== 0) code.emit(Op.setList, table, count, nextIndex);
    scope.freeRegister = table + 1;
    return code.expression(Op.move, table, 0, table);
  }

  private keyedItem(table: number): void {
    const { code } = this;
    const { freeRegister } = code.scope;
    let key: number;
    if (this.accept('[')) {
      key = code.operand(this.expression());
      this.expect(']');
    } else {
      key = ~code.nameConstant(this.name());
    }
    this.expect('=');
    code.emit(Op.setIndex, table, key, code.operand(this.expression()));
    code.scope.freeRegister = freeRegister;
  }

  private functionBody(line: number, isMethod: boolean): Expression {
    const { code, lexer } = this;
    const scope = code.beginFunction(line);
    if (isMethod) code.declare(lexer.intern('self'));
    this.expect('(');
    if (lexer.token !== ')') {
      do {
        if (this.accept('...')) scope.isVararg = true;
        else if (lexer.token === '<name>') code.declare(this.name());
        else throw lexer.error("<name> or '...' expected");
      } while (!scope.isVararg && this.accept(','));
    }
    scope.parameterCount = scope.localCount;
    if (scope.isVararg) scope.argLocal = code.declare(lexer.intern('arg'));
    code.reserve(scope.localCount);
    this.expect(')');
    this.statements();
    this.expectClosing('end', 'function', line);
    return code.endFunction();
  }
}
