/** `npm run release -- freeze`: writes the release archive for the version in package.json, which freezes its formats. */
import { existsSync } from 'node:fs';

import { Sandbox } from '../../chaos/processes/process-cluster.js';
import { record } from './record.js';
import { archivePath, CURRENT_VERSION, writeArchive } from './release-archive.js';

if (existsSync(archivePath(CURRENT_VERSION))) {
  console.error(
    `freeze: ${archivePath(CURRENT_VERSION)} already exists. Raise the version in package.json first.`,
  );
  process.exitCode = 1;
} else {
  const sandbox = new Sandbox();
  try {
    await writeArchive(archivePath(CURRENT_VERSION), await record(sandbox));
    console.log(`freeze: wrote ${archivePath(CURRENT_VERSION)}`);
    console.log('freeze: add its SHA-256 to test/structure/frozen-formats.test.ts');
  } finally {
    await sandbox.close();
  }
}
