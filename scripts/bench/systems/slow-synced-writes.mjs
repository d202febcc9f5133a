/**
 * Loaded into a node by slow-disk.ts. Delays the completion of each write to a file that was opened with O_DSYNC, which is
 * how the journal syncs. strace can't tell those writes from the ones that only reach the page cache.
 */
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';

const delayMs = Number(new URL(import.meta.url).searchParams.get('ms'));
const synced = new Set();
const { open, write, close } = fs;

fs.open = (path, flags, ...rest) => {
  if (typeof flags !== 'number' || (flags & fs.constants.O_DSYNC) === 0) return open(path, flags, ...rest);
  const done = rest.pop();
  return open(path, flags, ...rest, (error, descriptor) => {
    if (!error) synced.add(descriptor);
    done(error, descriptor);
  });
};
fs.write = (descriptor, ...rest) => {
  if (!synced.has(descriptor)) return write(descriptor, ...rest);
  const done = rest.pop();
  return write(descriptor, ...rest, (...result) => setTimeout(done, delayMs, ...result));
};
fs.close = (descriptor, done) => {
  synced.delete(descriptor);
  return close(descriptor, done);
};
syncBuiltinESMExports();
