/**
 * Reads the settings of an in-process node. They come only from the application. Environment variables and quorate.yaml
 * are ignored, because they may be meant for another node. Unlike a server's flags, these settings aren't stored in the
 * data directory.
 */
import { QuorateError } from '../../foundation/base/index.js';
import {
  flattenSettings,
  loadSettings,
  tlsOfListener,
  tlsOfResp,
  type LoadedSettings,
  type NodeSettings,
  type RespRouting,
} from '../../foundation/settings/index.js';
import { advertisedAddress } from '../../cluster/membership/index.js';
import type { NodeUrls, Settings } from './options.js';

/** Later layers override earlier ones. Throws INVALID_ARGUMENT with a list of all problems. */
export function readNodeSettings(...layers: readonly Settings[]): LoadedSettings {
  const flat: Record<string, unknown> = {};
  for (const layer of layers) {
    const { known, unknown } = flatten(layer);
    for (const [name, value] of known) flat[name] = value;
    for (const name of unknown) flat[name] = true; // so the loader rejects it and suggests a name
  }
  const file = { name: 'settings', text: JSON.stringify(flat) };
  const read = loadSettings({ flags: new Map(), environment: {}, file, stored: null });
  if (!read.ok)
    throw new QuorateError('INVALID_ARGUMENT', read.problems.join('\n'), { argument: 'settings' });
  const { grpc, peer, resp, http, processes } = read.loaded.settings;
  if (processes !== 1)
    throw invalidOption('settings', 'processes applies only to `quorate server`, so omit it');
  if ([grpc, peer, http, ...resp.map(({ address }) => address)].some((address) => address.endsWith(':0'))) {
    throw invalidOption('settings', 'an address has port 0; to use free ports, omit the addresses');
  }
  return read.loaded;
}

/** The dotted names of the settings that have a value. */
export function namesGiven(settings: Settings): ReadonlySet<string> {
  return new Set(flatten(settings).known.keys());
}

/** Settings that are undefined are dropped. */
function flatten(settings: Settings): ReturnType<typeof flattenSettings> {
  return flattenSettings(JSON.parse(JSON.stringify(settings)));
}

export function invalidOption(argument: string, problem: string): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', `${argument}: ${problem}`, { argument });
}

/** Throws INVALID_ARGUMENT if there is an option that isn't in `names`. */
export function checkOptionNames(options: unknown, names: readonly string[]): void {
  if (typeof options !== 'object' || options === null) throw invalidOption('options', 'expected an object');
  const unknown = Object.keys(options).find((name) => !names.includes(name));
  if (unknown === undefined) return;
  const message = `unknown option ${unknown}: expected ${names.join(', ')}; node settings go in "settings"`;
  throw new QuorateError('INVALID_ARGUMENT', message, { argument: unknown });
}

/** With a `password`, the URLs for Redis clients and the SDK log in as the user `default`. */
export function urlsOf(settings: NodeSettings, password?: string): NodeUrls {
  const login = password === undefined ? '' : `default:${password}@`;
  const reach = (address: string): string => advertisedAddress(address, settings.advertiseHost);
  const urlOf = (routing: RespRouting): string => {
    const resp = settings.resp.find((listener) => listener.routing === routing);
    if (resp === undefined) return '';
    return `${tlsOfResp(settings, resp) ? 'rediss' : 'redis'}://${login}${resp.advertise || reach(resp.address)}`;
  };
  return {
    endpoint: reach(settings.grpc),
    url: `${tlsOfListener(settings, 'grpc') ? 'quorates' : 'quorate'}://${login}${reach(settings.grpc)}`,
    redisUrl: urlOf('forward'),
    redisClusterUrl: urlOf('moved'),
    sentinelUrl: urlOf('sentinel'),
    httpUrl: `${tlsOfListener(settings, 'http') ? 'https' : 'http'}://${reach(settings.http)}`,
  };
}
