/**
 * Cluster settings, and each shard's share of the nodes' memory. Changing either increases the shard map's version,
 * so the new cluster state is sent to every node.
 *
 *   settings: u32 count | (name | value)…, names ascending
 *   shares:   u32 count | (u32 group | u64 version | u64 bytesMax | u64 itemsMax)…, groups ascending
 *
 * Values are strings. They are validated before a change is proposed (foundation/settings/cluster-settings.ts), and not
 * here, so that an older build can store values that only a newer build understands.
 */
import type { ByteReader, ByteWriter, GroupId, MapVersion } from '../../foundation/base/index.js';

export interface ClusterSetting {
  readonly name: string;
  readonly value: string;
}

export interface MemoryShare {
  readonly group: GroupId;
  /** The map version at which the share last changed. */
  readonly version: MapVersion;
  /** 0 means no limit. */
  readonly bytesMax: number;
  /** 0 means no limit. */
  readonly itemsMax: number;
}

export type NewShare = Omit<MemoryShare, 'version'>;

/**
 * An internal entry among the settings. While it is set, preferred leaders are chosen to balance the nodes' load rather
 * than the number of shards that each node leads.
 */
export const LEADERS_BY_LOAD_ENTRY = 'balance:leaders';

/** These limits keep commands from growing the state without bound. */
export const SETTINGS_MAX = 256;
export const SETTING_NAME_MAX = 64;
export const SETTING_VALUE_MAX = 1024;
const SHARES_MAX = 65_536;

export interface MemoryState {
  readonly settings: readonly ClusterSetting[];
  readonly shares: readonly MemoryShare[];
}

export function encodeMemory(w: ByteWriter, { settings, shares }: MemoryState): void {
  w.u32(settings.length);
  for (const { name, value } of settings) {
    w.string16(name);
    w.string16(value);
  }
  w.u32(shares.length);
  for (const share of shares) {
    w.u32(share.group);
    w.u64(share.version);
    w.u64(share.bytesMax);
    w.u64(share.itemsMax);
  }
}

export function decodeMemory(r: ByteReader): MemoryState {
  const settings: ClusterSetting[] = [];
  // Allow one extra setting, because recovering the meta group adds `RECOVERY_HOLD` (holds.ts) even to a full list.
  for (let left = countOf(r, SETTINGS_MAX + 1); left > 0; left--) {
    settings.push({ name: r.string16(), value: r.string16() });
  }
  const shares: MemoryShare[] = [];
  for (let left = countOf(r, SHARES_MAX); left > 0; left--) {
    shares.push({ group: r.u32(), version: r.u64(), bytesMax: r.u64(), itemsMax: r.u64() });
  }
  return { settings, shares };
}

/**
 * The operands of `set`. An empty value restores the default. With `expected`, nothing changes unless the setting
 * currently has that value. In this comparison, a setting that isn't set has the value `off`.
 */
export function encodeSettingOperands(w: ByteWriter, name: string, value: string, expected = ''): void {
  w.string16(name);
  w.string16(value);
  if (expected !== '') w.string16(expected);
}

/** Returns the settings after the command, or the same list if nothing changed. */
export function withSetting(settings: readonly ClusterSetting[], r: ByteReader): readonly ClusterSetting[] {
  const name = r.string16();
  const value = r.string16();
  const expected = r.remaining > 0 ? r.string16() : null;
  if (r.remaining > 0 || name === '' || name.length > SETTING_NAME_MAX || value.length > SETTING_VALUE_MAX)
    throw new RangeError('malformed setting');
  const known = settings.find((setting) => setting.name === name);
  if ((known?.value ?? '') === value) return settings;
  if (expected !== null && expected !== (known?.value ?? 'off')) return settings;
  const others = settings.filter((setting) => setting !== known);
  if (value === '') return others;
  if (others.length >= SETTINGS_MAX) throw new RangeError(`more than ${SETTINGS_MAX} settings`);
  return [...others, { name, value }].sort((a, b) => (a.name < b.name ? -1 : 1));
}

/** u64 map version that the shares were computed from | u32 count | (u32 group | u64 bytesMax | u64 itemsMax)… */
export function encodeSharesOperands(w: ByteWriter, seen: MapVersion, shares: readonly NewShare[]): void {
  w.u64(seen);
  w.u32(shares.length);
  for (const { group, bytesMax, itemsMax } of shares) {
    w.u32(group);
    w.u64(bytesMax);
    w.u64(itemsMax);
  }
}

/**
 * Returns the shares after the command. Changed shares get the next map version. Returns the same list if nothing
 * changed, or if the state has changed since the shares were computed.
 */
export function withShares(
  state: MemoryState & { readonly mapVersion: MapVersion },
  groups: ReadonlySet<GroupId>,
  r: ByteReader,
): readonly MemoryShare[] {
  const seen = r.u64();
  const named: NewShare[] = [];
  for (let left = countOf(r, SHARES_MAX); left > 0; left--) {
    named.push({ group: r.u32(), bytesMax: r.u64(), itemsMax: r.u64() });
  }
  if (r.remaining > 0) throw new RangeError('malformed shares');
  if (seen !== state.mapVersion) return state.shares;
  const shares = new Map(state.shares.map((share) => [share.group, share]));
  let changed = false;
  for (const share of named) {
    const known = shares.get(share.group);
    const isSame = known?.bytesMax === share.bytesMax && known.itemsMax === share.itemsMax;
    if (isSame || !groups.has(share.group)) continue;
    shares.set(share.group, { ...share, version: state.mapVersion + 1 });
    changed = true;
  }
  return changed ? [...shares.values()].sort((a, b) => a.group - b.group) : state.shares;
}

function countOf(r: ByteReader, max: number): number {
  const count = r.u32();
  if (count > max) throw new RangeError(`the meta state has a list with too many items: ${count}`);
  return count;
}
