/**
 * Inputs for every route of the HTTP API. They are generated from its OpenAPI document, so new routes are fuzzed
 * automatically.
 */
import type { Prng } from '../../src/foundation/base/index.js';
import { OpenApiClient, type Operation, type Schema } from '../support/clients/openapi-client.js';
import type { FuzzedCluster } from './cluster.js';
import type { Input } from './input.js';
import { basicLogin } from './logins.js';
import { bytesOf, EDGE_INTEGERS, mutateBytes, mutateText } from './mutations.js';

const LOGIN = basicLogin('operator');
const WORDS = [
  'f',
  'fuzz',
  'f{t}',
  '',
  '*',
  '"1"',
  '0.0',
  'bytes=1-2',
  'load',
  'cluster',
  'rebalance',
  'Zg==',
];
const WRONG_VALUES = [null, true, -1, 0.5, 'f', [], {}, [[]]];

export interface ApiInputs {
  readonly routes: number;
  /** The lines of a request, for mutations that break HTTP itself. */
  linesOf(prng: Prng): string[];
  /** A request that is valid HTTP, so that it reaches its route. */
  draw(prng: Prng): Input;
}

export async function apiInputsOf({ target }: FuzzedCluster): Promise<ApiInputs> {
  const port = target.ports.http;
  const api = (await OpenApiClient.from(`http://127.0.0.1:${port}/v1/openapi.json`)).as(LOGIN);
  await api.call('putKey', { key: 'fuzz', body: 'a value' });
  // This also opens the connections to the other nodes, which would otherwise count as growth.
  await api.call('doctor');
  // The node loads its operations and the SDK on first use, which would count as growth too.
  await api.call('explainKey', { key: 'fuzz' });
  // The handwritten routes are picked as often as the many admin routes that are generated from a table.
  const groups = [true, false].map((isOfTable) =>
    api.operations.filter(({ tags }) => tags.includes('Administration') === isOfTable),
  );
  const requestOf = (prng: Prng): { operation: Operation; text: string } => {
    const operation = prng.pick(prng.pick(groups));
    return { operation, text: textOf(prng, operation) };
  };
  return {
    routes: api.operations.length,
    linesOf: (prng) => requestOf(prng).text.split('\r\n'),
    draw(prng) {
      const { operation, text } = requestOf(prng);
      const hasEnd = operation.responses[200]?.content?.['text/event-stream'] === undefined;
      return { port, bytes: bytesOf(text), isWhole: hasEnd };
    },
  };
}

function textOf(prng: Prng, { method, path, parameters, requestBody }: Operation): string {
  const query: string[] = [];
  const headers = ['host: localhost', 'connection: close', `authorization: ${LOGIN}`];
  for (const { name, in: place, required, schema } of parameters) {
    if (place === 'path' || !prng.chance(required === true ? 0.9 : 0.3)) continue;
    for (const value of [valueOf(prng, schema)].flat()) {
      const text = typeof value === 'string' ? value : JSON.stringify(value);
      if (place === 'query') query.push(`${name}=${percentEncoded(text)}`);
      else headers.push(`${name}: ${text.replace(/[^ -~]/g, '?')}`);
    }
  }
  const [type, content] = Object.entries(requestBody?.content ?? {})[0] ?? [];
  let body =
    type === 'application/json'
      ? Buffer.from(JSON.stringify(valueOf(prng, content?.schema ?? {})))
      : bytesOf('17');
  if (prng.chance(type === 'application/json' ? 0.1 : 0.5)) body = mutateBytes(prng, body);
  if (type !== undefined) headers.push(`content-type: ${type}`, `content-length: ${body.length}`);
  const url = `${path.replace('{key}', percentEncoded(wordOf(prng)))}?${query.join('&')}`;
  return [
    `${method} ${url} HTTP/1.1`,
    ...headers,
    '',
    type === undefined ? '' : body.toString('latin1'),
  ].join('\r\n');
}

function valueOf(
  prng: Prng,
  { type, enum: words, items = {}, properties = {}, required = [] }: Schema,
): unknown {
  if (prng.chance(0.03)) return prng.pick(WRONG_VALUES);
  if (words !== undefined) return prng.pick(words);
  if (type === 'boolean') return prng.chance(0.5);
  if (type === 'string') return wordOf(prng);
  if (type === 'array') return Array.from({ length: prng.below(4) }, () => valueOf(prng, items));
  if (type !== 'object') return prng.chance(0.7) ? prng.below(5) : Number(prng.pick(EDGE_INTEGERS));
  const fields = Object.entries(properties).filter(([name]) => required.includes(name) || prng.chance(0.4));
  return Object.fromEntries(fields.map(([name, schema]) => [name, valueOf(prng, schema)]));
}

function wordOf(prng: Prng): string {
  const word = prng.pick(WORDS);
  return prng.chance(0.2) ? mutateText(prng, word) : word;
}

function percentEncoded(text: string): string {
  return text.replace(/[^\w.-]/g, (letter) => `%${bytesOf(letter).toString('hex')}`);
}
