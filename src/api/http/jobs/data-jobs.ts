/**
 * The commands that take many calls, such as `quorate backup create` and `import`, as the HTTP API sees it. The command line has the code, and
 * a server's root passes it in (docs/decisions/0069-data-over-http.md).
 */
import type { ClientTransport, ControlClient } from '../../../ports/index.js';

/** All that a job can reach: the cluster, with the rights of the caller, and the two bodies of the request. */
export interface JobContext {
  /** The gRPC address of this node. Like all addresses of a job it only names a member, and is not connected to. */
  readonly endpoint: string;
  readonly control: ControlClient;
  readonly transport: ClientTransport;
  /** The setting `limits.valueBytesMax`. */
  readonly valueBytesMax: number;
  /** The size that the request has announced for its body; 0 if it has not. */
  readonly uploadBytes: number;
  /** Whether the node's disk can take so many more bytes, and keep its reserve. */
  hasRoomFor(bytes: number): boolean;
  /** The body of the request. It can be read once. */
  upload(): AsyncIterable<Uint8Array>;
  /** Adds to the body of the response, as slowly as the client reads. The bytes must not change afterwards. */
  download(bytes: Uint8Array): Promise<void>;
  /** Writes a line about the job to the node's log. */
  note(line: string): void;
  /** Once the client has left this throws REFUSED, and so do all calls and both bodies. */
  throwIfAbandoned(): void;
  onAbandoned(listener: () => void): void;
}

export interface BackupQuery {
  /** 0: no limit. */
  readonly bytesPerSecond?: number;
}

export interface RestoreQuery extends BackupQuery {
  readonly backup?: string;
  readonly prefix?: string;
  readonly into?: string;
  readonly replace?: boolean;
  readonly ttl?: 'keep' | 'rebase';
  readonly settings?: boolean;
  readonly users?: boolean;
  readonly dryRun?: boolean;
}

export interface ExportQuery {
  readonly prefix?: string;
  readonly database?: number;
}

export interface ImportQuery {
  readonly merge?: boolean;
  readonly replace?: boolean;
  readonly database?: number;
  readonly toDatabase?: number;
  readonly dryRun?: boolean;
}

/** Each resolves to what its command prints with `--json`, and rejects as the command fails. */
export interface DataJobs {
  backup(job: JobContext, query: BackupQuery): Promise<object>;
  restore(job: JobContext, query: RestoreQuery): Promise<object>;
  abortRestore(job: JobContext, query: { readonly dryRun?: boolean }): Promise<object>;
  export(job: JobContext, query: ExportQuery): Promise<object>;
  import(job: JobContext, query: ImportQuery): Promise<object>;
  promote(job: JobContext, query: { readonly force?: boolean; readonly timeoutMs?: number }): Promise<object>;
  deletePrefix(job: JobContext, query: { readonly prefix: Uint8Array }): Promise<object>;
  supportBundle(job: JobContext): Promise<object>;
}
