/** INFO: figures of this node, in sections with Redis' names, and one section of Quorate's own. */
import type { ByteWriter } from '../../../../base/index.js';
import { Outcome, textOf, writeVerbatim } from '../../../../kv/index.js';
import type { CommandContext, NodeCommand } from '../../command-context.js';
import type { DatabaseFacts, InfoRow } from '../../node-operations.js';
import { describeServer, INFO_SECTIONS } from './info-sections.js';

/** Arguments that ask for all sections that INFO shows by itself. */
const DEFAULT = 'default';
const KEYSPACE = 'keyspace';
/** Arguments that ask for every section. */
const EVERYTHING: ReadonlySet<string> = new Set(['all', 'everything']);

function runInfo(c: CommandContext): void {
  const wanted = new Set<string>();
  for (let i = 1; i < c.args.count; i++) wanted.add(textOf(c.args, i).toLowerCase());
  const isEverything = [...wanted].some((word) => EVERYTHING.has(word));
  const isDefault = wanted.size === 0 || wanted.has(DEFAULT);
  const isWanted = (name: string, isShownByDefault: boolean): boolean =>
    isEverything || (isDefault && isShownByDefault) || wanted.has(name.toLowerCase());
  const { version } = c.client;
  const write = (w: ByteWriter, databases: readonly DatabaseFacts[]): Outcome => {
    writeVerbatim(w, version, describe(c, databases, isWanted));
    return Outcome.ok;
  };
  // Other nodes may have to be asked for the number of their keys.
  const databases = isWanted(KEYSPACE, true)
    ? c.server.node.countKeys((found) => reply((w) => write(w, found)))
    : [];
  if (databases !== null) return c.endReply(write(c.beginReply(), databases));
  const reply = c.replyOnceDone();
}

function describe(
  c: CommandContext,
  databases: readonly DatabaseFacts[],
  isWanted: (name: string, isShownByDefault: boolean) => boolean,
): string {
  const source = describeServer(c, databases);
  const texts: string[] = [];
  const add = (name: string, rows: readonly InfoRow[]): void => {
    texts.push(`# ${name}\r\n${rows.map(([key, value]) => `${key}:${value}\r\n`).join('')}`);
  };
  for (const { name, isShownByDefault, rows } of INFO_SECTIONS) {
    if (isWanted(name, isShownByDefault)) add(name, rows(source));
  }
  for (const { name, rows } of source.facts.sections) if (isWanted(name, true)) add(name, rows);
  return texts.join('\r\n');
}

export const INFO_COMMAND: NodeCommand = {
  name: 'info',
  group: 'server',
  since: '1.0.0',
  summary: 'Get figures of this node',
  run: runInfo,
};
