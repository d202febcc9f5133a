/**
 * A separate `adapters` entry point for backup stores, reading checkpoints, and archives. A node loads it only to run
 * an HTTP API job.
 */
import { FolderStore } from './folder-store.js';
import type { S3Store } from './s3-store.js';

export { createTarWriter, packArchive, readTarEntry } from './archive.js';
export { ScratchFile } from './scratch-file.js';
export { openColdStore, ScratchColdStore } from './scratch-cold-store.js';
export { crc32, createSha1 } from '../../hashes.js';
export { lz4Compressor as compressor } from '../lz4.js';

/** `target` is `s3://BUCKET/PATH` or a directory path. This doesn't read or write anything yet. */
export async function openStore(target: string): Promise<FolderStore | S3Store> {
  if (!target.startsWith('s3://')) return new FolderStore(target);
  return (await import('./s3-store.js')).S3Store.open(target);
}
