/** Checks a command's keys, and the values that it declares (growth.ts), against a node's limits on their size. */
import { KEY_BYTES_MAX, lengthOf, type Arguments } from '../../protocol/index.js';
import { KEY_TOO_LONG, valueTooLongText } from './command-context.js';
import { firstKeyAt, lastKeyAt, type Command, type Growth } from './command.js';
import { declareGrowth } from './growth.js';

class ValueLimit implements Growth {
  bytesMax = 0;
  error = '';

  replace(_keyAt: number, valueBytes: number): void {
    if (valueBytes > this.bytesMax) this.error ||= valueTooLongText(this.bytesMax);
  }

  append(keyAt: number, addedBytes: number): void {
    this.replace(keyAt, addedBytes);
  }

  extend(_keyAt: number, valueBytes: number, tooLongError = ''): void {
    if (valueBytes > this.bytesMax) this.error ||= tooLongError;
  }

  addElements(): void {
    // Nothing to check, because the parsers limit each element's size.
  }

  storeResult(): void {
    // Nothing to check, because the elements already exist.
  }

  copy(): void {
    // Nothing to check, because the value already exists.
  }

  valueLengthOf(): number {
    return 0;
  }
}

const valueLimit = new ValueLimit();

/**
 * For API listeners. Returns an error if a data command has a key that is too long, or a value that exceeds the node's
 * `limits.valueBytesMax` setting. Otherwise returns ''.
 */
export function limitErrorOf(command: Command, args: Arguments, valueBytesMax: number): string {
  if (args.end(args.count - 1) - args.start(0) > KEY_BYTES_MAX) {
    for (const spec of command.keys) {
      for (let at = firstKeyAt(spec, args), last = lastKeyAt(spec, args); at <= last; at += spec.step)
        if (lengthOf(args, at) > KEY_BYTES_MAX) return KEY_TOO_LONG;
    }
  }
  // A command without its own `growth` function isn't checked. The default would add up the sizes of its arguments,
  // which isn't the size of any one value. The protocol parsers already limit the size of each argument.
  if (!command.definition?.growth) return '';
  valueLimit.bytesMax = valueBytesMax;
  valueLimit.error = '';
  declareGrowth(valueLimit, command, args);
  return valueLimit.error;
}
