/**
 * `npm run bench -- import`: times `quorate import` of an RDB file, the initial copy of `quorate follow`, and `quorate
 * export`. Each cluster has three nodes on this machine, with fsync.
 */
import { execFile, spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { parseArgs, promisify } from 'node:util';

import { ByteWriter } from '../../../src/foundation/base/index.js';
import { putLength, STRING_TYPE, Crc64 } from '../../../src/shard/rdb/index.js';
import { numberOption, print, type BenchContext } from '../bench-context.js';
import { ChangingCluster } from '../systems/changing-cluster.js';

export const HELP = `npm run bench -- import [options]

Times quorate import of an RDB file, quorate export, and the first copy of quorate follow, on three-node clusters.

  --keys N    number of keys (default 1000000)
  --bytes N   size of each value (default 100)

Exit codes: 0 success; 1 failure; 2 usage error.`;

const PROGRAM = path.resolve('dist/bin/quorate.js');

export async function run(context: BenchContext, args: string[]): Promise<number> {
  const { values } = parseArgs({
    args,
    options: { keys: { type: 'string', default: '1000000' }, bytes: { type: 'string', default: '100' } },
  });
  const keys = numberOption('keys', values.keys, 1, 50_000_000);
  const valueBytes = numberOption('bytes', values.bytes, 1, 1_000_000);
  const file = (name: string): string => path.join(context.scratch, name);
  writeFileSync(file('dump.rdb'), rdbFile(keys, valueBytes));
  print(`${keys} keys with values of ${valueBytes} bytes`);
  await ChangingCluster.run(context, async (source) => {
    await measure('import of an RDB file', keys, () => quorate(argsOf(source, 'import', file('dump.rdb'))));
    await measure('export', keys, () => quorate(argsOf(source, 'export', file('keys.jsonl'))));
    await ChangingCluster.run(context, (standby) => {
      const follow = argsOf(standby, 'follow', addressOf(source), '--state-file', file('state'));
      return measure('first copy of follow', keys, () => firstCopy(follow));
    });
  });
  return 0;
}

function rdbFile(keys: number, valueBytes: number): Uint8Array {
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
  new Crc64().add(w.buffer, 0, w.length).writeTo(w.buffer, w.length);
  w.length += 8;
  return w.view();
}

async function measure(name: string, keys: number, work: () => Promise<unknown>): Promise<void> {
  const beganMs = performance.now();
  await work();
  const seconds = (performance.now() - beganMs) / 1000;
  print(
    `${name.padEnd(24)}${seconds.toFixed(1).padStart(7)} s${Math.round(keys / seconds)
      .toString()
      .padStart(10)} keys/s`,
  );
}

const addressOf = ({ nodes }: ChangingCluster): string => nodes[0]?.grpc ?? '';
const argsOf = (cluster: ChangingCluster, ...args: string[]): string[] => [
  PROGRAM,
  ...args,
  '--endpoint',
  addressOf(cluster),
];
const quorate = (args: string[]): Promise<unknown> => promisify(execFile)(process.execPath, args);

async function firstCopy(args: string[]): Promise<void> {
  const follower = spawn(process.execPath, args);
  let output = '';
  for await (const text of follower.stderr)
    if ((output += String(text)).includes('the copy is complete')) break;
  if (!follower.kill() || !output.includes('the copy is complete')) throw new Error(output);
  await once(follower, 'exit');
}
