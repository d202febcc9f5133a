import { describe, expect, test } from 'vitest';
import { ByteWriter, readU32 } from '../../../../src/foundation/base/index.js';
import { COMMAND_HEADER_BYTES, isCall } from '../../../../src/shard/protocol/index.js';
import { createKv, encodeReap } from '../../../../src/shard/kv/index.js';
import { applyTo, call, cmd, DEFAULTS, encodeEntry, KvDriver, Op, dueForReap } from './kv-driver.js';

describe('entries', () => {
  test('every command has one result, in order, including a read inside an entry', () => {
    const d = new KvDriver();
    const results = d.apply(cmd.set('k', '1'), cmd.get('k'), cmd.incrby('k', 1n), cmd.get('k'), cmd.dbsize());
    expect(results).toEqual(['OK', '$1', 2n, '$2', 1n]);
  });

  test('an entry without commands advances the time and changes nothing else', () => {
    const d = new KvDriver();
    d.run(cmd.set('k', 'v'));
    d.nowMs += 5;
    expect(d.apply()).toEqual([]);
    expect(d.kv.timestampMs()).toBe(d.nowMs);
    const hash = d.kv.stateHash();
    expect(d.applyEntry(new Uint8Array(0))).toEqual([]);
    expect(d.kv.stateHash()).toBe(hash);
  });

  test('the state is the same with and without a result callback', () => {
    const d = new KvDriver();
    const silent = createKv(DEFAULTS);
    d.apply(cmd.set('k', '1'), cmd.incrby('k', 1n), cmd.many('del', ['x']));
    for (const entry of d.log) silent.apply(1, 1, entry, null);
    expect(silent.stateHash()).toBe(d.kv.stateHash());
  });

  test('a read inside a result callback is a bug, since the entry is only partly applied', () => {
    const kv = createKv(DEFAULTS);
    const get = cmd.get('a');
    const onResult = (): void => void kv.read(get, 0, get.length, 1, new ByteWriter());
    const entry = encodeEntry(1, [cmd.set('a', '1'), cmd.set('a', '2')]);
    expect(() => kv.apply(1, 1, entry, { onResult })).toThrow('partly applied');
  });
});

describe('malformed bytes', () => {
  function isWholeCall(bytes: Uint8Array): boolean {
    let at = COMMAND_HEADER_BYTES + 2;
    while (at + 4 <= bytes.length) at += 4 + readU32(bytes, at);
    return isCall(bytes[0] as number) && at === bytes.length;
  }

  test('a truncated command is malformed and changes nothing', () => {
    const d = new KvDriver();
    d.apply(cmd.set('k', '5', { px: 50 }), cmd.set('l', '6'));
    const reap = new ByteWriter();
    encodeReap(reap, dueForReap(d.kv, d.nowMs + 100, 10));
    const commands = [
      cmd.get('k'),
      cmd.set('k', 'value', { px: 5 }),
      cmd.many('del', ['k', 'l']),
      cmd.many('mget', ['k', 'l']),
      cmd.mset([['k', '1'], ['m', '2']]), // prettier-ignore
      cmd.flush(),
      reap.take(),
    ];
    const before = d.kv.stateHash();
    for (const command of commands) {
      for (let length = 0; length < command.length; length++) {
        // A call truncated between two arguments is a different valid call. The enclosing frame holds the length.
        if (!isWholeCall(command.slice(0, length)))
          expect(d.run(command.slice(0, length))).toBe('-malformed');
      }
      expect(d.run(Uint8Array.from([...command, 0]))).toBe('-malformed');
      for (const [at, value] of [
        [1, 4],
        [1, 0x80],
        [2, 16],
      ] as const) {
        // prettier-ignore
        const changed = command.slice();
        changed[at] = value;
        expect(d.run(changed)).toBe('-malformed');
      }
    }
    expect(d.kv.stateHash()).toBe(before);
  });

  test('an unknown op is malformed, and so is a write given to read', () => {
    const d = new KvDriver();
    for (const op of [0, 13, 63, 77, 191, 193, 255]) {
      expect(d.run(Uint8Array.from([op, 0, 0, 0]))).toBe('-malformed');
    }
    expect(d.read(cmd.set('k', 'v'))).toBe('-malformed');
    expect(d.kv.itemCount).toBe(0);
  });

  test('a write with the op of a read is malformed, and so is the reverse', () => {
    const d = new KvDriver();
    const set = Uint8Array.of(Op.callRead, ...cmd.set('k', 'v').subarray(1));
    const get = Uint8Array.of(Op.call, ...cmd.get('k').subarray(1));
    expect([d.read(set), ...d.apply(set, get)]).toEqual(['-malformed', '-malformed', '-malformed']);
    expect(d.run(cmd.transaction([cmd.set('a', 'v'), set]))).toBe('-malformed');
    expect(d.kv.itemCount).toBe(0);
  });

  test('a command that this build lacks is reported as not supported yet', () => {
    const d = new KvDriver();
    const unknown = Uint8Array.of(Op.call, 0, 0, 0, 255, 255);
    expect(d.apply(unknown, cmd.transaction([unknown]))).toEqual(['-notServedYet', '-notServedYet']);
  });

  test('a count larger than the command costs neither time nor memory', () => {
    const d = new KvDriver();
    for (const head of [call('del'), [Op.transaction, 0, 0, 0], [Op.reap, 0, 0, 0]])
      expect(d.run(Uint8Array.from([...head, 255, 255, 255, 255, 0, 0]))).toBe('-malformed');
  });

  test('a reap with versions above 2^53 is rejected before any item is removed', () => {
    const d = new KvDriver();
    d.run(cmd.set('k', 'v', { px: 1 }));
    d.nowMs += 1;
    const w = new ByteWriter();
    encodeReap(w, [...dueForReap(d.kv, d.nowMs, 1), { hash: 1, version: 1 }]);
    const bytes = w.take();
    bytes[bytes.length - 8] = 255;
    expect(d.run(bytes)).toBe('-malformed');
    expect(d.kv.itemCount).toBe(1);
  });

  test('a kind of session without a session makes a command malformed', () => {
    const d = new KvDriver();
    for (const flag of [8, 128]) {
      const command = cmd.set('k', 'v');
      command[1] = flag;
      expect(d.run(command)).toBe('-malformed');
    }
    expect(d.kv.itemCount).toBe(0);
  });

  test('a malformed entry is rejected as a whole: every declared command gets a result, and nothing changes', () => {
    const d = new KvDriver();
    d.run(cmd.set('k', 'v'));
    const before = d.kv.stateHash();
    let index = 1;
    const entry = encodeEntry(d.nowMs + 1000, [cmd.set('a', '1'), cmd.set('b', '2')]);
    expect(applyTo(d.kv, entry.slice(0, entry.length - 1), ++index)).toEqual(['-malformed', '-malformed']);
    expect(applyTo(d.kv, Uint8Array.from([...entry, 0]), ++index)).toEqual(['-malformed', '-malformed']);
    const otherVersion = entry.slice();
    otherVersion[0] = 2;
    expect(applyTo(d.kv, otherVersion, ++index)).toEqual(['-malformed', '-malformed']);
    for (let length = 0; length < 13; length++)
      expect(applyTo(d.kv, entry.slice(0, length), ++index)).toEqual([]);
    const manyDeclared = entry.slice();
    manyDeclared.fill(255, 9, 13);
    expect(applyTo(d.kv, manyDeclared, ++index).length).toBeLessThan(entry.length / 4);
    expect(d.kv.stateHash()).toBe(before);
  });
});
