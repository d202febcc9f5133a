#!/usr/bin/env node
/**
 * The program's entry point. It runs the command line with the real terminal and network, and exits with the command's
 * exit code. Modules are loaded on demand, because loading the server and gRPC takes longer than printing `--help`.
 */
import path from 'node:path';
import { fileURLToPath } from 'node:url';

import type { Certificates } from './adapters/index.js';
import type { ChaosOutcome, ChaosRequest } from './cli/index.js';
import type { ClientTlsOptions, ConnectOptions } from './client/index.js';
import type { ControlClient } from './foundation/ports/index.js';

const NODE_VERSION_MIN = 26;

// The rest of the program is loaded after this check, because an older Node.js may be unable to load it.
if (parseInt(process.versions.node, 10) < NODE_VERSION_MIN) {
  console.error(
    `Quorate needs Node.js ${NODE_VERSION_MIN} or later, but this is Node.js ${process.versions.node}.`,
  );
  process.exit(1);
}
const { ttyOfProcess, runCommandLine, defaultEndpoints } = await import('./cli/index.js');

// A reader that closes the pipe early (`quorate status | head`) is not an error.
let hasReader = true;
process.stdout.on('error', () => (hasReader = false));
process.stderr.on('error', () => undefined);

let connected: Promise<ControlClient> | null = null;
/** The client's TLS certificates, or null if TLS isn't used. */
let certificates: Certificates | null = null;
/** The `authorization` header. Empty if the command doesn't log in. */
let authorization = '';
/** The certificates and credentials in the form that the SDK takes. */
let sdkOptions: Partial<ConnectOptions> = {};

const control: ControlClient = {
  call: (address, method, request, deadlineMs, done) => {
    connected ??= import('./adapters/control/index.js').then((adapters) => {
      const credentials = certificates && adapters.createChannelCredentials(certificates);
      return adapters.createGrpcControlClient(
        () => credentials && { credentials, isOptional: false },
        authorization,
      );
    });
    void connected.then((client) => client.call(address, method, request, deadlineMs, done));
  },
};

const READINESS_MS = 2_000;

async function isNodeReady(httpAddress: string): Promise<boolean> {
  try {
    const reply = await fetch(`http://${httpAddress}/readyz`, { signal: AbortSignal.timeout(READINESS_MS) });
    await reply.text();
    return reply.ok;
  } catch {
    return false; // rejected, reset or timed out; callers don't need to know which
  }
}

const loadPlatform = () => import('./adapters/platform/index.js');

/** Returns the path of the CLI's contexts file, which is in the user's configuration directory by default. */
async function findContextsFile(): Promise<string | null> {
  const directory = (await loadPlatform()).userConfigDirectory();
  return process.env['QUORATE_CONTEXTS'] || (directory && path.join(directory, 'quorate', 'contexts.json'));
}

interface ChaosHarness {
  runChaosCommand(
    request: ChaosRequest,
    program: string,
    access: Partial<ConnectOptions>,
  ): Promise<ChaosOutcome>;
}

const exitCode = await runCommandLine(process.argv.slice(2), {
  readVersion: async () => (await import('./foundation/base/index.js')).VERSION,
  control,
  createResolver: async () => new (await import('./adapters/control/index.js')).NameResolver(),
  useTls: async (files) => {
    certificates = (await import('./adapters/control/index.js')).loadClientCertificates(files);
    sdkOptions = { ...sdkOptions, tls: files as ClientTlsOptions };
  },
  useLogin: async (login) => {
    authorization = (await import('./adapters/control/index.js')).authorizationOf(login);
    sdkOptions = { ...sdkOptions, ...login };
  },
  connect: async (options, cluster) =>
    (await import('./roots/sdk.js')).connect(cluster === 'other' ? options : { ...sdkOptions, ...options }),
  findContextsFile,
  defaultEndpoints,
  print: (line) => void process.stdout.write(`${line}\n`),
  write: (data) =>
    new Promise((resolve) => void process.stdout.write(data, (error) => resolve(error ?? null))),
  input: () => (process.stdin.isTTY ? null : process.stdin),
  hasReader: () => hasReader,
  printError: (line) => void process.stderr.write(`${line}\n`),
  tty: ttyOfProcess(),
  entropy: { bytes: (count) => crypto.getRandomValues(new Uint8Array(count)) },
  isNodeReady,
  readSettings: async (request) => {
    const { certificateProblem, readSettings } = await import('./adapters/index.js');
    const read = readSettings({ ...request, environment: process.env });
    const problem = read.ok ? await certificateProblem(read.loaded.settings) : null;
    return problem === null ? read : { ok: false, reason: 'usage', problems: [problem] };
  },
  runServer: async (request) => (await import('./roots/server.js')).runServer(request),
  runProxy: async (request) => (await import('./roots/server.js')).runProxy(request),
  recoverMeta: async (directory, isDry) =>
    (await import('./roots/server.js')).recoverMetaIn(directory, isDry),
  loadCertificateMaker: () => import('./adapters/certificates/index.js'),
  packArchive: async (files) => (await import('./adapters/tar/index.js')).packArchive(files),
  loadBackupAdapters: () => import('./adapters/disk/backup/index.js'),
  runChaos: async (request) => {
    // The harness is built separately, so that the program doesn't contain it.
    const harness = (await import(new URL('../chaos/harness.js', import.meta.url).href)) as ChaosHarness;
    return harness.runChaosCommand(request, fileURLToPath(import.meta.url), sdkOptions);
  },
  loadPlatform,
  self: [process.execPath, ...process.execArgv, fileURLToPath(import.meta.url)],
});
// Exiting would discard the output that a full pipe hasn't accepted yet.
for (const stream of [process.stdout, process.stderr])
  if (stream.writableLength > 0) await new Promise((flushed) => void stream.write('', flushed));
process.exit(exitCode);
