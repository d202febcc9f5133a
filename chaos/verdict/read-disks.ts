/**
 * Reads a stopped node's data directory as its next start would, and returns the replicas in the log and the
 * checkpoints.
 */
import { existsSync, readdirSync } from 'node:fs';
import path from 'node:path';

import {
  crc32,
  createSystemEntropy,
  encryptionOf,
  levelLog,
  nodeFiles,
  systemClock,
  systemTimers,
} from '../../src/adapters/index.js';
import { MetricsRegistry } from '../../src/foundation/base/index.js';
import type { Logger } from '../../src/foundation/ports/index.js';
import { memoryPlan } from '../../src/foundation/settings/index.js';
import { openLogStore, type LogStore } from '../../src/replication/storage/index.js';
import type { DiskContents } from './check-disks.js';
import { keyFileOf } from '../cluster/chaos-node.js';

const SILENT: Logger = {
  debug: () => undefined,
  info: () => undefined,
  warn: () => undefined,
  error: () => undefined,
  child: () => SILENT,
};

export async function readDisk(node: number, directory: string): Promise<DiskContents> {
  const store = await open(directory);
  const replicas = store.recovered.groups.map(({ group, replica }) => ({ group, replica }));
  await new Promise<void>((resolve, reject) =>
    store.close((error) => (error === null ? resolve() : reject(error))),
  );
  const root = path.join(directory, 'checkpoints');
  const groups = existsSync(root) ? readdirSync(root) : [];
  const files = groups.flatMap((group) =>
    readdirSync(path.join(root, group)).map((name) => `${group}/${name}`),
  );
  return { node, replicas, files };
}

function open(directory: string): Promise<LogStore> {
  const keyFile = existsSync(keyFileOf(directory)) ? keyFileOf(directory) : '';
  return new Promise((resolve, reject) =>
    openLogStore(
      {
        directory,
        ...levelLog(memoryPlan(0).journalBytes),
        entropy: createSystemEntropy(),
        files: nodeFiles,
        encryption: encryptionOf({ data: directory, encryption: { keyFile, keyCommand: '' } }),
        crc32,
        clock: systemClock,
        timers: systemTimers,
        logger: SILENT,
        metrics: new MetricsRegistry(),
        sync: true,
      },
      (error, store) => (store === null ? reject(error ?? new Error('nothing was opened')) : resolve(store)),
    ),
  );
}
