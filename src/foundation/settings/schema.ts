/**
 * The schema of a node's settings: their types, defaults and limits. names.ts describes each setting for `--help`, and
 * load.ts reads them from flags, the environment and a file. Cluster-wide settings are in cluster-settings.ts. Setting
 * names include their unit. Errors name the setting and the values that it accepts.
 */
import * as z from 'zod';
import { LABELS_MAX } from '../base/index.js';
import {
  addressSchema,
  CLIENT_AUTHS,
  readRespListeners,
  readTlsOverride,
  TLS_MODES,
  type RespListener,
} from './listeners.js';
import { parseByteSize } from '../base/units/index.js';

/** A value may be as long as a DNS name, which is the limit for the name of a Kubernetes node. */
const LABEL = /^[A-Za-z][A-Za-z0-9._-]{0,31}=[A-Za-z0-9][A-Za-z0-9._:/-]{0,252}$/;
const WEIGHT_MAX = 100;

export const labelsSchema = z
  .array(
    z
      .string()
      .regex(
        LABEL,
        'expected NAME=VALUE using letters, digits and . _ -, for example zone=a, with at most 32 characters in the name and 253 in the value',
      ),
  )
  .max(LABELS_MAX, `expected at most ${LABELS_MAX} labels`)
  .refine(hasNamesOnce, 'expected each name only once, for example zone=a,host=h1');

function hasNamesOnce(labels: readonly string[]): boolean {
  return new Set(labels.map((label) => label.slice(0, label.indexOf('=')))).size === labels.length;
}

/** Whether a list that another node sent contains only valid labels. */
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
export const MEMORY_BYTES_MIN = MIB;
/** A command must fit in one log entry, and an entry must fit in one frame between nodes, which is at most 80 MiB. */
const COMMAND_BYTES_CEILING = 64 * MIB;

/** Normalizes every form that `readRespListeners` accepts to a list. */
const respSchema = z
  .unknown()
  .transform((value, context): readonly RespListener[] => {
    const read = readRespListeners(value);
    if (read.ok) return read.listeners;
    context.addIssue({ code: 'custom', message: read.problem });
    return z.NEVER;
  })
  .prefault('127.0.0.1:7379');

/** A size, as a number or with a unit. `auto` derives it from the machine's memory. */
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

/** Ticks between a leader's heartbeats. `raft.electionTicks` is always higher. */
export const HEARTBEAT_TICKS = 2;
/** How much the speeds of two nodes' monotonic clocks may differ. Leases rely on this bound. */
export const CLOCK_DRIFT_RATIO = 0.1;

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

