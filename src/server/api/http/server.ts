/**
 * Serves the HTTP API and the console. A request goes through these steps, any of which can reject it:
 *
 * 1. Check that the client may use the API, and that the request isn't cross-origin (request-guard.ts).
 * 2. Find the route.
 * 3. Authenticate. The body is read only after this step.
 * 4. Validate the query and the body against the route's schemas.
 * 5. Run the route. It calls the same handlers as gRPC, which check permissions and quotas.
 */
import {
  EMPTY_BYTES,
  HeldBytes,
  HTTP_SMALL_BODY_BYTES_MAX,
  QuorateError,
} from '../../../foundation/base/index.js';
import {
  NO_TRACE,
  type HttpListeners,
  type HttpRequest,
  type HttpResponse,
  type Logger,
  type Span,
  type TraceLog,
} from '../../../foundation/ports/index.js';
import { fromBase64, fromPercentEncoding } from './bytes-text.js';
import type { ApiSession, HttpApiDeps } from './deps.js';
import { openApiDocument } from './openapi.js';
import { Preconditions } from './preconditions.js';
import { clientRejection, hostRejection, originRejection } from './request-guard.js';
import { invalidArgument, readJson, readLargeJson, readQuery } from './request-values.js';
import { failureResponse, failureResponseTo, jsonResponse } from './responses.js';
import { object, type Route } from './route.js';
import { adminRoutes } from './routes/admin-routes.js';
import { callRoute } from './routes/call-route.js';
import { clusterRoutes } from './routes/cluster-routes.js';
import { explainRoute } from './routes/explain-route.js';
import { batchRoute, scanRoute } from './routes/key-routes.js';
import { operationRoutes } from './routes/operation-routes.js';
import { singleKeyRoutes } from './routes/single-key-routes.js';
import { watchRoute } from './routes/watch-route.js';

const KEY = '{key}';
/** In a route's path, a key follows the second segment. */
const BEFORE_KEY = /^\/[^/]*\/[^/]*\//;
const NO_SUCH_PATH =
  'unknown path; this port serves the console at /, the API described in /v1/openapi.json, /healthz, /readyz and /metrics';

export class HttpApi {
  private builtRoutes: readonly Route[] | undefined;
  private routesByPath: ReadonlyMap<string, readonly Route[]> | undefined;
  private noQuery: Route['query'];
  private readonly console: ConsolePages;
  private readonly requestLog: Logger;
  private readonly trace: TraceLog;
  private document: HttpResponse | undefined;
  private lastTurn = Promise.resolve();
  /**
   * Waits for a later event loop turn. All requests share one queue, so only one request does a long step in each turn.
   */
  private readonly nextTurn = (): Promise<void> =>
    (this.lastTurn = this.lastTurn.then(() => new Promise((resolve) => this.deps.timers.soon(resolve))));

  constructor(private readonly deps: HttpApiDeps) {
    this.requestLog = deps.logger.child({ component: 'request' });
    this.trace = deps.logger.child({ component: 'clients' }).trace ?? NO_TRACE;
    this.console = new ConsolePages(deps.http);
  }

  private get routes(): readonly Route[] {
    if (this.builtRoutes !== undefined) return this.builtRoutes;
    const admin = adminRoutes(this.deps);
    const keys = [...singleKeyRoutes(), scanRoute(), batchRoute(), callRoute(), watchRoute(), explainRoute()];
    return (this.builtRoutes = [...keys, ...clusterRoutes(this.deps, admin), ...admin, ...operationRoutes()]);
  }

  private routesAt(path: string): readonly Route[] {
    if (this.routesByPath === undefined) {
      const byPath = (this.routesByPath = new Map<string, readonly Route[]>());
      for (const route of this.routes) byPath.set(route.path, [...(byPath.get(route.path) ?? []), route]);
    }
    const beforeKey = BEFORE_KEY.exec(path)?.[0] ?? '';
    return this.routesByPath.get(beforeKey + KEY) ?? this.routesByPath.get(path) ?? [];
  }

  serve(request: HttpRequest, reply: (response: HttpResponse) => void): void {
    const correlationId = this.deps.correlationIdOf(request.header('traceparent'));
    request.setResponseHeader('quorate-correlation-id', correlationId);
    const held = new HeldBytes();
    this.respond(request, correlationId, held).then(
      (response) => {
        if (response !== null) reply(response);
        held.release();
      },
      (error: unknown) => {
        held.release();
        if (QuorateError.is(error)) return reply(failureResponseTo(request, error));
        this.deps.logger.error('an HTTP API request failed', { correlationId, error: String(error) });
        reply(
          failureResponse({
            code: 'INTERNAL',
            message: `the request failed; for details, search the node's log for ${correlationId}`,
          }),
        );
      },
    );
  }

