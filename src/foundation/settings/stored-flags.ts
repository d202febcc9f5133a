/**
 * What becomes of a flag that the last start had and this one doesn't (docs/design/cluster.md#settings).
 * A setting that isn't listed here returns to its default, so a new setting can't stay in effect by accident.
 */
import { isLoopback, splitAddress } from './addresses.js';
import { describeRespListener, readRespListeners } from './listeners.js';
import { flagOf, type SettingName } from './names.js';
import { nodeSettingsSchema } from './schema.js';
import { settingOf } from './values.js';

/** These identify, size or protect a node. No value of theirs is less safe than the default, except as checked below. */
export const REMEMBERED: readonly SettingName[] = [
  'grpc',
  'peer',
  'resp',
  'http',
  'advertiseHost',
  'join',
  'joinTokenFile',
  'single',
  'shards',
  'label',
  'weight',
  'processes',
  'processPorts',
  'memory.max',
  'memory.maxItems',
  'encryption.keyFile',
  'tls.cert',
  'tls.key',
  'tls.ca',
  'tls.clientAuth',
  'auth.adminPasswordFile',
  'audit.directory',
  // With the default timing, a distant or slow node would keep starting elections.
  'raft.tickMs',
  'raft.electionTicks',
];

/** These protect a node with a value that is stricter than the default (`off`, or a higher number), and weaken it otherwise. */
export const REMEMBERED_IF_STRICTER: readonly SettingName[] = [
  'httpApi',
  'audit.filesKept',
  'disk.reserveRatio',
  'disk.reserveBytes',
];

export function isRemembered(name: SettingName, value: unknown): boolean {
  if (!REMEMBERED_IF_STRICTER.includes(name)) return REMEMBERED.includes(name);
  return value === 'off' || Number(value) > Number(settingOf(nodeSettingsSchema.parse({}), name));
}

/** What is kept of a remembered flag, and the option that is dropped from it, if any. */
export function rememberedPart(name: SettingName, value: unknown): { value: unknown; dropped: string } {
  const read = name === 'resp' ? readRespListeners(value) : null;
  if (!read?.ok || read.listeners.every(({ auth }) => auth === undefined)) return { value, dropped: '' };
  return { value: read.listeners.map(({ auth: _, ...listener }) => listener), dropped: 'auth=off' };
}

/**
 * Returns a problem if the node can neither keep a missing flag nor drop it safely, or else null. Keeping an outside
 * address leaves the node exposed, and dropping it cuts the node off. A listener's own TLS options can be weaker or
 * stricter than the node's.
 */
export function missingFlagProblem(name: SettingName, value: unknown): string | null {
  const ask = (text: string, effect: string, example: string): string =>
    `${name}: an earlier start had --${flagOf(name)} ${text}, which ${effect}; ` +
    `pass it again, or choose another value, such as --${flagOf(name)} ${example}`;
  const ownTls = 'gives a listener its own TLS options';
  const check = (address: string, text = address, hasOwnTls = false): string | null => {
    const { host, port } = splitAddress(address);
    if (hasOwnTls) return ask(text, ownTls, address);
    return isLoopback(host) ? null : ask(text, 'other machines can reach', `127.0.0.1:${port}`);
  };
  if (name === 'tls.grpc' || name === 'tls.peer' || name === 'tls.http')
    return value === '' ? null : ask(String(value), ownTls, '""');
  if (name === 'grpc' || name === 'peer' || name === 'http') return check(String(value));
  if (name !== 'resp') return null;
  const read = readRespListeners(value);
  // Validation reports a value that can't be read.
  if (!read.ok) return null;
  const text = read.listeners.map(describeRespListener).join(' --resp ');
  const problems = read.listeners.map(({ address, tls }) => check(address, text, tls !== undefined));
  return problems.find((problem) => problem !== null) ?? null;
}
