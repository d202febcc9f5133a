/**
 * Keeps two nodes of one process from opening the same data directory. The store's lock can't do that: it belongs to the whole
 * process, and a second attempt to take it even releases it.
 */
import { existsSync, realpathSync } from 'node:fs';
import path from 'node:path';

import { QuorateError } from '../../base/index.js';

/** All copies of this module share the set. */
const IN_USE = Symbol.for('quorate.dataDirectoriesInUse');
const inUse = ((globalThis as { [IN_USE]?: Set<string> })[IN_USE] ??= new Set<string>());

/** Returns the function that frees the directory. Throws REFUSED if it is in use. */
export function claimDataDirectory(folder: string): () => void {
  const real = withoutLinks(path.resolve(folder));
  if (inUse.has(real)) {
    const message = `the data directory ${folder} is in use by another node of this process: stop that node first`;
    throw new QuorateError('REFUSED', message, { reason: 'refused' });
  }
  inUse.add(real);
  return () => void inUse.delete(real);
}

/** The end of the path need not exist yet. */
function withoutLinks(folder: string): string {
  if (existsSync(folder)) return realpathSync(folder);
  return path.join(withoutLinks(path.dirname(folder)), path.basename(folder));
}
