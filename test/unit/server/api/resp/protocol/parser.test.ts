/**
 * The parsed commands depend only on the bytes. Every sample is parsed whole, byte by byte, and split at every
 * position.
 */
import '../../../../../support/checked-buffers.js';
import { BUFFERS } from '../../../../../../src/foundation/base/index.js';
import { describe, expect, it, vi } from 'vitest';
import { DUMP_OVERHEAD_BYTES } from '../../../../../../src/server/api/command-checks.js';
import {
  Parsed,
  RespParser,
  type ParserLimits,
} from '../../../../../../src/server/api/resp/connection/parser.js';
import { seedsToPlay } from '../../../../../support/runner/run-length.js';
import { latin1Between } from '../../../../shard/kv/kv-driver.js';
import { loadRecordings } from '../recordings.js';
import { multibulk } from '../resp-harness.js';

const LIMITS: ParserLimits = { valueBytesMax: 1024 * 1024, commandBytesMax: 4 * 1024 * 1024 };

/** Returns each command as a list of words. If there is an error, it is the last element. */
function parse(chunks: readonly string[], limits = LIMITS): (string[] | string)[] {
  const parser = new RespParser(limits);
  const found: (string[] | string)[] = [];
  for (const chunk of chunks) {
    parser.push(new Uint8Array(Buffer.from(chunk, 'latin1')));
    for (let parsed = parser.next(); parsed !== Parsed.more; parsed = parser.next()) {
      if (parsed === Parsed.error) {
        found.push(parser.error);
        return found;
      }
      found.push(
        parsed === Parsed.oversized ? `${wordsOf(parser).join()}: ${parser.excess}` : wordsOf(parser),
      );
    }
  }
  return found;
}

function wordsOf(parser: RespParser): string[] {
  const words: string[] = [];
  for (let i = 0; i < parser.count; i++)
    words.push(latin1Between(parser.bytes, parser.start(i), parser.end(i)));
  return words;
}

/** Compares two results of `parse`, many times faster than `expect` does. */
function areSame(a: unknown, b: unknown): boolean {
  if (!Array.isArray(a) || !Array.isArray(b)) return a === b;
  return a.length === b.length && a.every((each, i) => areSame(each, b[i]));
}

const SAMPLES: readonly string[] = [
  multibulk('PING') + multibulk('SET', 'k', 'v'.repeat(40)) + multibulk('GET', 'k'),
  multibulk('SET', '\r\n$3\r\n', '\x00\xff*1\r\n') + 'PING\r\n' + multibulk('ECHO', ''),
  '*0\r\n*-1\r\n\r\n' + multibulk('PING') + '\r\nPING "a\\x00b"\r\n*x\r\n',
  ...loadRecordings().map((recording) => recording.exchanges.map((exchange) => exchange.request).join('')),
];

describe('chunks', () => {
  it.each(SAMPLES.slice(0, seedsToPlay(SAMPLES.length)).map((sample) => [sample]))(
    'make no difference for %j',
    (sample) => {
      const whole = parse([sample]);
      expect(parse([...sample])).toEqual(whole);
      for (let split = 1; split < sample.length; split++) {
        const parsed = parse([sample.slice(0, split), sample.slice(split)]);
        if (!areSame(parsed, whole)) expect([split, parsed]).toEqual([split, whole]);
      }
    },
  );

  it('of every size give the same 1,000 commands', () => {
    const pipeline = Array.from({ length: 1000 }, (_, i) =>
      i % 7 === 0 ? `GET key${i}\r\n` : multibulk('SET', `key${i}`, 'x'.repeat(i % 50)),
    ).join('');
    const whole = parse([pipeline]);
    expect(whole).toHaveLength(1000);
    for (const size of [1, 2, 3, 7, 61, 1000, 16_384]) {
      const chunks = pipeline.match(new RegExp(`[^]{1,${size}}`, 'g')) as string[];
      expect(parse(chunks)).toEqual(whole);
    }
  });
});

