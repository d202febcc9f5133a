/**
 * Stores backups in an S3 or S3-compatible bucket. The AWS SDK finds the credentials and endpoint in the usual places:
 * the environment, profiles, or the machine's role.
 */
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { Agent as HttpAgent } from 'node:http';
import { Agent as HttpsAgent } from 'node:https';
import { setTimeout as sleep } from 'node:timers/promises';

import {
  AbortMultipartUploadCommand,
  CompleteMultipartUploadCommand,
  CreateMultipartUploadCommand,
  DeleteObjectCommand,
  GetObjectCommand,
  HeadObjectCommand,
  ListObjectsV2Command,
  PutObjectCommand,
  S3Client,
  UploadPartCommand,
  type CompletedPart,
} from '@aws-sdk/client-s3';

import { Backoff, QuorateError } from '../../../foundation/base/index.js';
import { NameResolver } from '../../dns/name-resolver.js';

/**
 * Files are written and read in parts of this size. Each part is held in memory in full. A request to the store can
 * therefore be retried, and never stalls halfway because the cluster is slow to supply or accept the data.
 */
const PART_BYTES = 8 * 1024 * 1024;
const CONNECT_MS = 10_000;
/** The AWS SDK's default. */
const CONNECTIONS_MAX = 50;
/** A request fails if no data is sent or received for this long. */
const SILENCE_MS = 60_000;
/** After the AWS SDK gives up on a request, the transfer is retried until it has made no progress for this long. */
const OUTAGE_MS_MAX = 300_000;
const RETRY_BACKOFF = new Backoff(50, 10_000);
/** The name of the AWS SDK's option for a bucket's region. */
const LOCATION = 'region';
/** Matches the system error codes and AWS SDK error names that are worth a retry. */
const TRANSIENT =
  /^(ECONN(RESET|REJECTED|ABORTED)|EPIPE|ETIMEDOUT|E(HOST|NET)UNREACH|ENOTFOUND|EAI_AGAIN|ERR_STREAM_PREMATURE_CLOSE|TimeoutError|RequestTimeout|BadDigest|IncompleteBody)$/;
const TRANSIENT_STATUSES: readonly number[] = [408, 429, 500, 502, 503, 504];

export class S3Store {
  readonly name: string;
  private readonly bucket: string;
  /** The start of every object key. It is either empty or ends with a slash. */
  private readonly prefix: string;
  /**
   * Whether the user has enabled S3's newer CRC-32 checksums. Not all stores support them, so the default is
   * Content-MD5.
   */
  private readonly usesCrc =
    process.env['AWS_REQUEST_CHECKSUM_CALCULATION']?.toUpperCase() === 'WHEN_SUPPORTED';
  /**
   * Whether the store has ever responded. Until it has, a failure is more likely a wrong address than an outage, so it
   * is reported immediately.
   */
  private hasReplied = false;

  private constructor(
    url: string,
    private readonly client: S3Client,
    private readonly names: NameResolver,
  ) {
    const [bucket = '', ...directories] = url.slice('s3://'.length).split('/').filter(Boolean);
    this.name = `s3://${[bucket, ...directories].join('/')}`;
    this.bucket = bucket;
    this.prefix = directories.map((directory) => `${directory}/`).join('');
  }

  static async open(url: string): Promise<S3Store> {
    const names = new NameResolver();
    return new S3Store(url, await createClient(names), names);
  }

  async list(): Promise<Map<string, number>> {
    const { client, bucket, prefix } = this;
    const sizes = new Map<string, number>();
    let ContinuationToken: string | undefined;
    do {
      const request = { Bucket: bucket, Prefix: prefix, ContinuationToken };
      const page = await this.persist(() => client.send(new ListObjectsV2Command(request)));
      for (const { Key = '', Size = 0 } of page.Contents ?? []) sizes.set(Key.slice(prefix.length), Size);
      ContinuationToken = page.NextContinuationToken;
    } while (ContinuationToken);
    return sizes;
  }

  async *read(name: string, bytes: number, start = 0): AsyncIterable<Uint8Array> {
    const end = start + bytes;
    for (let offset = start; offset < end;) {
      const piece = await this.persist(() => this.readFrom(name, offset, Math.min(end, offset + PART_BYTES)));
      if (piece.length === 0) return;
      yield piece.subarray(0, end - offset);
      offset += piece.length;
    }
  }

  /**
   * Reads a range of a file. If the response is interrupted, returns the bytes that have arrived, so that the next
   * request resumes from there. The result is empty if the range starts past the end of the file.
   */
  private async readFrom(name: string, start: number, end: number): Promise<Uint8Array> {
    const chunks: Uint8Array[] = [];
    try {
      const Range = `bytes=${start}-${end - 1}`;
      const { Body, ContentRange } = await this.client.send(
        new GetObjectCommand({ ...this.objectOf(name), Range }),
      );
      // A store or proxy that ignores the range sends the whole file.
      let skip = ContentRange === undefined ? start : 0;
      for await (const chunk of Body as AsyncIterable<Uint8Array>) {
        if (chunk.length > skip) chunks.push(chunk.subarray(skip));
        skip = Math.max(0, skip - chunk.length);
      }
    } catch (error) {
      if (chunks.length === 0 && (error as Error).name !== 'InvalidRange') throw error;
    }
    return Buffer.concat(chunks);
  }

