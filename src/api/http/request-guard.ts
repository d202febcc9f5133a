/**
 * Decides which requests may reach the API at all (docs/decisions/0062-http-api.md). The HTTP port is often open for monitoring,
 * and a browser calls it for any page that asks. Each function returns why a request is refused, or ''. Pure.
 */
import type { Login } from '../../access/index.js';
import type { HttpRequest } from '../../ports/index.js';
import { isLoopback, splitAddress } from '../../settings/index.js';
import type { ApiExposure } from './deps.js';

const PROXY_HEADERS = ['forwarded', 'x-forwarded-for', 'x-forwarded-host', 'x-real-ip', 'via'];
/** No DNS server decides where these lead. */
const FIXED_HOST = /^(localhost|\d+\.\d+\.\d+\.\d+|\[[0-9a-f:.]+\])$/;

/** By the setting `httpApi`. */
export function refusalOfClient(request: HttpRequest, { mode, lacksCertificates }: ApiExposure): string {
  if (mode === 'on') return '';
  if (mode === 'off') return 'the console and the HTTP API are switched off at this node (--http-api off)';
  const host = splitAddress(request.caller.address).host.replace(/^::ffff:/, '');
  if (!isLoopback(host) || PROXY_HEADERS.some((name) => request.header(name) !== ''))
    return 'this node serves the console and the HTTP API only to its own machine; use an SSH tunnel, or start it with --http-api on';
  return lacksCertificates
    ? 'the gRPC port of this node demands certificates of clients, and its HTTP port does not; to serve the console and the HTTP API all the same, start it with --http-api on'
    : '';
}

/**
 * Against cross-site request forgery: browsers say which page has made a request. Other programs send neither header. Over plain
 * HTTP a browser sends only `Origin`, which differs from `Host` if a reverse proxy has replaced that.
 */
export function refusalOfOrigin(request: HttpRequest, { origins }: ApiExposure): string {
  const refusal = 'pages of other origins may not call this API';
  const site = request.header('sec-fetch-site');
  if (site !== '') return site === 'same-origin' || site === 'none' ? '' : refusal;
  const origin = request
    .header('origin')
    .toLowerCase()
    .replace(/^https?:\/\//, '');
  if (origin === '' || origin === request.header('host').toLowerCase() || origins.includes(origin)) return '';
  return `${refusal}; if "${origin}" is a reverse proxy for this node, add it to --http-hosts`;
}

/**
 * Against DNS rebinding: a page whose name was pointed at this node counts as its own origin. It knows no password, so only
 * logins that need none are at risk.
 */
export function refusalOfHost(request: HttpRequest, { proof }: Login, exposure: ApiExposure): string {
  if (proof.kind !== 'none' && proof.kind !== 'recovery') return '';
  if (isOwnHost(request, exposure)) return '';
  return `without a password or a token, this node is not served under the name "${hostOf(request)}"; use its IP address, or add the name to --http-hosts`;
}

/** Browsers always send a host. */
export function isOwnHost(request: HttpRequest, { hosts }: ApiExposure): boolean {
  const host = hostOf(request);
  return request.header('host') === '' || FIXED_HOST.test(host) || hosts.includes(host);
}

function hostOf(request: HttpRequest): string {
  return request.header('host').toLowerCase().replace(/:\d*$/, '');
}
