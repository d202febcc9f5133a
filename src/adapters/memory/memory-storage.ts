/** The ports of a node with `--storage memory`, in place of those that write to a data directory. */
import type { AuditFiles, Files, Logger, OpenColdDisk, OpenOrderedStore } from '../../ports/index.js';
import { createMemoryColdDisk } from './memory-cold-disk.js';
import { MemoryFiles } from './memory-files.js';
import { memoryStores } from './memory-store.js';

export function createMemoryStorage(): {
  readonly files: Files;
  readonly openStore: OpenOrderedStore;
  readonly openColdDisk: OpenColdDisk;
} {
  const files = new MemoryFiles();
  const open = memoryStores();
  // A store makes its folder, in which the node keeps a file of its own.
  return {
    files,
    openStore: (path, done) => files.makeFolder(path, () => open(path, done)),
    openColdDisk: createMemoryColdDisk,
  };
}

/** Writes the audit trail to the node's log, where it has no folder. */
export function createLoggedAuditFiles(logger: Logger): AuditFiles {
  return {
    append(trail, lines, done) {
      for (const { fields } of lines) logger.info('audit', { trail, line: fields });
      setImmediate(done, null);
    },
  };
}
