/** `quorate role`: rights under a name, which several users can have. */
import type { Command } from 'commander';

import type { CommandRun } from '../../runtime/command-run.js';
import type { CommandSetup } from '../../runtime/command-setup.js';
import { callUsers, linesOf, rulesOf, withRightOptions, type RightOptions } from './users-call.js';

export function define(role: Command, { cluster }: CommandSetup): void {
  const named = (name: string, description: string): Command =>
    role.command(name).description(description).argument('<NAME>', 'name of the role');

  cluster.define(role.command('list').description('show all roles with their rules'), list, {
    examples: ['quorate role list'],
  });
  cluster.define(withRightOptions(named('set', 'add a role, or replace its rules')), set, {
    examples: ["quorate role set sessions --read 'session:*'"],
  });
  cluster.define(named('remove', 'remove a role that no user has'), remove, {
    examples: ['quorate role remove sessions'],
  });
}

async function list(run: CommandRun): Promise<void> {
  const { roles } = await callUsers(run, 'list');
  run.print({ roles }, await linesOf(roles));
}

async function set(run: CommandRun, name: string, options: RightOptions): Promise<void> {
  const { roles } = await callUsers(run, 'setRole', { name, rules: await rulesOf(options) });
  const shown = roles.filter((role) => role.name === name);
  run.print(shown[0], await linesOf(shown));
}

async function remove(run: CommandRun, name: string): Promise<void> {
  await callUsers(run, 'removeRole', { name });
  run.print({ removed: name }, [`role ${name} is removed`]);
}
