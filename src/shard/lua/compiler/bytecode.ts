/**
 * The compiled form of Lua code.
 *
 * An instruction is four 32-bit words: `op | line << 8`, A, B and C. R[x] is a register of the running function. V(x)
 * is the value of operand x. If x is negative, that is the constant at index `~x`. Otherwise, it is the register whose
 * number is in the low 8 bits of x. The other bits of a register operand name the variable that the value came from,
 * for error messages.
 */
import type { LuaValue } from '../values.js';

export const INSTRUCTION_WORDS = 4;
export const OP_MASK = 0xff;
export const LINE_SHIFT = 8;
export const REGISTER_MASK = 0xff;
/** A special count that means all values up to the top of the stack. */
export const ALL = -1;

/** The global variables that hold a script's inputs. */
export const INPUT_NAMES: readonly string[] = ['KEYS', 'ARGV'];

export const Op = {
  /** R[A] = V(B) */
  move: 0,
  /** R[A] = upvalue B */
  getUpvalue: 1,
  /** Upvalue A = V(B) */
  setUpvalue: 2,
  /** R[A] = the global variable named by constant B. C is its index in `INPUT_NAMES`, or -1. */
  getGlobal: 3,
  /** Fails, since globals are read-only. */
  setGlobal: 4,
  /** R[A] = V(B)[V(C)] */
  getIndex: 5,
  /** V(A)[V(B)] = V(C) */
  setIndex: 6,
  /** R[A + 1] = V(B); R[A] = V(B)[V(C)] */
  getMethod: 7,
  /** R[A] = {} */
  newTable: 8,
  /** Stores the B values after R[A] in the table R[A], starting at index C. */
  setList: 9,
  // R[A] = V(B) op V(C)
  add: 10,
  subtract: 11,
  multiply: 12,
  divide: 13,
  modulo: 14,
  power: 15,
  concat: 16,
  /** A `concat` whose result is only used as the right operand of another `concat`. */
  concatTail: 17,
  equal: 18,
  notEqual: 19,
  less: 20,
  lessOrEqual: 21,
  // R[A] = op V(B)
  negate: 22,
  not: 23,
  length: 24,
  // Jumps to A, either unconditionally or depending on V(B).
  jump: 25,
  jumpIfFalse: 26,
  jumpIfTrue: 27,
  /** Checks the counter, limit and step, which start at R[B], and jumps to A. */
  forPrepare: 28,
  /** Advances the counter R[B]. If it is within the limit, copies it to R[B + 3] and jumps to A. */
  forLoop: 29,
  /** Calls R[B](R[B + 1], R[B + 2]), and stores C results starting at R[B + 3]. */
  iteratorCall: 30,
  /** Unless R[B + 3] is nil, copies it to R[B + 2] and jumps to A. */
  iteratorLoop: 31,
  /** Calls R[B] with C arguments, which start at R[B + 1]. Stores A results starting at R[B]. */
  call: 32,
  /** Like `call`, but replaces the running function if R[B] is a Lua function. */
  tailCall: 33,
  /** Returns C values, starting at R[B]. */
  return: 34,
  /** Stores C values of `...` starting at R[A]. */
  vararg: 35,
  /** R[A] = a closure of prototype B. Its code follows this instruction, which jumps over it to C. */
  closure: 36,
  /** Detaches the upvalues of register A and above, whose scope has ended. */
  close: 37,
  /**
   * R[A] = register B of the script's main function. Its outermost locals stay in their registers until the script ends, so
   * other functions need no upvalues for them. Job queues define dozens of functions on each run, and call few of them.
   */
  getMainLocal: 38,
  /** Register A of the script's main function = V(B) */
  setMainLocal: 39,
} as const;
export type Ops = typeof Op;
export type Op = Ops[keyof Ops];

/** The kind of variable that a value came from. 0 means that the value has no name. */
export const Origin = { local: 1, global: 2, upvalue: 3, field: 4, method: 5 } as const;
const ORIGIN_NAMES = ['', 'local', 'global', 'upvalue', 'field', 'method'];

/**
 * The bits of a register operand that name its variable. `constant` is the index of the name among the constants. It is
 * below 2^20, because the size of the source is limited.
 */
export function originBits(origin: number, constant: number): number {
  return (origin << 8) | (constant << 11);
}

export interface VariableName {
  readonly origin: string;
  readonly name: string;
}

export function operandName(chunk: Chunk, operand: number): VariableName | undefined {
  if (operand <= REGISTER_MASK) return undefined;
  return {
    origin: ORIGIN_NAMES[(operand >> 8) & 7] as string,
    name: chunk.constants[operand >> 11] as string,
  };
}

/** A function, without its upvalues. */
export interface Prototype {
  /** The position of its first instruction. */
  readonly start: number;
  readonly parameterCount: number;
  readonly isVararg: boolean;
  /** Whether it reads its extra arguments from the table `arg`, as in Lua 5.0. */
  readonly usesArgTable: boolean;
  readonly registerCount: number;
  /**
   * Where each upvalue comes from: either a register of the enclosing function, or `~index` for the enclosing
   * function's upvalue `index`.
   */
  readonly captures: readonly number[];
}

/** A compiled source text. Immutable. */
export interface Chunk {
  /** The chunk's name in error messages. */
  readonly name: string;
  readonly code: Int32Array;
  readonly constants: readonly LuaValue[];
  /** The last prototype is the main function. */
  readonly prototypes: readonly Prototype[];
}
