/** Stores backups in an S3 or S3-compatible bucket. */
import { createHash, randomUUID } from 'node:crypto';

import {
  AbortMultipartUploadCommand,
  CompleteMultipartUploadCommand,
  CreateMultipartUploadCommand,
  DeleteObjectCommand,
  GetObjectCommand,
  HeadObjectCommand,
  ListObjectsV2Command,
  PutObjectCommand,
  UploadPartCommand,
  type CompletedPart,
  type CreateMultipartUploadCommandInput,
  type ListObjectsV2CommandInput,
  type ListObjectsV2CommandOutput,
  type S3Client,
} from '@aws-sdk/client-s3';

import { QuorateError } from '../../../foundation/base/index.js';
import { NameResolver } from '../../dns/name-resolver.js';
import { createClient } from './s3-client.js';
import { S3Retries, type S3Error } from './s3-retries.js';

/**
 * Files are written and read in parts of this size. Each part is held in memory in full. A request to the store can
 * therefore be retried, and never stalls halfway because the cluster is slow to supply or accept the data.
 */
const PART_BYTES = 8 * 1024 * 1024;
/** S3's limit for one upload. */
const PARTS_MAX = 10_000;
/** The metadata that tells which multipart upload an object came from. */
const UPLOAD_MARK = 'quorate-upload';
const DIRECTORY_BUCKET_SUFFIX = '--x-s3';
const RANGE_NOT_SATISFIABLE = 416;

export class S3Store {
  readonly name: string;
  private readonly bucket: string;
  /** The start of every object key. It is either empty or ends with a slash. */
  private readonly prefix: string;
  /**
   * Whether uploads carry S3's newer CRC-32 checksums. Not all stores support them, so the default is Content-MD5,
   * except in AWS's directory buckets, which don't support that.
   */
  private readonly usesCrc: boolean;

  private constructor(
    url: string,
    private readonly client: S3Client,
    private readonly retries: S3Retries,
  ) {
    const [bucket = '', ...directories] = url.slice('s3://'.length).split('/').filter(Boolean);
    this.name = `s3://${[bucket, ...directories].join('/')}`;
    this.bucket = bucket;
    this.prefix = directories.map((directory) => `${directory}/`).join('');
    this.usesCrc =
      bucket.endsWith(DIRECTORY_BUCKET_SUFFIX) ||
      process.env['AWS_REQUEST_CHECKSUM_CALCULATION']?.toUpperCase() === 'WHEN_SUPPORTED';
  }

  static async open(url: string): Promise<S3Store> {
    const names = new NameResolver();
    return new S3Store(url, await createClient(names), new S3Retries(names));
  }

  async list(): Promise<Map<string, number>> {
    const { bucket, prefix } = this;
    const sizes = new Map<string, number>();
    for (let ContinuationToken: string | undefined; ;) {
      const page = await this.listPage({ Bucket: bucket, Prefix: prefix, ContinuationToken });
      for (const { Key = '', Size = 0 } of page.Contents ?? []) sizes.set(Key.slice(prefix.length), Size);
      const next = page.NextContinuationToken ?? '';
      if (!(page.IsTruncated ?? next !== '')) return sizes;
      // With only part of the list, complete backups would look unfinished, and an old one would be the newest.
      if (next === '' || next === ContinuationToken)
        throw new Error("the store listed only some of the files, and doesn't support ListObjectsV2's pages");
      ContinuationToken = next;
    }
  }

  private listPage(request: ListObjectsV2CommandInput): Promise<ListObjectsV2CommandOutput> {
    const command = new ListObjectsV2Command(request);
    // The AWS SDK takes an empty response, or any web page, for an empty list.
    command.middlewareStack.add(
      (next) => async (args) => {
        const result = await next(args);
        const { body } = result.response as { body: Uint8Array };
        if (!Buffer.from(body).includes('ListBucketResult'))
          throw new Error("the response isn't a list of files, so the endpoint may not be an S3 server");
        return result;
      },
      { step: 'deserialize', priority: 'high' },
    );
    return this.retries.persist(() => this.client.send(command));
  }

