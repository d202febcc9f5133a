/** Inputs for the HTTP port, based on requests from `fetch` and on the API's routes. */
import type { Prng } from '../../src/foundation/base/index.js';
import type { FuzzedCluster } from './cluster.js';
import { apiInputsOf } from './http-api-inputs.js';
import type { Input, InputSource } from './input.js';
import { basicLogin } from './logins.js';
import { bytesOf, mutateBytes, mutateList, mutateText } from './mutations.js';
import { RECORDER_HOST } from './recorder.js';

/** Lines that change how a server reads a request, and that `fetch` doesn't send. */
const RARE_LINES = [
  'transfer-encoding: chunked',
  'expect: 100-continue',
  'connection: upgrade\r\nupgrade: h2c',
  'CONNECT 127.0.0.1:1 HTTP/1.1',
  'GET http://[/metrics HTTP/1.0',
];

export async function recordHttp(cluster: FuzzedCluster): Promise<InputSource> {
  const { target, recorder, token } = cluster;
  const port = target.ports.http;
  const pages = [
    ['/', ''],
    ['/healthz', ''],
    ['/readyz?a=%20', ''],
    ['/metrics', basicLogin('restricted')],
    ['/metrics', `Bearer ${token}`],
  ] as const;
  for (const [path, authorization] of pages) {
    for (const method of ['GET', 'HEAD', 'POST']) {
      const options = {
        method,
        headers: { connection: 'close', authorization },
        body: method === 'POST' ? 'a=1' : null,
      };
      await (await fetch(`http://${RECORDER_HOST}:${port}${path}`, options)).arrayBuffer();
    }
  }
  // Each recorded request had its own connection. An input sends several requests on one connection.
  const requests = recorder
    .take(port)
    .filter(({ length }) => length > 0)
    .map((bytes) => bytes.toString('latin1').replace('connection: close\r\n', '').split('\r\n'));
  const api = await apiInputsOf(cluster);
  const linesOf = (prng: Prng): string[] => (prng.chance(0.5) ? api.linesOf(prng) : prng.pick(requests));
  const draw = (prng: Prng): Input => {
    if (prng.chance(0.6)) return api.draw(prng);
    const texts = Array.from({ length: prng.between(1, 4) }, () =>
      mutateList(prng, linesOf(prng), [...linesOf(prng), ...RARE_LINES], mutateText).join('\r\n'),
    );
    const bytes = bytesOf(texts.join(''));
    return { port, bytes: prng.chance(0.3) ? mutateBytes(prng, bytes) : bytes };
  };
  return { recorded: `${requests.length} requests, and ${api.routes} routes of the API`, draw };
}
