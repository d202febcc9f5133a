/**
 * The schema of a node's settings: their types, defaults and limits. names.ts describes each of them for
 * `--help`, and load.ts reads them from flags, the environment and a file. Settings that the whole cluster
 * shares are in cluster-settings.ts. Units are in the names. Errors name the setting and what it accepts.
 */
import * as z from 'zod';
import { LABELS_MAX } from '../base/index.js';
import { MEMORY_BYTES_MIN } from './cluster-settings.js';
import {
  addressSchema,
  CLIENT_AUTHS,
  readRespListeners,
  readTlsOverride,
  TLS_MODES,
  type RespListener,
} from './listeners.js';
import { parseByteSize } from './units.js';

const LABEL = /^[A-Za-z][A-Za-z0-9._-]{0,31}=[A-Za-z0-9][A-Za-z0-9._:/-]{0,63}$/;
const WEIGHT_MAX = 100;

export const labelsSchema = z
  .array(z.string().regex(LABEL, 'expected NAME=VALUE in letters, digits and . _ -, for example zone=a'))
  .max(LABELS_MAX, `expected at most ${LABELS_MAX} labels`)
  .refine(hasNamesOnce, 'expected each name once, for example zone=a,host=h1');

function hasNamesOnce(labels: readonly string[]): boolean {
  return new Set(labels.map((label) => label.slice(0, label.indexOf('=')))).size === labels.length;
}

/** Whether a list that another node sent consists of labels. */
export function isLabels(labels: readonly string[]): boolean {
  return labelsSchema.safeParse(labels).success;
}

/** Weights are sent in hundredths, so they have at most two decimals. */
export function isWeight(weight: number): boolean {
  const hundredths = weightInHundredths(weight);
  return hundredths >= 1 && weight <= WEIGHT_MAX && Math.abs(weight * 100 - hundredths) < 1e-6;
}

export function weightInHundredths(weight: number): number {
  return Math.round(weight * 100);
}

const KIB = 1024;
const MIB = 1024 * KIB;
/** A command must fit into one log entry, and that into one frame between nodes, which has at most 80 MiB. */
const COMMAND_BYTES_CEILING = 64 * MIB;

/** All forms that `readRespListeners` accepts become a list. */
const respSchema = z
  .unknown()
  .transform((value, context): readonly RespListener[] => {
    const read = readRespListeners(value);
    if (read.ok) return read.listeners;
    context.addIssue({ code: 'custom', message: read.problem });
    return z.NEVER;
  })
  .prefault('127.0.0.1:7379');

/** A size, as a number or with a unit; `auto`: by the machine's memory. */
const memorySchema = z
  .unknown()
  .transform((value, context): number | 'auto' => {
    if (value === 'auto') return value;
    const bytes = typeof value === 'string' ? parseByteSize(value) : value;
    const isSize = typeof bytes === 'number' && Number.isSafeInteger(bytes);
    if (isSize && (bytes === 0 || bytes >= MEMORY_BYTES_MIN)) return bytes;
    const message = 'expected auto, 0 (no limit), or a size of at least 1mb such as 512mb or 2gb';
    context.addIssue({ code: 'custom', message });
    return z.NEVER;
  })
  .prefault('auto');

export const PROCESSES_MAX = 64;

const processesSchema = z
  .unknown()
  .transform((value, context): number | 'auto' => {
    if (value === 'auto') return value;
    const count = /^\d+$/.test(String(value)) ? Number(value) : 0;
    if (count >= 1 && count <= PROCESSES_MAX) return count;
    context.addIssue({ code: 'custom', message: `expected auto, or a number from 1 to ${PROCESSES_MAX}` });
    return z.NEVER;
  })
  .prefault(1);

/** What a listener does otherwise than `tls.*` say. */
const tlsOverrideSchema = z
  .string()
  .check((context) => {
    const read = readTlsOverride(context.value);
    if (typeof read === 'string')
      context.issues.push({ code: 'custom', message: read, input: context.value });
  })
  .default('');

