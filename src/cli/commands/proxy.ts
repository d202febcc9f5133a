/** `quorate proxy`: runs the sidecar that keeps Redis clients connected when their node fails (docs/guides/proxy.md). */
import { InvalidArgumentError, Option, type Command } from 'commander';

import { isAddress } from '../../foundation/base/addresses/index.js';
import { QuorateError } from '../../foundation/base/errors/index.js';
import {
  countBetween,
  durationMs,
  endpoints,
  tlsFilesOf,
  withTlsOptions,
  type TlsOptions,
} from '../runtime/arguments.js';
import { withExamples, type CommandSetup } from '../runtime/command-setup.js';

const LOCAL_NODES = ['127.0.0.1:7379', '127.0.0.1:7380', '127.0.0.1:7381'];

const HELP = `
Run one proxy beside each application, and configure the application for a single Redis server at the proxy's address.
If a node fails, the proxy moves its connections to another node, and no command is lost or runs twice.
Applications log in as usual. The proxy needs no login of its own, and stores nothing.

Exit codes: 0 stopped by a signal; 2 usage error, or an address or file can't be used.`;

interface Flags extends TlsOptions {
  readonly nodes: readonly string[];
  readonly listen: string;
  readonly socketMode: number;
  readonly http?: string;
  readonly timeout?: number;
  readonly bufferMb?: number;
  readonly discover: boolean;
  readonly zone?: string;
}

export function define(proxy: Command, { deps }: CommandSetup): void {
  proxy
    .addOption(
      new Option('--nodes <A,B,…>', 'Redis addresses of some nodes, or of a load balancer')
        .env('QUORATE_PROXY_NODES')
        .argParser(endpoints)
        .default(LOCAL_NODES, 'ports 7379 to 7381'),
    )
    .addOption(
      new Option('--listen <ADDRESS>', 'a loopback HOST:PORT, or the path of a Unix socket')
        .env('QUORATE_PROXY_LISTEN')
        .argParser(localAddress)
        .default('127.0.0.1:6379', '127.0.0.1:6379'),
    )
    .addOption(
      new Option('--socket-mode <MODE>', "the Unix socket's permissions")
        .argParser(fileMode)
        .default(0o600, '600'),
    )
    .option('--http <HOST:PORT>', 'serve /metrics, /healthz and /readyz at this address')
    .option('--timeout <DURATION>', 'how long commands wait for a usable node (default: 30s)', timeoutMs)
    .option('--buffer-mb <NUMBER>', 'limit on all buffers, in MiB (default: 512)', countBetween(16, 65_536))
    .addOption(
      new Option('--zone <NAME>', 'prefer the nodes with this zone label')
        .env('QUORATE_PROXY_ZONE')
        .conflicts('discover'),
    )
    .option('--no-discover', 'use only the addresses in --nodes');
  withExamples(
    withTlsOptions(proxy),
    'quorate proxy  # for the `quorate dev` cluster',
    'quorate proxy --nodes 10.0.0.1:7379,10.0.0.2:7379 --http 127.0.0.1:7790',
    'quorate proxy --nodes quorate:7379 --tls-ca ca.crt --listen /run/quorate/redis.sock',
  )
    .addHelpText('after', HELP)
    .action(async (flags: Flags) => {
      const problem = await deps.runProxy({
        listen: flags.listen,
        socketMode: flags.socketMode,
        http: flags.http ?? '',
        tls: tlsFilesOf(flags),
        options: {
          seeds: flags.nodes,
          discovers: flags.discover,
          zone: flags.zone ?? '',
          ...(flags.timeout === undefined ? {} : { timeoutMs: flags.timeout }),
          ...(flags.bufferMb === undefined ? {} : { bufferBytesMax: flags.bufferMb * 1024 * 1024 }),
        },
      });
      if (problem !== '')
        throw new QuorateError('INVALID_ARGUMENT', problem, {
          next: 'check --listen, --http and the TLS files',
        });
    });
}

function localAddress(text: string): string {
  if (text.includes('/') || (isAddress(text) && /^(127(\.\d{1,3}){3}|localhost|\[::1\]):/.test(text)))
    return text;
  throw new InvalidArgumentError(
    'Expected a loopback address such as 127.0.0.1:6379, or a path such as ./redis.sock. Connections to the proxy are neither encrypted nor resumable, so it must run beside the application.',
  );
}

function fileMode(text: string): number {
  if (/^0?[0-7]{3}$/.test(text)) return parseInt(text, 8);
  throw new InvalidArgumentError('Expected three octal digits, such as 660.');
}

function timeoutMs(text: string): number {
  if (durationMs(text) >= 1_000) return durationMs(text);
  throw new InvalidArgumentError('Expected at least 1s.');
}
