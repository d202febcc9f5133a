/** `npm run fuzz`: sends mutations of recorded traffic to one port of a real node (`docs/internals/testing.md`). */
import { copyFileSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { Command, InvalidArgumentError, Option } from 'commander';

import { Finding, growthText } from './checks.js';
import { FuzzedCluster } from './cluster.js';
import { Fuzzer, inputsOf } from './fuzzer.js';
import { recordGrpc } from './grpc-inputs.js';
import { recordHttp } from './http-inputs.js';
import type { Input } from './input.js';
import { recordPeer } from './peer-inputs.js';
import { recordResp } from './resp-inputs.js';

const SOURCES = { resp: recordResp, grpc: recordGrpc, http: recordHttp, peer: recordPeer };
const REPORT_EVERY_MS = 15_000;
/** Growth is checked rarely, because the check waits until the node has closed all sockets. */
const GROWTH_EVERY_ROUNDS = 1000;

const options = new Command('npm run fuzz --')
  .description('send mutations of recorded traffic to one port of a local cluster')
  .addOption(
    new Option('--door <NAME>', 'the port to fuzz').choices(Object.keys(SOURCES)).makeOptionMandatory(),
  )
  .option('--minutes <N>', 'how long to run', positive, 1)
  .option('--rounds <N>', 'how many rounds to run, instead of --minutes', positive)
  .option('--seed <N>', 'seed of the first round; each later round adds 1 (default: random)', positive)
  .option('--json', 'print only the result, as JSON', false)
  .addHelpText('after', '\nExit codes: 0 nothing found, 1 a finding, 2 usage.')
  .exitOverride(({ exitCode }) => process.exit(exitCode === 0 ? 0 : 2))
  .parse()
  .opts<{ door: keyof typeof SOURCES; minutes: number; rounds?: number; seed?: number; json: boolean }>();

function positive(text: string): number {
  if (!(Number(text) > 0)) throw new InvalidArgumentError('Expected a number above 0.');
  return Number(text);
}

function say(line: string): void {
  if (!options.json) console.log(line);
}

function saveEvidence({ nodes }: FuzzedCluster, inputs: readonly Input[]): string {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-fuzz-'));
  inputs.forEach(({ bytes }, i) => writeFileSync(path.join(directory, `input-${i}`), bytes));
  for (const { logFile } of nodes) copyFileSync(logFile, path.join(directory, path.basename(logFile)));
  return directory;
}

/** Returns the exit code. */
async function run(cluster: FuzzedCluster): Promise<number> {
  const { door, rounds, minutes, seed: firstSeed = 1 + (Date.now() % 1_000_000_000) } = options;
  await cluster.start();
  const source = await SOURCES[door](cluster);
  say(`${door}: seed ${firstSeed}; recorded ${source.recorded}`);
  const fuzzer = await Fuzzer.begin(cluster);
  const { counts } = fuzzer;
  const endMs = performance.now() + minutes * 60_000;
  let reportedMs = performance.now();
  let seed = firstSeed;
  let finding = null;
  try {
    for (let isLast = false; !isLast; seed++) {
      await fuzzer.playRound(source, seed);
      isLast = rounds === undefined ? performance.now() >= endMs : counts.rounds >= rounds;
      if (isLast || performance.now() - reportedMs >= REPORT_EVERY_MS) {
        say(`seed ${seed}: ${counts.inputs} inputs, ${counts.replied} answered`);
        reportedMs = performance.now();
      }
      if (isLast || counts.rounds % GROWTH_EVERY_ROUNDS === 0)
        say(`grown by ${growthText(await fuzzer.checkGrowth())}`);
    }
  } catch (error) {
    if (!(error instanceof Finding)) throw error;
    finding = { seed, text: error.message, directory: saveEvidence(cluster, inputsOf(source, seed)) };
    say(`FAILED seed ${seed}: ${finding.text}\ninputs and node logs: ${finding.directory}`);
    say(`repeat: npm run fuzz -- --door ${door} --seed ${seed} --rounds 1`);
    say(`with the rounds before it: --seed ${firstSeed} --rounds ${seed - firstSeed + 1}`);
  } finally {
    fuzzer.close();
  }
  const failed = finding === null ? 0 : 1;
  say(`${seed - firstSeed} passed, ${failed} failed`);
  if (options.json) console.log(JSON.stringify({ door, firstSeed, ...counts, finding }));
  return failed;
}

const cluster = new FuzzedCluster();
for (const signal of ['SIGINT', 'SIGTERM'] as const) {
  process.once(signal, () => {
    for (const { running } of cluster.nodes) running?.process.kill('SIGKILL');
    rmSync(cluster.sandbox.directory, { recursive: true, force: true });
    process.exit(128 + os.constants.signals[signal]);
  });
}
process.exitCode = await run(cluster).finally(() => cluster.close());
