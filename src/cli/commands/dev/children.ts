/**
 * Runs the nodes of a local cluster as child processes.
 *
 * Each child has its own process group, so Ctrl-C reaches only this process, which then shuts the children down
 * gracefully. Each child's standard input is a pipe from this process, and the child exits when the pipe closes. That
 * way no child is left behind, no matter how this process exits.
 */
import { spawn, type ChildProcess } from 'node:child_process';
import { closeSync, openSync, readFileSync, realpathSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { must } from '../../../foundation/base/index.js';
import type { CliDeps, Platform } from '../../runtime/cli-deps.js';
import type { PlannedNode } from './plan.js';

/**
 * How long a node gets to stop before it is killed. This is longer than a graceful shutdown takes with the default
 * `shutdown.timeoutMs`.
 */
const STOP_MS_MAX = 40_000;
const WATCH_PARENT = '--watch-parent';

/** What is needed to start this program again as a child process. */
export interface Launcher {
  readonly self: CliDeps['self'];
  readonly platform: Platform;
}

export interface Ending {
  readonly code: number | null;
  readonly signal: string | null;
}

export class NodeProcess {
  readonly pid: number;
  /** The arguments that start this node. */
  readonly words: readonly string[];
  /** How the process exited. Null while it runs. */
  ending: Ending | null = null;
  private readonly process: ChildProcess;
  private readonly ended: Promise<Ending>;

  constructor(
    readonly node: PlannedNode,
    private readonly launcher: Launcher,
    others: readonly PlannedNode[],
    /** Additional flags for `quorate server`. */
    flags: readonly string[],
    onEnd: (child: NodeProcess, ending: Ending) => void,
  ) {
    this.words = [...serverWords(node, others), ...flags];
    const log = openSync(node.logFile, 'a');
    const [command, ...leading] = launcher.self;
    this.process = spawn(command, [...leading, ...this.words, WATCH_PARENT], {
      ...launcher.platform.DETACHED,
      stdio: ['pipe', log, log],
      // Each node divides the machine's memory and cores by the number of nodes to get its share.
      env: { ...environmentWithoutTls(), QUORATE_NODES_HERE: String(others.length + 1) },
    });
    closeSync(log);
    this.pid = this.process.pid ?? 0;
    this.process.stdin?.on('error', () => undefined); // the child has already exited
    this.ended = new Promise((resolve) => {
      const finish = (ending: Ending): void => {
        if (this.ending) return;
        this.ending = ending;
        resolve(ending);
        onEnd(this, ending);
      };
      this.process.once('exit', (code, signal) => finish({ code, signal }));
      this.process.once('error', (error) => finish({ code: null, signal: error.message }));
    });
  }

  /** Shuts the node down gracefully, and kills it if that takes too long. */
  async stop(): Promise<void> {
    if (this.ending) return;
    this.launcher.platform.requestStop(this.process);
    const timer = setTimeout(() => this.kill(), STOP_MS_MAX);
    await this.ended;
    clearTimeout(timer);
  }

  kill(): void {
    if (!this.ending) this.process.kill('SIGKILL');
  }

  /** Describes why the process exited. */
  describeEnding(): string {
    const { code, signal } = must(this.ending, 'ending');
    return signal === null ? `exit code ${code}` : `killed by ${signal}`;
  }

  /** The last line of the node's log, which explains why it exited. */
  lastLogLine(): string {
    try {
      const lines = readFileSync(this.node.logFile, 'utf8').trimEnd().split('\n');
      return lines.at(-1) ?? '';
    } catch {
      return ''; // the log can't be read; the exit code is reported anyway
    }
  }
}

/**
 * Returns the arguments that start a node. Every address is passed as a flag, so that a restart with different
 * `--base-*` ports overrides the stored addresses.
 */
function serverWords(node: PlannedNode, others: readonly PlannedNode[]): string[] {
  const words = ['server', '--data', node.directory];
  const { grpc, peer, resp, moved, sentinel, http } = node.addresses;
  words.push(
    '--grpc',
    grpc,
    '--peer',
    peer,
    '--resp',
    resp,
    '--resp',
    `${moved},routing=moved`,
    '--resp',
    // It has no data, and only this machine can reach it.
    `${sentinel},routing=sentinel,auth=off`,
    '--http',
    http,
  );
  if (others.length > 0) words.push('--join', others.map((other) => other.addresses.grpc).join(','));
  return words;
}

/** The command that restarts a node. The node remembers its addresses and its size. */
export function restartCommand(launcher: Launcher, node: PlannedNode): string {
  return commandLine(launcher, ['server', '--data', node.directory]);
}

/** The command line that runs this program with `words`, as a user would type it in the current directory. */
export function commandLine({ self, platform }: Launcher, words: readonly string[]): string {
  return [...self.map(shorten), ...words].map((word) => platform.quoteArgument(word)).join(' ');
}

function shorten(word: string): string {
  if (word === process.execPath) return 'node';
  return path.isAbsolute(word) ? path.relative(process.cwd(), word) : word;
}

/**
 * Returns the environment without the `QUORATE_TLS_*` and `QUORATE_AUTH_ADMIN_*` variables. The TLS variables are meant
 * for clients, and a node that inherited them would use a client's certificate.
 */
function environmentWithoutTls(): NodeJS.ProcessEnv {
  return Object.fromEntries(
    Object.entries(process.env).filter(([name]) => !/^QUORATE_(TLS_|AUTH_ADMIN_)/.test(name)),
  );
}

const POLL_MS = 50;

/**
 * Returns the pids of this user's servers that use one of these data directories. A server's own child processes are
 * left out. This finds nodes that the user restarted by hand, which are not children of `quorate dev`. It finds none on
 * systems other than Linux.
 */
export function findServers(platform: Platform, directories: readonly string[]): number[] {
  return listServers(platform, directories).map(({ pid }) => pid);
}

function listServers(
  platform: Platform,
  directories: readonly string[],
): ReturnType<Platform['listProcesses']> {
  if (directories.length === 0) return [];
  const wanted = new Set(directories.map(realPath));
  const servers = platform.listProcesses('server').filter(({ words, workingDirectory }) => {
    const directory = dataDirectoryIn(words);
    return directory !== undefined && wanted.has(realPath(path.resolve(workingDirectory, directory)));
  });
  return servers.filter(({ parentPid }) => !servers.some(({ pid }) => pid === parentPid));
}

/** Waits for the nodes of a killed `quorate dev`, which hold their directories and ports while they shut down. */
export async function waitForOrphans(platform: Platform, directories: readonly string[]): Promise<void> {
  const hasOrphans = (): boolean =>
    listServers(platform, directories).some(
      ({ words, parentPid }) =>
        words.includes(WATCH_PARENT) && !platform.listProcesses('dev').some(({ pid }) => pid === parentPid),
    );
  const endMs = performance.now() + STOP_MS_MAX;
  while (hasOrphans() && performance.now() < endMs) await sleep(POLL_MS);
}

/** Shuts down the servers with these data directories gracefully, and kills those that take too long. */
export async function stopServers(platform: Platform, directories: readonly string[]): Promise<void> {
  const endMs = performance.now() + STOP_MS_MAX;
  signalServers(platform, directories, 'SIGTERM');
  while (findServers(platform, directories).length > 0) {
    if (performance.now() > endMs) return signalServers(platform, directories, 'SIGKILL');
    await sleep(POLL_MS);
  }
}

export function signalServers(
  platform: Platform,
  directories: readonly string[],
  signal: NodeJS.Signals,
): void {
  for (const pid of findServers(platform, directories)) {
    try {
      process.kill(pid, signal);
    } catch {
      // The process has just exited.
    }
  }
}

function dataDirectoryIn(words: readonly string[]): string | undefined {
  const flags = words
    .slice(words.indexOf('server'))
    .flatMap((word) => (word.startsWith('--data=') ? ['--data', word.slice('--data='.length)] : word));
  return flags.includes('--data') ? flags[flags.indexOf('--data') + 1] : undefined;
}

function realPath(directory: string): string {
  try {
    return realpathSync(directory);
  } catch {
    return path.resolve(directory); // an in-memory node creates no directory
  }
}
