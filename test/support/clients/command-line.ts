/** Runs a CLI command with a test's control client, and returns its output. */
import { randomBytes } from 'node:crypto';

import * as platform from '../../../src/adapters/platform/index.js';
import { NameResolver } from '../../../src/adapters/dns/name-resolver.js';
import { runCommandLine, type Tty, type CliDeps } from '../../../src/cli/index.js';
import type { ControlClient } from '../../../src/foundation/ports/index.js';
import { loadSettings } from '../../../src/foundation/settings/index.js';

export interface RanCommand {
  readonly code: number;
  readonly out: string;
  readonly err: string;
}

/** No terminal and no user. Time passes only while a command sleeps, and responses in flight arrive first. */
function noTty(): Tty {
  let nowMs = 0;
  return {
    ask: null,
    columns: 0,
    width: 0,
    showProgress: () => undefined,
    screen: null,
    emphasize: (text) => text,
    onInterrupt: () => () => undefined,
    monoMs: () => nowMs,
    sleep: (ms) => {
      nowMs += ms;
      return new Promise((resolve) => void setImmediate(resolve));
    },
  };
}

export async function runCommand(
  words: readonly string[],
  control: ControlClient,
  tty: Partial<Tty> = {},
  deps: Partial<CliDeps> = {},
): Promise<RanCommand> {
  const ran = { out: '', err: '' };
  const code = await runCommandLine([...words], {
    readVersion: () => Promise.resolve('1'),
    control,
    createResolver: () => Promise.resolve(new NameResolver()),
    findContextsFile: () => Promise.resolve(null),
    loadPlatform: () => Promise.resolve(platform),
    useTls: () => Promise.reject(new Error('not supported by this fake')),
    useLogin: () => Promise.reject(new Error('not supported by this fake')),
    defaultEndpoints: () => Promise.resolve(['127.0.0.1:7600']),
    tty: { ...noTty(), ...tty },
    entropy: { bytes: (count) => randomBytes(count) },
    print: (line) => (ran.out += `${line}\n`),
    printError: (line) => (ran.err += `${line}\n`),
    write: (data) => {
      ran.out += Buffer.from(data).toString();
      return Promise.resolve(null);
    },
    input: () => null,
    connect: () => Promise.reject(new Error('not supported by this fake')),
    hasReader: () => true,
    isNodeReady: () => Promise.resolve(false),
    readSettings: ({ flags }) =>
      Promise.resolve(loadSettings({ flags, environment: {}, file: null, stored: null })),
    runServer: () => Promise.resolve(0),
    recoverMeta: () => Promise.reject(new Error('not supported by this fake')),
    loadCertificateMaker: () => import('../../../src/adapters/certificates/index.js'),
    runProxy: () => Promise.reject(new Error('no proxy is started here')),
    runChaos: () => Promise.reject(new Error('no chaos run is started here')),
    packArchive: () => Promise.reject(new Error('not supported by this fake')),
    loadBackupAdapters: () => import('../../../src/adapters/disk/backup/index.js'),
    self: ['node'],
    ...deps,
  });
  return { ...ran, code };
}
