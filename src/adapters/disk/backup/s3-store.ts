/**
 * Backups in a bucket of S3, or of a store that speaks its protocol. The library finds credentials and address as all programs for
 * AWS do: in the environment, in profiles, or by the role of the machine.
 */
import {
  AbortMultipartUploadCommand,
  CompleteMultipartUploadCommand,
  CreateMultipartUploadCommand,
  DeleteObjectCommand,
  GetObjectCommand,
  paginateListObjectsV2,
  PutObjectCommand,
  S3Client,
  UploadPartCommand,
  type CompletedPart,
} from '@aws-sdk/client-s3';

/** Files are written and read in parts of this size. So no connection waits for the cluster, and a request can be repeated. */
const PART_BYTES = 8 * 1024 * 1024;
const CONNECT_MS = 10_000;
/** A store that sends and takes nothing for this long has failed. */
const SILENCE_MS = 60_000;
const ATTEMPTS_MAX = 5;

export class S3Store {
  readonly name: string;
  private readonly bucket: string;
  /** Empty, or ends with a slash. */
  private readonly prefix: string;
  private readonly client: S3Client;

  constructor(url: string) {
    const [bucket = '', ...folders] = url.slice('s3://'.length).split('/').filter(Boolean);
    this.name = `s3://${[bucket, ...folders].join('/')}`;
    this.bucket = bucket;
    this.prefix = folders.map((folder) => `${folder}/`).join('');
    const { env } = process;
    // The warning is about later releases of the library.
    env['AWS_SDK_JS_NODE_VERSION_SUPPORT_WARNING_DISABLED'] ??= 'true';
    this.client = new S3Client({
      // Other stores seldom have a host name for each bucket, and not all of them know the newer checksums.
      forcePathStyle: (env['AWS_ENDPOINT_URL_S3'] ?? env['AWS_ENDPOINT_URL']) !== undefined,
      requestChecksumCalculation: 'WHEN_REQUIRED',
      responseChecksumValidation: 'WHEN_REQUIRED',
      maxAttempts: ATTEMPTS_MAX,
      requestHandler: { connectionTimeout: CONNECT_MS, socketTimeout: SILENCE_MS },
    });
  }

  async list(): Promise<Map<string, number>> {
    const { client, bucket, prefix } = this;
    const sizes = new Map<string, number>();
    for await (const page of paginateListObjectsV2({ client }, { Bucket: bucket, Prefix: prefix })) {
      for (const { Key = '', Size = 0 } of page.Contents ?? []) sizes.set(Key.slice(prefix.length), Size);
    }
    return sizes;
  }

  async *read(name: string, bytes: number): AsyncIterable<Uint8Array> {
    for (let offset = 0; offset < bytes; offset += PART_BYTES) {
      const Range = `bytes=${offset}-${Math.min(bytes, offset + PART_BYTES) - 1}`;
      const { Body } = await this.client.send(new GetObjectCommand({ ...this.objectOf(name), Range }));
      if (Body !== undefined) yield await Body.transformToByteArray();
    }
  }

  async write(name: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const { client } = this;
    const object = this.objectOf(name);
    const Parts: CompletedPart[] = [];
    let UploadId: string | undefined;
    try {
      for await (const Body of inParts(chunks)) {
        if (UploadId === undefined && Body.length < PART_BYTES) {
          await client.send(new PutObjectCommand({ ...object, Body }));
          return;
        }
        if (Body.length === 0) break;
        UploadId ??= (await client.send(new CreateMultipartUploadCommand(object))).UploadId;
        const PartNumber = Parts.length + 1;
        const { ETag } = await client.send(new UploadPartCommand({ ...object, UploadId, PartNumber, Body }));
        Parts.push({ PartNumber, ETag });
      }
      await client.send(
        new CompleteMultipartUploadCommand({ ...object, UploadId, MultipartUpload: { Parts } }),
      );
    } catch (error) {
      // The first error is the one to report.
      if (UploadId !== undefined)
        await client.send(new AbortMultipartUploadCommand({ ...object, UploadId })).catch(() => undefined);
      throw error;
    }
  }

  async remove(name: string): Promise<void> {
    await this.client.send(new DeleteObjectCommand(this.objectOf(name)));
  }

  private objectOf(name: string): { Bucket: string; Key: string } {
    return { Bucket: this.bucket, Key: this.prefix + name };
  }
}

/** All parts have `PART_BYTES`, as some stores demand. The last one has less, and may be empty. */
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
