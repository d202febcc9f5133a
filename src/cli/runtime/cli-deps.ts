/**
 * The command line's external dependencies: where it prints, how it reaches nodes and how it starts a node.
 * `quorate.ts` passes the real implementations, and tests pass their own.
 */
import type { ChildProcess, SpawnOptions } from 'node:child_process';
import type { NodeId } from '../../foundation/base/index.js';
import type { CacheClient, ConnectOptions } from '../../client/index.js';
import type { BackupAdapters } from '../../operations/backup.js';
import type { HostNames } from '../../operations/import.js';
import type { ControlClient, Entropy, LoginOptions } from '../../foundation/ports/index.js';
import type { ProxyOptions } from '../../proxy/index.js';
import type { LoadResult, SettingName } from '../../foundation/settings/index.js';

/** The arguments of `quorate server`. */
export interface ServerRequest {
  readonly flags: ReadonlyMap<SettingName, string>;
  /** The settings file's path. Null means quorate.yaml, if it exists. */
  readonly configPath: string | null;
  /** Exit when standard input closes, which means that the parent process is gone. */
  readonly watchParent: boolean;
}

/** The arguments of `quorate proxy`. */
export interface ProxyRequest {
  /** HOST:PORT, or the path of a Unix socket, which contains a slash. */
  readonly listen: string;
  readonly socketMode: number;
  /** The address for metrics and health checks, or an empty string. */
  readonly http: string;
  readonly tls: TlsFiles | null;
  readonly options: Partial<ProxyOptions> & Pick<ProxyOptions, 'seeds'>;
}

export interface CliDeps {
  /** Version of this program. */
  readVersion(): Promise<string>;
  readonly control: ControlClient;
  /** Creates the resolver for the host names of a Redis source. */
  createResolver(): Promise<HostNames>;
  /** Uses TLS for all later calls to nodes. Rejects with INVALID_ARGUMENT if the files can't be used. */
  useTls(files: TlsFiles): Promise<void>;
  /** Sends these credentials with every call. Must be called before the first call. */
  useLogin(login: LoginOptions): Promise<void>;
  /**
   * Creates an SDK client. It uses the same certificates and credentials as `control`, unless `cluster` is `'other'`.
   * Rejects with the same errors as the SDK's `connect`.
   */
  connect(options: ConnectOptions, cluster?: 'other'): Promise<CacheClient>;
  /**
   * The file that stores this user's contexts (named clusters and how to connect to them), or null if there is nowhere
   * to store them.
   */
  findContextsFile(): Promise<string | null>;
  /** The gRPC addresses to try if the user specifies none. */
  defaultEndpoints(): Promise<readonly string[]>;
  /** Writes a line to standard output. */
  print(line: string): void;
  /**
   * Writes to standard output, and resolves once all the data has been accepted. On failure, resolves with the error.
   */
  write(data: Uint8Array | string): Promise<Error | null>;
  /** Standard input; null if it is a terminal. */
  input(): AsyncIterable<Uint8Array> | null;
  /** False once the reader of standard output has closed it, so there is no point in printing more. */
  hasReader(): boolean;
  /** Writes a line to standard error. */
  printError(line: string): void;
  readonly tty: Tty;
  readonly entropy: Pick<Entropy, 'bytes'>;
  /** Asks `/readyz` of a node without TLS. Resolves to false if the node doesn't respond. */
  isNodeReady(httpAddress: string): Promise<boolean>;
  /** Loads the settings that a server started with this request would use. */
  readSettings(request: Omit<ServerRequest, 'watchParent'>): Promise<LoadResult>;
  /** Runs a node in this process, and resolves with the exit code once the node has stopped. */
  runServer(request: ServerRequest): Promise<number>;
  /** Runs a proxy in this process. Resolves to an empty string once it has stopped, or to why it couldn't start. */
  runProxy(request: ProxyRequest): Promise<string>;
  /** Recovers the meta group from the replica in a stopped node's directory. With `isDry`, changes nothing. */
  recoverMeta(directory: string, isDry: boolean): Promise<RecoveredMeta>;
  loadCertificateMaker(): Promise<CertificateMaker>;
  loadBackupAdapters(): Promise<BackupAdapters>;
  /** Packs the files, which are keyed by path, into a .tar.gz archive. */
  packArchive(files: ReadonlyMap<string, string>): Promise<Uint8Array>;
  /** Loads and runs the chaos harness, with the same certificates and credentials as `control`. */
  runChaos(request: ChaosRequest): Promise<ChaosOutcome>;
  /** Command and leading arguments that run this program again. */
  readonly self: readonly [string, ...string[]];
  loadPlatform(): Promise<Platform>;
}

