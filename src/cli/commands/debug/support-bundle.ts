/** `quorate support-bundle`: one archive with what is needed to understand a cluster's trouble from afar. */
import type { Command } from 'commander';

import { QuorateError } from '../../../base/errors/index.js';
import { parseStatus } from '../../../operations/node-status.js';
import { bytesText, count } from '../../../operations/text.js';
import type { ClusterRun, CommandRun } from '../../runtime/command-run.js';
import type { CommandSetup } from '../../runtime/command-setup.js';
import { diagnose } from '../doctor/doctor-command.js';
import { collectFacts, type Facts, type Member } from '../../../operations/findings/facts.js';
import { askEach, membersFor } from '../../../operations/each-node.js';
import { timeStamp, writeNewFile } from './new-file.js';

const EVENTS_MAX = 2000;
const HELP = `
It has the versions, the settings, the state of the cluster, its events, what doctor finds, and of each node its status,
metrics and last lines of log. It has no values, passwords, tokens or certificates, and keys only as far as --log-keys lets
nodes log them. It has addresses, names of users, and prefixes of keys. What could not be collected is named in missing.json.`;

/** The files of the archive by their names, and why others are missing. */
class Bundle {
  readonly folder = `quorate-support-${timeStamp()}`;
  readonly files = new Map<string, string>();
  readonly missing: { readonly name: string; readonly problem: string }[] = [];

  async addJson(name: string, collect: () => Promise<unknown>): Promise<void> {
    try {
      this.files.set(name, `${JSON.stringify(await collect(), null, 2)}\n`);
    } catch (error) {
      if (!QuorateError.is(error)) throw error;
      this.missing.push({ name, problem: error.message });
    }
  }
}

export function define(bundle: Command, { cluster }: CommandSetup): void {
  bundle.option('--out <FILE>', 'where to write it (default: quorate-support-TIME.tar.gz)');
  cluster
    .define(bundle, writeBundle, {
      examples: ['quorate support-bundle    # one file to attach to a report of a fault'],
    })
    .addHelpText('after', HELP);
}

async function writeBundle(run: CommandRun, { out }: { readonly out?: string }): Promise<void> {
  const members = await membersFor(run);
  const bundle = new Bundle();
  const file = out ?? `${bundle.folder}.tar.gz`;
  const bytes = await writeNewFile(file, async () => {
    run.printNote(`collecting from ${count(members.length, 'node')}`);
    return run.deps.packArchive(await collectBundle(run, members, () => collectFacts(run), bundle));
  });
  run.print({ file, bytes, missing: bundle.missing }, [
    ...bundle.missing.map(({ name, problem }) => `! ${name} is missing: ${problem}`),
    `wrote ${file} (${bytesText(bytes)}, ${count(bundle.files.size, 'file')})`,
  ]);
}

/** Resolves to the texts by their paths in the archive. `readFacts` collects what the doctor judges. */
export async function collectBundle(
  run: ClusterRun,
  members: readonly Member[],
  readFacts: () => Promise<Facts>,
  bundle = new Bundle(),
): Promise<Map<string, string>> {
  await Promise.all([collectOfNodes(run, members, bundle), collectOfCluster(run, readFacts, bundle)]);
  await bundle.addJson('missing.json', () => Promise.resolve(bundle.missing));
  const files = [...bundle.files].sort(([a], [b]) => a.localeCompare(b));
  return new Map(files.map(([name, text]) => [`${bundle.folder}/${name}`, text]));
}

async function collectOfCluster(
  run: ClusterRun,
  readFacts: () => Promise<Facts>,
  bundle: Bundle,
): Promise<void> {
  const events = { afterId: 0, sinceMs: 0, limit: EVENTS_MAX, kinds: [], forwarded: false };
  await Promise.all([
    bundle.addJson('command-line.json', async () => ({
      version: await run.deps.readVersion(),
      node: process.version,
    })),
    bundle.addJson('cluster.json', () => run.call('cluster', { forwarded: false })),
    bundle.addJson('settings.json', () => run.call('config', { action: 'list', name: '', value: '' })),
    bundle.addJson('events.json', () => run.call('events', events)),
    bundle.addJson('doctor.json', async () => diagnose(await readFacts())),
  ]);
}

async function collectOfNodes(run: ClusterRun, members: readonly Member[], bundle: Bundle): Promise<void> {
  const statuses = members.map(({ id, grpc }) =>
    bundle.addJson(`node-${id}/status.json`, async () => parseStatus(await run.statusOfNode(id, grpc))),
  );
  // A node that the others can't reach may still answer this machine, and the other way round.
  const asked = askEach(members, ({ id, grpc }) =>
    run
      .at(grpc)
      .call('nodeReport', { node: id })
      .catch(() => run.call('nodeReport', { node: id })),
  );
  const [reports] = await Promise.all([asked, ...statuses]);
  for (const report of reports) {
    const folder = `node-${report.node}/`;
    if ('problem' in report) {
      bundle.missing.push({ name: folder, problem: report.problem });
      continue;
    }
    const { facts, metricsPage, logLines } = report.answer;
    bundle.files.set(`${folder}node.json`, `${facts}\n`);
    bundle.files.set(`${folder}metrics.txt`, metricsPage);
    bundle.files.set(`${folder}log.jsonl`, logLines.map((line) => `${line}\n`).join(''));
  }
}
