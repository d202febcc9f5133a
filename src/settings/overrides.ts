/**
 * The node settings that a cluster setting of the same name overrides at run time
 * (docs/decisions/0155-settings-at-run-time.md). None of them affects how a log entry is applied.
 */
import { SETTINGS, type SettingName } from './names.js';
import type { NodeSettings } from './schema.js';
import { describeByteSize, describeDurationMs } from './units.js';
import { parseSettingText, settingOf } from './values.js';

/** The value of a cluster setting with which each node uses its own. */
export const NODE = 'node';

const KIB = 1024;
const MIB = 1024 * KIB;
const GIB = 1024 * MIB;

/**
 * The accepted range of each override, or null for a boolean. Some are narrower than the schema's, because a mistake
 * reaches every node at once. At the minimums, any key can still be named, and backups and the CLI still work.
 */
export const OVERRIDE_RANGES = {
  'limits.valueBytesMax': [KIB, 64 * MIB],
  'limits.commandBytesMax': [MIB, 64 * MIB],
  'limits.connectionsMax': [1, 10_000_000],
  'limits.outputBytesMax': [16 * MIB, 64 * GIB],
  'limits.outputSoftBytesMax': [KIB, 64 * GIB],
  'limits.inflightBytesMax': [MIB, GIB],
  'limits.requestTimeoutMs': [100, 600_000],
  'limits.grpcConnectionsMax': [16, 10_000_000],
  'limits.grpcStreamsMax': [16, 65_536],
  // The SDK sends messages of up to 16 MiB, and one that is too large ends the stream that all its calls share.
  'limits.grpcMessageBytesMax': [16 * MIB, GIB],
  'raft.diskStallMs': [1000, 600_000],
  'disk.reserveRatio': [0, 0.5],
  'disk.reserveBytes': [0, 1024 * GIB],
  'log.checkpointBytes': [4 * KIB, 1024 * GIB],
  'log.checkpointEntries': [16, 1_000_000_000],
  'log.checkpointIntervalMs': [0, 30 * 86_400_000],
  'log.bytesMax': [64 * KIB, 1024 * GIB],
  'snapshot.bytesPerSecondMax': [64 * KIB, 64 * GIB],
  // Without a feed, even connected watchers and subscribers would miss every change.
  'feed.bytesMax': [64 * KIB, GIB],
  'feed.eventsMax': [1024, 16_777_216],
  'shutdown.timeoutMs': [0, 3_600_000],
  'shutdown.waitForQuorum': null,
  'tracing.sampleRatio': [0, 1],
  'tracing.requestsPerSecondMax': [1, 10_000],
} as const satisfies Partial<Record<SettingName, readonly [number, number] | null>>;

export type OverrideName = keyof typeof OVERRIDE_RANGES;
const OVERRIDE_NAMES = Object.keys(OVERRIDE_RANGES) as OverrideName[];

export function isOverrideName(name: string): name is OverrideName {
  return Object.hasOwn(OVERRIDE_RANGES, name);
}

const NOTES: Partial<Record<OverrideName, string>> = {
  'limits.inflightBytesMax': "; a node's memory.max may allow less",
  'feed.bytesMax': "; a node's memory.max may allow less",
  'raft.diskStallMs':
    "; it can only raise a node's own value, because a low value on all nodes could leave no leader to undo it",
  'shutdown.timeoutMs':
    "; it can only lower a node's own value, which determines when the node's supervisor or service manager kills it",
};

/** In each pair, the first limit could never be reached if it were above the second. */
const ORDERED: readonly (readonly [OverrideName, OverrideName])[] = [
  ['limits.valueBytesMax', 'limits.commandBytesMax'],
  ['limits.valueBytesMax', 'limits.grpcMessageBytesMax'],
  ['limits.outputSoftBytesMax', 'limits.outputBytesMax'],
];

type Stored = readonly { readonly name: string; readonly value: string }[];

/** Returns null for `node`, and for anything else that isn't an accepted value. */
function parse(name: OverrideName, text: string): number | boolean | null {
  const parsed = parseSettingText(name, text);
  if (!parsed.ok) return null;
  const range = OVERRIDE_RANGES[name];
  if (range === null) return parsed.value === true;
  const value = Number(parsed.value);
  return value >= range[0] && value <= range[1] ? value : null;
}

function rowOf(name: OverrideName) {
  const { argument, help } = SETTINGS[name];
  const show = (value: number): string => {
    if (argument === 'BYTES') return describeByteSize(value);
    return argument === 'MS' && value > 0 ? describeDurationMs(value) : String(value);
  };
  const values = OVERRIDE_RANGES[name]?.map(show).join(' to ') ?? 'true, false';
  return {
    help: help + (NOTES[name] ?? ''),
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

function overrideIn(stored: Stored, name: OverrideName): number | boolean | null {
  return parse(name, stored.find((setting) => setting.name === name)?.value ?? NODE);
}

/** Two settings can be overridden in only one direction. NOTES has the reasons. */
function isIgnored(own: NodeSettings, name: OverrideName, value: number | boolean): boolean {
  if (name === 'shutdown.timeoutMs') return Number(value) > own.shutdown.timeoutMs;
  return name === 'raft.diskStallMs' && Number(value) < own.raft.diskStallMs;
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
    const value = overrideIn(stored, name);
    values[field] = value === null || isIgnored(own, name, value) ? settingOf(own, name) : value;
  }
}

/** Returns why a node with the settings `own` would ignore this change or have contradictory limits, or else null. */
export function overrideConflict(
  own: NodeSettings,
  stored: Stored,
  name: OverrideName,
  value: string,
): string | null {
  const parsed = parse(name, value);
  if (parsed !== null && isIgnored(own, name, parsed)) {
    const ownValue = `${Number(settingOf(own, name))} ms`;
    return `the override of ${name} would have no effect${NOTES[name] ?? ''}. Change each node's own setting (now ${ownValue}) and restart it`;
  }
  const changed = [{ name, value }, ...stored];
  const bytesOf = (limit: OverrideName): number =>
    Number(overrideIn(changed, limit) ?? settingOf(own, limit));
  const show = (limit: OverrideName): string => `${limit} (${describeByteSize(bytesOf(limit))})`;
  for (const pair of ORDERED) {
    // A return to the nodes' own values is never rejected.
    if (!pair.includes(name) || pair.every((limit) => overrideIn(changed, limit) === null)) continue;
    const [low, high] = pair;
    if (bytesOf(low) > bytesOf(high))
      return `${show(low)} can't exceed ${show(high)}; ${name === low ? `raise ${high}` : `lower ${low}`} first`;
  }
  return null;
}