/** What commands need from the operating system. adapters/platform/ describes each member. */
export interface Platform {
  writeFiles(...files: { file: string; content: string; mode?: number; temporary?: string }[]): void;
  syncFile(file: string): void;
  makeDirectory(directory: string): void;
  readonly STOP_SIGNALS: readonly NodeJS.Signals[];
  readonly DETACHED: SpawnOptions;
  readonly CAN_LIST_PROCESSES: boolean;
  requestStop(server: ChildProcess): void;
  listProcesses(
    word: string,
  ): { pid: number; parentPid: number; words: readonly string[]; workingDirectory: string }[];
  quoteArgument(word: string): string;
}

/** The options of `quorate chaos`, exactly as typed. The harness validates them. */
export type ChaosFlags = Readonly<
  Partial<
    Record<'nodes' | 'shards' | 'minutes' | 'seed' | 'faults' | 'workload' | 'report', string> &
      Record<'tier' | 'secure', boolean>
  >
>;

export interface ChaosRequest {
  readonly flags: ChaosFlags;
  /**
   * The gRPC addresses of all nodes of a cluster that allows chaos tests. If null, the harness starts its own cluster.
   */
  readonly endpoints: readonly string[] | null;
  /** The start of the command line that reproduces the run. */
  readonly command: string;
  /** Receives each line of the summary. */
  readonly print: (line: string) => void;
}

export type ChaosOutcome =
  | { readonly kind: 'checked'; readonly result: object; readonly exitCode: number }
  | { readonly kind: 'usage' | 'failed'; readonly problem: string }
  | { readonly kind: 'interrupted' };

/** Paths of PEM files. */
export interface TlsFiles {
  /** If undefined, the system CAs are trusted. */
  readonly ca?: string | undefined;
  /** The client certificate. */
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
}

/** A private key and its certificate, both PEM-encoded. */
export interface KeyAndCertificate {
  readonly cert: string;
  readonly key: string;
}

export interface CertificateMaker {
  makeAuthority(name: string, days: number): Promise<KeyAndCertificate>;
  /** `hosts` lists a node's host names and IP addresses. It is empty for a client certificate. */
  issueCertificate(
    authority: KeyAndCertificate,
    request: { readonly name: string; readonly hosts: readonly string[]; readonly days: number },
  ): Promise<KeyAndCertificate>;
}

export interface RecoveredMeta {
  readonly clusterId: string;
  readonly nodeId: NodeId;
  /** The node is already the meta group's only member, so there is nothing to recover. */
  readonly isAlone: boolean;
  /** Human-readable descriptions of what the recovery loses. */
  readonly losses: readonly string[];
}

export interface Screen {
  /** Replaces the previous output. Lines that don't fit are truncated. */
  draw(lines: readonly string[]): void;
}

/** The user's terminal, if there is one, and the clock. */
export interface Tty {
  /** Prompts on standard error. Null if the session isn't interactive. */
  readonly ask: ((question: string, echo?: 'hidden') => Promise<string>) | null;
  /** The width of standard error. 0 if it isn't a terminal, in which case output can't be overwritten. */
  readonly columns: number;
  /** The width of standard output. 0 if it isn't a terminal or its width is unknown. */
  readonly width: number;
  /** Replaces the progress line on standard error. Use only if `columns` is greater than 0. */
  showProgress(line: string): void;
  /** Standard output if it is a terminal that can be redrawn, otherwise null. */
  readonly screen: Screen | null;
  /** Highlights text on standard output, if colors are enabled. */
  emphasize(text: string): string;
  /** Makes Ctrl-C call the listener instead of killing the process, until the returned function is called. */
  onInterrupt(listener: () => void): () => void;
  monoMs(): number;
  sleep(ms: number): Promise<void>;
}
