/**
 * `npm run bench:import`: how long `quorate import` takes for an RDB file, `quorate follow` for its first copy, and `quorate export`.
 * Each cluster has three nodes on this machine, with fsync.
 */
import { execFile, spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { parseArgs, promisify } from 'node:util';

import { ByteWriter } from '../../src/base/index.js';
import { putLength, STRING_TYPE, writeCrc64 } from '../../src/base/rdb/index.js';
import { ChangingCluster } from './changing-cluster.js';

const HELP = `npm run bench:import -- [options]
  --keys N   (default 1000000)
  --bytes N  of each value (default 100)
  --help`;
const PROGRAM = path.resolve('dist/bin/quorate.js');
const SHARDS = 16;

const { values } = parseArgs({
  options: {
    keys: { type: 'string', default: '1000000' },
    bytes: { type: 'string', default: '100' },
    help: { type: 'boolean', default: false },
  },
});
if (values.help) {
  console.log(HELP);
  process.exit(0);
}
const [keys, valueBytes] = [Number(values.keys), Number(values.bytes)];

function rdbFile(): Uint8Array {
  const w = new ByteWriter();
  w.utf8('REDIS0010');
  for (let i = 0; i < keys; i++) {
    w.u8(STRING_TYPE);
    for (const bytes of [
      Buffer.from(`key:${i}`),
      Buffer.from(randomBytes(valueBytes).toString('base64').slice(0, valueBytes)),
    ]) {
      putLength(w, bytes.length);
      w.bytes(bytes);
    }
  }
  w.u8(255);
  w.reserve(8);
  writeCrc64(w.buffer, 0, w.length, w.buffer, w.length);
  w.length += 8;
  return w.view();
}

async function measure(name: string, work: () => Promise<unknown>): Promise<void> {
  const beganMs = performance.now();
  await work();
  const seconds = (performance.now() - beganMs) / 1000;
  console.log(
    `${name.padEnd(24)}${seconds.toFixed(1).padStart(7)} s${Math.round(keys / seconds)
      .toString()
      .padStart(10)} keys/s`,
  );
}

const addressOf = ({ nodes }: ChangingCluster): string => nodes[0]?.grpc ?? '';
const wordsOf = (cluster: ChangingCluster, ...words: string[]): string[] => [
  PROGRAM,
  ...words,
  '--endpoint',
  addressOf(cluster),
];
const run = (words: string[]): Promise<unknown> => promisify(execFile)(process.execPath, words);

async function firstCopy(words: string[]): Promise<void> {
  const follower = spawn(process.execPath, words);
  let said = '';
  for await (const text of follower.stderr)
    if ((said += String(text)).includes('the copy is complete')) break;
  if (!follower.kill() || !said.includes('the copy is complete')) throw new Error(said);
  await once(follower, 'exit');
}

const folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-import-'));
const [source, standby] = [new ChangingCluster(), new ChangingCluster()];
try {
  const file = path.join(folder, 'dump.rdb');
  writeFileSync(file, rdbFile());
  console.log(`${keys} keys with values of ${valueBytes} bytes`);
  await source.found(SHARDS);
  await measure('import of an RDB file', () => run(wordsOf(source, 'import', file)));
  await measure('export', () => run(wordsOf(source, 'export', path.join(folder, 'keys.jsonl'))));
  await standby.found(SHARDS);
  const follow = wordsOf(standby, 'follow', addressOf(source), '--state-file', path.join(folder, 'state'));
  await measure('first copy of follow', () => firstCopy(follow));
} finally {
  await Promise.all([source.end(), standby.end()]);
  rmSync(folder, { recursive: true });
}