describe('limits', () => {
  const tooBigInline = 'ERR Protocol error: too big inline request';

  it('an inline command of 64 KiB is accepted but one more byte is not, with or without a line end', () => {
    const line = 'x'.repeat(64 * 1024);
    expect(parse([`${line}\n`])).toEqual([[line]]);
    expect(parse([`${line}x\n`])).toEqual([tooBigInline]);
    expect(parse([`${line}x`])).toEqual([tooBigInline]);
    expect(parse([line])).toEqual([]);
  });

  it('counts and lengths of 64 KiB of digits are rejected', () => {
    const digits = '1'.repeat(64 * 1024);
    expect(parse([`*${digits}`])).toEqual(['ERR Protocol error: too big mbulk count string']);
    expect(parse([`*1\r\n$${digits}`])).toEqual(['ERR Protocol error: too big bulk count string']);
  });

  it('a command with more than a million arguments is skipped', () => {
    expect(parse(['*1048576\r\n'])).toEqual([]);
    expect(parse([`*1048577\r\n$3\r\nDEL\r\n${'$0\r\n\r\n'.repeat(1048576)}PING\r\n`])).toEqual([
      'DEL: ERR command has more than 1048576 arguments',
      ['PING'],
    ]);
    expect(parse(['*2147483648\r\n'])).toEqual(['ERR Protocol error: invalid multibulk length']);
  });

  it('a bulk string at the limit is accepted, even as a DUMP payload, but nothing longer is', () => {
    const value = 'v'.repeat(LIMITS.valueBytesMax + DUMP_OVERHEAD_BYTES);
    expect(parse([multibulk('RESTORE', 'k', value)])).toEqual([['RESTORE', 'k', value]]);
    expect(parse([multibulk('SET', 'k', `${value}v`)])).toEqual([
      `SET: ERR value is longer than ${LIMITS.valueBytesMax} bytes`,
    ]);
  });

  it('keys and names pass although the limit for values is small', () => {
    expect(
      parse([multibulk('GET', 'k'.repeat(60_000))], { valueBytesMax: 1, commandBytesMax: 1e6 }),
    ).toHaveLength(1);
  });

  it('a command above the command size limit is skipped, however it is split into chunks', () => {
    const limits = { valueBytesMax: 100, commandBytesMax: 10 };
    const fits = ['SET', 'k', '123456'];
    const sample =
      multibulk(...fits) +
      multibulk('MSET', 'k', '\r\nPING\r\n', '', 'v') +
      multibulk('x'.repeat(11)) +
      'PING\r\n';
    const error = 'ERR command is longer than 10 bytes';
    const expected = [fits, `MSET: ${error}`, `: ${error}`, ['PING']];
    expect(parse([...sample], limits)).toEqual(expected);
    for (let split = 1; split <= sample.length; split++)
      expect(parse([sample.slice(0, split), sample.slice(split)], limits)).toEqual(expected);
  });

  it('declared lengths take no memory before the bytes arrive', () => {
    const parsers: RespParser[] = [];
    const before = process.memoryUsage().arrayBuffers;
    for (let i = 0; i < 1000; i++) {
      const parser = new RespParser(LIMITS);
      parser.push(new Uint8Array(Buffer.from('*1048576\r\n$1048576\r\nabc')));
      expect(parser.next()).toBe(Parsed.more);
      parsers.push(parser);
    }
    expect(process.memoryUsage().arrayBuffers - before).toBeLessThan(1000 * 2048);
    expect(parsers).toHaveLength(1000);
  });
});

