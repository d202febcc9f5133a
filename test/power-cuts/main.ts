/** `npm run e2e -- power-cuts`: cuts the power of real nodes under load (docs/internals/testing.md#real-power-cuts). */
import { rmSync } from 'node:fs';
import path from 'node:path';
import { parseArgs } from 'node:util';

import { parseInteger } from '../../chaos/options.js';
import { Prng } from '../../src/foundation/base/index.js';
import { inNamespaces, missingPrograms, skip } from '../support/processes/namespaces.js';
import { runMain } from '../support/processes/run-main.js';
import { createPool, FILE_SYSTEMS, type FileSystem } from './disks.js';
import { PoweredCluster, type CutResult } from './run.js';

const LOGS = 'data/power-cuts';
const HELP = `npm run e2e -- power-cuts [options]
  --seed N   seed for the number of writes before each cut (default: 1)
  --cuts N   cuts on each file system (default: 6)
  --help
The exit code is 1 if a check fails, and 77 if the machine lacks a tool or a permission. The nodes' logs are saved in ${LOGS}.`;

/** Each has a cut of its own, because one command's fsync can save the files of another. */
const FILE_COMMANDS = [
  'export files/keys.jsonl',
  'export files/keys.rdb --format rdb --for redis',
  'cert ca --dir files/certs',
  'join-token --out files/join-token',
  'context set test --endpoint 127.0.0.1:7600',
];
const CONTROL_CUTS_MAX = 3;
const WRITES_MIN = 200;
const WRITES_MAX = 2000;

const note = (line: string): void => console.log(`${process.uptime().toFixed(0).padStart(4)} s  ${line}`);

function describe({ acknowledged, lost, damaged, suspects, lostFiles }: CutResult): string {
  const files = lostFiles.length > 0 ? `; LOST FILES: ${lostFiles.join(', ')}` : '';
  return `${acknowledged} writes acknowledged, ${lost} lost, ${damaged} damaged, ${suspects} suspect replicas${files}`;
}

async function runAll(directory: string, random: Prng, cuts: number): Promise<number> {
  let pool: string;
  try {
    pool = createPool(directory);
  } catch (error) {
    return skip(`permission to mount xfs on a loop device (${String(error).trim()})`);
  }
  process.env['TMPDIR'] = directory;
  rmSync(LOGS, { recursive: true, force: true });
  const writes = (): number => WRITES_MIN + random.below(WRITES_MAX - WRITES_MIN);
  const withCluster = async (
    fileSystem: FileSystem,
    hasLogSync: boolean,
    use: (cluster: PoweredCluster) => Promise<void>,
  ): Promise<void> => {
    const logs = path.join(LOGS, hasLogSync ? fileSystem : 'control');
    const cluster = new PoweredCluster({ fileSystem, hasLogSync, pool, logs });
    try {
      await cluster.start();
      await use(cluster);
    } finally {
      await cluster.close();
    }
  };

  const failures: string[] = [];
  for (const fileSystem of FILE_SYSTEMS) {
    await withCluster(fileSystem, true, async (cluster) => {
      for (let i = 0; i < cuts; i++) {
        const command = FILE_COMMANDS[i];
        const result = await cluster.cut(writes(), command?.split(' '));
        const name = `${fileSystem}, cut ${i + 1}`;
        note(`${name}${command === undefined ? '' : `, after quorate ${command}`}: ${describe(result)}`);
        if (result.lost + result.damaged + result.suspects + result.lostFiles.length > 0) failures.push(name);
      }
    });
  }
  // If these cuts lost nothing either, the others would prove nothing. The kernel may happen to write back just before one.
  await withCluster('xfs', false, async (cluster) => {
    for (let i = 0; i < CONTROL_CUTS_MAX; i++) {
      const result = await cluster.cut(writes(), undefined);
      note(`control (xfs, without log.sync), cut ${i + 1}: ${describe(result)}`);
      if (result.lost > 0 && result.suspects > 0) return;
    }
    failures.push('the control, which must lose writes and notice it');
  });
  note(failures.length === 0 ? 'PASSED' : `FAILED: ${failures.join('; ')}. The nodes' logs are in ${LOGS}`);
  return failures.length === 0 ? 0 : 1;
}

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: {
      seed: { type: 'string', default: '1' },
      cuts: { type: 'string', default: '6' },
      help: { type: 'boolean', default: false },
    },
  });
  if (values.help) {
    console.log(HELP);
    return 0;
  }
  const seed = parseInteger(values.seed, 0, 2 ** 32 - 1, 'seed');
  const cuts = parseInteger(values.cuts, 1, 50, 'cuts');
  const missing = missingPrograms(FILE_SYSTEMS.map((fileSystem) => `mkfs.${fileSystem}`));
  if (missing.length > 0) return skip(`${missing.join(' and ')} (apt-get install e2fsprogs xfsprogs)`);
  return inNamespaces((directory) => {
    note(`Node.js ${process.versions.node}, seed ${seed}`);
    return runAll(directory, new Prng(seed), cuts);
  });
}

await runMain('e2e -- power-cuts', main);
