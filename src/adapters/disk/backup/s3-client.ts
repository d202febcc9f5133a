/**
 * Configures the AWS SDK, which finds the credentials and endpoint in the usual places: the environment, profiles, or
 * the machine's role.
 */
import { readFileSync } from 'node:fs';
import { Agent as HttpAgent } from 'node:http';
import { Agent as HttpsAgent } from 'node:https';

import { S3Client } from '@aws-sdk/client-s3';

import { QuorateError } from '../../../foundation/base/index.js';
import type { NameResolver } from '../../dns/name-resolver.js';
import { pemOfFile, whyUnusable } from '../../../foundation/base/text-files/index.js';

const CONNECT_MS = 10_000;
/** The AWS SDK's default. */
const CONNECTIONS_MAX = 50;
/** A request fails if no data is sent or received for this long. */
const SILENCE_MS = 60_000;

export async function createClient({ lookup }: NameResolver): Promise<S3Client> {
  const { env } = process;
  // The configuration that the AWS SDK finds on its own, in the environment and the profile.
  const { config } = new S3Client({});
  const caBundle = env['AWS_CA_BUNDLE'] ?? '';
  const agentOptions = { keepAlive: true, maxSockets: CONNECTIONS_MAX, lookup };
  return new S3Client({
    // The AWS SDK doesn't read `AWS_DEFAULT_REGION`, and requires a value even for stores that ignore it.
    region:
      env['AWS_REGION'] || env['AWS_DEFAULT_REGION'] || (await config.region().catch(() => 'us-east-1')),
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

function readCaBundle(file: string): string {
  try {
    return pemOfFile(readFileSync(file));
  } catch (error) {
    throw new QuorateError('INVALID_ARGUMENT', `can't read AWS_CA_BUNDLE: ${whyUnusable(error)}`, {
      next: "set it to a PEM file with the store's CA certificates, or unset it",
    });
  }
}
