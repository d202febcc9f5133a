/** Packs texts into one file that `tar -xz` unpacks. */
import { promisify } from 'node:util';
import { gzip } from 'node:zlib';
import { createTar } from 'nanotar';

/** The keys are the paths inside the archive. */
export function packArchive(files: ReadonlyMap<string, string>): Promise<Uint8Array> {
  return promisify(gzip)(createTar([...files].map(([name, data]) => ({ name, data }))));
}
