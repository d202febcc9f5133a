/** `quorate server`: runs a node. There is one flag for each setting, made from the table of settings. */
import { Option, type Command } from 'commander';

import {
  FLAG_DEFAULTS,
  flagOf,
  SETTING_NAMES,
  SETTINGS,
  type SettingName,
} from '../../settings/flags/index.js';
import { withExamples, type CommandSetup } from '../runtime/command-setup.js';

const EXAMPLES = [
  'quorate server --data ./data --single',
  '    A cluster of one node that founds itself.',
  'quorate server --data ./data --single --processes auto',
  '    The same on all cores of this machine.',
  'quorate server --data ./n1 --grpc 127.0.0.1:7600',
  'quorate server --data ./n2 --grpc 127.0.0.1:7601 --join 127.0.0.1:7600',
  'quorate server --data ./n3 --grpc 127.0.0.1:7602 --join 127.0.0.1:7600',
  'quorate init --endpoint 127.0.0.1:7600',
  '    Three nodes, made one cluster.',
  'quorate server --data ./n1 --resp 127.0.0.1:7379 --resp 127.0.0.1:7479,routing=moved',
  '    Two RESP listeners: one for any client, one for clients of Redis Cluster.',
  'quorate server --storage memory --single',
  '    A throw-away cache: nothing is written to disk.',
  'quorate server --data ./n2',
  '    Starts a node again: identity and settings are in its data directory.',
];

const NOTES = `
Every setting can also be given in quorate.yaml (as raft: { tickMs: 50 }) or in the environment (as
QUORATE_RAFT_TICK_MS). Flags take precedence over the environment, then comes the file, then what the data
directory stores.
Exit codes: 2 usage, 69 port in use, 70 internal error, 74 disk, 78 refused directory or cluster.`;

export function define(server: Command, { deps, setExitCode }: CommandSetup): void {
  withExamples(server, ...EXAMPLES)
    .addHelpText('after', NOTES)
    .optionsGroup('Settings:');
  for (const name of SETTING_NAMES) if (SETTINGS[name].everyday) server.addOption(optionOf(name));
  server.option('--config <FILE>', 'settings file (default: ./quorate.yaml, if there is one)');
  server.option('--print-config', 'print the settings and where each comes from, and start nothing');
  server.option('--json', 'print them as JSON');
  server.addOption(new Option('--watch-parent').hideHelp());
  server.optionsGroup('Tuning:');
  for (const name of SETTING_NAMES) if (!SETTINGS[name].everyday) server.addOption(optionOf(name));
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

/** Values stay text: settings/ parses those of flags, environment and file by the same rules. */
function optionOf(name: SettingName): Option {
  const { kind, argument, help } = SETTINGS[name];
  if (kind === 'boolean') return new Option(`--${flagOf(name)} [${argument}]`, help).preset('true');
  const option = new Option(`--${flagOf(name)} <${argument}>`, withDefault(name, help));
  if (kind !== 'listeners') return option;
  return option.argParser((text: string, before: string | undefined) =>
    before === undefined ? text : `${before} ${text}`,
  );
}

function withDefault(name: SettingName, help: string): string {
  const value = FLAG_DEFAULTS[name];
  return value === undefined || help.includes('(default') ? help : `${help} (default: ${value})`;
}

/** Commander names options by their flags in camelCase. */
function flagsFrom(options: Readonly<Record<string, unknown>>): Map<SettingName, string> {
  const flags = new Map<SettingName, string>();
  for (const name of SETTING_NAMES) {
    const value = options[new Option(`--${flagOf(name)}`).attributeName()];
    if (value !== undefined) flags.set(name, String(value));
  }
  return flags;
}
