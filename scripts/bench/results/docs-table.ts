/**
 * The table that docs/benchmarks.md opens with. `npm run bench -- --docs` measures its rows and keeps the results in a
 * file beside the page; `npm run docs` makes the table from that file, so that the page can't say anything else.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { table } from '../../docs/table.js';
import type { Conditions } from '../processes/machine.js';
import { figureOf, peerOf, rateRatio, whole } from './report.js';
import { ROWS } from './rows.js';
import type { Row } from './rows.js';
import type { Results } from './samples.js';
import { median } from './statistics.js';

const PAGE = 'docs/benchmarks.md';
const KEPT_FILE = 'docs/benchmarks/newest.json';
const BEGIN = '<!-- begin: written by npm run bench -- --docs -->\n';
const END = '<!-- end -->\n';

/** The lines of the table: what a reader calls the load, by the id of Quorate's row. */
const LOADS: Readonly<Record<string, string>> = {
  'map.writes.1x1': 'writes, 1 client',
  'map.writes.64x1': 'writes, 64 clients',
  'map.writes.256x1': 'writes, 256 clients',
  'map.writes.64x16': 'writes, 64 clients, 16 open each',
  'map.reads.1x1': 'reads, 1 client',
  'map.reads.64x1': 'reads, 64 clients',
  'map.reads.256x1': 'reads, 256 clients',
  'map.reads.64x16': 'reads, 64 clients, 16 open each',
  'node.writes.64x1': 'writes, 64 clients, all at one node',
  'node.reads.64x1': 'reads, 64 clients, all at one node',
  'grpc.writes.64x1': 'writes, 64 clients, single gRPC calls',
  'grpc.reads.64x1': 'reads, 64 clients, single gRPC calls',
  'sdk.mix.64x16': 'reads and writes, SDK beside ioredis, 64 clients, 16 open each',
  'sdk.near-hit': 'SDK, a hit in the near cache',
  'sdk.stampede': 'SDK, 10,000 callers of `getOrLoad` for one missing key',
  'sdk.set-many': 'SDK, `setMany` of 1,000,000 items',
  'single.writes.50x1': 'writes, 50 clients, one node without replicas',
  'single.writes.50x16': 'the same, 16 open each',
  'failover.leader-killed': 'a node is killed: until all shards take writes',
};

export interface KeptResults {
  /** When, on which machine, with which versions. */
  readonly conditions: string;
  readonly rows: Readonly<Record<string, KeptRow>>;
}

interface KeptRow {
  /** With its unit where it isn't operations per second. */
  readonly figure: string;
  /** Median of the ratios to the peer's row within rounds. */
  readonly ratio?: number;
}

/** The rows that the table shows, and those that they are compared with. */
export function docsRows(): Row[] {
  const ours = ROWS.filter((row) => row.id in LOADS);
  const peers = new Set(ours.map(peerOf));
  return ROWS.filter((row) => row.id in LOADS || peers.has(row.id));
}

export function keepResults(root: string, conditions: Conditions, results: Results): void {
  const rows: Record<string, KeptRow> = {};
  for (const row of docsRows()) {
    const samples = results.of(row.id);
    if (samples.length === 0) continue;
    const ratio = rateRatio(row, results);
    const figure = figureOf(samples) ?? whole(median(samples.map((sample) => sample.perSecond)));
    rows[row.id] = ratio === null ? { figure } : { figure, ratio: Number(ratio.toFixed(2)) };
  }
  const { date, commit, cpu, cores, memoryBytes, node, etcd, redis } = conditions;
  const gib = Math.round(memoryBytes / 2 ** 30);
  const kept: KeptResults = {
    conditions: `${date.slice(0, 10)}, commit ${commit}, ${cores} cores (${cpu}), ${gib} GiB, Node.js ${versionIn(node)}, etcd ${versionIn(etcd)}, Redis ${versionIn(redis)}`,
    rows,
  };
  writeFileSync(path.join(root, KEPT_FILE), `${JSON.stringify(kept, null, 2)}\n`);
  writeFileSync(path.join(root, PAGE), benchmarksPage(root));
}

/** The page as it is, with the table made anew. */
export function benchmarksPage(root: string): string {
  const page = readFileSync(path.join(root, PAGE), 'utf8');
  const kept = JSON.parse(readFileSync(path.join(root, KEPT_FILE), 'utf8')) as KeptResults;
  const begin = page.indexOf(BEGIN) + BEGIN.length;
  const end = page.indexOf(END);
  if (begin < BEGIN.length || end < begin) throw new Error(`${PAGE} has no place for the table`);
  return `${page.slice(0, begin)}\n${docsTable(kept)}\n${page.slice(end)}`;
}

export function docsTable({ conditions, rows }: KeptResults): string {
  const lines = ROWS.filter((row) => row.id in LOADS).map((row) => {
    const peer = peerOf(row) ?? '';
    const ratio = rows[row.id]?.ratio;
    return [
      LOADS[row.id] ?? '',
      rows[row.id]?.figure ?? '',
      peer.startsWith('etcd') ? (rows[peer]?.figure ?? '') : '',
      peer.includes('redis') ? (rows[peer]?.figure ?? '') : '',
      ratio === undefined ? '' : `${ratio.toFixed(2)} x`,
      `\`--only ${peer === '' ? row.id : `${row.id},${peer}`}\``,
    ];
  });
  const head = ['load', 'Quorate', 'etcd', 'Redis', 'ratio', 'command: `npm run bench --`'];
  return `${table(head, lines)}\nMeasured ${conditions}.\n`;
}

/** The first version number in what a program prints about itself, or all of it if there is none. */
function versionIn(text: string): string {
  return /\d+(\.\d+)+/.exec(text)?.[0] ?? text;
}
