/** The S3 store against a small fake server that has Object Lock and fails in the middle of transfers. */
import { createHash, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { afterAll, afterEach, expect, it, onTestFinished, vi } from 'vitest';

import { openStore } from '../../../src/adapters/disk/backup/index.js';
import { asChunks, joinChunks } from '../../../src/operations/backups/chunk-reader.js';
import { Sandbox } from '../../../chaos/processes/process-cluster.js';
import { seededBytes } from '../../support/runner/test-seed.js';

const MIB = 1024 * 1024;
const sandbox = new Sandbox();
afterEach(() => void vi.unstubAllEnvs());
afterAll(() => sandbox.close());

type Step = 'put' | 'create' | 'part' | 'complete' | 'get' | 'head';

/** Holds the one object `s3://bucket/a/file`. */
class FakeS3 {
  object = Buffer.alloc(0);
  /** The faults for each step's next requests. With `cut`, the request takes effect, but its response is truncated. */
  faults: Partial<Record<Step, ('cut' | number)[]>> = {};
  readonly rangeStarts: number[] = [];
  readonly checksumHeaders: string[] = [];
  private parts: Buffer[] | null = null;

  /** Only the AWS profile has the server's address, and no S3 location is configured. */
  async start(): ReturnType<typeof openStore> {
    const server = createServer((request, response) => void this.serve(request, response));
    await once(server.listen(0, '127.0.0.1'), 'listening');
    onTestFinished(() => void server.close().closeAllConnections());
    const endpoint = `http://localhost:${(server.address() as AddressInfo).port}`;
    const config = sandbox.path(`config-${randomBytes(4).toString('hex')}`);
    writeFileSync(config, `[default]\nendpoint_url = ${endpoint}\nmax_attempts = 1\n`);
    vi.stubEnv('AWS_CONFIG_FILE', config);
    vi.stubEnv('AWS_ACCESS_KEY_ID', 'test');
    vi.stubEnv('AWS_SECRET_ACCESS_KEY', 'test');
    vi.stubEnv('AWS_EC2_METADATA_DISABLED', 'true');
    return openStore('s3://bucket');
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
      GET: 'get',
    };
    const step = steps[method ?? ''] ?? 'head';
    const fault = this.faults[step]?.shift();
    if (pathname !== '/bucket/a/file') return fail(404, 'NoSuchBucket');
    if (typeof fault === 'number') return fail(fault, 'Injected');
    if (ofUpload && this.parts === null) return fail(404, 'NoSuchUpload');
    if (method === 'PUT') {
      const hasMd5 = headers['content-md5'] === createHash('md5').update(body).digest('base64');
      if (!hasMd5 && !('x-amz-checksum-crc32' in headers)) return fail(400, 'InvalidRequest');
      this.checksumHeaders.push(hasMd5 ? 'md5' : 'crc32');
    }
    let reply = Buffer.from('<Result><UploadId>1</UploadId></Result>');
    if (step === 'put') this.object = body;
    if (step === 'create') this.parts = [];
    if (step === 'part' && this.parts !== null) this.parts[Number(searchParams.get('partNumber')) - 1] = body;
    if (step === 'complete') [this.object, this.parts] = [Buffer.concat(this.parts ?? []), null];
    if (step === 'head') reply = this.object;
    if (step === 'get') {
      const [start = 0, last = 0] = (headers.range ?? '').slice('bytes='.length).split('-').map(Number);
      if (start >= this.object.length) return fail(416, 'InvalidRange');
      this.rangeStarts.push(start);
      reply = this.object.subarray(start, last + 1);
      response.statusCode = 206;
      response.setHeader('content-range', `bytes ${start}-${start + reply.length - 1}/${this.object.length}`);
    }
    response.setHeader('content-length', reply.length).setHeader('etag', '"1"');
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
