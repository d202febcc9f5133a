/**
 * Bytes of the commands on bits, and of those that copy and compare values, pinned as in golden.test.ts: what this program
 * writes must be what is in test/golden/kv-bits-v1.json, and what is there must give the same results and state for ever.
 */
import { holdEntries } from './golden-entries.js';
import { cmd, encodeEntry } from './kv-driver.js';
import { stringCmd } from './string-cmd.js';

const NOW_MS = 1_700_000_000_000;

function makeEntries(): Uint8Array[] {
  const writes = [
    cmd.set('a', 'ohmytext', { px: 5000 }),
    stringCmd.msetnx([
      ['b', 'mynewtext'],
      ['c', 'x'],
    ]),
    stringCmd.msetnx([['b', 'again']]),
    stringCmd.setBit('bits', 300, 1),
    cmd.versioned(stringCmd.setBit('bits', 7, 1)),
    stringCmd.bitField('bits', [
      [BitFieldAction.set, BitOverflow.wrap, SIGNED_FIELD + 64, 3, -5n],
      [BitFieldAction.get, BitOverflow.wrap, 63, 0, 0n],
      [BitFieldAction.incrby, BitOverflow.saturate, 8, 400, 300n],
      [BitFieldAction.incrby, BitOverflow.fail, 8, 400, 1n],
    ]),
    stringCmd.bitOp(BitOperation.xor, ['xor', 'a', 'b', 'absent']),
    stringCmd.bitOp(BitOperation.not, ['not', 'a']),
    stringCmd.copy('a', 'copy'),
    stringCmd.copy('c', 'renamed', CopyFlag.move | CopyFlag.replace | CopyFlag.sourceRequired),
    stringCmd.copy('absent', 'x', CopyFlag.sourceRequired),
    stringCmd.setIf('copy', 'changed', ValueCondition.equal, 'ohmytext', 'get', NOW_MS + 9000),
    stringCmd.setIf('copy', 'never', ValueCondition.digestEqual, new Uint8Array(8)),
    stringCmd.delIf('xor', ValueCondition.unequal, 'x'),
  ];
  const reads = [
    stringCmd.getBit('bits', 300),
    stringCmd.bitCount('bits', 2n, -3n, RangeFlag.inBits),
    stringCmd.bitPos('bits', 1, 1n, 40n, RangeFlag.inBits | RangeFlag.hasLast),
    stringCmd.bitField('bits', [[BitFieldAction.get, BitOverflow.wrap, 5, 301, 0n]]),
    stringCmd.itemProperty('a', ItemProperty.encoding),
    stringCmd.itemProperty('a', ItemProperty.charge),
    stringCmd.digest('a'),
    stringCmd.lcs('a', 'b'),
    stringCmd.lcs('a', 'b', LcsFlag.length),
    stringCmd.lcs('a', 'b', LcsFlag.places, 3),
    stringCmd.lcs('a', 'b', LcsFlag.placesWithLengths),
  ];
  return [encodeEntry(NOW_MS, writes), encodeEntry(NOW_MS + 1000, reads)];
}

holdEntries('kv-bits-v1.json', makeEntries, { initialClusterVersion: 6 });
