/** `quorate import` from standard input changes nothing if the input is bad, and deletes only what the user has agreed to replace. */
import { Readable } from 'node:stream';
import { expect, onTestFinished, test, vi } from 'vitest';

import { ExportWriter } from '../../../src/operations/copies/json-lines.js';
import { BulkClient, type KeyState } from '../../../src/client/index.js';
import { QuorateError } from '../../../src/foundation/base/index.js';
import { stateOf } from '../../support/clients/cluster-keys.js';
import type { RanCommand } from '../../support/clients/command-line.js';
import { gate } from '../worlds/cache-world.js';
import { FollowingWorld } from '../worlds/following-world.js';

function exportOf(states: readonly KeyState[]): Buffer[] {
  const writer = new ExportWriter();
  return [writer.head('source', 0), writer.lines(states), writer.end()];
}

function pipe(world: FollowingWorld, chunks: readonly Buffer[], flags = ''): Promise<RanCommand> {
  return world.start(`import -${flags}`, { input: () => Readable.from(chunks) }).ended;
}

test('input that is empty, malformed or cut off changes nothing, but an empty export does', () => {
  const world = new FollowingWorld(1);
  return world.play(async (_source, target) => {
    await target.set('old', 1);
    const good = Buffer.from('{"key":"old","value":"2"}\n');
    for (const chunks of [
      [],
      [Buffer.from('\n')],
      [Buffer.from('Could not connect\n')],
      [good, Buffer.from('{"key":"user","type":"hash","elements":["name","Ada"]}\n')],
      [good, good.subarray(0, 10)],
      exportOf([stateOf('old', '2')]).slice(0, -1),
    ]) {
      for (const flags of [' --replace --yes', ' --merge'])
        expect((await pipe(world, chunks, flags)).err).toContain('cannot be imported');
      expect(await world.keysOf(target)).toEqual({ '0 old': '1' });
      await target.set('old', 1);
    }
    expect((await pipe(world, exportOf([stateOf('new', '2')]), ' --replace --yes')).code).toBe(0);
    expect(await world.keysOf(target)).toEqual({ '0 new': '2' });
    expect((await pipe(world, exportOf([]), ' --replace --yes')).code).toBe(0);
    expect(await world.keysOf(target)).toEqual({});
  });
});

test('an interrupted import of one database does not let the next import empty the other databases', () => {
  const world = new FollowingWorld(2);
  return world.play(async (_source, target) => {
    await target.set('kept', 1);
    const chunks = exportOf([stateOf('new', '2', 3)]);
    const write = vi.spyOn(BulkClient.prototype, 'write');
    onTestFinished(() => write.mockRestore());
    write.mockRejectedValueOnce(new QuorateError('DISK_FULL', 'the disk is full'));
    const failed = await pipe(world, chunks, ' --database 3 --replace --yes');
    expect(failed.err).toContain('stays read-only');
    for (const flags of ['', ' --database 3 --to-database 0'])
      expect(await pipe(world, chunks, flags)).toMatchObject({
        code: 3,
        err: expect.stringContaining('(database 3 into 3)') as string,
      });
    expect((await pipe(world, chunks, ' --database 3')).code).toBe(0);
    expect(await world.keysOf(target)).toEqual({ '0 kept': '1', '3 new': '2' });
  });
});

test('E200 a large collection that is invalid, expired or truncated is never visible and leaves nothing behind', () => {
  const world = new FollowingWorld(3);
  const elements = Array.from({ length: 9000 }, (_, i) => String(i));
  const lineOf = (fields: object): Buffer =>
    Buffer.from(`${JSON.stringify({ type: 'set', elements, ...fields })}\n`);
  return world.play(async (_source, target) => {
    const cutOff = await pipe(world, [lineOf({ key: 'good', more: true })]);
    expect([cutOff.code, await target.call('EXISTS', 'good')]).toEqual([2, 0]);
    const lines = [lineOf({ key: 'good' }), lineOf({ key: 'expired', expiresAtMs: 1 })];
    const repeats = await pipe(world, [
      ...lines,
      lineOf({ key: 'repeats', elements: elements.with(5000, '7') }),
    ]);
    expect(repeats.err).toContain('line 3 has an invalid or repeated element');
    expect(await world.keysOf(target)).toEqual({});
    expect((await pipe(world, lines)).out).toContain('imported 1 key');
    expect(await world.keysOf(target)).toEqual({ '0 good': `set ${elements.toSorted().join(' ')}` });
  });
});

test.for(['', ' --scan'])('export%s names a directory that is missing', (flag) => {
  const world = new FollowingWorld(5, 1);
  return world.play(async () => {
    const { code, err } = await world.run(`export no-such-directory/keys.jsonl${flag}`);
    expect([code, err]).toEqual([2, expect.stringContaining('there is no directory no-such-directory')]);
  });
});

test('status shows the progress of an import', () => {
  const world = new FollowingWorld(4, 1);
  return world.play(async () => {
    const last = gate();
    const write = Reflect.get(BulkClient.prototype, 'write');
    const held = vi.spyOn(BulkClient.prototype, 'write').mockImplementation(async function (
      this: BulkClient,
      states,
      writer,
    ) {
      if (states.length === 1) await last.promise;
      return write.call(this, states, writer);
    });
    onTestFinished(() => held.mockRestore());
    const keys = '{"key":"a","value":"1"}\n{"key":"b","value":"2"}\n';
    const importing = pipe(world, [Buffer.from(keys), Buffer.from('{"key":"c","value":"3"}')]);
    const progress = /is not complete; incomplete: 2 keys \(4 B\) copied by \d{4}-/;
    await world.until(async () => progress.test((await world.run('status')).out.replace(/\s+/g, ' ')));
    last.open();
    expect((await importing).code).toBe(0);
    expect((await world.run('status')).out).not.toContain('copied by');
  });
});
