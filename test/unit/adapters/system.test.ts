/** The clock, timers, entropy and process exit reasons. */
import { crc32 as zlibCrc32 } from 'node:zlib';
import { describe, expect, it, vi } from 'vitest';

import { crc32 } from '../../../src/adapters/hashes.js';
import { afterEvent, createSystemEntropy, systemClock, systemTimers } from '../../../src/adapters/system.js';
import { createFatal, fatalReasonOf } from '../../../src/adapters/process/process-end.js';
import { QuorateError } from '../../../src/foundation/base/index.js';

describe('entropy', () => {
  it('is uniform below a limit, and rejects invalid limits', () => {
    const entropy = createSystemEntropy();
    const counts = [0, 0, 0];
    for (let i = 0; i < 3000; i++) {
      const value = entropy.below(3);
      counts[value] = (counts[value] ?? 0) + 1;
    }
    for (const count of counts) expect(count).toBeGreaterThan(800);
    expect(() => entropy.below(0)).toThrow(/limit 0/);
    expect(() => entropy.below(2 ** 32 + 1)).toThrow(/limit/);
  });

  it('returns new bytes each time', () => {
    const entropy = createSystemEntropy();
    expect(entropy.bytes(16)).toHaveLength(16);
    expect(entropy.bytes(16)).not.toEqual(entropy.bytes(16));
  });
});

describe('crc32', () => {
  it('is not changed by an empty array, whatever its buffer', () => {
    const looked = new Uint8Array(0);
    expect(looked.buffer.byteLength).toBe(0); // after this access, the buffer has no backing memory
    const empties = [
      new Uint8Array(0),
      looked,
      new Uint8Array(new ArrayBuffer(0)),
      new Uint8Array(9).subarray(9),
    ];
    for (const empty of empties) {
      expect(crc32(empty)).toBe(0);
      for (const seed of [1, 6, 0xffff_ffff]) expect(crc32(empty, seed)).toBe(seed);
    }
  });

  it('agrees with zlib for short and long inputs', () => {
    for (let length = 1; length < 300; length++) {
      const bytes = Uint8Array.from({ length }, (_, i) => i * 37 + length);
      for (const seed of [0, 7, 0xffff_ffff]) expect(crc32(bytes, seed)).toBe(zlibCrc32(bytes, seed));
    }
  });

  it('continues an earlier one', () => {
    const bytes = new TextEncoder().encode('123456789');
    expect(crc32(bytes)).toBe(0xcbf43926);
    expect(crc32(bytes.subarray(4), crc32(bytes.subarray(0, 4)))).toBe(0xcbf43926);
  });
});

describe('timers', () => {
  it('run once, never inside the call, and not when canceled', async () => {
    const ran: string[] = [];
    await new Promise<void>((resolve) => {
      const cancel = systemTimers.after(0, () => ran.push('cancelled'));
      systemTimers.after(-5, () => ran.push('after'));
      systemTimers.soon(() => ran.push('soon'));
      systemTimers.after(20, resolve);
      systemTimers.after(2 ** 40, () => ran.push('far'))();
      cancel();
      cancel();
      expect(ran).toEqual([]);
    });
    expect(ran.sort()).toEqual(['after', 'soon']);
  });

  it('follow the monotonic clock', async () => {
    const startMs = systemClock.monoMs();
    await new Promise<void>((resolve) => void systemTimers.after(10, resolve));
    expect(systemClock.monoMs() - startMs).toBeGreaterThanOrEqual(9);
    expect(Math.abs(systemClock.wallMs() - Date.now())).toBeLessThan(1000);
  });
});

describe('afterEvent', () => {
  const nextTurn = (): Promise<void> => new Promise((resolve) => systemTimers.soon(resolve));

  it('runs jobs in order, before the next turn of the event loop', async () => {
    const ran: string[] = [];
    systemTimers.soon(() => ran.push('soon'));
    afterEvent(() => afterEvent(() => ran.push('nested')));
    afterEvent(() => ran.push('second'));
    expect(ran).toEqual([]);
    await nextTurn();
    expect(ran).toEqual(['second', 'nested', 'soon']);
  });

  it('reports an error as uncaught before the next job runs, so that a broken node sends nothing more', async () => {
    const ran: string[] = [];
    // In a worker thread, many versions of Node.js pass the same error to this callback twice in a row.
    process.setUncaughtExceptionCaptureCallback((error) => {
      if (ran.at(-1) !== String(error)) ran.push(String(error));
    });
    try {
      afterEvent(() => {
        afterEvent(() => ran.push('send'));
        throw new Error('broken');
      });
      afterEvent(() => ran.push('reply'));
      await nextTurn();
    } finally {
      process.setUncaughtExceptionCaptureCallback(null);
    }
    expect(ran).toEqual(['Error: broken', 'reply', 'send']);
  });
});

it.each([
  ['ENOSPC', /^free up disk space.*#disk-full$/],
  ['EDQUOT', /^free up disk space.*#disk-full$/],
  ['EACCES', /^give this process read and write access/],
  ['EMFILE', /^raise the open file limit/],
  ['EROFS', /^mount the file system for writing/],
  ['CORRUPT', /^restart the node, which then rebuilds/],
  ['EIO', /^check the disk.*#disk-failure$/],
])("a fatal %s is logged with the next step, and exits with its reason's code", (code, advice) => {
  const exit = vi.spyOn(process, 'exit').mockReturnValue(undefined as never);
  const error = vi.fn();
  createFatal({ debug: vi.fn(), info: vi.fn(), warn: vi.fn(), error, child: vi.fn() })(
    'disk',
    'failed to write',
    new Error('wrapped', { cause: Object.assign(new Error(code), { code }) }),
  );
  exit.mockRestore();
  const next = expect.stringMatching(advice) as string;
  expect(error).toHaveBeenCalledWith(
    'fatal',
    expect.objectContaining({ message: 'failed to write', next, exitCode: 74 }),
  );
});

describe('the reason for a failed start', () => {
  const coded = (code: string, extra = {}): Error => Object.assign(new Error(code), { code, ...extra });
  it('is found by code, through causes', () => {
    expect(fatalReasonOf(coded('EADDRINUSE'))).toBe('port_in_use');
    expect(fatalReasonOf(coded('EACCES', { syscall: 'listen' }))).toBe('port_in_use');
    expect(fatalReasonOf(coded('EACCES', { syscall: 'open' }))).toBe('rejected');
    expect(fatalReasonOf(coded('LOCKED'))).toBe('rejected');
    expect(fatalReasonOf(new QuorateError('WRONG_CLUSTER', 'x'))).toBe('rejected');
    expect(fatalReasonOf(coded('CORRUPT'))).toBe('rejected');
    expect(fatalReasonOf(coded('ENOSPC'))).toBe('disk');
    expect(fatalReasonOf(coded('ESTALE', { syscall: 'open', path: 'FORMAT' }))).toBe('disk');
    expect(fatalReasonOf(new Error('wrapped', { cause: coded('EADDRINUSE') }))).toBe('port_in_use');
    expect(fatalReasonOf(new Error('whatever'))).toBe('internal');
  });
});
