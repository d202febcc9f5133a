/** `quorate server`: runs a node. Each setting has a flag, which is generated from the settings table. */
import { InvalidArgumentError, Option, type Command } from 'commander';

import {
  FLAG_DEFAULTS,
  flagOf,
  isOperatorSetting,
  SETTING_NAMES,
  SETTINGS,
  type SettingName,
} from '../../foundation/settings/flags/index.js';
import { withExamples, type CommandSetup } from '../runtime/command-setup.js';

const EXAMPLES = [
  'quorate server --data ./data --single',
  '    A single-node cluster that initializes itself.',
  'quorate server --data ./data --single --processes auto',
  '    The same, using all CPU cores.',
  'quorate server --data ./n1 --grpc 127.0.0.1:7600',
  'quorate server --data ./n2 --grpc 127.0.0.1:7601 --join 127.0.0.1:7600',
  'quorate server --data ./n3 --grpc 127.0.0.1:7602 --join 127.0.0.1:7600',
  'quorate init --endpoint 127.0.0.1:7600',
  '    Three nodes, combined into one cluster.',
  'quorate server --data ./n1 --resp 127.0.0.1:7379 --resp 127.0.0.1:7479,routing=moved',
  '    Two RESP listeners: one for any Redis client, and one for Redis Cluster clients.',
  'quorate server --single --rule "rows:*,evict=lfu" --memory-max 1gb',
  '    A cache that evicts the least used rows when it is full, and keeps all other keys.',
  'quorate server --storage memory --single --eviction-policy lfu',
  '    A throwaway cache that evicts any key, and writes nothing to disk.',
  'quorate server --data ./n2',
  '    Restarts a local node. Its data directory has its identity and addresses.',
];

const NOTES = `
You can also put any setting in quorate.yaml (as raft: { tickMs: 50 }) or in the environment (as QUORATE_RAFT_TICK_MS).
The order of precedence is flags, the environment, the file, and then the flags that the node remembers.
A node remembers only the flags that identify, size or protect it. Pass all other flags at every start.
Exit codes: 2 usage error, 69 port in use, 70 internal error, 74 disk error, 78 unusable data directory or cluster.`;

export function define(server: Command, { deps, setExitCode }: CommandSetup): void {
  withExamples(server, ...EXAMPLES)
    .addHelpText('after', NOTES)
    .optionsGroup('Settings:');
  for (const name of SETTING_NAMES) if (SETTINGS[name].isCommon) server.addOption(optionOf(name));
  server.option('--config <FILE>', 'settings file (default: ./quorate.yaml, if it exists)');
  server.option('--print-config', 'print the settings and where each one comes from, then exit');
  server.option('--json', 'with --print-config: print as JSON');
  server.addOption(new Option('--watch-parent').hideHelp());
  server.optionsGroup('Tuning:');
  for (const name of SETTING_NAMES)
    if (!SETTINGS[name].isCommon) server.addOption(optionOf(name).hideHelp(!isOperatorSetting(name)));
  server.action(async (options: Record<string, string | boolean | undefined>) => {
    const flags = flagsFrom(options);
    const configPath = typeof options['config'] === 'string' ? options['config'] : null;
    if (options['printConfig'] === true) {
      const { printSettings } = await import('../runtime/print-settings.js');
      await printSettings(deps, { flags, configPath }, options['json'] === true);
    } else {
      const watchParent = options['watchParent'] === true;
      setExitCode(await deps.runServer({ flags, configPath, watchParent }));
    }
  });
}

/**
 * Creates a setting's flag. Its value stays a string, because src/foundation/settings parses flags, environment
 * variables and the settings file by the same rules.
 */
function optionOf(name: SettingName): Option {
  const { kind, argument, help } = SETTINGS[name];
  if (kind === 'boolean') return new Option(`--${flagOf(name)} [${argument}]`, withDefault(name, help));
  const option = new Option(`--${flagOf(name)} <${argument}>`, withDefault(name, help));
  if (kind !== 'repeated') return option;
  if (name === 'rule') return option.argParser(addRule);
  return option.argParser((text: string, before: string | undefined) =>
    before === undefined ? text : `${before} ${text}`,
  );
}

/** Puts each rule on its own line. An empty rule is usually an unset shell variable, and would get lost among the others. */
function addRule(text: string, before: string | undefined): string {
  if (text.trim() === '') throw new InvalidArgumentError('expected a rule such as "rows:*,evict=lfu"');
  return before === undefined ? text : `${before}\n${text}`;
}

function withDefault(name: SettingName, help: string): string {
  const value = FLAG_DEFAULTS[name];
  return value === undefined || help.includes('(default') ? help : `${help} (default: ${value})`;
}

/** Commander stores each option under its flag name in camelCase. */
function flagsFrom(options: Readonly<Record<string, unknown>>): Map<SettingName, string> {
  const flags = new Map<SettingName, string>();
  for (const name of SETTING_NAMES) {
    const value = options[new Option(`--${flagOf(name)}`).attributeName()];
    if (value !== undefined) flags.set(name, String(value));
  }
  return flags;
}
