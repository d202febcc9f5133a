/**
 * The changelog tells the users of builds before 0.1.0 to move their data by export and import, so such an export must
 * always load whole. The sample was written by commit 5f3a914d9, and contains:
 *
 *   export.jsonl   every data type in three databases, cold keys, the values of that commit's SDK, and a function library
 *   replies.json   commands that read those keys, and that commit's replies
 *
 * Nothing in it expires before the year 2191.
 */
import { createHash } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';

import { RespClient, type Reply } from '../../../chaos/clients/resp-client.js';
import {
  createNodes,
  Sandbox,
  untilReady,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { connect } from '../../../src/roots/sdk.js';
import { readArchive } from '../../releases/release-archive.js';

const SAMPLE = 'test/data/export-5f3a914d9.tar.gz';
const SAMPLE_SHA256 = '5a89598fccc6f4cd27742edd48a63221f870c3a8262753afddf542af05afe7fe';

/** What the old cluster had and its export lacks. It is set up before the import, as the changelog says. */
const SETUP = [
  'rules set cold:* --max-memory 64kb --max-disk 10mb --yes',
  'rules set session:* --max-memory 1mb --evict volatile-lru --yes',
  'rules set limited:* --max-memory 1mb --ordered --yes',
  'place prefix bull:',
];

const sandbox = new Sandbox();
let node: ServerNode;

async function run(...words: string[]): Promise<void> {
  const { code, err } = await sandbox.run(...words, '--endpoint', node.grpc);
  expect(code, err).toBe(0);
}

interface ExportLine {
  readonly database?: number;
  readonly key?: string;
  readonly keyBase64?: string;
  readonly library?: string;
  readonly type?: string;
  readonly elements?: readonly unknown[];
  readonly more?: boolean;
}

/** An export's keys and libraries by name, regardless of their order and of how a collection is divided into lines. */
function contentOf(file: string): Map<string, object> {
  const content = new Map<string, object>();
  let elements: string[] = [];
  // The first and the last line describe the file.
  for (const text of readFileSync(file, 'utf8').trimEnd().split('\n').slice(1, -1)) {
    const { more = false, ...line } = JSON.parse(text) as ExportLine;
    elements = elements.concat((line.elements ?? []).map((element) => JSON.stringify(element)));
    if (more) continue;
    if (line.type === 'hash' || line.type === 'set') elements.sort();
    content.set(JSON.stringify([line.database, line.key, line.keyBase64, line.library]), {
      ...line,
      elements,
    });
    elements = [];
  }
  return content;
}

beforeAll(async () => {
  for (const [name, bytes] of await readArchive(SAMPLE)) writeFileSync(sandbox.path(name), bytes);
  [node] = (await createNodes(sandbox, 1, ['--single', '--shards', '2'])) as [ServerNode];
  node.start();
  await untilReady(node, 'the node is ready');
  for (const line of SETUP) await run(...line.split(' '));
  await run('import', sandbox.path('export.jsonl'));
});

afterAll(() => sandbox.close());

it('the sample is never changed', () => {
  expect(createHash('sha256').update(readFileSync(SAMPLE)).digest('hex')).toBe(SAMPLE_SHA256);
});

it('a new export has the same keys, values, expiries and libraries', async () => {
  await run('export', sandbox.path('again.jsonl'));
  const original = contentOf(sandbox.path('export.jsonl'));
  expect(original.size).toBe(79);
  expect(contentOf(sandbox.path('again.jsonl'))).toEqual(original);
});

it('Redis clients get the replies that the old build gave', async () => {
  const recorded = JSON.parse(readFileSync(sandbox.path('replies.json'), 'utf8')) as [string[], Reply][];
  expect(recorded).toHaveLength(276);
  const client = await RespClient.connect(node.resp);
  onTestFinished(() => client.close());
  for (const [command, reply] of recorded)
    expect(await client.call(...command), command.slice(0, 3).join(' ')).toEqual(reply);
});

it('the SDK reads what the old SDK wrote', async () => {
  const cache = await connect({ endpoints: [node.grpc], deadline: '60s' });
  onTestFinished(() => cache.close());
  const values = {
    'sdk:text': 'hello',
    'sdk:digits': '42',
    'sdk:number': 1.5,
    'sdk:bigint': 2n ** 70n,
    'sdk:null': null,
    'sdk:boolean': true,
    'sdk:bytes': Uint8Array.of(0, 255, 81),
    'sdk:object': { since: new Date(0), map: new Map([[1, 'a']]), set: new Set(['b']), list: [1, undefined] },
  };
  expect(await cache.getMany(Object.keys(values))).toEqual(Object.values(values));
  expect(await cache.get(Uint8Array.of(255, 0))).toBe('binary key');
  for (const codec of ['json', 'msgpack'] as const)
    expect(await cache.namespace(codec, { codec }).get('a')).toEqual({ name: 'Ada' });
  expect(await cache.namespace('compressed').get('a')).toBe('Ada '.repeat(1000));
  expect(await cache.namespace('tagged').getMany(['valid', 'invalidated'])).toEqual(['Ada', undefined]);

  const again = (): Promise<string> => Promise.resolve('computed again');
  const loaded = cache.namespace('loaded');
  expect(await loaded.getOrLoad('found', again)).toBe('Ada');
  expect(await loaded.getOrLoad('missing', again)).toBeUndefined();
  expect(await cache.idempotent('payments:1', again)).toEqual({ receipt: 1 });
});
