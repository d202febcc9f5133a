/** INCRBY and INCRBYFLOAT. An absent key counts as 0; the expiry stays. */
import { encodeUtf8 } from '../../../base/index.js';
import { KvError, putBigInt, putBytes, putError, putInt } from '../../encoding/result.js';
import type { CommandContext } from '../command-context.js';
import { addDecimals, parseDecimal, TEXT_BYTES_MAX, type Decimal } from './decimal.js';
import { INT64_MAX, INT64_MIN, parseInt64, printBigInt, printInteger } from './int64.js';
import { expectEnd, readKey } from '../operands.js';

const ZERO: Decimal = { coefficient: 0n, exponent: 0 };

/** Exact arithmetic with several hundred digits. */
const DECIMAL_STEPS = 200;
const STEPS_PER_DIGIT = 8;

export function runIncrByFloat(context: CommandContext): void {
  const { reader, state, out } = context;
  const keyStart = readKey(reader);
  const keyEnd = reader.position;
  const amountStart = readKey(reader);
  const amountEnd = reader.position;
  expectEnd(reader);

  const exists = context.find(keyStart, keyEnd);
  const { found, draft } = state;
  const textBytes =
    amountEnd - amountStart + (exists ? Math.min(found.valueEnd - found.valueStart, TEXT_BYTES_MAX) : 0);
  state.work.spend(STEPS_PER_DIGIT * textBytes);
  const present = exists ? parseDecimal(found.valueBytes, found.valueStart, found.valueEnd) : ZERO;
  if (present === null) return putError(out, KvError.notFloat);
  const amount = parseDecimal(reader.buffer, amountStart, amountEnd);
  if (amount === null) return putError(out, KvError.notFloat);
  if (present === 'infinite' || amount === 'infinite') return putError(out, KvError.infinite);
  const digits = Math.abs(present.exponent) + Math.abs(amount.exponent);
  state.work.spend(DECIMAL_STEPS + STEPS_PER_DIGIT * digits);
  const sum = addDecimals(present, amount);
  if (sum === null) return putError(out, KvError.infinite);

  const text = encodeUtf8(sum);
  if (text.length > context.valueBytesMax) return putError(out, KvError.tooLarge);
  draft.setKey(reader.buffer, keyStart, keyEnd);
  draft.setValue(text, 0, text.length);
  draft.expiryMs = exists ? found.expiryMs : 0;
  state.putDraft();
  putBytes(out, text);
}

export function runIncrBy(context: CommandContext): void {
  const { reader, state, digits } = context;
  const delta = reader.safeI64();
  const keyStart = readKey(reader);
  const keyEnd = reader.position;
  expectEnd(reader);

  const exists = context.find(keyStart, keyEnd);
  const { found, draft } = state;
  const present = exists ? parseInt64(found.valueBytes, found.valueStart, found.valueEnd) : 0;
  if (present === null) return putError(context.out, KvError.notInteger);
  const sum = add(present, delta);
  if (sum === null) return putError(context.out, KvError.overflow);

  const digitsStart = typeof sum === 'number' ? printInteger(sum, digits) : printBigInt(sum, digits);
  draft.setKey(reader.buffer, keyStart, keyEnd);
  draft.setValue(digits, digitsStart, digits.length);
  draft.expiryMs = exists ? found.expiryMs : 0;
  state.putDraft();
  if (typeof sum === 'number') putInt(context.out, sum);
  else putBigInt(context.out, sum);
}

/** The sum, as a number when it is a safe one; null when it leaves the 64-bit range. */
function add(a: number | bigint, b: number | bigint): number | bigint | null {
  if (typeof a === 'number' && typeof b === 'number') {
    const sum = a + b;
    if (Number.isSafeInteger(sum)) return sum;
  }
  const sum = BigInt(a) + BigInt(b);
  return sum >= INT64_MIN && sum <= INT64_MAX ? sum : null;
}
