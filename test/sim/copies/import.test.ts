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
import { fillerOf } from '../../support/filler.js';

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

test('an RDB file with an invalid collection or library changes nothing', () => {
  const world = new FollowingWorld(6, 1);
  const string = (text: string): string => `\x40${String.fromCharCode(text.length)}${text}`;
  const rdbOf = (records: string): Buffer[] => [
    Buffer.from(`REDIS0004\x00\x03new\x012${records}\xff`, 'latin1'),
  ];
  const body = "redis.register_function('f', function() end)";
  const library = (code = body, header = '#!lua name=l'): string => `\xf5${string(`${header}\n${code}`)}`;
  const consumer = `\x01c${'\0'.repeat(8)}\x00`;
  return world.play(async (_source, target) => {
    await target.set('old', 1);
    for (const [records, problem, isFoundByDryRun] of [
      ['\x02\x01s\x02\x01a\x01a', 'the set s in database 0 has an invalid or repeated element', true],
      ['\x03\x01z\x01\x01a\xfd', 'the zset z in', true],
      ['\x04\x01h\x02\x01a\x011\x01a\x012', 'the hash h in', true],
      [`\x0f\x01x\0\0\0\0\x01\x01g\0\0\0\x02${consumer}${consumer}`, 'the stream x in', true],
      [`\x14\x01p${string('\x09\0\0\0\x01\0\x85a\xff')}`, 'cannot be imported', true],
      [library('end'), 'Error compiling function', true],
      [library('x()'), 'Error registering functions', true],
      [library(body, '#!lua'), 'Library name was not given', false],
      [library() + library(body, '#!lua name=m'), 'Function f already exists', false],
    ] as const) {
      for (const flags of [' --replace --yes', ' --merge', ...(isFoundByDryRun ? [' --dry-run'] : [])]) {
        const { code, err } = await pipe(world, rdbOf(records), flags);
        expect([code, err]).toEqual([2, expect.stringContaining(problem)]);
      }
      expect(await world.keysOf(target)).toEqual({ '0 old': '1' });
      await target.set('old', 1);
    }
    await world.run('config set scripts.enabled false --yes');
    expect((await pipe(world, rdbOf(library()), ' --replace --yes')).out).toContain(
      'function libraries skipped',
    );
    expect(await world.keysOf(target)).toEqual({ '0 new': '2' });
  });
});

test("a file that can't fit changes nothing, unless its keys may be evicted", () => {
  const world = new FollowingWorld(7, 3);
  const value = fillerOf(100_000);
  const file = exportOf(Array.from({ length: 80 }, (_, i) => stateOf(`page:${i}`, value)));
  return world.play(async (_source, target) => {
    const refusal = async (chunks: Buffer[], flags: string): Promise<string> => {
      const { code, err } = await pipe(world, chunks, flags);
      expect([code, await world.keysOf(target)]).toEqual([3, { '0 old': '1' }]);
      await target.set('old', 1);
      return err;
    };
    await target.set('old', 1);
    await world.run('config set memory.max 4mb --yes');
    for (const flags of [' --replace --yes', ' --merge'])
      expect(await refusal(file, flags)).toMatch(/need 7.6 MiB of memory, and the cluster has 4.0 MiB/);
    const large = [
      Buffer.from('REDIS0004\x00\x01k\x80\x04\0\0\x01', 'latin1'),
      Buffer.alloc(2 ** 26 + 1),
      Buffer.of(255),
    ];
    expect(await refusal(large, ' --replace --yes')).toContain(
      'the key k in database 0 has a value or element above',
    );
    const libraries = [
      Buffer.from('REDIS0004\x00\x03new\x012\xf5\x80\0\x10\0\x01', 'latin1'),
      Buffer.alloc(2 ** 20 + 1, ' '),
      Buffer.of(255),
    ];
    expect(await refusal(libraries, ' --replace --yes')).toContain(
      'its function libraries are above the limit of 1.0 MiB',
    );
    await world.run('config set eviction.policy lru --yes');
    expect(await refusal(file, ' --replace --yes')).toContain("doesn't fit");
    expect((await pipe(world, file, ' --merge')).out).toContain('imported 80 keys');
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

test('a large collection that is invalid, expired or truncated is never visible and leaves nothing behind', () => {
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
