/** The result types that Redis has for collections. The expected bytes are those of Redis. */
import { expect, it } from 'vitest';
import { ByteWriter } from '../../../../../src/foundation/base/index.js';
import {
  putDouble,
  putInt,
  putMap,
  putNullArray,
  putSet,
  putString,
  ResultEncoder,
} from '../../../../../src/shard/protocol/index.js';

function map(w: ByteWriter): void {
  putMap(w, 1);
  putString(w, 'k');
  putSet(w, 1);
  putInt(w, 7);
}

it.each<[string, (w: ByteWriter) => void, string, string]>([
  ['a null array', putNullArray, '*-1', '_'],
  ['a map with a set', map, '*2|$1|k|*1|:7', '%1|$1|k|~1|:7'],
  ['a whole double', (w) => putDouble(w, 3), '$1|3', ',3'],
  ['a fraction', (w) => putDouble(w, 0.1), '$3|0.1', ',0.1'],
  ['a large double', (w) => putDouble(w, 1e21), '$5|1e+21', ',1e+21'],
  ['a small double', (w) => putDouble(w, 0.00001), '$7|0.00001', ',0.00001'],
  ['infinity', (w) => putDouble(w, -Infinity), '$4|-inf', ',-inf'],
])('%s is encoded in RESP2 and RESP3', (_, put, resp2, resp3) => {
  const result = new ByteWriter();
  put(result);
  const replies = ([2, 3] as const).map((version) => {
    const reply = new ByteWriter();
    new ResultEncoder().encode(reply, result.buffer, 0, result.length, version, 'any');
    return Buffer.from(reply.take()).toString('latin1');
  });
  expect(replies).toEqual([resp2, resp3].map((text) => `${text.replaceAll('|', '\r\n')}\r\n`));
});
