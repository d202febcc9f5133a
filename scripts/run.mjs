/**
 * Runs a member of a group of npm scripts (groups.mjs): `node scripts/run.mjs GROUP [MEMBER] [OPTIONS]`. It imports no
 * packages, so that it works in a fresh clone.
 */
import './check-node.mjs';
import { GROUPS } from './groups.mjs';
import { runChild } from './run-child.mjs';

function describe(group) {
  const rows = Object.entries(GROUPS[group]).map(([name, { about }]) => [
    name === '' ? `npm run ${group}` : `npm run ${group} -- ${name}`,
    about,
  ]);
  const width = Math.max(...rows.map(([command]) => command.length));
  return rows.map(([command, about]) => `${command.padEnd(width)}  ${about}`).join('\n');
}

function runStep(step) {
  return typeof step === 'string' ? runChild(step, [], { shell: true }) : runChild(process.execPath, step);
}

async function main(group, ...words) {
  const name = words[0]?.startsWith('-') === false ? words.shift() : '';
  const member = Object.hasOwn(GROUPS[group], name) ? GROUPS[group][name] : undefined;
  if (words.includes('--help') || words.includes('-h')) {
    if (name === '' || !member?.hasHelp) console.log(`${describe(group)}\n`);
    if (!member?.hasHelp) return 0;
  }
  if (member === undefined) {
    const problem = name === '' ? 'needs a command' : `has no command "${name}"`;
    console.error(`npm run ${group} ${problem}. Use one of these:\n\n${describe(group)}`);
    return 2;
  }
  for (const step of [...member.steps.slice(0, -1), [...member.steps.at(-1), ...words]]) {
    const code = await runStep(step);
    if (code !== 0) return code;
  }
  return 0;
}

process.exitCode = await main(...process.argv.slice(2));
