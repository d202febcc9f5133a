/** `quorate explain`: where a key lives and what it holds, or why it is gone. */
import type { Command } from 'commander';

import { jsonLineOf, lineOf } from '../../operations/bytes-text.js';
import type { Deletion, ExplainedEntry, Explanation, Gone, Placement } from '../../operations/explain.js';
import { ruleArguments } from '../../operations/node-status.js';
import { bytesText, count, durationText } from '../../operations/text.js';
import { alignColumns } from '../output/tables.js';
import { writeOut, type CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';

const HELP = `
Why a key is gone comes from the last changes of its shard, and who asked for it from the last deleting requests
of each node. Both are short memories. The second needs the right quorate|trace, which the role admin has.
So does the tier of a key whose rule has --max-disk. The command reads the key, which counts as a use of it.`;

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

/** A name, and its lines. A row without lines is left out. */
type Row = readonly [name: string, ...lines: string[]];

const TIER_TEXTS = {
  memory: 'in memory',
  disk: 'on disk (cold); it comes back into memory when it is used again',
};

/** The text of `quorate explain`: a row for each fact. */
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
    ...(gone === null ? ofValue : [['asked by', ...requestLines(gone)] as const]),
    ...(entry === null ? [] : entryRows(entry)),
    ['slot', String(slot)],
    ['shard', String(shard)],
    ['leader', leader === null ? 'not known' : placementText(leader)],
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
  if (hard !== '') return `invalidated (hard) by tag ${hard}: it is still stored, but programs don't get it`;
  if (soft !== '')
    return `invalidated (soft) by tag ${soft}: getOrLoad returns it while it loads a new value`;
  if (entry?.kind === 'nothing') return 'present, and says that its loader found nothing';
  return (entry?.freshMs ?? 1) > 0 ? 'present' : 'present, and stale';
}

function causeText({ cause, version, existed, keptChanges }: Gone): string {
  const at = version === null ? '' : `, at version ${version}`;
  switch (cause) {
    case 'deleted':
    case 'expired':
      return `${cause}${at}`;
    case 'evicted':
      return `evicted to free memory${at}`;
    case 'cleared':
      return `its shard was cleared${at}${existed ? '' : '; whether it existed before is not known'}`;
    case 'never_seen':
      return 'never seen: its shard still has all its changes, and none is of this key';
    case 'no_trace':
      return keptChanges === null
        ? 'no trace in the last changes of its shard; earlier ones are not kept'
        : `no trace in the last ${count(keptChanges, 'change')} of its shard; earlier ones are not kept`;
    case 'unknown':
      return "the cause is not known: the shard's changes have a gap, or the key changes all the time";
  }
}

function requestLines({ requests }: Gone): string[] {
  if (requests?.length === 0)
    return ['not known: no node remembers such a request (a script may have done it, or it is too long ago)'];
  return (requests ?? []).map(requestText);
}

function requestText({ user, address, protocol, command, ageMs, node }: Deletion): string {
  return `user ${user} from ${address}, ${durationText(ageMs)} ago (${command} by ${protocol} at node ${node})`;
}

function entryRows({ kind, codec, compressed, freshMs, tags }: ExplainedEntry): Row[] {
  if (kind === 'lease') return [];
  const tagLines = tags.flatMap(({ name, state, gone }) =>
    gone === null
      ? [`${lineOf(name)}: ${state === 'valid' ? state : `invalidated (${state})`}`]
      : [
          `${lineOf(name)}: invalidated (hard); its marker: ${causeText(gone)}`,
          ...requestLines(gone).map((line) => `  asked by ${line}`),
        ],
  );
  return [
    ['codec', ...(kind === 'value' ? [`${lineOf(codec)}${compressed ? ', compressed' : ''}`] : [])],
    ['fresh', freshText(freshMs)],
    ['tags', ...tagLines],
  ];
}

function freshText(freshMs: number | null): string {
  if (freshMs === null) return 'without an end';
  return freshMs > 0 ? `for ${durationText(freshMs)}` : `no: stale for ${durationText(-freshMs)}`;
}

function placementText({ node, address }: Placement): string {
  return node === null ? address : `node ${node} (${address})`;
}
