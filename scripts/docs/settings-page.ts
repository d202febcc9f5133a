/** `docs/reference/settings.md`, made from the schema of a node's settings and the table of the cluster's. */
import { z } from 'zod';

import {
  CLUSTER_SETTING_NAMES,
  CLUSTER_SETTINGS,
  environmentVariableOf,
  flagOf,
  loadSettings,
  nodeSettingsSchema,
  SETTING_NAMES,
  SETTINGS,
  describeSettings,
  type SettingName,
} from '../../src/settings/index.js';
import { table } from './table.js';

const HEAD = `# Settings

This page is made from the settings' schema by \`npm run docs\`.

## Settings of a node

They hold for one node, which reads them when it starts. So restart the node to change one. If a setting is given in several
places, the first of these counts: the flag, the environment, the file, an earlier flag (stored in the data directory), the default.
Relative paths in flags are stored as absolute paths. Relative paths in the file are relative to the file's directory.

\`\`\`yaml
# quorate.yaml, in the folder where the node is started, or given with --config FILE or QUORATE_CONFIG
grpc: 10.0.0.1:7600
insecure: true          # others reach that address, and everybody may connect (security.md)
raft:
  tickMs: 100ms
memory:
  max: 2gb
\`\`\`

Times are whole milliseconds, or have a unit: \`300ms\`, \`5s\`, \`5m\`, \`2h\`, \`30d\`. Sizes are whole bytes, or have a unit: \`64MiB\`,
\`512mb\`, \`2gb\` (powers of 1024). An unknown name is an error, which suggests the nearest known name. An unknown environment
variable that begins with \`QUORATE_\` is an error only if it is nearly one of the names below. Others are only logged, because
orchestrators set some by themselves.

\`\`\`
quorate config check --config quorate.yaml    # shows all mistakes (exit code 2), or the settings that a node would run with
quorate server --print-config                 # the same with flags; each value says where it came from; --json
\`\`\`
`;

const CLUSTER_HEAD = `## Settings of the cluster

They hold for all nodes, and change at run time: \`quorate config set NAME VALUE\`. Each node uses the new value as soon as it hears
of it. \`quorate config reset NAME\` restores the default. There are no flags or environment variables for them.
`;

interface Node {
  readonly type?: string;
  readonly properties?: Readonly<Record<string, Node>>;
  readonly minimum?: number;
  readonly maximum?: number;
  readonly enum?: readonly string[];
  readonly maxItems?: number;
}

/** Of settings that a schema can't tell the range of: they are read by code. */
const RANGE_IN_WORDS: Partial<Record<SettingName, string>> = {
  resp: '1 to 16 listeners',
  'memory.max': '`auto`, 0, or from 1 MiB',
  weight: '0.01 to 100',
  label: 'up to 8',
};
const UNIT: Readonly<Record<string, string>> = {
  MS: 'ms',
  BYTES: 'bytes',
  SIZE: 'bytes',
  RATIO: 'ratio',
  TICKS: 'ticks',
  COUNT: 'count',
};

export function settingsPage(): string {
  const schema = z.toJSONSchema(nodeSettingsSchema, { io: 'output', unrepresentable: 'any' }) as Node;
  const loaded = loadSettings({ flags: new Map(), environment: {}, file: null, stored: null });
  if (!loaded.ok) throw new Error(loaded.problems.join('\n'));
  const rows = describeSettings(loaded.loaded).map(({ name, value }) => [
    `\`${name}\``,
    SETTINGS[name].help.replace(/ \(default: .*\)$/, ''),
    `\`--${flagOf(name)}\` \`${environmentVariableOf(name)}\``,
    UNIT[SETTINGS[name].argument] ?? '',
    defaultText(name, value),
    RANGE_IN_WORDS[name] ?? rangeOf(name, schema),
  ]);
  const cluster = CLUSTER_SETTING_NAMES.map((name) => {
    const { help, fallback, accepts } = CLUSTER_SETTINGS[name];
    return [`\`${name}\``, help, name === 'replicas' ? 'as at `init`' : `\`${fallback}\``, accepts];
  });
  if (rows.length !== SETTING_NAMES.length) throw new Error('a setting is missing');
  return [
    HEAD,
    table(['name', 'what for', 'flag, environment', 'unit', 'default', 'range'], rows),
    CLUSTER_HEAD,
    table(['name', 'what for', 'default', 'accepts'], cluster),
  ].join('\n');
}

function defaultText(name: SettingName, value: unknown): string {
  const told = /\(default: (.*)\)$/.exec(SETTINGS[name].help)?.[1];
  if (told !== undefined) return told;
  if (typeof value === 'number' && UNIT[SETTINGS[name].argument] === 'bytes') return sizeText(value);
  return value === '' || (Array.isArray(value) && value.length === 0) ? 'none' : `\`${String(value)}\``;
}

function rangeOf(name: SettingName, schema: Node): string {
  let node: Node = schema;
  for (const part of name.split('.')) node = node.properties?.[part] ?? {};
  const { type, minimum, maximum, enum: words, maxItems } = node;
  if (type === 'boolean') return '`true`, `false`';
  if (words !== undefined) return words.map((word) => `\`${word}\``).join(', ');
  if (maxItems !== undefined) return `up to ${maxItems}`;
  if (minimum === undefined) return '';
  const text = UNIT[SETTINGS[name].argument] === 'bytes' ? sizeText : String;
  return maximum === undefined || maximum === Number.MAX_SAFE_INTEGER
    ? `from ${text(minimum)}`
    : `${text(minimum)} to ${text(maximum)}`;
}

/** In the largest unit that divides it. */
function sizeText(bytes: number): string {
  const units = ['', ' KiB', ' MiB', ' GiB'];
  let power = 0;
  while (power < units.length - 1 && bytes > 0 && bytes % 1024 ** (power + 1) === 0) power++;
  return `${bytes / 1024 ** power}${units[power]}`;
}