  private async respond(
    request: HttpRequest,
    correlationId: string,
    held: HeldBytes,
  ): Promise<HttpResponse | null> {
    const { deps } = this;
    const { path } = request;
    rejectFor(clientRejection(request, deps.exposure));
    const method = request.method === 'HEAD' ? 'GET' : request.method;
    if (method === 'GET' && path === '/v1/openapi.json')
      return (this.document ??= jsonResponse(openApiDocument(this.routes)));
    const file = method === 'GET' ? FILES.get(path) : undefined;
    if (file !== undefined) return this.console.page(file);
    rejectFor(originRejection(request, deps.exposure));

    const atPath = this.routesAt(path);
    if (atPath.length === 0) return failureResponse({ code: 'NOT_FOUND', message: NO_SUCH_PATH });
    const route = atPath.find((other) => methodsOf(other).includes(request.method));
    if (route === undefined) {
      const allow = atPath.flatMap(methodsOf).join(', ');
      return failureResponse(
        { code: 'METHOD_NOT_ALLOWED', message: `this path supports only ${allow}` },
        { allow },
      );
    }

    // The route's path is a template. The request's own path and query may contain a key or a value.
    if (this.trace.isOn)
      this.trace.write('call', {
        protocol: 'http',
        client: request.caller.address,
        call: `${method} ${route.path}`,
        correlationId,
      });
    const session = await this.logIn(request, correlationId);
    rejectFor(hostRejection(request, session.login, deps.exposure));
    const begun = this.begin(route, request, correlationId);
    try {
      const response = await this.run(route, request, session, begun.span, held);
      begun.end(null);
      return response;
    } catch (error) {
      begun.end(QuorateError.is(error) ? error.code : 'INTERNAL');
      throw error;
    }
  }

  /**
   * Starts timing a request. A request for keys gets a span and is logged by the tracer, unless its response is an
   * open-ended stream. Every other request is logged here.
   */
  private begin(
    route: Route,
    request: HttpRequest,
    correlationId: string,
  ): { readonly span: Span | null; end(error: string | null): void } {
    const { tracer, clock } = this.deps;
    const command = `${route.method} ${route.path}`;
    const client = request.caller.address;
    if (route.tag === 'Keys' && !isStream(route)) {
      const span =
        tracer?.beginRequest('http', command, request.header('traceparent'), client, correlationId) ?? null;
      return { span, end: (error) => span?.endWithReply(error) };
    }
    const beganMs = clock.monoMs();
    const end = (error: string | null): void => {
      const durationMicros = Math.round(1000 * (clock.monoMs() - beganMs));
      this.requestLog.debug('request', {
        correlationId,
        protocol: 'http',
        client,
        command,
        durationMicros,
        error: error ?? undefined,
      });
    };
    return { span: null, end };
  }

  private async run(
    route: Route,
    request: HttpRequest,
    session: ApiSession,
    span: Span | null,
    held: HeldBytes,
  ): Promise<HttpResponse | null> {
    const { deps } = this;
    const query = readQuery(route.query ?? (this.noQuery ??= object({})), request.query);
    const key = keyOf(route, request.path, query);
    // A route that has ETags checks the conditions itself. Any other must not run as if there were none.
    const unmet = route.headers?.['If-Match'] ? null : new Preconditions(request).unmet('this path', '');
    if (unmet !== null) return unmet;
    const body = route.body === undefined ? {} : await this.bodyOf(route, route.body, request, held);
    return route.serve({ deps, request, session, span, key, query, body, held, nextTurn: this.nextTurn });
  }

  private logIn(request: HttpRequest, correlationId: string): Promise<ApiSession> {
    return new Promise((resolve, reject) =>
      this.deps.timers.soon(() =>
        this.deps.logIn(request.caller, request.header('authorization'), correlationId, (outcome) =>
          'code' in outcome ? reject(new QuorateError(outcome.code, outcome.message)) : resolve(outcome),
        ),
      ),
    );
  }

