/** Parses connection URLs. A URL may contain a password, so no error message quotes any part of it. */
import { QuorateError } from '../foundation/base/index.js';
import { parseDuration } from './arguments.js';
import { isEndpoint, type ConnectOptions } from './client-options.js';

const PORT_DEFAULT = 7600;
const URL_PARTS = /^(quorates?):\/\/([^/?#]*)([^?#]*)(?:\?([^#]*))?(#.*)?$/is;
const PARAMETERS = ['name', 'zone', 'token', 'deadline', 'ca', 'cert', 'key'];
const ENCODING_ADVICE = 'percent-encode special characters in the user name, password and parameters';

/** Combines a URL with options, which take precedence. Throws INVALID_ARGUMENT. */
export function optionsOfUrl(url: string, options: Omit<ConnectOptions, 'endpoints'> = {}): ConnectOptions {
  const [, scheme, authority = '', path = '', query = '', fragment] = URL_PARTS.exec(url.trim()) ?? [];
  if (scheme === undefined) {
    const hint = /^rediss?:/i.test(url) ? '; the SDK connects to the gRPC port, not the Redis port' : '';
    throw invalidUrl(`must start with quorate:// or quorates://, as in quorate://127.0.0.1:7600${hint}`);
  }
  if ((path !== '' && path !== '/') || fragment !== undefined || query.includes('@'))
    throw invalidUrl(`can't have a path, a fragment, or an @ after the hosts; ${ENCODING_ADVICE}`);
  if (typeof options !== 'object' || options === null || 'endpoints' in options)
    throw invalidUrl('can only be combined with an options object that has no endpoints');

  const at = authority.lastIndexOf('@');
  const [user = '', ...passwordParts] = authority.slice(0, Math.max(0, at)).split(':').map(decode);
  const password = passwordParts.join(':');
  const { name, zone, token, deadline, ...files } = readParameters(query);
  const hasTls = scheme.toLowerCase() === 'quorates';
  if (!hasTls && Object.keys(files).length > 0) throw invalidUrl('ca, cert and key require quorates://');
  if (hasTls && options.tls === false) throw invalidUrl("quorates:// can't be combined with tls: false");
  // An undefined option, such as an unset environment variable, must not remove what the URL specifies.
  const defined = (object: object): object =>
    Object.fromEntries(Object.entries(object).filter(([, value]) => value !== undefined));
  return {
    endpoints: authority
      .slice(at + 1)
      .split(',')
      .map(readHost),
    ...(user !== '' && { user }),
    ...(password !== '' && { password }),
    ...(token !== undefined && { token }),
    ...(name !== undefined && { name }),
    ...(zone !== undefined && { zone }),
    ...(deadline !== undefined && { deadline: readDeadline(deadline) }),
    ...defined(options),
    ...(hasTls && { tls: { ...files, ...(typeof options.tls === 'object' && defined(options.tls ?? {})) } }),
  };
}

function readHost(host: string, index: number): string {
  const endpoint = /^(\[.*\]|[^:]*)$/.test(host) ? `${host}:${PORT_DEFAULT}` : host;
  if (isEndpoint(endpoint)) return endpoint;
  throw invalidUrl(`host ${index + 1} must be HOST or HOST:PORT, with a port from 1 to 65535`);
}

function readParameters(query: string): Partial<Record<string, string>> {
  const parameters: Record<string, string> = {};
  for (const pair of query.split('&').filter(Boolean)) {
    const [name = '', ...value] = pair.split('=').map(decode);
    if (!PARAMETERS.includes(name))
      throw invalidUrl(`has an unknown parameter; the parameters are ${PARAMETERS.join(', ')}`);
    if (name in parameters) throw invalidUrl(`has the parameter ${name} twice`);
    parameters[name] = value.join('=');
  }
  return parameters;
}

function readDeadline(text: string): number {
  try {
    return parseDuration('deadline', /^[0-9]+$/.test(text) ? Number(text) : text);
  } catch {
    throw invalidUrl('deadline must be a duration such as 500ms or 5s');
  }
}

function decode(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    throw invalidUrl(`has an invalid % escape; ${ENCODING_ADVICE}`);
  }
}

function invalidUrl(problem: string): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', `url: ${problem}`, { argument: 'url' });
}
