/** Opens the file that `quorate import` reads. */
import { createReadStream, fstatSync, ReadStream, statSync } from 'node:fs';
import path from 'node:path';

import { usageError } from '../../operations/cluster.js';
import type { ImportFile } from '../../operations/import.js';
import type { CommandRun } from '../runtime/command-run.js';

export function fileOf(run: CommandRun, file: string): ImportFile {
  if (file !== '-') {
    const name = path
      .basename(file)
      .replace(/\p{Cc}/gu, '?')
      .slice(0, 120);
    return {
      name,
      // A stream opens its file at once, and its error would end the process if nothing read it yet.
      async *read() {
        yield* createReadStream(file, { highWaterMark: 256 * 1024 });
      },
      isRereadable: !isStream(file),
    };
  }
  const piped = run.deps.input();
  if (piped === null) throw usageError('standard input is a terminal', 'pipe a file into the command');
  const readAgain = piped instanceof ReadStream ? rereaderOf(piped) : null;
  return { name: 'standard input', read: readAgain ?? (() => piped), isRereadable: readAgain !== null };
}

/** Returns null unless the stream reads a regular file. It may not begin at the file's start, but the first pass shows where. */
function rereaderOf(stream: ReadStream): ImportFile['read'] | null {
  if (!('fd' in stream) || typeof stream.fd !== 'number') return null;
  const { fd } = stream;
  const stats = fstatSync(fd);
  if (!stats.isFile()) return null;
  return () =>
    stream.readableEnded
      ? createReadStream('', { fd, start: Math.max(0, stats.size - stream.bytesRead), autoClose: false })
      : stream;
}

/** Whether the file can be read only once, like a named pipe or /dev/stdin. */
function isStream(file: string): boolean {
  try {
    const stats = statSync(file);
    return !stats.isFile() && !stats.isDirectory();
  } catch {
    return false; // reading the file reports the error
  }
}
