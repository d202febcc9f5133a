/** `quorate join-token`: creates a token that lets servers join a cluster or create a new one. */
import { randomBytes } from 'node:crypto';
import { InvalidArgumentError, type Command } from 'commander';

import { parseDurationMs } from '../../foundation/base/units/index.js';
import {
  encodeTokenId,
  formatJoinToken,
  SECRET_KEY_BYTES,
  TOKEN_NONCE_BYTES,
  TOKEN_VALID_MS_MAX,
} from '../../replication/codec/index.js';
import type { ControlMethods } from '../../foundation/ports/index.js';
import type { CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';

const VALID_MS = 3_600_000;
const HELP = `
Pass the token to a new server with --join-token-file FILE or in QUORATE_JOIN_TOKEN. Any number of servers can use it
until it expires, so treat it like a password. Existing members don't need a token to restart.
Servers with node certificates don't need one, and neither do servers on 127.0.0.1 unless the cluster requires a login.`;

interface TokenOptions {
  readonly ttl?: number;
  readonly newCluster?: boolean;
  readonly out?: string;
}

export function define(command: Command, { cluster }: CommandSetup): void {
  cluster
    .define(command, createToken, {
      examples: [
        'quorate join-token --endpoint 10.0.0.1:7600 --out join-token',
        'quorate join-token --new-cluster --out join-token  # before `quorate init`',
      ],
    })
    .option('--ttl <DURATION>', 'time until the token expires, such as 10m or 24h (default: 1h)', validMs)
    .option('--new-cluster', 'create the token offline, for the initial servers of a new cluster to share')
    .option('--out <FILE>', 'write the token to a file that only you can read, instead of standard output')
    .addHelpText('after', HELP);
}

async function createToken(
  run: CommandRun,
  { ttl = VALID_MS, newCluster, out }: TokenOptions,
): Promise<void> {
  const { token, expiresMs } =
    newCluster === true ? generateToken(ttl) : await run.call('joinToken', { validMs: ttl });
  const expires = new Date(expiresMs).toISOString();
  if (out === undefined) run.print({ token, expires }, [token]);
  else {
    (await run.deps.loadPlatform()).writeFiles({ file: out, content: `${token}\n`, mode: 0o600 });
    run.print({ file: out, expires }, [`${out}: a join token, valid until ${expires}`]);
  }
}

function generateToken(validForMs: number): ControlMethods['joinToken']['response'] {
  const expiresMs = Date.now() + validForMs;
  const id = encodeTokenId(null, expiresMs, randomBytes(TOKEN_NONCE_BYTES));
  return { token: formatJoinToken({ id, key: randomBytes(SECRET_KEY_BYTES) }), expiresMs };
}

function validMs(text: string): number {
  // A bare number means seconds, as in other options.
  const ms = parseDurationMs(text, 1000);
  if (ms !== null && ms >= 1 && ms <= TOKEN_VALID_MS_MAX) return ms;
  throw new InvalidArgumentError('Expected a duration of at most a year, such as 10m or 24h.');
}
