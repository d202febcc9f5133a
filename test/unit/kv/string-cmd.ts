/** Commands on bits, and those that copy and compare values, as bytes. The others are in kv-driver.ts. */
import { ByteWriter } from '../../../src/base/index.js';
import { Op, putKey, putValue } from '../../../src/kv/index.js';
import { toBytes, type Bytes } from './kv-driver.js';

/** action, overflow, type, offset, amount */
export type FieldAction = readonly [number, number, number, number, bigint];

function encode(write: (w: ByteWriter) => void): Uint8Array {
  const w = new ByteWriter();
  write(w);
  return w.take();
}

export const stringCmd = {
  getBit: (key: Bytes, offset: number) => encode((w) => encodeGetBit(w, offset, toBytes(key))),
  setBit: (key: Bytes, offset: number, bit: number) =>
    encode((w) => encodeSetBit(w, offset, bit, toBytes(key))),
  bitCount: (key: Bytes, first = 0n, last = -1n, flags = 0) =>
    encode((w) => encodeBitCount(w, flags, first, last, toBytes(key))),
  bitPos: (key: Bytes, bit: number, first = 0n, last = -1n, flags = 0) =>
    encode((w) => encodeBitPos(w, bit, flags, first, last, toBytes(key))),
  bitField: (key: Bytes, actions: readonly FieldAction[]) =>
    encode((w) => {
      const isRead = actions.every(([action]) => action === 0);
      beginBitField(w, isRead ? Op.bitFieldRead : Op.bitField, actions.length, toBytes(key));
      for (const action of actions) putBitFieldAction(w, ...action);
    }),
  bitOp: (operation: number, keys: readonly Bytes[]) =>
    encode((w) => {
      beginBitOp(w, operation, keys.length);
      for (const key of keys) putKey(w, toBytes(key));
    }),
  copy: (source: Bytes, target: Bytes, flags = 0) =>
    encode((w) => {
      beginCopy(w, flags, 0);
      putKey(w, toBytes(source));
      putKey(w, toBytes(target));
    }),
  itemProperty: (key: Bytes, property: number) =>
    encode((w) => encodeItemProperty(w, property, toBytes(key))),
  digest: (key: Bytes) => encode((w) => encodeKeyCommand(w, Op.digest, toBytes(key))),
  setIf: (key: Bytes, value: Bytes, condition: number, compared: Bytes, flags = 0, pxAt = 0) =>
    encode((w) => {
      beginSetIf(w, condition, flags, pxAt === 0 ? ExpiryKind.none : ExpiryKind.absolute, pxAt);
      putKey(w, toBytes(key));
      putValue(w, toBytes(value));
      putValue(w, toBytes(compared));
    }),
  delIf: (key: Bytes, condition: number, compared: Bytes) =>
    encode((w) => {
      beginDelIf(w, condition);
      putKey(w, toBytes(key));
      putValue(w, toBytes(compared));
    }),
  lcs: (a: Bytes, b: Bytes, flags = 0, shortestMatch = 0) =>
    encode((w) => {
      beginLcs(w, flags, shortestMatch);
      putKey(w, toBytes(a));
      putKey(w, toBytes(b));
    }),
  msetnx: (pairs: readonly (readonly [Bytes, Bytes])[]) =>
    encode((w) => {
      beginMany(w, Op.msetnx, pairs.length);
      for (const [key, value] of pairs) {
        putKey(w, toBytes(key));
        putValue(w, toBytes(value));
      }
    }),
};
