/** `docs/reference/commands.md`, made from the command registry. */
import { COMMAND_TABLE } from '../../src/api/resp/commands/command-table.js';
import { table } from './table.js';

const HEAD = `# Commands

The Redis commands that Quorate serves. [Redis compatibility](redis.md) lists what differs from Redis. This page is generated
from the command registry by \`npm run docs\`.
`;

export function commandsPage(): string {
  const groups = new Map<string, string[][]>();
  for (const { name, docs, subcommands } of COMMAND_TABLE) {
    const words = subcommands.map(({ word }) => word).join(', ');
    const rows = groups.get(docs.group ?? '') ?? [];
    rows.push([`\`${`${name} ${words}`.trim().toUpperCase()}\``, docs.summary ?? '']);
    groups.set(docs.group ?? '', rows);
  }
  const sections = [...groups].map(([group, rows]) => `## ${group}\n\n${table(['command', 'summary'], rows)}`);
  return [HEAD, ...sections].join('\n');
}