  async write(name: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const { client } = this;
    const object = this.objectOf(name);
    const algorithm = this.usesCrc ? ({ ChecksumAlgorithm: 'CRC32' } as const) : {};
    const Parts: CompletedPart[] = [];
    let UploadId: string | undefined;
    let bytes = 0;
    try {
      for await (const Body of inParts(chunks)) {
        // The checksum lets the store reject data that was corrupted in transit. A bucket with Object Lock requires
        // one.
        const checksum = this.usesCrc
          ? algorithm
          : { ContentMD5: createHash('md5').update(Body).digest('base64') };
        const content = { ...object, ...checksum, Body };
        if (UploadId === undefined && Body.length < PART_BYTES) {
          await this.persist(() => client.send(new PutObjectCommand(content)));
          return;
        }
        if (Body.length === 0) break;
        UploadId ??= (
          await this.persist(() => client.send(new CreateMultipartUploadCommand({ ...object, ...algorithm })))
        ).UploadId;
        const part = { ...content, UploadId, PartNumber: Parts.length + 1 };
        const { ETag, ChecksumCRC32 } = await this.persist(() => client.send(new UploadPartCommand(part)));
        Parts.push({ PartNumber: part.PartNumber, ETag, ...(this.usesCrc && { ChecksumCRC32 }) });
        bytes += Body.length;
      }
      await this.complete(name, UploadId, Parts, bytes);
    } catch (error) {
      // Ignore errors from the cleanup, so that the original error is reported.
      if (UploadId !== undefined)
        await client.send(new AbortMultipartUploadCommand({ ...object, UploadId })).catch(() => undefined);
      throw error;
    }
  }

  private async complete(
    name: string,
    UploadId: string | undefined,
    Parts: CompletedPart[],
    bytes: number,
  ): Promise<void> {
    const { client } = this;
    const object = this.objectOf(name);
    try {
      await this.persist(() =>
        client.send(new CompleteMultipartUploadCommand({ ...object, UploadId, MultipartUpload: { Parts } })),
      );
    } catch (error) {
      // An earlier attempt may have completed the upload even though its response was lost.
      if ((error as Error).name !== 'NoSuchUpload') throw error;
      const head = await this.persist(() => client.send(new HeadObjectCommand(object))).catch(() => null);
      if (head?.ContentLength !== bytes) throw error;
    }
  }

  async remove(name: string): Promise<void> {
    await this.persist(() => this.client.send(new DeleteObjectCommand(this.objectOf(name))));
  }

  /** Retries one step of a transfer while the store or the network is failing. */
  private async persist<T>(step: () => Promise<T>): Promise<T> {
    const endMs = performance.now() + OUTAGE_MS_MAX;
    for (let attempt = 1; ; attempt++) {
      try {
        const result = await step();
        this.hasReplied = true;
        return result;
      } catch (error) {
        const {
          code = '',
          name,
          $metadata,
        } = error as NodeJS.ErrnoException & { $metadata?: { httpStatusCode?: number } };
        const status = $metadata?.httpStatusCode ?? 0;
        this.hasReplied ||= status !== 0;
        const isTransient =
          TRANSIENT.test(code) || TRANSIENT.test(name) || TRANSIENT_STATUSES.includes(status);
        if (!isTransient || !this.hasReplied || performance.now() >= endMs) {
          const [dns] = name === 'TimeoutError' ? this.names.problems() : [];
          if (dns !== undefined) (error as Error).message += `; ${dns.text}`;
          throw error;
        }
      }
      await sleep(RETRY_BACKOFF.delayMs(attempt));
    }
  }

  private objectOf(name: string): { Bucket: string; Key: string } {
    return { Bucket: this.bucket, Key: this.prefix + name };
  }
}

async function createClient({ lookup }: NameResolver): Promise<S3Client> {
  const { env } = process;
  // The configuration that the AWS SDK finds on its own, in the environment and the profile.
  const { config } = new S3Client({});
  const caBundle = env['AWS_CA_BUNDLE'] ?? '';
  const agentOptions = { keepAlive: true, maxSockets: CONNECTIONS_MAX, lookup };
  return new S3Client({
    // The AWS SDK doesn't read `AWS_DEFAULT_REGION`, and requires a value even for stores that ignore it.
    [LOCATION]:
      env['AWS_REGION'] || env['AWS_DEFAULT_REGION'] || (await config[LOCATION]().catch(() => 'us-east-1')),
    // S3-compatible stores rarely have a host name for each bucket.
    forcePathStyle: Boolean(await config.serviceConfiguredEndpoint?.()),
    requestChecksumCalculation: 'WHEN_REQUIRED',
    // Downloads need no S3 checksum, because the backup's manifest has a CRC for every file.
    responseChecksumValidation: 'WHEN_REQUIRED',
    requestHandler: {
      connectionTimeout: CONNECT_MS,
      socketTimeout: SILENCE_MS,
      // Given only options, the AWS SDK would send large uploads through an agent that has none of them.
      httpAgent: new HttpAgent(agentOptions),
      httpsAgent: new HttpsAgent({ ...agentOptions, ...(caBundle !== '' && { ca: readCaBundle(caBundle) }) }),
    },
  });
}

function readCaBundle(file: string): Buffer {
  try {
    return readFileSync(file);
  } catch (error) {
    throw new QuorateError('INVALID_ARGUMENT', `can't read AWS_CA_BUNDLE: ${(error as Error).message}`, {
      next: "set it to a PEM file with the store's CA certificates, or unset it",
    });
  }
}

/**
 * Regroups the chunks into parts. Every part except the last has exactly `PART_BYTES`, as some stores require. The last
 * part is smaller, and may be empty.
 */
async function* inParts(chunks: AsyncIterable<Uint8Array>): AsyncIterable<Buffer> {
  let held: Uint8Array[] = [];
  let bytes = 0;
  for await (const chunk of chunks) {
    held.push(chunk);
    bytes += chunk.length;
    while (bytes >= PART_BYTES) {
      const all = Buffer.concat(held);
      held = [all.subarray(PART_BYTES)];
      bytes -= PART_BYTES;
      yield all.subarray(0, PART_BYTES);
    }
  }
  yield Buffer.concat(held);
}
