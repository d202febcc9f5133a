/** The S3 store against a small fake server that has Object Lock and fails in the middle of transfers. */
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { createHash, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { afterAll, describe, afterEach, expect, it, onTestFinished, vi } from 'vitest';

import { openStore } from '../../../src/adapters/disk/backup/index.js';
import { asChunks, joinChunks } from '../../../src/operations/backups/chunk-reader.js';
import { Sandbox } from '../../../chaos/processes/process-cluster.js';
import { seededBytes } from '../../support/runner/test-seed.js';

const MIB = 1024 * 1024;
const MARK = 'x-amz-meta-quorate-upload';
const sandbox = new Sandbox();
afterEach(() => void vi.unstubAllEnvs());
afterAll(() => sandbox.close());

type Step = 'put' | 'create' | 'part' | 'complete' | 'get' | 'head' | 'list' | 'delete';
/** With `cut`, the request takes effect, but its response is truncated. The others replace the response. */
type Fault = 'cut' | number | { status: number; body: string; headers?: Record<string, string> };

const errorOf = (status: number, code: string): Fault => ({
  status,
  body: `<Error><Code>${code}</Code></Error>`,
});

/** Holds the one object `a/file`. */
class FakeS3 {
  object = Buffer.alloc(0);
  /** The faults for each step's next requests. */
  faults: Partial<Record<Step, Fault[]>> = {};
  readonly server = createServer((request, response) => void this.serve(request, response));
  readonly tokens: (string | null)[] = [];
  readonly rangeStarts: number[] = [];
  readonly checksumHeaders: string[] = [];
  private parts: Buffer[] | null = null;
  private uploadMark = '';
  private objectMark = '';

  /** Only the AWS profile has the server's address, and no S3 location is configured. */
  async start(bucket = 'bucket'): ReturnType<typeof openStore> {
    const { server } = this;
    await once(server.listen(0, '127.0.0.1'), 'listening');
    onTestFinished(() => void server.close().closeAllConnections());
    const endpoint = `http://localhost:${(server.address() as AddressInfo).port}`;
    const config = sandbox.path(`config-${randomBytes(4).toString('hex')}`);
    writeFileSync(config, `[default]\nendpoint_url = ${endpoint}\nmax_attempts = 1\n`);
    vi.stubEnv('AWS_CONFIG_FILE', config);
    vi.stubEnv('AWS_ACCESS_KEY_ID', 'test');
    vi.stubEnv('AWS_SECRET_ACCESS_KEY', 'test');
    vi.stubEnv('AWS_S3_DISABLE_EXPRESS_SESSION_AUTH', 'true');
    vi.stubEnv('AWS_EC2_METADATA_DISABLED', 'true');
    return openStore(`s3://${bucket}`);
  }

  private async serve(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const body = Buffer.concat((await request.toArray()) as Buffer[]);
    const { method, headers } = request;
    const { pathname, searchParams } = new URL(request.url ?? '', 'http://s3');
    const fail = (status: number, code: string): void =>
      void response.writeHead(status).end(`<Error><Code>${code}</Code></Error>`);
    const ofUpload = searchParams.has('uploadId');
    const steps: Record<string, Step> = {
      PUT: ofUpload ? 'part' : 'put',
      POST: ofUpload ? 'complete' : 'create',
      GET: searchParams.has('list-type') ? 'list' : 'get',
      DELETE: 'delete',
    };
    const step = steps[method ?? ''] ?? 'head';
    const fault = this.faults[step]?.shift();
    if (step === 'list') this.tokens.push(searchParams.get('continuation-token'));
    if (typeof fault === 'object')
      return void response.writeHead(fault.status, fault.headers).end(fault.body);
    if (!pathname.endsWith('/a/file')) return fail(404, 'NoSuchBucket');
    if (typeof fault === 'number') return fail(fault, 'Injected');
    if (ofUpload && this.parts === null) return fail(404, 'NoSuchUpload');
    if (method === 'PUT') {
      const hasMd5 = headers['content-md5'] === createHash('md5').update(body).digest('base64');
      if (!hasMd5 && !('x-amz-checksum-crc32' in headers)) return fail(400, 'InvalidRequest');
      this.checksumHeaders.push(hasMd5 ? 'md5' : 'crc32');
    }
    let reply = Buffer.from('<Result><UploadId>1</UploadId></Result>');
    if (step === 'put') this.object = body;
    if (step === 'create') [this.parts, this.uploadMark] = [[], String(headers[MARK])];
    if (step === 'part' && this.parts !== null) this.parts[Number(searchParams.get('partNumber')) - 1] = body;
    if (step === 'complete')
      [this.object, this.objectMark, this.parts] = [Buffer.concat(this.parts ?? []), this.uploadMark, null];
    if (step === 'head') reply = this.object;
    if (step === 'get') {
      const [start = 0, last = 0] = (headers.range ?? '').slice('bytes='.length).split('-').map(Number);
      if (start >= this.object.length) return fail(416, 'InvalidRange');
      this.rangeStarts.push(start);
      reply = this.object.subarray(start, last + 1);
      response.statusCode = 206;
      response.setHeader('content-range', `bytes ${start}-${start + reply.length - 1}/${this.object.length}`);
    }
    response
      .setHeader('content-length', reply.length)
      .setHeader('etag', '"1"')
      .setHeader(MARK, this.objectMark);
    if (fault === 'cut') response.write(reply.subarray(0, reply.length >> 1), () => request.socket.end());
    else response.end(reply);
  }
}

it.each([
  ['', 'md5'],
  ['when_supported', 'crc32'],
])(
  'uploads to a bucket with Object Lock at the endpoint of the profile, with checksum setting "%s"',
  async (setting, header) => {
    if (setting !== '') vi.stubEnv('AWS_REQUEST_CHECKSUM_CALCULATION', setting);
    const s3 = new FakeS3();
    await (await s3.start()).write('a/file', asChunks(Buffer.from('content')));
    expect([s3.object.toString(), s3.checksumHeaders]).toEqual(['content', [header]]);
  },
);

it('an upload continues with the part that failed, and survives a lost response to its last request', async () => {
  const s3 = new FakeS3();
  s3.faults = { create: [503], part: [500, 429], complete: ['cut'] };
  const content = seededBytes(8 * MIB + 5);
  await (await s3.start()).write('a/file', asChunks(content));
  expect([content.equals(s3.object), s3.checksumHeaders]).toEqual([true, ['md5', 'md5']]);
});

it('an interrupted download resumes where it stopped, and ends if the file is too short', async () => {
  const s3 = new FakeS3();
  s3.object = seededBytes(1000);
  s3.faults = { get: ['cut', 503, 'cut'] };
  const read = await joinChunks((await s3.start()).read('a/file', 2000));
  expect([s3.object.equals(read), s3.rangeStarts]).toEqual([true, [0, 500, 750]]);
});

it('a request that the store rejects is not retried', async () => {
  const s3 = new FakeS3();
  s3.faults = { put: [403] };
  await expect((await s3.start()).write('a/file', asChunks(Buffer.from('content')))).rejects.toMatchObject({
    name: 'Injected',
  });
});

it('a store that has responded may refuse connections for a while', async () => {
  const s3 = new FakeS3();
  const store = await s3.start();
  await store.write('a/file', asChunks(Buffer.from('old')));
  const { port } = s3.server.address() as AddressInfo;
  s3.server.close().closeAllConnections();
  const restartIfRefused = (message: unknown): void => {
    const { error } = message as { error: NodeJS.ErrnoException };
    if (error.code === 'ECONNREFUSED') s3.server.listen(port, '127.0.0.1');
  };
  subscribe('http.client.request.error', restartIfRefused);
  onTestFinished(() => void unsubscribe('http.client.request.error', restartIfRefused));
  await store.write('a/file', asChunks(Buffer.from('new')));
  expect(s3.object.toString()).toBe('new');
});

it('a conflict with another operation is retried, and a file that is already gone counts as removed', async () => {
  const s3 = new FakeS3();
  s3.faults = { delete: [errorOf(409, 'OperationAborted'), errorOf(404, 'NoSuchKey')] };
  await (await s3.start()).remove('a/file');
  expect(s3.faults.delete).toEqual([]);
});

it.for<[string, FakeS3['faults'], string | RegExp]>([
  ['has no ID', { create: [{ status: 200, body: '' }] }, "didn't start a multipart upload"],
  ['was aborted', { complete: [errorOf(404, 'NoSuchUpload')] }, /./],
])('an upload that %s fails, although an older file has the same size', async ([, faults, message]) => {
  const s3 = new FakeS3();
  const old = Buffer.alloc(8 * MIB + 5);
  Object.assign(s3, { faults, object: old });
  await expect((await s3.start()).write('a/file', asChunks(seededBytes(old.length)))).rejects.toThrow(
    message,
  );
  expect(s3.object.equals(old)).toBe(true);
});

it('an upload to a directory bucket has no Content-MD5', async () => {
  const s3 = new FakeS3();
  await (await s3.start('bucket--use1-az4--x-s3')).write('a/file', asChunks(Buffer.from('content')));
  expect(s3.checksumHeaders).toEqual(['crc32']);
});

describe('a list', () => {
  const pageOf = (keys: string[], isTruncated: boolean, token = ''): Fault => ({
    status: 200,
    body:
      `<ListBucketResult><IsTruncated>${isTruncated}</IsTruncated>` +
      (token === '' ? '' : `<NextContinuationToken>${token}</NextContinuationToken>`) +
      `${keys.map((key) => `<Contents><Key>${key}</Key><Size>1</Size></Contents>`).join('')}</ListBucketResult>`,
  });

  it('continues past an empty page, until a page says that it is the last', async () => {
    const s3 = new FakeS3();
    s3.faults = { list: [pageOf(['a'], true, '1'), pageOf([], true, '2'), pageOf(['b'], false, '3')] };
    const sizes = await (await s3.start()).list();
    expect([[...sizes.keys()], s3.tokens]).toEqual([
      ['a', 'b'],
      [null, '1', '2'],
    ]);
  });

  it.for<[string, Fault[], string]>([
    ['has no next page', [pageOf(['a'], true)], 'only some of the files'],
    ['repeats a page', [pageOf(['a'], true, '1'), pageOf(['a'], true, '1')], 'only some of the files'],
    ['is an empty response', [{ status: 200, body: '' }], "isn't a list of files"],
    ['is a web page', [{ status: 200, body: '<html><body>Log in</body></html>' }], "isn't a list of files"],
    [
      'is redirected',
      [
        {
          status: 301,
          body: '<Error><Code>PermanentRedirect</Code></Error>',
          headers: { 'x-amz-bucket-region': 'eu-west-1' },
        },
      ],
      'set AWS_REGION=eu-west-1',
    ],
  ])('that %s fails with the cause', async ([, list, message]) => {
    const s3 = new FakeS3();
    s3.faults = { list };
    await expect((await s3.start()).list()).rejects.toThrow(message);
  });
});
