/** `string.format`, with the rules of C's `printf`. Numbers outside the range of 64-bit integers convert as on x86-64. */
import { powerOfTwo, type WorkBudget } from '../../compute/index.js';
import { checkInteger, checkNumber, checkString } from '../library.js';
import { formatFloat } from '../numbers.js';
import { StringBuilder } from '../strings.js';
import type { LuaValue, Runtime, Task } from '../values.js';

/** A flag's position here is its bit in `Directive.flags`. */
const FLAGS = '-+ #0';
const Flag = { left: 1, plus: 2, space: 4, alternate: 8, zeros: 16 } as const;
const DEFAULT_FLOAT_PRECISION = 6;
/**
 * `%s` normally cuts a string off at its first zero byte. If there is no precision and the string has at least this
 * many bytes, it is copied in full instead.
 */
const WHOLE_STRING_BYTES = 100;
const INT64_LIMIT = powerOfTwo(63);

const FORMAT_STEPS = 10;
const DIRECTIVE_STEPS = 10;
/** The cost of converting a number that isn't a safe decimal integer. */
const RADIX_STEPS = 20;
/** The number of bytes that `%q` scans without pausing. */
const QUOTE_BYTES = 4096;

/** `%[flags][width][.precision]conversion`. */
interface Directive {
  flags: number;
  width: number;
  /** -1 if there is none. */
  precision: number;
  conversion: string;
  /** The position after the directive. */
  end: number;
}

export function* format(runtime: Runtime, args: LuaValue[]): Task {
  const { budget } = runtime;
  const template = checkString(runtime, args, 0);
  const out = new StringBuilder(budget);
  budget.charge(FORMAT_STEPS);
  let copied = 0;
  let index = 0;
  for (let at = template.indexOf('%'); at >= 0; at = template.indexOf('%', copied)) {
    budget.charge(DIRECTIVE_STEPS);
    if (at > copied) out.add(template.slice(copied, at));
    if (template.charAt(at + 1) === '%') {
      out.add('%');
      copied = at + 2;
    } else {
      if (++index >= args.length) throw runtime.argumentError(index, 'no value');
      const directive = parseDirective(runtime, template, at + 1);
      if (directive.conversion === 'q') yield* quote(checkString(runtime, args, index), out, budget);
      else out.add(convert(runtime, args, index, directive));
      copied = directive.end;
    }
    if (budget.shouldPause) yield;
  }
  if (copied < template.length) out.add(template.slice(copied));
  return out.finish();
}

function parseDirective(runtime: Runtime, template: string, start: number): Directive {
  const directive = { flags: 0, width: 0, precision: -1, conversion: '', end: start };
  for (; directive.end < template.length; directive.end++) {
    const flag = FLAGS.indexOf(template.charAt(directive.end));
    if (flag < 0) break;
    if (directive.end - start === FLAGS.length) throw runtime.error('invalid format (repeated flags)');
    directive.flags |= 1 << flag;
  }
  directive.width = parseSize(runtime, template, directive);
  if (template.charAt(directive.end) === '.') {
    directive.end++;
    directive.precision = parseSize(runtime, template, directive);
  }
  runtime.budget.charge(directive.end - start);
  directive.conversion = template.charAt(directive.end++);
  return directive;
}

/** Reads up to two digits at `directive.end`. */
function parseSize(runtime: Runtime, template: string, directive: Directive): number {
  let size = 0;
  for (let digits = 0; directive.end < template.length; digits++, directive.end++) {
    const digit = template.charCodeAt(directive.end) - 0x30;
    if (digit < 0 || digit > 9) break;
    if (digits === 2) throw runtime.error('invalid format (width or precision too long)');
    size = 10 * size + digit;
  }
  return size;
}

function convert(runtime: Runtime, args: LuaValue[], index: number, directive: Directive): string {
  const { conversion, precision } = directive;
  switch (conversion) {
    case 's': {
      const text = checkString(runtime, args, index);
      if (precision < 0 && text.length >= WHOLE_STRING_BYTES) return text;
      return pad('', untilZeroByte(precision < 0 ? text : text.slice(0, precision)), directive, false);
    }
    case 'c':
      return untilZeroByte(
        pad('', String.fromCharCode(checkInteger(runtime, args, index) & 0xff), directive, false),
      );
    case 'd':
    case 'i':
      return formatSigned(checkNumber(runtime, args, index), directive, runtime.budget);
    case 'o':
    case 'u':
    case 'x':
    case 'X':
      return formatUnsigned(checkNumber(runtime, args, index), directive, runtime.budget);
    case 'e':
    case 'f':
    case 'g':
      return formatReal(checkNumber(runtime, args, index), conversion, directive, runtime.budget);
    case 'E':
    case 'G':
      return formatReal(
        checkNumber(runtime, args, index),
        conversion === 'E' ? 'e' : 'g',
        directive,
        runtime.budget,
      ).toUpperCase();
    default:
      throw runtime.error(`invalid option '%${untilZeroByte(conversion)}' to 'format'`);
  }
}

