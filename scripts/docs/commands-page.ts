/** Generates `docs/reference/commands.md` from the command registry. */
import { COMMAND_TABLE } from '../../src/server/api/resp/commands/command-table.js';
import { table } from './table.js';

const HEAD = `# Commands

These are the Redis commands that Quorate supports. [Redis compatibility](redis-compatibility.md) lists the differences from
Redis. \`npm run docs\` generates this page from the command registry.
`;

export function commandsPage(): string {
  const groups = new Map<string, string[][]>();
  for (const { name, docs, subcommands } of COMMAND_TABLE) {
    const words = subcommands.map(({ word }) => word).join(', ');
    const rows = groups.get(docs.group ?? '') ?? [];
    rows.push([`\`${`${name} ${words}`.trim().toUpperCase()}\``, docs.summary ?? '']);
    groups.set(docs.group ?? '', rows);
  }
  const sections = [...groups].map(([group, rows]) => {
    const title = group.replace('-', ' ').replace(/^./, (letter) => letter.toUpperCase());
    return `## ${title}\n\n${table(['Command', 'Summary'], rows)}`;
  });
  return [HEAD, ...sections].join('\n');
}