export const nodeSettingsSchema = z.strictObject({
  /** Data directory. */
  data: z.string().min(1).default('./data'),
  /** `memory`: nothing is written to `data`, and a node that restarts is a new, empty one. */
  storage: z.enum(['disk', 'memory']).default('disk'),
  /** Listening addresses. If only `grpc` is given, the other ports follow from its port (addresses.ts). */
  grpc: addressSchema.default('127.0.0.1:7600'),
  peer: addressSchema.default('127.0.0.1:7650'),
  resp: respSchema,
  http: addressSchema.default('127.0.0.1:7700'),
  /** Which clients the HTTP listener serves the API and the console to (docs/decisions/0062-http-api.md). */
  httpApi: z.enum(['local', 'on', 'off']).default('local'),
  /** Further names under which clients without a password reach the HTTP API, with commas between them. */
  httpHosts: z.string().default(''),
  /** How many nodes the server runs, each in a process of its own (processes.ts); `auto`: one for each core. */
  processes: processesSchema,
  /** The first of the ports that these processes have for themselves; 0: derived from the gRPC port. */
  processPorts: z.int().min(0).max(65_535).default(0),
  /** Host under which clients and other nodes reach this one; empty: the listening host. */
  advertiseHost: z.string().default(''),
  /** gRPC addresses of nodes of the cluster to join. */
  join: z.array(addressSchema).max(64).default([]),
  /** File with a join token. The token itself is no setting, since settings are logged and stored. */
  joinTokenFile: z.string().default(''),
  /** The node founds a cluster of its own. */
  single: z.boolean().default(false),
  /** For a cluster that is founded without `quorate init`: its shards, and unless it is `single`, the replicas of each. */
  shards: z.int().min(1).max(4096).default(1),
  replicas: z.int().min(1).max(9).default(3),
  /**
   * Failure domains of this node, the widest first. Two replicas of a shard are in the same one only if there
   * is no other.
   */
  label: labelsSchema.default([]),
  /** Share of replicas relative to other nodes. */
  weight: z
    .number('expected a number from 0.01 to 100, such as 0.5 or 2')
    .refine(isWeight, 'expected a number from 0.01 to 100 with at most two decimals, such as 0.5 or 2')
    .default(1),
  insecure: z.boolean().default(false),
  /**
   * How a leader answers reads without an explicit consistency: `quorum` asks a quorum for each; `lease` relies
   * on clocks whose speeds differ by at most `raft.clockDriftRatio`. It must be the same on all nodes, since a
   * quorum has to grant the lease.
   */
  reads: z.enum(['quorum', 'lease']).default('quorum'),
  logLevel: z.enum(['debug', 'info', 'warn', 'error']).default('info'),
  logFormat: z.enum(['auto', 'json', 'text']).default('auto'),
  logKeys: z.enum(['hide', 'prefix', 'show']).default('hide'),

  /** Without `cert` no listener speaks TLS. The files are read again when they change. */
  tls: z
    .strictObject({
      /** Files in PEM: the node's certificate with those between it and the CA, its key, and the CA's certificate. */
      cert: z.string().default(''),
      key: z.string().default(''),
      ca: z.string().default(''),
      mode: z.enum(TLS_MODES).default('required'),
      clientAuth: z.enum(CLIENT_AUTHS).default('none'),
      /** What single listeners do otherwise (listeners.ts). RESP listeners have the same in `resp`. */
      grpc: tlsOverrideSchema,
      http: tlsOverrideSchema,
      peer: tlsOverrideSchema,
    })
    .prefault({}),
  auth: z
    .strictObject({
      /** A cluster that this node founds begins with the user `admin` and this password, and `default` is disabled. */
      adminPasswordFile: z.string().default(''),
      /** For a lost password: clients on this machine that don't log in may do everything, and allow lists don't count. */
      recovery: z.boolean().default(false),
    })
    .prefault({}),
  audit: z
    .strictObject({
      /** Empty: `audit` in the data directory. */
      folder: z.string().default(''),
      fileBytesMax: z
        .int()
        .min(4 * KIB)
        .default(16 * MIB),
      filesKept: z.int().min(1).max(1000).default(4),
    })
    .prefault({}),
  tracing: z
    .strictObject({
      /** Empty: nothing is traced. It has no password, since settings are logged and stored. */
      endpoint: z
        .string()
        .refine(
          (text) => text === '' || (/^https?:\/\/[^/@]+(\/|$)/.test(text) && z.url().safeParse(text).success),
          'expected a URL without a password, such as http://collector:4318; credentials go into tracing.headersFile',
        )
        .default(''),
      headersFile: z.string().default(''),
      sampleRatio: z.number().min(0).max(1).default(0.001),
      requestsPerSecondMax: z.int().min(1).max(10_000).default(100),
    })
    .prefault({}),
  raft: z
    .strictObject({
      tickMs: z.int().min(5).max(10_000).default(50),
      /** Ticks without a leader before an election; the time-out is random in [n, 2n). */
      electionTicks: z.int().min(3).max(1000).default(6),
      heartbeatTicks: z.int().min(1).max(100).default(2),
      preVote: z.boolean().default(true),
      /** If a log write takes longer, the node gives up its leaderships. */
      diskStallMs: z.int().min(100).max(600_000).default(1_000),
      /** How much the speeds of two nodes' monotonic clocks may differ. */
      clockDriftRatio: z.number().min(0.001).max(0.5).default(0.1),
      /** Idle groups send no heartbeats; nodes watch each other instead. */
      quiesce: z.boolean().default(true),
    })
    .prefault({}),
  log: z
    .strictObject({
      /** Whether each write of the log is fsynced. Without that a power loss destroys acknowledged writes. */
      sync: z.boolean().default(true),
      /** Bytes of a group's log after which a checkpoint is due (or the last checkpoint's size, if larger). */
      checkpointBytes: z
        .int()
        .min(4 * KIB)
        .default(16 * MIB),
      /**
       * How much of a group's log is kept for slow receivers of snapshots, in addition to what is kept anyway.
       * When a receiver needs more, its transfer is restarted, and the limit is doubled for it, up to 8 x
       * `bytesMax`.
       */
      bytesMax: z
        .int()
        .min(64 * KIB)
        .default(512 * MIB),
      /** Entries of a group's log after which a checkpoint is due. */
      checkpointEntries: z.int().min(16).default(10_000),
      /**
       * Age of a group's newest checkpoint at which the next is due, if anything was applied since; 0: never by
       * age.
       */
      checkpointIntervalMs: z.int().min(0).default(300_000),
    })
    .prefault({}),
  snapshot: z
    .strictObject({
      /** Limit for checkpoints that the node sends, and for those that it receives. Higher rates slow clients down. */
      bytesPerSecondMax: z
        .int()
        .min(64 * KIB)
        .default(32 * MIB),
    })
    .prefault({}),
  memory: z
    .strictObject({
      /**
       * Memory of the tables of all replicas on this node. `auto`: memory.ts decides if the caller
       * passes the machine's size, else no limit. 0: no limit.
       */
      max: memorySchema,
      /** Items of all replicas on this node; 0: no limit. */
      maxItems: z.int().min(0).default(0),
    })
    .prefault({}),
  feed: z
    .strictObject({
      /**
       * Maximum memory of each shard's change feed on this node; `memory.max` may allow less (memory.ts).
       * 0: no changes are kept, and a reader that was disconnected has to read the whole state.
       */
      bytesMax: z
        .int()
        .min(0)
        .max(1024 * MIB)
        .default(MIB),
      /** Maximum number of a shard's changes that are kept. */
      eventsMax: z.int().min(0).max(16_777_216).default(32_768),
    })
    .prefault({}),
  disk: z
    .strictObject({
      /** Below this share of the disk, or below `reserveBytes`, client writes are refused. */
      reserveRatio: z.number().min(0).max(0.5).default(0.05),
      reserveBytes: z
        .int()
        .min(0)
        .default(512 * MIB),
      /** Size of a file that is deleted when the disk is full. */
      ballastBytes: z
        .int()
        .min(0)
        .default(16 * MIB),
    })
    .prefault({}),
  shutdown: z
    .strictObject({
      /**
       * A node that stops first transfers its leaderships and finishes open requests. After this time it closes
       * anyway.
       */
      timeoutMs: z.int().min(0).max(3_600_000).default(30_000),
      waitForQuorum: z.boolean().default(true),
    })
    .prefault({}),
  limits: z
    .strictObject({
      /** Higher values may block a busy node for so long that new leaders are elected; load.ts warns. */
      valueBytesMax: z
        .int()
        .min(1)
        .max(COMMAND_BYTES_CEILING)
        .default(8 * MIB),
      /** All arguments of one command. */
      commandBytesMax: z.int().min(KIB).max(COMMAND_BYTES_CEILING).default(COMMAND_BYTES_CEILING),
      connectionsMax: z.int().min(1).default(10_000),
      outputBytesMax: z
        .int()
        .min(KIB)
        .default(32 * MIB),
      /** A client that stays above this limit for ten seconds is disconnected, too. */
      outputSoftBytesMax: z
        .int()
        .min(KIB)
        .default(8 * MIB),
      /** Memory of commands that are not answered yet. */
      inflightBytesMax: z
        .int()
        .min(KIB)
        .default(64 * MIB),
      requestTimeoutMs: z.int().min(10).default(5_000),
      grpcConnectionsMax: z.int().min(1).default(10_000),
      /** Open calls of one gRPC connection, streams included. */
      grpcStreamsMax: z.int().min(1).max(65_536).default(256),
      /** One gRPC message, after decompression. */
      grpcMessageBytesMax: z
        .int()
        .min(MIB)
        .max(1024 * MIB)
        .default(16 * MIB),
    })
    .prefault({}),
});

export type NodeSettings = z.output<typeof nodeSettingsSchema>;
export type NodeSettingsInput = z.input<typeof nodeSettingsSchema>;
