/** The `struct` library. Sizes, alignment and the default byte order are those of x86-64 on every CPU. */
import {
  packFloat,
  packInteger,
  unpackFloat,
  unpackInteger,
  type ByteOrder,
} from '../codecs/binary-numbers.js';
import { runJob, SETUP_STEPS, type FunctionJob } from '../codecs/job.js';
import { stringToNumber } from '../numbers.js';
import { StringBuilder, substring } from '../strings.js';
import type { LuaError, LuaValue, Results, Runtime } from '../values.js';
import { checkInteger, checkNumber, checkString, defineLibrary, RESULTS_MAX } from '../library.js';

const OPTION_STEPS = 3;
const NUMBER_STEPS = 4;
const INTEGER_BYTES_MAX = 32;
/** The alignment that `!` selects if no number follows it. */
const NATIVE_ALIGNMENT = 8;
const COUNT_MAX = 0x7fffffff;
const COUNT_DIGITS_MAX = 100;

/**
 * Three of these are strings: `chars` has a fixed size, `counted` (format option `c0`) has a variable size, and
 * `terminated` ends with a zero byte.
 */
type FieldType = 'signed' | 'unsigned' | 'float' | 'chars' | 'counted' | 'terminated' | 'padding';

/** Reads a format, one option at a time, and keeps track of the position in the packed string. */
abstract class FormatJob implements FunctionJob {
  protected position = 0;
  protected order: ByteOrder = 'little';
  private readonly format: string;
  private formatAt = 0;
  private alignment = 1;

  constructor(
    protected readonly runtime: Runtime,
    protected readonly args: LuaValue[],
  ) {
    runtime.budget.charge(SETUP_STEPS);
    this.format = checkString(runtime, args, 0);
  }

  advance(): boolean {
    const option = this.format.charAt(this.formatAt++);
    if (option === '' || option === '\0') return true;
    this.runtime.budget.charge(OPTION_STEPS);
    this.readOption(option);
    return false;
  }

  abstract results(): Results;

  /** Handles the field at `position`, and moves past it. `size` is 0 for a variable-length field. */
  protected abstract field(type: FieldType, size: number): void;

  /** Whether an unknown option is skipped instead of rejected. */
  protected ignores(_option: string): boolean {
    return false;
  }

  private readOption(option: string): void {
    switch (option) {
      case 'b':
        return this.number('signed', 1);
      case 'B':
        return this.number('unsigned', 1);
      case 'h':
        return this.number('signed', 2);
      case 'H':
        return this.number('unsigned', 2);
      case 'l':
        return this.number('signed', 8);
      case 'L':
      case 'T':
        return this.number('unsigned', 8);
      case 'i':
        return this.number('signed', this.readCount(4));
      case 'I':
        return this.number('unsigned', this.readCount(4));
      case 'f':
        return this.number('float', 4);
      case 'd':
        return this.number('float', 8);
      case 'x':
        return this.field('padding', 1);
      case 's':
        return this.field('terminated', 0);
      case 'c': {
        const size = this.readCount(1);
        return this.field(size === 0 ? 'counted' : 'chars', size);
      }
      default:
        // An option that only changes a setting takes no space. The empty field makes `unpack` fail if the position is
        // past the end of the data.
        this.field('padding', 0);
        return this.readSetting(option);
    }
  }

  private readSetting(option: string): void {
    if (option === '<' || option === '>') {
      this.order = option === '<' ? 'little' : 'big';
    } else if (option === '!') {
      const alignment = (this.alignment = this.readCount(NATIVE_ALIGNMENT));
      if (alignment === 0 || (alignment & (alignment - 1)) !== 0)
        throw this.runtime.error(`alignment ${alignment} is not a power of 2`);
    } else if (option !== ' ' && !this.ignores(option)) {
      throw this.runtime.argumentError(0, `invalid format option '${option}'`);
    }
  }

  private number(type: FieldType, size: number): void {
    if (size > INTEGER_BYTES_MAX)
      throw this.runtime.error(`integral size ${size} is larger than limit of ${INTEGER_BYTES_MAX}`);
    this.runtime.budget.charge(NUMBER_STEPS + size);
    // Redis uses this mask even for sizes that aren't powers of two, although the padded position then may not be a
    // multiple of the size.
    const mask = Math.min(size, this.alignment) - 1;
    if (mask > 0) this.field('padding', (mask + 1 - (this.position & mask)) & mask);
    this.field(type, size);
  }

