/**
 * What OBJECT and MEMORY USAGE tell of an item. Asking for it doesn't count as a use of the key.
 *
 * How often a key was used is known to each replica by itself, and is no part of the state. So only a read gets it, and
 * never a transaction or a script that may write.
 */
import { encodeUtf8 } from '../../../base/index.js';
import { KvError, putBytes, putError, putInt } from '../../encoding/result.js';
import { ItemProperty } from '../../encoding/string-encoding.js';
import { chargeOf } from '../../eviction/budget.js';
import type { CommandContext } from '../command-context.js';
import { parseInt64 } from '../numbers/int64.js';
import { malformed } from '../operands.js';
import { findOnlyKey, foundValueLength } from './found-value.js';

/** Redis keeps longer texts apart from their headers. */
const EMBEDDED_BYTES_MAX = 44;
const INT = encodeUtf8('int');
const EMBEDDED = encodeUtf8('embstr');
const RAW = encodeUtf8('raw');

export function runItemProperty(context: CommandContext): void {
  const { state, reader, out } = context;
  const property = reader.u8();
  state.countReads(false);
  if (!findOnlyKey(context)) return context.putNil();
  const { found } = state;
  switch (property) {
    case ItemProperty.encoding:
      return putBytes(out, encodingOfFound(context));
    case ItemProperty.charge:
      return putInt(out, chargeOf(found.keyEnd - found.keyStart, foundValueLength(context)));
    case ItemProperty.references:
      return putInt(out, 1);
    case ItemProperty.version:
      return putInt(out, found.version);
    case ItemProperty.idleTime:
      return putError(out, KvError.idleTimeNotMeasured);
    case ItemProperty.frequency:
      return putFrequency(context);
    default:
      throw malformed(`property ${property} of an item`);
  }
}

/** Uses are counted from the shard's first eviction on; until then the number is 0. */
function putFrequency({ state, local, out }: CommandContext): void {
  if (local?.state.countsUses !== true) putError(out, KvError.frequencyNotCounted);
  else putInt(out, local.state.evictor?.frequencyOf(state.found.hash) ?? 0);
}

/** Redis' names for a value that was just set: it keeps numbers as such, and short texts beside their headers. */
function encodingOfFound(context: CommandContext): Uint8Array {
  const { valueBytes, valueStart, valueEnd } = context.state.found;
  if (parseInt64(valueBytes, valueStart, valueEnd) !== null) return INT;
  return valueEnd - valueStart <= EMBEDDED_BYTES_MAX ? EMBEDDED : RAW;
}
