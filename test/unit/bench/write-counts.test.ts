/** Computes write amplification from strace output. */
import { expect, it } from 'vitest';

import { WriteCounts } from '../../../scripts/bench/fill/write-counts.js';

function count(...lines: string[]): WriteCounts {
  const counts = new WriteCounts('/var/log/data');
  for (const line of lines) counts.addLine(line);
  return counts;
}

function write(file: string, bytes: number, text = '\\0'): string {
  return `write(7</var/log/data/n1/${file}>, "${text}"..., ${bytes}) = ${bytes}`;
}

it('counts the files of the log, but not checkpoints or the first allocation of the journal', () => {
  const counts = count(
    write('log/journal.tmp', 100_000),
    'pwrite64(9</var/log/data/n1/log/journal>, "a) = 5"..., 8192, 4096) = 4096',
    write('log/entries-000001/000003.log', 200),
    write('log/state/000003.log', 100),
    write('log/entries-000001/000005.ldb', 20),
    write('log/state/MANIFEST-000002', 2),
    write('log/entries-000001/values', 500),
    write('WATERMARK', 1),
    write('checkpoints/1.tmp', 50_000),
  );
  expect(counts.bytes).toEqual({
    allocation: 100_000,
    journal: 4096,
    levelLogs: 300,
    tables: 20,
    values: 500,
    logMetadata: 3,
    otherFiles: 50_000,
  });
  expect([counts.logBytes, counts.allBytes]).toEqual([4919, 154_919]);
});

it('ignores sockets, other directories and failed calls', () => {
  const counts = count(
    'write(7<socket:[12]>, "+OK", 3) = 3',
    'write(7</var/log/data2/n1/log/journal>, "a", 1) = 1',
    'write(7</var/log/data/n1/log/journal>, "a", 1) = -1 ENOSPC (No space left on device)',
  );
  expect(counts.allBytes).toBe(0);
});

it('counts the tables that were not flushes as compactions', () => {
  const counts = count(
    write('log/entries-000001/LOG', 60, '7f01 Level-0 table #5: started\\n'),
    write('log/entries-000001/000005.ldb', 1000),
    write('log/entries-000001/LOG', 60, '7f01 Level-0 table #5: 1000 bytes OK\\n'),
    write('log/entries-000001/000006.ldb', 700),
    write('log/journal', 60, 'Level-0 table #6: 700 bytes OK'),
  );
  expect(counts.compactedBytes).toBe(700);
});