/** A listener's override of the `tls.*` settings. */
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
  /** With `memory`, nothing is written to `data`, and a restarted node is a new, empty node. */
  storage: z.enum(['disk', 'memory']).default('disk'),
  /** Listening addresses. If only `grpc` is given, the other ports are derived from its port (addresses.ts). */
  grpc: addressSchema.default('127.0.0.1:7600'),
  peer: addressSchema.default('127.0.0.1:7650'),
  resp: respSchema,
  http: addressSchema.default('127.0.0.1:7700'),
  /** Which clients can use the HTTP API and the console (docs/design/clients.md#http). */
  httpApi: z.enum(['local', 'on', 'off']).default('local'),
  /** Additional comma-separated host names through which clients without a password can reach the HTTP API. */
  httpHosts: z.string().default(''),
  /** How many nodes the server runs, each in its own process (processes.ts). `auto` means one per core. */
  processes: processesSchema,
  /** Each process gets its own block of ports. The first block starts here. 0 derives the start from the gRPC port. */
  processPorts: z.int().min(0).max(65_535).default(0),
  /** The host that clients and other nodes use to reach this node. If empty, the listening host is used. */
  advertiseHost: z.string().default(''),
  /** The gRPC addresses of nodes in the cluster to join. */
  join: z.array(addressSchema).max(64).default([]),
  /** A file that contains a join token. The token itself isn't a setting, because settings are logged and stored. */
  joinTokenFile: z.string().default(''),
  rejoinIfRemoved: z.boolean().default(false),
  /** The node creates its own cluster. */
  single: z.boolean().default(false),
  /** The shard count and the replicas per shard, for a cluster that is created without `quorate init`. */
  shards: z.int().min(1).max(4096).default(1),
  replicas: z.int().min(1).max(9).default(3),
  /**
   * This node's failure domains, widest first. Two replicas of a shard share a domain only if there is no alternative.
   */
  label: labelsSchema.default([]),
  /** Share of replicas relative to other nodes. */
  weight: z
    .number('expected a number from 0.01 to 100, such as 0.5 or 2')
    .refine(isWeight, 'expected a number from 0.01 to 100 with at most two decimals, such as 0.5 or 2')
    .default(1),
  insecure: z.boolean().default(false),
  /** Declares the cluster setting of the same name, like `eviction.policy`. */
  reads: z.string().default(''),
  /** Declares the cluster setting `leader.zones` in the same way. */
  leader: z.strictObject({ zones: z.string().default('') }).prefault({}),
  logLevel: z.enum(['debug', 'info', 'warn', 'error']).default('info'),
  logFormat: z.enum(['auto', 'json', 'text']).default('auto'),
  logKeys: z.enum(['hide', 'prefix', 'show']).default('hide'),

  /** Without `cert`, no listener uses TLS. The files are reloaded when they change. */
  tls: z
    .strictObject({
      /** PEM files: the node's certificate including any intermediates, its private key, and the CA's certificate. */
      cert: z.string().default(''),
      key: z.string().default(''),
      ca: z.string().default(''),
      mode: z.enum(TLS_MODES).default('required'),
      clientAuth: z.enum(CLIENT_AUTHS).default('none'),
      /** Overrides for individual listeners (listeners.ts). RESP listeners have theirs in `resp`. */
      grpc: tlsOverrideSchema,
      http: tlsOverrideSchema,
      peer: tlsOverrideSchema,
    })
    .prefault({}),
  /** Where the master keys for encryption at rest come from. Encryption is off if both are empty. */
  encryption: z
    .strictObject({ keyFile: z.string().default(''), keyCommand: z.string().default('') })
    .prefault({}),
  auth: z
    .strictObject({
      /**
       * If this node creates a cluster, the user `admin` gets the password in this file, and the user `default` is
       * disabled.
       */
      adminPasswordFile: z.string().default(''),
      /**
       * For recovering from a lost password. Local clients that don't log in get full access, and allow lists are
       * ignored.
       */
      recovery: z.boolean().default(false),
    })
    .prefault({}),
  audit: z
    .strictObject({
      /** If empty, `audit` in the data directory is used. */
      directory: z.string().default(''),
      filesKept: z.int().min(1).max(1000).default(4),
    })
    .prefault({}),
  tracing: z
    .strictObject({
      /** If empty, nothing is traced. The URL can't contain a password, because settings are logged and stored. */
      endpoint: z
        .string()
        .refine(
          (text) => text === '' || (/^https?:\/\/[^/@]+(\/|$)/.test(text) && z.url().safeParse(text).success),
          'expected a URL without a password, such as http://collector:4318; put credentials in tracing.headersFile',
        )
        .default(''),
      headersFile: z.string().default(''),
      sampleRatio: z.number().min(0).max(1).default(0.001),
    })
    .prefault({}),
  raft: z
    .strictObject({
      tickMs: z.int().min(5).max(10_000).default(50),
      /** Ticks without a leader before an election. The actual timeout is random in [n, 2n). */
      electionTicks: z.int().min(3).max(1000).default(6),
      /** If a log write takes longer, the node gives up its leaderships. */
      diskStallMs: z.int().min(100).max(600_000).default(1_000),
    })
    .prefault({}),
  log: z
    .strictObject({
      /** Whether each log write is fsynced. If not, a power failure can lose acknowledged writes. */
      sync: z.boolean().default(true),
      /**
       * How much log a group retains for a slow backup or archive, or for a replica that is still receiving a snapshot.
       * If such a replica falls further behind, its transfer restarts and twice as much log is retained for it, up to
       * 8 x `bytesMax`.
       */
      bytesMax: z
        .int()
        .min(64 * KIB)
        .default(512 * MIB),
    })
    .prefault({}),
  memory: z
    .strictObject({
      /**
       * The memory for the tables of all replicas on this node. 0 means no limit. At startup, `resolveMemory` replaces
       * `auto` with a size based on the machine's memory. If that step is skipped, `auto` means no limit.
       */
      max: memorySchema,
      /** The maximum number of items in all replicas on this node. 0 means no limit. */
      maxItems: z.int().min(0).default(0),
    })
    .prefault({}),
  /** The prefix rules of a cluster that this node helps to create (declared.ts). */
  rule: z
    .array(
      z.string('expected a text such as "rows:*,evict=lfu"'),
      'expected a list such as ["rows:*,evict=lfu"]',
    )
    .default([]),
  eviction: z
    .strictObject({
      /**
       * The cluster setting of the same name, for a cluster that this node helps to create. Empty if it wasn't given.
       * load.ts checks it like the cluster setting.
       */
      policy: z.string().default(''),
    })
    .prefault({}),
  feed: z
    .strictObject({
      /**
       * The maximum memory for each shard's change feed on this node, although `memory.max` may allow less (memory.ts).
       * With 0, no changes are kept, and a reader that was disconnected has to read the whole state again.
       */
      bytesMax: z
        .int()
        .min(0)
        .max(1024 * MIB)
        .default(MIB),
    })
    .prefault({}),
  disk: z
    .strictObject({
      /** Client writes are rejected when free space falls below this fraction of the disk, or below `reserveBytes`. */
      reserveRatio: z.number().min(0).max(0.5).default(0.05),
      reserveBytes: z
        .int()
        .min(0)
        .default(512 * MIB),
    })
    .prefault({}),
  shutdown: z
    .strictObject({
      /**
       * On shutdown, a node first transfers its leaderships and finishes in-flight requests. After this time, it stops
       * anyway.
       */
      timeoutMs: z.int().min(0).max(3_600_000).default(30_000),
    })
    .prefault({}),
  limits: z
    .strictObject({
      /**
       * The maximum size of a value. A higher limit can block a busy node long enough to trigger elections, so load.ts
       * warns about it.
       */
      valueBytesMax: z
        .int()
        .min(1)
        .max(COMMAND_BYTES_CEILING)
        .default(12 * MIB),
      /** The total size of one command's arguments. */
      commandBytesMax: z.int().min(KIB).max(COMMAND_BYTES_CEILING).default(COMMAND_BYTES_CEILING),
      connectionsMax: z.int().min(1).default(10_000),
      outputBytesMax: z
        .int()
        .min(KIB)
        .default(32 * MIB),
      /**
       * A soft limit on unread replies (see also `outputBytesMax`). A client that stays above the soft limit and reads
       * nothing for ten seconds is disconnected.
       */
      outputSoftBytesMax: z
        .int()
        .min(KIB)
        .default(8 * MIB),
      requestTimeoutMs: z.int().min(10).default(5_000),
      grpcConnectionsMax: z.int().min(1).default(10_000),
      /** Concurrent calls per gRPC connection, including streams. */
      grpcStreamsMax: z.int().min(1).max(65_536).default(256),
      /** The maximum size of one gRPC message, after decompression. */
      grpcMessageBytesMax: z
        .int()
        .min(MIB)
        .max(1024 * MIB)
        .default(16 * MIB),
    })
    .prefault({}),
  /** Constants that tests vary (`InternalName` in names.ts). */
  internal: z
    .strictObject({
      /** A checkpoint is due once a group's log has grown by this much, or by the last checkpoint's size if larger. */
      checkpointBytes: z
        .int()
        .min(4 * KIB)
        .default(16 * MIB),
      /** A checkpoint is due after this many entries in a group's log, or more if its state is large. */
      checkpointEntries: z.int().min(16).default(100_000),
      /** By default, only `feed.bytesMax` limits a feed. */
      feedEventsMax: z.int().min(0).default(16_777_216),
      /** The memory for commands that haven't been answered yet, although `memory.max` may allow less. */
      inflightBytesMax: z
        .int()
        .min(KIB)
        .default(64 * MIB),
      /** Shorter strings aren't compressed. With 1, even those that don't shrink are, and with 0, none. */
      compressedBytesMin: z.int().min(0).default(KIB),
      /** The size of the ballast file, which is deleted to free space when the disk is full. */
      ballastBytes: z
        .int()
        .min(0)
        .default(16 * MIB),
      /** Replaces the container's memory limit for the node's memory pressure, unless it is 0. */
      memoryLimitBytes: z.int().min(0).default(0),
      waitForQuorum: z.boolean().default(true),
    })
    .prefault({}),
});

export type NodeSettings = z.output<typeof nodeSettingsSchema>;
