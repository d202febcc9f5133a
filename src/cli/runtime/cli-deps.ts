/**
 * What the command line uses of the outside: where it prints, how it reaches nodes, how it starts one.
 * `quorate.ts` passes the real ones, tests pass their own.
 */
import type { NodeId } from '../../base/index.js';
import type { CacheClient, ConnectOptions } from '../../client/index.js';
import type { BackupAdapters } from '../../operations/backup.js';
import type { ControlClient, Entropy, LoginOptions } from '../../ports/index.js';
import type { LoadResult, SettingName } from '../../settings/index.js';

/** What `quorate server` was given on the command line. */
export interface ServerRequest {
  readonly flags: ReadonlyMap<SettingName, string>;
  /** Path of the settings file; null: quorate.yaml, if there is one. */
  readonly configPath: string | null;
  /** The server ends when its standard input ends: then the process that started it is gone. */
  readonly watchParent: boolean;
}

export interface CliDeps {
  /** Version of this program. */
  readVersion(): Promise<string>;
  readonly control: ControlClient;
  /** Encrypts everything that is sent to nodes from now on. Rejects with INVALID_ARGUMENT if the files can't be used. */
  useTls(files: TlsFiles): Promise<void>;
  /** Logs in with all calls. To be called before the first one. */
  useLogin(login: LoginOptions): Promise<void>;
  /**
   * A client of the SDK, with the certificates and the login of `control`, unless it is for another cluster. Rejects as `connect` of
   * the SDK does.
   */
  connect(options: ConnectOptions, cluster?: 'other'): Promise<CacheClient>;
  /** File with the contexts of this user; null: there can be none. */
  readonly contextsFile: string | null;
  /** gRPC addresses to try when the user names none. */
  defaultEndpoints(): Promise<readonly string[]>;
  /** Writes a line to standard output. */
  print(line: string): void;
  /** Writes to standard output, and resolves when that has taken all of it. Resolves with the error if it can't. */
  write(data: Uint8Array | string): Promise<Error | null>;
  /** Standard input; null if it is a terminal. */
  input(): AsyncIterable<Uint8Array> | null;
  /** False once the reader of standard output is gone: printing is pointless then. */
  hasReader(): boolean;
  /** Writes a line to standard error. */
  printError(line: string): void;
  readonly tty: Tty;
  readonly entropy: Pick<Entropy, 'bytes'>;
  /** A page of a node's HTTP listener; null: there was no answer. */
  readPage(address: string, path: string): Promise<string | null>;
  /** The settings with which such a server would run. */
  readSettings(request: Omit<ServerRequest, 'watchParent'>): Promise<LoadResult>;
  /** Runs a node in this process; resolves with the exit code once it has ended. */
  runServer(request: ServerRequest): Promise<number>;
  /** Lets the meta group continue from the copy in a stopped node's directory; `isDry`: changes nothing. */
  recoverMeta(folder: string, isDry: boolean): Promise<RecoveredMeta>;
  /** What makes certificates. */
  loadCertificateMaker(): Promise<CertificateMaker>;
  loadBackupAdapters(): Promise<BackupAdapters>;
  /** Resolves to a .tar.gz with these texts, by their paths. */
  packArchive(files: ReadonlyMap<string, string>): Promise<Uint8Array>;
  /** Loads the chaos harness and runs it, with the certificates and the login of `control`. */
  runChaos(request: ChaosRequest): Promise<ChaosOutcome>;
  /** Command and leading arguments that run this program again. */
  readonly self: readonly [string, ...string[]];
}

/** The options of `quorate chaos`, as they were typed. The harness checks them. */
export type ChaosFlags = Readonly<
  Partial<
    Record<'nodes' | 'minutes' | 'seed' | 'faults' | 'workload' | 'report', string> &
      Record<'tier' | 'secure', boolean>
  >
>;

export interface ChaosRequest {
  readonly flags: ChaosFlags;
  /** The gRPC addresses of all nodes of a marked cluster; null: the harness starts a cluster. */
  readonly endpoints: readonly string[] | null;
  /** How the line begins that repeats the run. */
  readonly command: string;
  /** Gets the lines of the summary. */
  readonly print: (line: string) => void;
}

export type ChaosOutcome =
  | { readonly kind: 'judged'; readonly result: { readonly passed: boolean } }
  | { readonly kind: 'usage' | 'failed'; readonly problem: string }
  | { readonly kind: 'interrupted' };

/** Files in PEM. */
export interface TlsFiles {
  /** Undefined: the CAs that this machine trusts. */
  readonly ca?: string | undefined;
  /** What this client shows of itself. */
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
}

/** In PEM. */
export interface KeyAndCertificate {
  readonly cert: string;
  readonly key: string;
}

export interface CertificateMaker {
  makeAuthority(name: string, days: number): Promise<KeyAndCertificate>;
  /** `hosts`: at which a node is reached; empty: the certificate is a client's. */
  issueCertificate(
    authority: KeyAndCertificate,
    request: { readonly name: string; readonly hosts: readonly string[]; readonly days: number },
  ): Promise<KeyAndCertificate>;
}

export interface RecoveredMeta {
  readonly clusterId: string;
  readonly nodeId: NodeId;
  /** The node is the only member of the meta group already: there is nothing to recover. */
  readonly isAlone: boolean;
  /** What is lost by the recovery, in words. */
  readonly losses: readonly string[];
}

export interface Screen {
  /** Draws over what was drawn before. Lines that don't fit are cut off. */
  draw(lines: readonly string[]): void;
}

/** The terminal at which the user sits, if there is one, and the clock. */
export interface Tty {
  /** Asks on standard error; null where there is no user to answer. */
  readonly ask: ((question: string, echo?: 'hidden') => Promise<string>) | null;
  /** Columns of standard error; 0: it is no terminal, and what is written there stays. */
  readonly columns: number;
  /** Columns of standard output; 0: it is no terminal, or its width is unknown. */
  readonly width: number;
  /** Replaces the progress line on standard error. Only where `columns` is above 0. */
  showProgress(line: string): void;
  /** Standard output, where it is a terminal that can be drawn on; else null. */
  readonly screen: Screen | null;
  /** Highlights text on standard output, where colours are wanted. */
  emphasise(text: string): string;
  /** Ctrl-C calls the listener instead of ending the process, until the returned function is called. */
  onInterrupt(listener: () => void): () => void;
  monoMs(): number;
  sleep(ms: number): Promise<void>;
}
