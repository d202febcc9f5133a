/** Every command, flag and test that the docs mention exists, and every alert is documented. */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { Command } from 'commander';
import { beforeAll, expect, it } from 'vitest';

import { ALERTS } from '../../../scripts/docs/alerts.js';
import { addCommands, COMMANDS } from '../../../src/cli/command-list.js';
import { flattenCommands, type CommandNode } from '../../../src/cli/commands/completion.js';
import { takesConnectionOptions } from '../../../src/cli/runtime/command-run.js';
import { examplesOf } from '../../../src/cli/runtime/command-setup.js';
import { FakeCluster } from '../../support/clients/cluster-replies.js';
import { runCommand } from '../../support/clients/command-line.js';

const OPERATIONS_PAGES = readdirSync('docs/operations')
  .filter((name) => name.endsWith('.md'))
  .map((name) => `docs/operations/${name}`);
const PAGES = [...OPERATIONS_PAGES, 'docs/reference/cli.md', 'docs/guides/migration.md'];
/** These pages may have fewer than two commands in their code blocks. */
const PAGES_WITH_FEW_COMMANDS = ['console', 'production-checklist', 'tracing'].map(
  (name) => `docs/operations/${name}.md`,
);

const program = new Command('quorate');
let tree: CommandNode[];
beforeAll(async () => {
  await addCommands(program, Object.keys(COMMANDS), {} as never, () => undefined);
  tree = flattenCommands(program);
}, 240_000);

/** The problem with a line such as `quorate node drain 3 --yes`, or null if it is valid. */
function problemOf(line: string): string | null {
  const words = line.split(/\s+/).slice(1);
  let node = tree[0];
  for (const word of words) {
    const child = node?.commands.find((choice) => choice.word === word);
    if (child !== undefined)
      node = tree.find(({ path }) => path.join() === [...(node?.path ?? []), word].join());
    else if (node?.commands.length !== 0) return `no command ${word}`;
    else if (word.startsWith('--') && !node.flags.some((flag) => flag.word === word))
      return `no flag ${word}`;
  }
  return null;
}

/** The `quorate` commands in a page's code blocks, without comments, pipes and sample output. */
function commandsOf(page: string): string[] {
  const blocks = readFileSync(page, 'utf8').match(/^ *```\w*\n[^]*?^ *```$/gm) ?? [];
  return blocks
    .flatMap((block) => block.replace(/\\\n/g, '').split('\n'))
    .map((line) => line.trim())
    .filter((line) => line.startsWith('quorate '))
    .map((line) => line.replace(/\s+(#|\|| {4}\{).*$/, ''));
}

it.each(PAGES)('%s uses only commands and flags that exist', (page) => {
  const commands = commandsOf(page);
  if (!PAGES_WITH_FEW_COMMANDS.includes(page)) expect(commands.length).toBeGreaterThan(1);
  const problems = commands.map((command) => `${command}: ${problemOf(command)}`);
  expect(problems.filter((text) => !text.endsWith(': null'))).toEqual([]);
  expect(problemOf('quorate node dry 3')).toBe('no command dry');
  expect(problemOf('quorate node drain 3 --wet')).toBe('no flag --wet');
});

it('the commands in the text of the production checklist exist', () => {
  const page = readFileSync('docs/operations/production-checklist.md', 'utf8');
  const commands = page.match(/(?<=`)quorate [^`]+/g) ?? [];
  expect(commands).toContain('quorate doctor');
  expect(commands.filter((command) => problemOf(command) !== null)).toEqual([]);
});

it('advice adds connection options only to the commands that accept them', () => {
  const leavesOf = (command: Command, path: string): [string, Command][] =>
    command.commands.length === 0
      ? [[path, command]]
      : command.commands.flatMap((child) => leavesOf(child, `${path} ${child.name()}`));
  const wrong = leavesOf(program, 'quorate').filter(
    ([path, { options }]) =>
      takesConnectionOptions(path) !== options.some(({ long }) => long === '--endpoint'),
  );
  // That one saves the options instead of using them.
  expect(wrong.map(([path]) => path)).toEqual(['quorate context set']);
});

it("every command's help starts with examples that use existing commands and flags, and lists exit codes", async () => {
  const noCluster = new FakeCluster(() => expect.unreachable('no cluster is asked'));
  const leaves = tree.filter(({ commands }) => commands.length === 0);
  expect(leaves.length).toBeGreaterThan(30);
  for (const { path } of leaves) {
    const help = (await runCommand([...path, '--help'], noCluster)).out;
    expect(help).toMatch(/^Examples:\n {2}(quorate|source) /);
    expect(help.match(/^Exit codes: /gm), path.join(' ')).toHaveLength(1);
  }
  const examples = (command: Command): readonly string[] =>
    command.commands.length === 0 ? examplesOf(command) : command.commands.flatMap(examples);
  const lines = examples(program).filter((line) => line.startsWith('quorate '));
  expect(lines.length).toBeGreaterThan(leaves.length);
  const problems = lines.map((line) => `${line}: ${problemOf(line.replace(/ +[#|].*$/, ''))}`);
  expect(problems.filter((text) => !text.endsWith(': null'))).toEqual([]);
});

it('the operations pages refer only to tests that exist', () => {
  const text = OPERATIONS_PAGES.map((page) => readFileSync(page, 'utf8')).join('\n');
  const tests = text.match(/test\/[\w/-]+\.test\.ts/g) ?? [];
  expect(tests.length).toBeGreaterThan(5);
  expect(tests.filter((file) => !existsSync(file))).toEqual([]);
});

it('the troubleshooting page lists every alert', () => {
  const text = readFileSync('docs/operations/troubleshooting.md', 'utf8');
  expect(ALERTS.filter(({ name }) => !text.includes(`\`${name}\``))).toEqual([]);
});

it('the troubleshooting page quotes Redis errors exactly', () => {
  const text = readFileSync('docs/operations/troubleshooting.md', 'utf8');
  const quoted = [...text.matchAll(/^\| `((?!ERR )[A-Z]+ [^`]+)`/gm)].map(([, error = '']) => error);
  const source = readFileSync('src/shard/protocol/resp/error-texts.ts', 'utf8');
  expect(quoted.length).toBeGreaterThan(8);
  expect(quoted.filter((error) => !source.includes(error))).toEqual([]);
});
