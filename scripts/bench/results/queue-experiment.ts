/** Saves the results of `npm run e2e -- queues --docs`, and writes them to the README and the guide to job queues. */
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { table } from '../../docs/table.js';
import { commitOf } from '../processes/machine.js';
import { withBlocks } from './docs-table.js';
import { whole } from './report.js';

export interface ExperimentRun {
  readonly system: string;
  readonly fault: string;
  readonly faults: number;
  readonly acknowledged: number;
  readonly lost: number;
  readonly repeated: number;
}

interface Saved {
  readonly conditions: string;
  readonly runs: readonly ExperimentRun[];
}

const FILE = 'docs/benchmarks/queues.json';
const GUIDE = 'docs/guides/queues.md';
const COMMAND = 'npm run e2e -- queues --docs';

export const EXPERIMENT_PAGES: Readonly<Record<string, (root: string) => string>> = {
  'README.md': (root) => withBlocks(root, 'README.md', { [COMMAND]: summaryOf(load(root)) }),
  [GUIDE]: (root) => withBlocks(root, GUIDE, { [COMMAND]: tableOf(load(root)) }),
};

export function saveExperiment(root: string, runs: readonly ExperimentRun[]): void {
  const conditions = `${new Date().toISOString().slice(0, 10)}, commit ${commitOf(root)}`;
  writeFileSync(path.join(root, FILE), `${JSON.stringify({ conditions, runs }, null, 2)}\n`);
  for (const [page, generate] of Object.entries(EXPERIMENT_PAGES))
    writeFileSync(path.join(root, page), generate(root));
}

function load(root: string): Saved {
  return JSON.parse(readFileSync(path.join(root, FILE), 'utf8')) as Saved;
}

function summaryOf({ runs }: Saved): string {
  const killed = (name: string): ExperimentRun | undefined =>
    runs.find(({ system, fault }) => system === name && fault === 'kill');
  const [quorate, redis] = [killed('quorate'), killed('redis')];
  if (quorate === undefined || redis === undefined) throw new Error(`${FILE} lacks a run with kills`);
  return `In one test, BullMQ added ${whole(quorate.acknowledged)} jobs while servers were killed ${quorate.faults} times. Redis with Sentinel and \`appendfsync always\`
lost **${whole(redis.lost)}** acknowledged jobs and repeated **${whole(redis.repeated)}**. Quorate with its proxy lost **${whole(quorate.lost)}** and repeated **${whole(quorate.repeated)}**
([the experiment](${GUIDE}#failover-experiment)).
`;
}

function tableOf({ conditions, runs }: Saved): string {
  const lines = runs.map(({ system, fault, faults, acknowledged, lost, repeated }) => [
    `${fault === 'kill' ? '`kill -9`' : 'Network partition'}, ${faults} times`,
    system === 'redis' ? 'Redis' : 'Quorate',
    whole(acknowledged),
    `**${whole(lost)}**`,
    whole(repeated),
  ]);
  return `${table(['Fault', 'System', 'Acknowledged', 'Lost', 'Ran more than once'], lines)}\nMeasured ${conditions}.\n`;
}
