/** The composition root of a multi-process server (docs/design/cluster.md#processes). Each process runs server.ts. */
import { promisify } from 'node:util';

import {
  crc32,
  createFatal,
  createImplicitToken,
  createPinoLogger,
  createSystemEntropy,
  describeStartFailure,
  encryptionOf,
  endOnUncaught,
  fatalReasonOf,
  ForkedProcess,
  generateMachineId,
  listenShared,
  nodeFiles,
  onStopRequest,
  ProcessDirectories,
  storeSettings,
  Supervisor,
  systemClock,
  systemTimers,
} from '../adapters/index.js';
import { EXIT_CODES, isError, KNOWN_VERSIONS, VERSION } from '../foundation/base/index.js';
import {
  checkProcesses,
  clientAddresses,
  describeRespListener,
  isLocalNode,
  JOIN_TOKEN_VARIABLE,
  settingsOfProcess,
  tlsOfListener,
  type LoadedSettings,
  type NodeSettings,
} from '../foundation/settings/index.js';
import { checkFormat, readKeyring } from '../replication/storage/index.js';
import { nodesHere, processCountHere, resolveMemory, stopMsMaxOf } from './node-ports.js';

/** After a stop request, a process normally exits within `stopMsMaxOf`. A hung process is killed this much later. */
const KILL_AFTER_MS = 2_000;

export interface Processes {
  readonly count: number;
  /** The numbers of the processes to start: the configured ones, plus any beyond `count` that still have data. */
  readonly numbers: readonly number[];
}

export function processesOf(settings: NodeSettings): Processes {
  const count = processCountHere(settings);
  const stored = settings.storage === 'disk' ? new ProcessDirectories(settings.data).numbers() : [];
  const wanted = Array.from({ length: count }, (_, i) => i + 1);
  return { count, numbers: [...wanted, ...stored.filter((number) => number > count)] };
}

/** Runs the processes until they have exited, and resolves with the exit code. */
export async function runSupervisor(
  loaded: LoadedSettings,
  processes: Processes,
  watchParent: boolean,
): Promise<number> {
  const settings = resolveMemory(loaded.settings, { servers: nodesHere(), processes: processes.count });
  const problems = checkProcesses(settings, Math.max(...processes.numbers));
  for (const problem of problems) process.stderr.write(`quorate: ${problem}\n`);
  if (problems.length > 0) return EXIT_CODES.usage;
  const logger = createPinoLogger({
    level: settings.logLevel,
    format: settings.logFormat,
    fields: { pid: process.pid },
  });
  const fatal = createFatal(logger);
  endOnUncaught(fatal);
  for (const warning of loaded.warnings) logger.warn('settings', { warning });
  logger.info('supervising', {
    version: VERSION,
    processes: processes.count,
    memoryMax: settings.memory.max,
  });

  const directories = settings.storage === 'disk' ? new ProcessDirectories(settings.data) : null;
  const environment = { ...process.env, ...ownTokenFor(settings) };
  let supervisor: Supervisor | null = null;
  let stopListening: () => void;
  let id: string;
  try {
    if (directories !== null) await checkDataDirectory(settings);
    stopListening = await listenShared(clientAddresses(settings), (socket, listener) =>
      supervisor === null ? socket.destroy() : supervisor.onConnection(socket, listener),
    );
    id = directories?.open() ?? generateMachineId();
  } catch (error) {
    if (!isError(error)) throw error;
    fatal(fatalReasonOf(error), describeStartFailure(error, settings.data), error);
    return EXIT_CODES[fatalReasonOf(error)];
  }

  return new Promise((resolve) => {
    const started = (supervisor = new Supervisor({
      ...processes,
      stopMsMax: stopMsMaxOf(settings) + KILL_AFTER_MS,
      clock: systemClock,
      timers: systemTimers,
      logger,
      orderFor: (number) => ({
        number,
        settings: settingsOfProcess(settings, { id, ...processes }, number),
        isLeaving: directories?.prepare(number, number > processes.count) ?? false,
      }),
      fork: (order, events) => new ForkedProcess(order, environment, events),
      deleteDirectory: (number) => directories?.delete(number),
      onStarted: () => {
        if (directories !== null) storeSettings(settings.data, loaded.toStore);
        const { grpc, resp, http, storage } = settings;
        logger.info('all processes are listening', {
          grpc,
          resp: resp.map(describeRespListener),
          http,
          storage,
        });
      },
      onEnded: resolve,
    }));
    // A second Ctrl-C kills this process immediately, and must kill the child processes too.
    process.once('exit', () => started.signal('SIGKILL'));
    onStopRequest(watchParent, settings.tls.cert === '' ? null : () => started.signal('SIGHUP'), (why) => {
      logger.info('stopping', { why });
      stopListening();
      started.stop();
    });
    started.start();
  });
}

/**
 * Checks the data directory's format and master key. The supervisor must do this itself, because it writes to the
 * directory before any node has checked it.
 */
async function checkDataDirectory(settings: NodeSettings): Promise<void> {
  const deps = { directory: settings.data, files: nodeFiles, crc32, entropy: createSystemEntropy() };
  const format = await promisify(checkFormat)(nodeFiles, settings.data, KNOWN_VERSIONS);
  await promisify(readKeyring)({ ...deps, encryption: encryptionOf(settings) }, format, null);
}

/**
 * Generates a join token for this server's own processes, if the operator has no reason to pass one but they may need
 * one to join each other: on loopback once a login is required, and on any other address with `--single`. Servers that
 * create a cluster together derive a common token from their admin password instead.
 */
function ownTokenFor(settings: NodeSettings): NodeJS.ProcessEnv {
  const isGiven = settings.joinTokenFile !== '' || Boolean(process.env[JOIN_TOKEN_VARIABLE]);
  const isNeeded = settings.single || (isLocalNode(settings) && settings.auth.adminPasswordFile === '');
  if (isGiven || !isNeeded || tlsOfListener(settings, 'peer') !== null) return {};
  return { [JOIN_TOKEN_VARIABLE]: createImplicitToken(createSystemEntropy()) };
}
