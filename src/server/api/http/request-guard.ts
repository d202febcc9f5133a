/**
 * Decides which requests may reach the API at all (docs/design/clients.md#http). The HTTP port is often exposed for
 * monitoring, and any web page can make a browser call it. Each function is pure, and returns why a request is
 * rejected, or '' if it is allowed.
 */
import type { Login } from '../../access/index.js';
import type { HttpRequest } from '../../../foundation/ports/index.js';
import { isLoopback, splitAddress } from '../../../foundation/settings/index.js';
import type { ApiExposure } from './deps.js';

const PROXY_HEADERS = ['forwarded', 'x-forwarded-for', 'x-forwarded-host', 'x-real-ip', 'via'];
/** Hosts that don't depend on DNS. */
const FIXED_HOST = /^(localhost|\d+\.\d+\.\d+\.\d+|\[[0-9a-f:.]+\])$/;

/** Enforces the `httpApi` setting. */
export function clientRejection(request: HttpRequest, { mode, lacksCertificates }: ApiExposure): string {
  if (mode === 'on') return '';
  if (mode === 'off') return 'the console and the HTTP API are disabled on this node (--http-api off)';
  const host = splitAddress(request.caller.address).host.replace(/^::ffff:/, '');
  if (!isLoopback(host) || PROXY_HEADERS.some((name) => request.header(name) !== ''))
    return 'this node serves the console and the HTTP API only to local clients; use an SSH tunnel, or start the node with --http-api on';
  return lacksCertificates
    ? "this node's gRPC port requires client certificates, but its HTTP port does not; to serve the console and the HTTP API anyway, start the node with --http-api on"
    : '';
}

/**
 * Protects against cross-site request forgery. Browsers report which page made a request in the `Sec-Fetch-Site` and
 * `Origin` headers, and other clients send neither. Over plain HTTP, a browser sends only `Origin`. That header must
 * then match `Host`, or be listed in `httpHosts` if a reverse proxy rewrites `Host`.
 */
export function originRejection(request: HttpRequest, { origins }: ApiExposure): string {
  const rejection = 'cross-origin requests to this API are not allowed';
  const site = request.header('sec-fetch-site');
  if (site !== '') return site === 'same-origin' || site === 'none' ? '' : rejection;
  const origin = request
    .header('origin')
    .toLowerCase()
    .replace(/^https?:\/\//, '');
  if (origin === '' || origin === request.header('host').toLowerCase() || origins.includes(origin)) return '';
  return `${rejection}; if "${origin}" is a reverse proxy for this node, add it to --http-hosts`;
}

/**
 * Protects against DNS rebinding. In that attack, a web page's host name is changed to resolve to this node, so the
 * page's requests count as same-origin. Such a page has no password, so only logins without a password are at risk.
 */
export function hostRejection(request: HttpRequest, { proof }: Login, exposure: ApiExposure): string {
  if (proof.kind !== 'none' && proof.kind !== 'recovery') return '';
  if (isOwnHost(request, exposure)) return '';
  return `requests to the host name "${hostOf(request)}" need a password or a token; use the node's IP address, or add the name to --http-hosts`;
}

/**
 * Whether the request is addressed to this node by IP address, as localhost, or by one of its host names. A request
 * without a Host header is allowed too, because browsers always send that header.
 */
export function isOwnHost(request: HttpRequest, { hosts }: ApiExposure): boolean {
  const host = hostOf(request);
  return request.header('host') === '' || FIXED_HOST.test(host) || hosts.includes(host);
}

function hostOf(request: HttpRequest): string {
  return request.header('host').toLowerCase().replace(/:\d*$/, '');
}
