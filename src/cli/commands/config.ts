/** `quorate config`: reads and changes cluster-wide settings at runtime, and validates a node's local settings. */
import type { Command } from 'commander';

import { parseByteSize } from '../../foundation/base/units/index.js';
import { count } from '../../operations/text.js';
import type { ConfigRequest, ConfigResponse } from '../../foundation/ports/index.js';
import type { CommandRun } from '../runtime/command-run.js';
import { withExamples, type CommandSetup } from '../runtime/command-setup.js';
import { EXIT_HELP } from '../runtime/exit-codes.js';

type Setting = ConfigResponse['settings'][number];

export function define(config: Command, { cluster, deps }: CommandSetup): void {
  cluster.define(
    config.command('list').description('show all settings with their current and accepted values'),
    showAll,
    { examples: ['quorate config list'] },
  );
  cluster
    .define(
      config.command('get').description('show one setting, or all of them'),
      (run, name: string | undefined) =>
        name === undefined ? showAll(run) : showOne(run, { action: 'get', name, value: '' }),
      { examples: ['quorate config get replicas'] },
    )
    .argument('[NAME]');
  cluster
    .define(
      config.command('set').description('change a setting on every node'),
      (run, name: string, value: string) => changeOne(run, { action: 'set', name, value }),
      {
        examples: [
          'quorate config set repair.afterMs 10m',
          'quorate config set moves.bytesPerSecondMax 16MiB',
        ],
        asks: true,
      },
    )
    .argument('<NAME>')
    .argument('<VALUE>');
  cluster
    .define(
      config.command('reset').description('reset a setting to its default'),
      (run, name: string) => changeOne(run, { action: 'reset', name, value: '' }),
      { examples: ['quorate config reset repair.afterMs'], asks: true },
    )
    .argument('<NAME>');
  withExamples(config.command('check'), 'quorate config check --config /etc/quorate.yaml')
    .description("validate a node's local settings: quorate.yaml, the environment and the data directory")
    .option('--config <FILE>', 'settings file (default: ./quorate.yaml, if it exists)')
    .option('--json', 'print as JSON')
    .addHelpText('after', `\n${EXIT_HELP}`)
    .action(async ({ config: file, json }: { config?: string; json?: boolean }) => {
      // Loaded lazily, because loading the settings schema takes longer than running most commands.
      const { printSettings } = await import('../runtime/print-settings.js');
      await printSettings(deps, { flags: new Map(), configPath: file ?? null }, json);
    });
}

async function showAll(run: CommandRun): Promise<void> {
  const { settings } = await run.call('config', { action: 'list', name: '', value: '' });
  const lines = settings.flatMap((setting) => [
    ...describe(setting),
    `    ${setting.help}; accepts ${setting.accepts}`,
  ]);
  run.print({ settings }, lines);
}

/**
 * Settings that can delete data when they change. Each function describes what would be lost, or returns null if
 * nothing is lost or the cluster will reject the change.
 */
const LOSSES: ReadonlyMap<string, (now: Setting, request: ConfigRequest) => Promise<string | null>> = new Map(
  [
    ['replicas', lossOfReplicas],
    ['memory.max', lossOfItems],
    ['memory.maxItems', lossOfItems],
  ],
);

/** Changes one setting. Asks for confirmation if the change may lose data. */
async function changeOne(run: CommandRun, request: ConfigRequest): Promise<void> {
  const { name } = request;
  const loss = LOSSES.get(name);
  if (loss !== undefined) {
    const { settings } = await run.call('config', { action: 'get', name, value: '' });
    const danger = settings[0] === undefined ? null : await loss(settings[0], request);
    if (danger !== null) await run.confirm(danger);
  }
  await showOne(run, request);
}

async function lossOfReplicas(
  { value: now, isDefault }: Setting,
  { action, name, value }: ConfigRequest,
): Promise<string | null> {
  // A reset returns to the replica count that was passed to `init`. The CLI doesn't know that count, so it assumes that
  // replicas may be lost.
  if (action === 'reset')
    return isDefault
      ? null
      : `each shard goes from ${count(Number(now), 'replica')} back to the number set by \`init\``;
  const { readClusterSetting } = await import('../../foundation/settings/index.js');
  const wanted = readClusterSetting(name, value);
  if (!wanted.ok || Number(wanted.value) >= Number(now)) return null;
  return `each shard keeps ${wanted.value} of its ${now} replicas, and the rest are deleted`;
}

/**
 * Returns a warning whenever a limit is lowered, because the CLI doesn't know whether the nodes' data would still fit.
 */
async function lossOfItems(
  { value: now }: Setting,
  { action, name, value }: ConfigRequest,
): Promise<string | null> {
  if (action === 'reset') return null;
  const { readClusterSetting } = await import('../../foundation/settings/index.js');
  const wanted = readClusterSetting(name, value);
  // An item count can be parsed like a byte count.
  const limit = wanted.ok ? parseByteSize(wanted.value) : null;
  if (limit === null || limit >= (parseByteSize(now) ?? Infinity)) return null;
  return `${name} goes from ${now} to ${value}, and data over the new limit is evicted`;
}

async function showOne(run: CommandRun, request: ConfigRequest): Promise<void> {
  const { settings } = await run.call('config', request);
  run.print(settings[0], settings.flatMap(describe));
}

function describe({ name, value, isDefault, warning }: Setting): string[] {
  return [`${name} = ${value}${isDefault ? ' (default)' : ''}`, ...(warning ? [`! ${warning}`] : [])];
}
