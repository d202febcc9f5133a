/** The file that a command of this folder writes. It is opened before the work begins, so that no work is done in vain. */
import { open, rm } from 'node:fs/promises';

import { QuorateError } from '../../../base/errors/index.js';

/** Only its owner may read the file. No file is overwritten, and none is left if `contentOf` fails. */
export async function writeNewFile(file: string, contentOf: () => Promise<Uint8Array>): Promise<number> {
  const refuse = (error: NodeJS.ErrnoException): never => {
    const why = error.code === 'EEXIST' ? 'it exists' : error.message;
    throw new QuorateError('REFUSED', `${file} can't be written: ${why}`, {
      next: 'name another file with --out',
    });
  };
  const handle = await open(file, 'wx', 0o600).catch(refuse);
  try {
    const content = await contentOf();
    await handle.writeFile(content).catch(refuse);
    return content.length;
  } catch (error) {
    await rm(file, { force: true });
    throw error;
  } finally {
    await handle.close();
  }
}

/** The present time in UTC, for the name of a file. */
export function timeStamp(): string {
  return new Date().toISOString().replace(/[-:]|\.\d+/g, '');
}
