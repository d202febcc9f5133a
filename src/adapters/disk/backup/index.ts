/** A separate `adapters` entry point, with the code to open backup stores and read checkpoints. Only the CLI loads it. */
import { QuorateError } from '../../../foundation/base/index.js';
import { DirectoryStore } from './directory-store.js';
import type { S3Store } from './s3-store.js';

export { openColdStore } from './scratch-cold-store.js';
export { crc32, createSha1 } from '../../hashes.js';
export { lz4Compressor as compressor } from '../lz4.js';

const S3_PACKAGE = '@aws-sdk/client-s3';
/** The version that Quorate is tested with. A test checks that it matches package.json. */
const S3_PACKAGE_VERSION = '3.1203.0';

/** `target` is `s3://BUCKET/PATH` or a directory path. This doesn't read or write anything yet. */
export async function openStore(target: string): Promise<DirectoryStore | S3Store> {
  if (!target.startsWith('s3://')) return new DirectoryStore(target);
  return (await import('./s3-store.js').catch(explainMissingPackage)).S3Store.open(target);
}

function explainMissingPackage(error: Error & { code?: string }): never {
  if (error.code !== 'ERR_MODULE_NOT_FOUND' || !error.message.includes(`'${S3_PACKAGE}'`)) throw error;
  throw new QuorateError(
    'REJECTED',
    `S3 support needs the optional package ${S3_PACKAGE}, which isn't installed`,
    {
      next:
        `run \`npm install ${S3_PACKAGE}@${S3_PACKAGE_VERSION}\` in the project where Quorate is installed, ` +
        'or add --global if Quorate is installed globally',
    },
  );
}
