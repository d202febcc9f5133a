/**
 * The node settings that a cluster setting of the same name overrides at run time
 * (docs/design/cluster.md#settings). None of them affects how a log entry is applied.
 */
import { SETTINGS, type SettingName } from './names.js';
import type { NodeSettings } from './schema.js';
import { describeByteSize, describeDurationMs } from '../base/units/index.js';
import { parseSettingText, settingOf } from './values.js';

/** The value of a cluster setting with which each node uses its own. */
export const NODE = 'node';

const KIB = 1024;
const MIB = 1024 * KIB;
const GIB = 1024 * MIB;

/**
 * The accepted range of each override. Some are narrower than the schema's, because a mistake reaches every node at
 * once. At the minimums, any key can still be named, and backups and the CLI still work.
 */
export const OVERRIDE_RANGES = {
  'limits.valueBytesMax': [KIB, 64 * MIB],
  'limits.connectionsMax': [1, 10_000_000],
  'limits.outputBytesMax': [16 * MIB, 64 * GIB],
  'limits.requestTimeoutMs': [100, 600_000],
  'disk.reserveRatio': [0, 0.5],
  'disk.reserveBytes': [0, 1024 * GIB],
  'log.bytesMax': [64 * KIB, 1024 * GIB],
  'tracing.sampleRatio': [0, 1],
} as const satisfies Partial<Record<SettingName, readonly [number, number]>>;

export type OverrideName = keyof typeof OVERRIDE_RANGES;
const OVERRIDE_NAMES = Object.keys(OVERRIDE_RANGES) as OverrideName[];

export function isOverrideName(name: string): name is OverrideName {
  return Object.hasOwn(OVERRIDE_RANGES, name);
}

/** In each pair, the first limit could never be reached if it were above the second. */
const ORDERED: readonly (readonly [SettingName, SettingName])[] = [
  ['limits.valueBytesMax', 'limits.commandBytesMax'],
  ['limits.valueBytesMax', 'limits.grpcMessageBytesMax'],
  ['limits.outputSoftBytesMax', 'limits.outputBytesMax'],
];

type Stored = readonly { readonly name: string; readonly value: string }[];

/** Returns null for `node`, and for anything else that isn't an accepted value. */
function parse(name: OverrideName, text: string): number | null {
  const parsed = parseSettingText(name, text);
  if (!parsed.ok) return null;
  const range = OVERRIDE_RANGES[name];
  const value = Number(parsed.value);
  return value >= range[0] && value <= range[1] ? value : null;
}

function rowOf(name: OverrideName) {
  const { argument, help } = SETTINGS[name];
  const show = (value: number): string => {
    if (argument === 'BYTES') return describeByteSize(value);
    return argument === 'MS' ? describeDurationMs(value) : String(value);
  };
  const values = OVERRIDE_RANGES[name].map(show).join(' to ');
  return {
    help,
    fallback: NODE,
    accepts: `${values}, or ${NODE} (use each node's own setting)`,
    read: (text: string): string | null => {
      if (text.toLowerCase() === NODE) return NODE;
      const value = parse(name, text);
      const stored = argument === 'BYTES' ? show(Number(value)) : String(value);
      // A tiny ratio would be stored with an exponent, which can't be read back.
      return value !== null && parse(name, stored) === value ? stored : null;
    },
  };
}

/** The overrides' rows in the table of cluster settings. */
export const OVERRIDE_ROWS = Object.fromEntries(OVERRIDE_NAMES.map((name) => [name, rowOf(name)])) as Record<
  OverrideName,
  ReturnType<typeof rowOf>
>;

function overrideIn(stored: Stored, name: SettingName): number | null {
  if (!isOverrideName(name)) return null;
  return parse(name, stored.find((setting) => setting.name === name)?.value ?? NODE);
}

type Sections = Record<string, Record<string, unknown>>;

/** Returns a copy that `applyOverrides` can change without affecting the original. */
export function copySettings(settings: NodeSettings): NodeSettings {
  const copy = { ...settings };
  const sections = copy as unknown as Sections;
  for (const name of OVERRIDE_NAMES) {
    const [section = ''] = name.split('.');
    sections[section] = { ...sections[section] };
  }
  return copy;
}

/**
 * Updates a running node's settings in place, so that a component that holds a section, such as `limits`, sees the
 * change. `own` has the values that the node was started with.
 */
export function applyOverrides(settings: NodeSettings, own: NodeSettings, stored: Stored): void {
  // Recovery mode must let an administrator undo a limit that has locked everyone out.
  if (own.auth.recovery) return;
  for (const name of OVERRIDE_NAMES) {
    const [section = '', field = ''] = name.split('.');
    const values = (settings as unknown as Sections)[section] as Sections[string];
    values[field] = overrideIn(stored, name) ?? settingOf(own, name);
  }
}

/** Returns why a node with the settings `own` would have contradictory limits after this change, or else null. */
export function overrideConflict(
  own: NodeSettings,
  stored: Stored,
  name: OverrideName,
  value: string,
): string | null {
  const changed = [{ name, value }, ...stored];
  const bytesOf = (limit: SettingName): number => Number(overrideIn(changed, limit) ?? settingOf(own, limit));
  const show = (limit: SettingName): string => `${limit} (${describeByteSize(bytesOf(limit))})`;
  for (const pair of ORDERED) {
    // A return to the nodes' own values is never rejected.
    if (!pair.includes(name) || pair.every((limit) => overrideIn(changed, limit) === null)) continue;
    const [low, high] = pair;
    if (bytesOf(low) > bytesOf(high))
      return `${show(low)} can't exceed ${show(high)}; ${name === low ? `raise ${high}` : `lower ${low}`} first, which needs a restart`;
  }
  return null;
}
