/** Mutates a field of a protobuf message without knowing its type, and keeps the enclosing lengths correct. */
import type { Prng } from '../../src/foundation/base/index.js';
import { bytesOf, EDGE_INTEGERS, mutateBytes, mutateList, mutateText } from './mutations.js';

interface Field {
  readonly number: bigint;
  readonly value: bigint | Buffer;
}

const VARINT = 0n;
const WITH_LENGTH = 2n;

export function mutateMessage(prng: Prng, bytes: Buffer): Buffer {
  const fields = fieldsOf(bytes);
  if (fields === null) return bytesOf(mutateText(prng, bytes.toString('latin1')));
  if (prng.chance(0.1)) return mutateBytes(prng, bytes);
  // Fields with a zero value never appear in a recording.
  const added = { number: BigInt(prng.between(1, 12)), value: prng.pick(EDGE_INTEGERS) };
  const changed = mutateList(prng, fields, prng.chance(0.5) ? fields : [added], (_, { number, value }) => ({
    number,
    value: typeof value === 'bigint' ? prng.pick(EDGE_INTEGERS) : mutateMessage(prng, value),
  }));
  return Buffer.concat(changed.flatMap(encode));
}

function encode({ number, value }: Field): Buffer[] {
  return typeof value === 'bigint'
    ? [varint((number << 3n) | VARINT), varint(value)]
    : [varint((number << 3n) | WITH_LENGTH), varint(BigInt(value.length)), value];
}

function varint(value: bigint): Buffer {
  const bytes: number[] = [];
  let rest = BigInt.asUintN(64, value);
  for (; rest > 0x7fn; rest >>= 7n) bytes.push(Number(rest & 0x7fn) | 0x80);
  return Buffer.from([...bytes, Number(rest)]);
}

/** Returns null if the bytes aren't a valid message. */
function fieldsOf(bytes: Buffer): Field[] | null {
  const fields: Field[] = [];
  let at = 0;
  const readVarint = (): bigint => {
    for (let value = 0n, shift = 0n; ; shift += 7n) {
      const byte = bytes[at++] ?? 0;
      value |= BigInt(byte & 0x7f) << shift;
      if (byte < 0x80) return value;
    }
  };
  while (at < bytes.length) {
    const tag = readVarint();
    const value = readVarint();
    if ((tag & 7n) === VARINT) fields.push({ number: tag >> 3n, value });
    else if ((tag & 7n) === WITH_LENGTH) {
      fields.push({ number: tag >> 3n, value: bytes.subarray(at, at + Number(value)) });
      at += Number(value);
    } else return null;
  }
  return at === bytes.length ? fields : null;
}