describe('memory', () => {
  it('an unfinished command does not keep the chunk that it came in', () => {
    const parser = new RespParser(LIMITS);
    const chunk = new Uint8Array(Buffer.from(multibulk('SET', 'k', 'v'.repeat(60_000)) + '*1\r\n$4\r\nPI'));
    parser.push(chunk);
    expect(parser.next()).toBe(Parsed.command);
    expect(parser.next()).toBe(Parsed.more);
    expect(parser.heldBytes).toBeLessThan(1024);
    parser.push(new Uint8Array(Buffer.from('NG\r\n')));
    expect(parser.next()).toBe(Parsed.command);
    expect(wordsOf(parser)).toEqual(['PING']);
    expect(parser.bytes.buffer.byteLength).toBeLessThan(1024);
  });

  it.each([100, 20_000, 64 * 1024])(
    'chunks of %i bytes are only borrowed, and all buffers go back',
    (chunkBytes) => {
      const owned = BUFFERS.ownedCount;
      const values = [30_000, 5, 300_000, 9000].map((length, i) => String(i).repeat(length));
      const input = Buffer.from(values.map((value) => multibulk('SET', 'k', value)).join(''));
      const parser = new RespParser(LIMITS);
      const found: string[][] = [];
      for (let at = 0; at < input.length; at += chunkBytes) {
        const chunk = new Uint8Array(input.subarray(at, at + chunkBytes));
        parser.push(chunk);
        chunk.fill(0);
        while (parser.next() === Parsed.command) found.push(wordsOf(parser));
      }
      expect(found).toEqual(values.map((value) => ['SET', 'k', value]));
      // The slow log reads the last command when its reply arrives.
      expect(wordsOf(parser.lastCommand as RespParser)).toEqual(found.at(-1));
      parser.forgetLargeCommand();
      expect(BUFFERS.ownedCount).toBe(owned);
    },
  );

  it('a closed connection gives back the buffer of its unfinished command', () => {
    const owned = BUFFERS.ownedCount;
    const parser = new RespParser(LIMITS);
    parser.push(
      new Uint8Array(Buffer.from(multibulk('SET', 'k', 'v'.repeat(20_000)).repeat(2).slice(0, -10))),
    );
    expect([parser.next(), parser.next()]).toEqual([Parsed.command, Parsed.more]);
    expect(BUFFERS.ownedCount).toBeGreaterThan(owned);
    parser.release();
    expect(BUFFERS.ownedCount).toBe(owned);
  });

  it('bytes that come before the last command was skipped are not lost', () => {
    const parser = new RespParser(LIMITS);
    parser.push(new Uint8Array(Buffer.from(multibulk('ECHO', 'a') + multibulk('ECHO', 'b') + 'PI')));
    expect(parser.next()).toBe(Parsed.command);
    parser.push(new Uint8Array(Buffer.from('NG\r\n')));
    const rest: string[][] = [];
    while (parser.next() === Parsed.command) rest.push(wordsOf(parser));
    expect(rest).toEqual([['ECHO', 'b'], ['PING']]);
  });
});

it("doesn't keep a large command once it has been answered", () => {
  const parser = new RespParser(LIMITS);
  parser.push(Buffer.from(multibulk('SET', 'k', 'v'.repeat(100_000))));
  expect([parser.next(), parser.next(), parser.lastCommand?.count]).toEqual([Parsed.command, Parsed.more, 3]);
  parser.forgetLargeCommand();
  expect([parser.bytes.length, parser.lastCommand]).toEqual([0, null]);
});

it('a pipeline of large commands moves only a few MiB at a time, and reuses its memory', () => {
  const MIB = 1024 * 1024;
  const parser = new RespParser({ valueBytesMax: 12 * MIB, commandBytesMax: 64 * MIB });
  const value = 'v'.repeat(5 * MIB);
  const command = Buffer.from(multibulk('MSET', 'a', value, 'b', value, 'c', value), 'latin1');
  const input = Buffer.concat([command, command, command]);
  const set = vi.spyOn(Uint8Array.prototype, 'set');
  const sizes: number[] = [];
  let heldBytesMax = 0;
  for (let at = 0; at < input.length; at += 60_000) {
    parser.push(input.subarray(at, at + 60_000));
    while (parser.next() === Parsed.command) sizes.push(parser.end(6) - parser.start(6));
    heldBytesMax = Math.max(heldBytesMax, parser.heldBytes);
  }
  const movedBytesMax = Math.max(...set.mock.calls.map(([source]) => source.length));
  set.mockRestore();
  expect(sizes).toEqual([5 * MIB, 5 * MIB, 5 * MIB]);
  expect(movedBytesMax).toBeLessThanOrEqual(4.5 * MIB);
  expect(heldBytesMax).toBe(16 * MIB);
});