  /** The number after an option, if there is one. */
  private readCount(fallback: number): number {
    const { format, formatAt: start } = this;
    let count = 0;
    for (; this.formatAt < format.length; this.formatAt++) {
      const digit = format.charCodeAt(this.formatAt) - 0x30;
      if (digit < 0 || digit > 9) break;
      this.runtime.budget.charge(1);
      count = 10 * count + digit;
      if (count > COUNT_MAX || this.formatAt - start === COUNT_DIGITS_MAX)
        throw this.runtime.error('integral size overflow');
    }
    return this.formatAt === start ? fallback : count;
  }
}

class SizeJob extends FormatJob {
  results(): number {
    return this.position;
  }

  protected field(type: FieldType, size: number): void {
    if (type === 'terminated' || type === 'counted')
      throw this.runtime.argumentError(0, `option '${type === 'counted' ? 'c0' : 's'}' has no fixed size`);
    this.position += size;
  }

  /** As in Redis, only `struct.size` skips unknown letters and digits. */
  protected override ignores(option: string): boolean {
    return /[a-z0-9]/i.test(option);
  }
}

class PackJob extends FormatJob {
  private readonly out = new StringBuilder(this.runtime.budget);
  private index = 0;

  results(): string {
    return this.out.finish();
  }

  protected field(type: FieldType, size: number): void {
    const { out } = this;
    out.add(type === 'padding' ? '\0'.repeat(size) : this.packArgument(type, size));
    if (type === 'terminated') out.add('\0');
    this.position = out.length;
  }

  private packArgument(type: FieldType, size: number): string {
    const { runtime, args, order } = this;
    const index = ++this.index;
    // Redis reports a missing value as nil.
    if (index === args.length) args.push(undefined);
    if (type === 'float') return packFloat(checkNumber(runtime, args, index), size === 4 ? 4 : 8, order);
    if (type === 'signed' || type === 'unsigned')
      return packInteger(checkNumber(runtime, args, index), size, order);
    const text = checkString(runtime, args, index);
    // Redis' error message names the argument after this one, so this message does too.
    if (text.length < size) throw runtime.argumentError(index + 1, 'string too short');
    return type === 'chars' ? text.slice(0, size) : text;
  }
}

class UnpackJob extends FormatJob {
  private readonly text = checkString(this.runtime, this.args, 1);
  private readonly values: LuaValue[] = [];

  constructor(runtime: Runtime, args: LuaValue[]) {
    super(runtime, args);
    const offset = checkInteger(runtime, args, 2, 1);
    if (offset === 0) throw runtime.argumentError(2, 'offset must be 1 or greater');
    if (offset < 0) throw this.tooShort();
    this.position = offset - 1;
  }

  results(): Results {
    this.values.push(this.position + 1);
    return this.values;
  }

  protected field(type: FieldType, fixedSize: number): void {
    const { runtime, text, order, values, position: at } = this;
    const size = type === 'counted' ? this.takeCount() : fixedSize;
    if (!(size >= 0 && at + size <= text.length)) throw this.tooShort();
    this.position += size;
    if (type === 'padding') return;
    if (values.length + 1 === RESULTS_MAX) throw runtime.error('stack overflow (too many results)');
    if (type === 'float') values.push(unpackFloat(text, at, size === 4 ? 4 : 8, order));
    else if (type === 'terminated') values.push(this.readTerminated());
    else if (type === 'chars' || type === 'counted')
      values.push(substring(text, at, at + size, runtime.budget));
    else values.push(unpackInteger(text, at, size, order, type === 'signed'));
  }

  /** A `c0` field takes its size from the previously unpacked value, which is then removed from the results. */
  private takeCount(): number {
    const previous = this.values.pop();
    const count = typeof previous === 'string' ? stringToNumber(previous, this.runtime.budget) : previous;
    if (typeof count !== 'number') throw this.runtime.error("format 'c0' needs a previous size");
    return Math.trunc(count);
  }

  private readTerminated(): string {
    const { runtime, text, position: start } = this;
    const end = text.indexOf('\0', start);
    runtime.budget.chargeBytes((end < 0 ? text.length : end) - start);
    if (end < 0) throw runtime.error('unfinished string in data');
    this.position = end + 1;
    return substring(text, start, end, runtime.budget);
  }

  private tooShort(): LuaError {
    return this.runtime.argumentError(1, 'data string too short');
  }
}

export const STRUCT_LIBRARY = defineLibrary({
  pack: (runtime, args) => runJob(new PackJob(runtime, args), runtime.budget),
  unpack: (runtime, args) => runJob(new UnpackJob(runtime, args), runtime.budget),
  size: (runtime, args) => runJob(new SizeJob(runtime, args), runtime.budget),
});
