/**
 * The settings of a node inside an application. They come from the application alone: the environment and quorate.yaml may be
 * meant for another node, and nothing is stored in the data directory.
 */
import { QuorateError } from '../../base/index.js';
import { flattenSettings, loadSettings, tlsOfListener, tlsOfResp } from '../../settings/index.js';
import type { LoadedSettings, NodeSettings } from '../../settings/index.js';
import { advertisedAddress } from '../../node/index.js';
import type { NodeUrls, Settings } from './options.js';

/** A setting of a later layer replaces that of an earlier one. Throws INVALID_ARGUMENT with all problems. */
export function readNodeSettings(...layers: readonly Settings[]): LoadedSettings {
  const flat: Record<string, unknown> = {};
  for (const layer of layers) {
    const { known, unknown } = flattenSettings(JSON.parse(JSON.stringify(layer)));
    for (const [name, value] of known) flat[name] = value;
    for (const name of unknown) flat[name] = null; // the loader suggests a name
  }
  const file = { name: 'settings', text: JSON.stringify(flat) };
  const read = loadSettings({ flags: new Map(), environment: {}, file, stored: null });
  if (read.ok) return read.loaded;
  throw new QuorateError('INVALID_ARGUMENT', read.problems.join('\n'), { argument: 'settings' });
}

/** Throws INVALID_ARGUMENT if there is an option that is not among `names`. */
export function checkOptionNames(options: object, names: readonly string[]): void {
  const unknown = Object.keys(options).find((name) => !names.includes(name));
  if (unknown === undefined) return;
  const message = `${unknown} is no option: expected ${names.join(', ')}; settings of a node go into "settings"`;
  throw new QuorateError('INVALID_ARGUMENT', message, { argument: unknown });
}

export function urlsOf(settings: NodeSettings): NodeUrls {
  const reach = (address: string): string => advertisedAddress(address, settings.advertiseHost);
  const [resp] = settings.resp;
  return {
    endpoint: reach(settings.grpc),
    redisUrl: resp
      ? `${tlsOfResp(settings, resp) ? 'rediss' : 'redis'}://${resp.advertise || reach(resp.address)}`
      : '',
    httpUrl: `${tlsOfListener(settings, 'http') ? 'https' : 'http'}://${reach(settings.http)}`,
  };
}