function untilZeroByte(text: string): string {
  const zero = text.indexOf('\0');
  return zero < 0 ? text : text.slice(0, zero);
}

/** Pads the text to the directive's width. Zeros go between the prefix (a sign or "0x") and the digits. */
function pad(prefix: string, body: string, { flags, width }: Directive, allowsZeros: boolean): string {
  const missing = width - prefix.length - body.length;
  if (missing <= 0) return prefix + body;
  if (flags & Flag.left) return prefix + body + ' '.repeat(missing);
  return allowsZeros && flags & Flag.zeros
    ? prefix + '0'.repeat(missing) + body
    : ' '.repeat(missing) + prefix + body;
}

function signOf(isNegative: boolean, { flags }: Directive): string {
  if (isNegative) return '-';
  if (flags & Flag.plus) return '+';
  return flags & Flag.space ? ' ' : '';
}

function toInt64(n: number): number {
  return Math.abs(n) < INT64_LIMIT ? Math.trunc(n) : -INT64_LIMIT;
}

/** The digits of an integer modulo 2^64, padded with zeros to the precision. */
function integerDigits(n: number, radix: number, { precision }: Directive, budget: WorkBudget): string {
  if (n === 0 && precision === 0) return '';
  const isSimple = radix === 10 && n >= 0 && n <= Number.MAX_SAFE_INTEGER;
  budget.charge(isSimple ? 4 : RADIX_STEPS);
  return (isSimple ? String(n) : BigInt.asUintN(64, BigInt(n)).toString(radix)).padStart(precision, '0');
}

function formatSigned(n: number, directive: Directive, budget: WorkBudget): string {
  const integer = toInt64(n);
  const digits = integerDigits(Math.abs(integer), 10, directive, budget);
  return pad(signOf(integer < 0, directive), digits, directive, directive.precision < 0);
}

function formatUnsigned(n: number, directive: Directive, budget: WorkBudget): string {
  const { conversion, flags } = directive;
  let integer = toInt64(n);
  if (n >= INT64_LIMIT) integer = n < 2 * INT64_LIMIT ? n : 0;
  const radix = conversion === 'u' ? 10 : conversion === 'o' ? 8 : 16;
  let digits = integerDigits(integer, radix, directive, budget);
  if (flags & Flag.alternate && radix === 8 && !digits.startsWith('0')) digits = `0${digits}`;
  const prefix = flags & Flag.alternate && radix === 16 && integer !== 0 ? '0x' : '';
  const text = pad(prefix, digits, directive, directive.precision < 0);
  return conversion === 'X' ? text.toUpperCase() : text;
}

function formatReal(
  n: number,
  conversion: 'e' | 'f' | 'g',
  directive: Directive,
  budget: WorkBudget,
): string {
  const precision = directive.precision < 0 ? DEFAULT_FLOAT_PRECISION : directive.precision;
  let digits = formatFloat(Math.abs(n), conversion, precision, budget);
  if (directive.flags & Flag.alternate && Number.isFinite(n)) {
    budget.charge(RADIX_STEPS);
    digits = alternateForm(digits, conversion === 'g' ? precision : 0);
  }
  return pad(signOf(n < 0 || Object.is(n, -0), directive), digits, directive, Number.isFinite(n));
}

/** The flag `#`: there is always a decimal point, and `%g` keeps its trailing zeros. */
function alternateForm(text: string, significantDigits: number): string {
  const end = text.includes('e') ? text.indexOf('e') : text.length;
  const mantissa = text.slice(0, end) + (text.includes('.') ? '' : '.');
  // In "0.00123", only the last three digits are significant. In "0.", the zero is significant.
  let first = 0;
  while (first < end - 1 && (mantissa[first] === '0' || mantissa[first] === '.')) first++;
  return mantissa.padEnd(significantDigits + Math.max(first, 1), '0') + text.slice(end);
}

const QUOTE_ESCAPES = Array.from({ length: 256 }, () => '');
QUOTE_ESCAPES[0x00] = '\\000';
QUOTE_ESCAPES[0x0d] = '\\r';
for (const escaped of '"\\\n') QUOTE_ESCAPES[escaped.charCodeAt(0)] = `\\${escaped}`;

/** `%q`: a string literal that Lua can read back. */
function* quote(text: string, out: StringBuilder, budget: WorkBudget): Task<void> {
  budget.charge(DIRECTIVE_STEPS);
  out.add('"');
  let copied = 0;
  for (let start = 0; start < text.length; start += QUOTE_BYTES) {
    const end = Math.min(text.length, start + QUOTE_BYTES);
    budget.charge((end - start) >> 1);
    for (let at = start; at < end; at++) {
      const escape = QUOTE_ESCAPES[text.charCodeAt(at)] as string;
      if (escape === '') continue;
      if (at > copied) out.add(text.slice(copied, at));
      out.add(escape);
      copied = at + 1;
    }
    if (budget.shouldPause) yield;
  }
  out.add(text.slice(copied));
  out.add('"');
}
