/** Packs the files of a support bundle with `tar-stream`. This is a separate entry point, which is loaded on first use. */
import { buffer } from 'node:stream/consumers';
import { promisify } from 'node:util';
import { gzip } from 'node:zlib';
import { pack } from 'tar-stream';

/** Resolves to a .tar.gz that contains these files, given as a map from path to text. */
export async function packArchive(files: ReadonlyMap<string, string>): Promise<Uint8Array> {
  const archive = pack();
  for (const [name, text] of files) archive.entry({ name }, text);
  archive.finalize();
  return promisify(gzip)(await buffer(archive));
}
