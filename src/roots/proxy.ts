/** Runs `quorate proxy` in this process, with real sockets, until it is asked to stop. */
import {
  crc32,
  createHttpListeners,
  createPinoLogger,
  createPromRenderer,
  createSha1,
  createStreamDialer,
  createSystemEntropy,
  createTcpStreams,
  listenOnUnixSocket,
  loadClientCertificates,
  NameResolver,
  onStopRequest,
  parseAddress,
  systemClock,
  systemTimers,
  watchCertificates,
} from '../adapters/index.js';
import { BUFFERS, InputBudget, MetricsRegistry } from '../foundation/base/index.js';
import type { ProxyRequest } from '../cli/index.js';
import type { ByteStream, HttpResponse, StreamHandler } from '../foundation/ports/index.js';
import { PROXY_DEFAULTS, RespProxy } from '../proxy/index.js';
import { isHiddenInContainer } from '../foundation/settings/index.js';

/** The share of `bufferBytesMax` that may be kept for reuse. */
const POOL_SHARE = 1 / 16;
const HTTP_CONNECTIONS_MAX = 64;
const HTTP_BYTES_MAX = 4 * 1024 * 1024;

/** Resolves to an empty string after a shutdown, or to the reason why the proxy couldn't start. */
export async function runProxy(request: ProxyRequest): Promise<string> {
  const logger = createPinoLogger({ level: 'info', fields: { pid: process.pid } }).child({
    component: 'clients',
  });
  try {
    const certificates = request.tls && loadClientCertificates(request.tls);
    if (certificates !== null) watchCertificates([certificates]);
    const metrics = new MetricsRegistry();
    const names = new NameResolver(logger);
    const connect = createStreamDialer(certificates, names);
    const proxy = new RespProxy(
      {
        clock: systemClock,
        timers: systemTimers,
        entropy: createSystemEntropy(),
        logger,
        metrics,
        crc32,
        createSha1,
        connect,
        dnsProblemOf: (address) => names.problemOf(parseAddress(address).host),
      },
      { ...PROXY_DEFAULTS, ...request.options },
    );
    BUFFERS.keptBytesMax = POOL_SHARE * proxy.options.bufferBytesMax;
    const stopRequest = new Promise<string>((resolve) =>
      onStopRequest(false, () => void certificates?.reload(), resolve),
    );
    const http = request.http && (await serveHttp(request.http, proxy, metrics));
    const { address, close } = await listen(request, (stream) => proxy.accept(stream));
    logger.info('the proxy is listening', { address, http, nodes: request.options.seeds });
    // A pod's containers share their loopback address, which is how a sidecar is meant to be reached.
    const isForOwnPod = request.listen.includes('/') || process.env['KUBERNETES_SERVICE_HOST'] !== undefined;
    if (!isForOwnPod && isHiddenInContainer([address], process.env)) {
      const next = "share the application's network with this container, or pass --listen 0.0.0.0:PORT";
      logger.warn("clients outside this container can't reach the proxy's loopback address", { next });
    }
    logger.info('the proxy is stopping', { why: await stopRequest });
    close();
    await new Promise<void>((resolve) => proxy.stop(resolve));
    return '';
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  }
}

async function listen(
  request: ProxyRequest,
  accept: (stream: ByteStream) => StreamHandler,
): Promise<{ address: string; close: () => void }> {
  if (request.listen.includes('/'))
    return {
      address: request.listen,
      close: await listenOnUnixSocket(request.listen, request.socketMode, accept),
    };
  return new Promise((resolve, reject) =>
    createTcpStreams(() => true).listen(request.listen, accept, (error, address, close) =>
      error === null ? resolve({ address, close: () => close(() => undefined) }) : reject(error),
    ),
  );
}

/** Resolves to the bound address. */
function serveHttp(address: string, proxy: RespProxy, metrics: MetricsRegistry): Promise<string> {
  const render = createPromRenderer(metrics);
  const text = (status: number, line: string): HttpResponse => ({
    status,
    contentType: 'text/plain',
    body: `${line}\n`,
  });
  const listeners = createHttpListeners({
    connectionsMax: HTTP_CONNECTIONS_MAX,
    unsentBytesMax: HTTP_BYTES_MAX,
    input: new InputBudget(HTTP_BYTES_MAX, (ms, run) => void systemTimers.after(ms, run)),
  });
  return new Promise((resolve, reject) =>
    listeners.listen(
      address,
      ({ path }, reply) => {
        if (path === '/metrics') render((body, contentType) => reply({ status: 200, contentType, body }));
        else if (path === '/healthz') reply(text(200, 'ok'));
        else if (path === '/readyz') reply(text(proxy.problem === '' ? 200 : 503, proxy.problem || 'ok'));
        else reply(text(404, 'the proxy serves /metrics, /healthz and /readyz'));
      },
      (error, bound) => (error === null ? resolve(bound) : reject(error)),
    ),
  );
}
