/** A leader keeps commands that are newer than the cluster version out of its log. */
import { expect, it } from 'vitest';
import { appendCommand, ByteReader, ByteWriter } from '../../../../src/foundation/base/index.js';
import {
  beginNestedCommands,
  beginTransaction,
  COMMAND_HEADER_BYTES,
  finishTransaction,
  KvError,
} from '../../../../src/shard/protocol/index.js';
import { commandNamed, createKv, versionErrorOf } from '../../../../src/shard/kv/index.js';
import { ReplicaUnderTest } from '../../../support/loop/replica.js';
import { cmd, DEFAULTS, showResult, type Shown } from '../../shard/kv/kv-driver.js';

const UNKNOWN_OP = 150;
const SET = cmd.set('newer', 'value');
/** The op is the first byte of a request, and a command's id follows the header. */
const withOp = (op: number): Uint8Array => SET.map((byte, i) => (i === 0 ? op : byte));
const UNKNOWN_COMMAND = SET.map((byte, i) => (i === COMMAND_HEADER_BYTES ? 0xff : byte));

function transaction(...commands: Uint8Array[]): Uint8Array {
  const w = new ByteWriter(64);
  beginTransaction(w, 0);
  const at = beginNestedCommands(w);
  for (const command of commands) appendCommand(w, command, 0, command.length);
  finishTransaction(w, 0, at, commands.length, false);
  return w.take();
}

it('a command is too new below the cluster version that introduced it, even in a transaction', () => {
  const { clusterVersion } = commandNamed('set');
  for (const request of [SET, transaction(SET)]) {
    expect(versionErrorOf(request, 0, request.length, clusterVersion)).toBeNull();
    expect(versionErrorOf(request, 0, request.length, clusterVersion - 1)).toBe(KvError.notServedYet);
  }
});

it.each([
  ['a command of a newer build', UNKNOWN_COMMAND],
  ['a transaction with such a command', transaction(SET, UNKNOWN_COMMAND)],
  ['an op of a newer build', withOp(UNKNOWN_OP)],
  ['a transaction with such an op', transaction(SET, withOp(UNKNOWN_OP))],
])('%s is rejected before the append, and its neighbors run', (_, newer) => {
  const kv = createKv(DEFAULTS);
  const under = new ReplicaUnderTest([1], {}, kv).lead();
  const results: Shown[] = [];
  const sink = {
    onResult: (token: number, bytes: Uint8Array, start: number, end: number) =>
      void (results[token] = showResult(new ByteReader(bytes, start, end))),
    onRejected: () => expect.unreachable(),
  };
  for (const [token, command] of [cmd.incrby('n', 1n), newer, cmd.incrby('n', 1n)].entries())
    under.replica.submitWrite(command, 0, command.length, sink, token);
  under.settle();
  expect(results).toEqual([1n, '-notServedYet', 2n]);
  expect(Buffer.concat(under.entries()).includes('newer')).toBe(false);
});