  async *read(name: string, bytes: number, start = 0): AsyncIterable<Uint8Array> {
    const end = start + bytes;
    for (let offset = start; offset < end;) {
      const piece = await this.retries.persist(() =>
        this.readFrom(name, offset, Math.min(end, offset + PART_BYTES)),
      );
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
      const isPastEnd = (error as S3Error).$metadata?.httpStatusCode === RANGE_NOT_SATISFIABLE;
      if (chunks.length === 0 && !isPastEnd) throw error;
    }
    return Buffer.concat(chunks);
  }

  async write(name: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const { client } = this;
    const object = this.objectOf(name);
    const algorithm = this.usesCrc ? ({ ChecksumAlgorithm: 'CRC32' } as const) : {};
    const Parts: CompletedPart[] = [];
    let UploadId: string | undefined;
    const mark = randomUUID();
    try {
      for await (const Body of inParts(chunks)) {
        // The checksum lets the store reject data that was corrupted in transit. A bucket with Object Lock requires
        // one.
        const checksum = this.usesCrc
          ? algorithm
          : { ContentMD5: createHash('md5').update(Body).digest('base64') };
        const content = { ...object, ...checksum, Body };
        if (UploadId === undefined && Body.length < PART_BYTES) {
          await this.retries.persist(() => client.send(new PutObjectCommand(content)));
          return;
        }
        if (Body.length === 0) break;
        if (Parts.length === PARTS_MAX) throw tooLargeError(name);
        UploadId ??= await this.begin({ ...object, ...algorithm, Metadata: { [UPLOAD_MARK]: mark } });
        const part = { ...content, UploadId, PartNumber: Parts.length + 1 };
        const { ETag, ChecksumCRC32 } = await this.retries.persist(() =>
          client.send(new UploadPartCommand(part)),
        );
        Parts.push({ PartNumber: part.PartNumber, ETag, ...(this.usesCrc && { ChecksumCRC32 }) });
      }
      await this.complete(name, UploadId, Parts, mark);
    } catch (error) {
      // Ignore errors from the cleanup, so that the original error is reported.
      if (UploadId !== undefined)
        await client.send(new AbortMultipartUploadCommand({ ...object, UploadId })).catch(() => undefined);
      throw error;
    }
  }

  private async begin(request: CreateMultipartUploadCommandInput): Promise<string> {
    const { UploadId = '' } = await this.retries.persist(() =>
      this.client.send(new CreateMultipartUploadCommand(request)),
    );
    // Without an ID, each part would be stored as the whole file.
    if (UploadId === '') throw new Error("the store didn't start a multipart upload");
    return UploadId;
  }

  private async complete(
    name: string,
    UploadId: string | undefined,
    Parts: CompletedPart[],
    mark: string,
  ): Promise<void> {
    const { client } = this;
    const object = this.objectOf(name);
    try {
      await this.retries.persist(() =>
        client.send(new CompleteMultipartUploadCommand({ ...object, UploadId, MultipartUpload: { Parts } })),
      );
    } catch (error) {
      // An earlier attempt may have completed the upload even though its response was lost. But the error
      // also means that the upload was aborted, and then the object is an older one.
      if ((error as Error).name !== 'NoSuchUpload') throw error;
      const head = await this.retries
        .persist(() => client.send(new HeadObjectCommand(object)))
        .catch(() => null);
      if (head?.Metadata?.[UPLOAD_MARK] !== mark) throw error;
    }
  }

  async remove(name: string): Promise<void> {
    try {
      await this.retries.persist(() => this.client.send(new DeleteObjectCommand(this.objectOf(name))));
    } catch (error) {
      // Unlike AWS, some stores report a missing object, also if this request's first attempt has removed it.
      if ((error as Error).name !== 'NoSuchKey') throw error;
    }
  }

  private objectOf(name: string): { Bucket: string; Key: string } {
    return { Bucket: this.bucket, Key: this.prefix + name };
  }
}

function tooLargeError(name: string): QuorateError {
  const limitGib = Math.floor((PARTS_MAX * PART_BYTES) / 2 ** 30);
  return new QuorateError('REJECTED', `${name} is larger than ${limitGib} GiB, the limit for a file in S3`, {
    next: 'split the shard, or back up to a directory',
  });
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