  private async bodyOf(
    route: Route,
    schema: NonNullable<Route['body']>,
    request: HttpRequest,
    held: HeldBytes,
  ): Promise<object> {
    const { limits } = this.deps;
    checkIsPlain(request);
    if (schema === 'bytes') return readBody(request, held, limits.valueBytesMax, 'limits.valueBytesMax');
    // Requiring JSON protects against cross-site requests. An HTML form can't send this content type, and a
    // cross-origin script would need a CORS preflight.
    if (!/^application\/json\s*(;|$)/i.test(request.header('content-type')))
      throw invalidArgument('expected the header Content-Type: application/json');
    const bytes = await (route.id === 'batch' || route.id === 'call'
      ? readBody(request, held, limits.grpcMessageBytesMax, 'limits.grpcMessageBytesMax')
      : readBody(request, held, HTTP_SMALL_BODY_BYTES_MAX, "this route's limit"));
    return bytes.length <= HTTP_SMALL_BODY_BYTES_MAX
      ? readJson(schema, bytes)
      : readLargeJson(schema, bytes, this.nextTurn);
  }
}

function methodsOf(route: Route): string[] {
  return route.method === 'GET' && !isStream(route) ? ['GET', 'HEAD'] : [route.method];
}

/** Rejects a body that is compressed or only a part, which would otherwise be stored as if it were the value. */
function checkIsPlain(request: HttpRequest): void {
  if (request.header('content-range') !== '')
    throw invalidArgument('Content-Range is not supported; send the whole body');
  const codings = `${request.header('content-encoding')},${request.header('transfer-encoding')}`;
  const coding = codings.split(/[\s,]+/).find((name) => !/^(|identity|chunked)$/i.test(name));
  if (coding !== undefined)
    throw invalidArgument(`the encoding ${coding.slice(0, 100)} is not supported; send the body as it is`);
}

function isStream({ responses }: Route): boolean {
  const body = responses[200]?.body;
  return typeof body === 'string' && body !== 'bytes';
}

function rejectFor(reason: string): void {
  if (reason !== '') throw new QuorateError('PERMISSION_DENIED', reason);
}

function keyOf(route: Route, path: string, { keyEncoding }: { readonly keyEncoding?: string }): Uint8Array {
  if (!route.path.endsWith(KEY)) return EMPTY_BYTES;
  const rest = path.slice(route.path.length - KEY.length);
  const key = keyEncoding === 'base64url' ? fromBase64(rest) : fromPercentEncoding(rest);
  if (key === null) throw invalidArgument(`the key is not in ${keyEncoding ?? 'percent'} encoding`);
  return key;
}

function readBody(
  request: HttpRequest,
  held: HeldBytes,
  bytesMax: number,
  limit: string,
): Promise<Uint8Array> {
  return new Promise((resolve, reject) =>
    request.readBody(bytesMax, (body) => {
      if (body === 'TOO_LARGE')
        reject(new QuorateError(body, `the body is larger than ${bytesMax} bytes (${limit})`));
      else if (body === 'OVERLOADED')
        reject(
          new QuorateError(
            body,
            'the client sent the body too slowly while the node was low on memory for incoming requests',
          ),
        );
      else resolve(held.add(body));
    }),
  );
}

/**
 * The console's content security policy. The page may only load its own files and call its own node. Text can never be
 * turned into markup or script.
 */
const POLICY =
  "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; " +
  "form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

interface ConsoleFile {
  readonly name: string;
  readonly contentType: string;
}

const FILES: ReadonlyMap<string, ConsoleFile> = new Map([
  ['/', { name: 'index.html', contentType: 'text/html; charset=utf-8' }],
  ['/console.js', { name: 'console.js', contentType: 'text/javascript; charset=utf-8' }],
  ['/console.css', { name: 'console.css', contentType: 'text/css; charset=utf-8' }],
  ['/icon.svg', { name: 'icon.svg', contentType: 'image/svg+xml' }],
]);

const NOT_BUILT: HttpResponse = {
  status: 404,
  contentType: 'text/plain',
  body: 'this installation has no dist/console: run `npm run build`\n',
};

/** Serves the web console's static files. They contain no data, so they need no login. */
class ConsolePages {
  private readonly read = new Map<string, Promise<Uint8Array | null>>();

  constructor(private readonly files: Pick<HttpListeners, 'readConsoleFile'>) {}

  async page(file: ConsoleFile): Promise<HttpResponse> {
    const reading =
      this.read.get(file.name) ?? new Promise((resolve) => this.files.readConsoleFile(file.name, resolve));
    this.read.set(file.name, reading);
    const body = await reading;
    if (body === null) {
      this.read.delete(file.name);
      return NOT_BUILT;
    }
    const headers = { 'content-security-policy': POLICY, 'cross-origin-opener-policy': 'same-origin' };
    return { status: 200, contentType: file.contentType, body, headers };
  }
}
