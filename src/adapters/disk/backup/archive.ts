/** Packs texts into one file that `tar -xz` unpacks. */
import { gzipSync } from 'node:zlib';
import { createTar } from 'nanotar';

/** The keys are the paths inside the archive. */
export function packArchive(files: ReadonlyMap<string, string>): Uint8Array {
  return gzipSync(createTar([...files].map(([name, data]) => ({ name, data }))));
}
