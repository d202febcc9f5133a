/**
 * Collects a support bundle: everything that is needed to troubleshoot a cluster remotely. It contains no cached values,
 * key names or secrets.
 */
import { QuorateError, VERSION } from '../foundation/base/index.js';
import { orFailure, type AdminClient } from './cluster.js';
import { diagnose, factSourcesOf } from './doctor.js';
import { collectFacts } from './findings/facts.js';
import { askEach, membersFor, parseStatus, type Member } from './node-status.js';
import type { OnProgress } from './progress.js';
import { count } from './text.js';
import { clusterWithoutKeys, factsWithoutKeys } from './without-keys.js';

const EVENTS_MAX = 2000;

/** The archive's files by name, and the reasons that other files are missing. */
class Bundle {
  readonly files = new Map<string, string>();
  readonly missing: { readonly name: string; readonly problem: string }[] = [];

  async addJson(name: string, collect: () => Promise<unknown>): Promise<void> {
    const data = await orFailure(collect());
    if (QuorateError.is(data)) this.missing.push({ name, problem: data.message });
    else this.files.set(name, `${JSON.stringify(data, null, 2)}\n`);
  }
}

export interface SupportBundle {
  /** The file contents, by path in the archive. */
  readonly files: ReadonlyMap<string, string>;
  readonly missing: Bundle['missing'];
}

export async function collectSupportBundle(
  admin: AdminClient,
  onProgress: OnProgress,
): Promise<SupportBundle> {
  const members = await membersFor(admin);
  onProgress({ kind: 'note', text: `collecting from ${count(members.length, 'node')}` });
  const directory = `quorate-support-${timeStamp()}`;
  const bundle = new Bundle();
  await Promise.all([collectOfNodes(admin, members, bundle), collectOfCluster(admin, bundle)]);
  await bundle.addJson('missing.json', () => Promise.resolve(bundle.missing));
  const files = [...bundle.files].sort(([a], [b]) => a.localeCompare(b));
  return {
    files: new Map(files.map(([name, text]) => [`${directory}/${name}`, text])),
    missing: bundle.missing,
  };
}

async function collectOfCluster(admin: AdminClient, bundle: Bundle): Promise<void> {
  const events = { afterId: 0, sinceMs: 0, limit: EVENTS_MAX, kinds: [], forwarded: false };
  const cluster = admin.call('cluster', { forwarded: false, noWait: true });
  await Promise.all([
    bundle.addJson('command-line.json', () => Promise.resolve({ version: VERSION, node: process.version })),
    bundle.addJson('cluster.json', () => cluster.then(clusterWithoutKeys)),
    // Without a coordinator, this call would wait for an election.
    bundle.addJson('settings.json', () =>
      cluster.then(() => admin.call('config', { action: 'list', name: '', value: '' })),
    ),
    bundle.addJson('events.json', () => admin.call('events', events)),
    bundle.addJson('doctor.json', async () =>
      diagnose(factsWithoutKeys(await collectFacts(factSourcesOf(admin)))),
    ),
  ]);
}

async function collectOfNodes(admin: AdminClient, members: readonly Member[], bundle: Bundle): Promise<void> {
  const statuses = members.map(({ id, grpc }) =>
    bundle.addJson(`node-${id}/status.json`, async () => parseStatus(await admin.statusOfNode(id, grpc))),
  );
  // A node that the other nodes can't reach may still be reachable from this machine, and vice versa.
  const asked = askEach(members, ({ id, grpc }) =>
    admin
      .at(grpc)
      .call('nodeReport', { node: id })
      .catch(() => admin.call('nodeReport', { node: id })),
  );
  const [reports] = await Promise.all([asked, ...statuses]);
  for (const report of reports) {
    const directory = `node-${report.node}/`;
    if ('problem' in report) {
      bundle.missing.push({ name: directory, problem: report.problem });
      continue;
    }
    const { facts, metricsPage, logLines } = report.reply;
    bundle.files.set(`${directory}node.json`, `${facts}\n`);
    bundle.files.set(`${directory}metrics.txt`, metricsPage);
    bundle.files.set(`${directory}log.jsonl`, logLines.map((line) => `${line}\n`).join(''));
  }
}

/** The current time in UTC, for use in a file name. */
export function timeStamp(): string {
  return new Date().toISOString().replace(/[-:]|\.\d+/g, '');
}
