/** `quorate explain`: shows where a key is stored and what it contains, or why it is missing. */
import type { Command } from 'commander';

import { jsonLineOf, lineOf } from '../../operations/bytes-text.js';
import type { Deletion, ExplainedEntry, Explanation, Gone, Placement } from '../../operations/explain.js';
import { ruleArguments } from '../../operations/node-status.js';
import { bytesText, count, durationText } from '../../operations/text.js';
import { alignColumns } from '../output/tables.js';
import { writeOut, type CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';

const HELP = `
If the key is missing, the command searches the shard's recent changes for the cause. It also searches each node's
recent delete requests for the client that deleted the key. Both histories are short. Each node also remembers about its
last 100,000 evictions, with their times, unless keys.sampling is off.

To see who deleted the key or when it was evicted, you need the quorate|trace permission, which the admin role has.
The same permission is needed to see the tier (memory or disk) of a key whose rule sets --max-disk. The command reads
the key, which counts as an access.`;

export function define(command: Command, { cluster }: CommandSetup): void {
  cluster
    .define(command, explain, { examples: ['quorate explain session:7', 'quorate explain rows:7 --json'] })
    .argument('<KEY>', 'the key')
    .addHelpText('after', HELP);
}

async function explain(run: CommandRun, key: string): Promise<void> {
  const { explainKey } = await import('../../operations/explain.js');
  const explanation = await explainKey(run, { key: Buffer.from(key) });
  const isJson = run.options.json === true;
  await writeOut(run, isJson ? jsonLineOf(explanation) : `${explanationLines(explanation).join('\n')}\n`);
}

/** A label and its lines. A row with no lines is omitted. */
type Row = readonly [name: string, ...lines: string[]];

const TIER_TEXTS = {
  memory: 'in memory',
  disk: 'on disk (cold); it is loaded back into memory on the next access',
};

/** The text output of `quorate explain`, one row per fact. */
function explanationLines(explanation: Explanation): string[] {
  const { key, slot, shard, leader, replicas, version, ttlMs, bytes, tier, rules, entry, gone, notes } =
    explanation;
  const { type, elements } = explanation;
  const ofValue: Row[] = [
    ['type', elements === null ? String(type) : `${type} with ${count(elements, 'element')}`],
    ['version', String(version)],
    ['ttl', ttlMs === null ? 'none' : durationText(ttlMs)],
    ['size', bytesText(bytes ?? 0)],
    ['tier', ...(tier === null ? [] : [TIER_TEXTS[tier]])],
  ];
  const rows: Row[] = [
    ['key', lineOf(key)],
    ['state', stateText(explanation)],
    ...(gone === null ? ofValue : [['requested by', ...requestLines(gone)] as const]),
    ...(entry === null ? [] : entryRows(entry)),
    ['slot', String(slot)],
    ['shard', String(shard)],
    ['leader', leader === null ? 'unknown' : placementText(leader)],
    ['replicas', replicas.map(placementText).join(', ')],
    ['rules', ...(rules?.length === 0 ? ['none'] : (rules ?? []).map(ruleArguments))],
    ['note', ...notes],
  ];
  return alignColumns(
    rows.flatMap(([name, ...lines]) => lines.map((line, i) => [i === 0 ? name : '', line])),
  );
}

function stateText({ entry, gone }: Explanation): string {
  if (gone !== null) return `absent: ${causeText(gone)}`;
  if (entry?.kind === 'lease') return "a loader's lease: the value is being loaded";
  const tagsThatAre = (wanted: string): string =>
    (entry?.tags ?? []).flatMap(({ name, state }) => (state === wanted ? [lineOf(name)] : [])).join(', ');
  const [hard, soft] = [tagsThatAre('hard'), tagsThatAre('soft')];
  if (hard !== '')
    return `invalidated (hard) by tag ${hard}: it is still stored, but isn't returned to applications`;
  if (soft !== '')
    return `invalidated (soft) by tag ${soft}: getOrLoad returns it while it loads a new value`;
  if (entry?.kind === 'nothing') return 'present, as a cached "not found" result from its loader';
  return (entry?.freshMs ?? 1) > 0 ? 'present' : 'present but stale';
}

function causeText({ cause, version, existed, ageMs, keptChanges }: Gone): string {
  const at = version === null ? '' : `, at version ${version}`;
  switch (cause) {
    case 'deleted':
    case 'expired':
      return `${cause}${at}`;
    case 'evicted':
      return `evicted to free memory${ageMs === null ? '' : ` ${durationText(ageMs)} ago`}${at}`;
    case 'cleared':
      return `its shard was cleared${at}${existed ? '' : '; the key may or may not have existed before that'}`;
    case 'never_seen':
      return "never existed: its shard still has its full change history, and the key isn't in it";
    case 'no_trace':
      return (
        `not found in its shard's ${keptChanges === null ? 'recent changes' : `last ${count(keptChanges, 'change')}`}; older changes aren't kept. ` +
        'It may have been evicted, expired or been deleted before that, or never have existed'
      );
    case 'unknown':
      return "cause unknown: the shard's change history has a gap, or the key changes constantly";
  }
}

function requestLines({ requests }: Gone): string[] {
  if (requests?.length === 0)
    return ['unknown: no node has a record of the request (it may have come from a script, or be too old)'];
  return (requests ?? []).map(requestText);
}

function requestText({ user, address, protocol, command, ageMs, node }: Deletion): string {
  return `user ${user} from ${address}, ${durationText(ageMs)} ago (${command} over ${protocol} on node ${node})`;
}

function entryRows({ kind, codec, compressed, freshMs, tags, versions = [] }: ExplainedEntry): Row[] {
  if (kind === 'lease') return [];
  const tagLines = tags.flatMap(({ name, state, gone }) =>
    gone === null
      ? [`${lineOf(name)}: ${state === 'valid' ? state : `invalidated (${state})`}`]
      : [
          `${lineOf(name)}: invalidated (hard); what happened to the key that tracks this tag: ${causeText(gone)}`,
          ...requestLines(gone).map((line) => `  requested by ${line}`),
        ],
  );
  return [
    ['codec', ...(kind === 'value' ? [`${lineOf(codec)}${compressed ? ', compressed' : ''}`] : [])],
    ['shapes', ...versions.map((name, i) => shapeText(name, i === 0))],
    ['fresh', freshText(freshMs)],
    ['tags', ...tagLines],
  ];
}

function shapeText(version: string, isShown: boolean): string {
  const name = version === '' ? 'no version' : `version ${lineOf(version)}`;
  return isShown ? `${name} (shown here)` : name;
}

function freshText(freshMs: number | null): string {
  if (freshMs === null) return 'never goes stale';
  return freshMs > 0
    ? `for another ${durationText(freshMs)}`
    : `no, it went stale ${durationText(-freshMs)} ago`;
}

function placementText({ node, address }: Placement): string {
  return node === null ? address : `node ${node} (${address})`;
}
