/** A leader keeps commands that are newer than the cluster version out of its log. */
import { expect, it } from 'vitest';
import { appendCommand, ByteReader, ByteWriter } from '../../../../src/base/index.js';
import {
  beginNestedCommands,
  beginTransaction,
  createKv,
  finishTransaction,
  Op,
} from '../../../../src/kv/index.js';
import { ReplicaUnderTest } from '../../../support/loop/replica.js';
import { cmd, DEFAULTS, showResult, type Shown } from '../../kv/kv-driver.js';

const UNKNOWN_OP = 150;
const SET = cmd.set('newer', 'value');
/** The op is the first byte of a command, and the database the third. */
const withOp = (op: number): Uint8Array => SET.map((byte, i) => (i === 0 ? op : byte));
const inDatabase1 = SET.map((byte, i) => (i === 2 ? 1 : byte));

function transaction(...commands: Uint8Array[]): Uint8Array {
  const w = new ByteWriter(64);
  beginTransaction(w, 0);
  const at = beginNestedCommands(w);
  for (const command of commands) appendCommand(w, command, 0, command.length);
  finishTransaction(w, 0, at, commands.length, false);
  return w.take();
}

it.each([
  ['a newer command', 5, withOp(Op.setIf), '-notServedYet'],
  ['a command in another database', 5, inDatabase1, '-notServedYet'],
  ['a transaction', 5, transaction(SET), '-notServedYet'],
  ['a write in a session', 1, cmd.inSession(SET, { sequence: 1 }), '-sessionsFull'],
  ['a command of a newer build', 6, withOp(UNKNOWN_OP), '-notServedYet'],
  ['a transaction with such a command', 6, transaction(SET, withOp(UNKNOWN_OP)), '-notServedYet'],
])(
  '%s is rejected before the append at cluster version %i, and its neighbors run',
  (_, version, newer, error) => {
    const kv = createKv({ ...DEFAULTS, initialClusterVersion: version });
    const under = new ReplicaUnderTest([1], {}, kv).lead();
    const results: Shown[] = [];
    const sink = {
      onResult: (token: number, bytes: Uint8Array, start: number, end: number) =>
        void (results[token] = showResult(new ByteReader(bytes, start, end))),
      onRefused: () => expect.unreachable(),
    };
    for (const [token, command] of [cmd.incrby('n', 1n), newer, cmd.incrby('n', 1n)].entries())
      under.replica.submitWrite(command, 0, command.length, sink, token);
    under.settle();
    expect(results).toEqual([1n, error, 2n]);
    expect(Buffer.concat(under.entries()).includes('newer')).toBe(false);
  },
);
