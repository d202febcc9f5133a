/**
 * Explains where a key is stored and what it contains, or why it is missing. The SDK reads the key itself. Control
 * calls then look up the cluster's nodes, the prefix rules, and the clients that may have deleted the key. If a call
 * fails because the user lacks a permission or a node is unreachable, `notes` says so.
 */
import { QuorateError } from '../foundation/base/errors/index.js';
import type { NodeId } from '../foundation/base/index.js';
import { inspectKey, type InspectedEntry, type Removal } from '../client/index.js';
import type { DeletionRequest } from '../foundation/ports/index.js';
import { RULE_SETTING, rulesOf, type PrefixRule } from '../foundation/settings/rules/index.js';
import { mapConcurrently, orFailure, withCache, type AdminClient } from './cluster.js';
import { membersOf, type Member } from './node-status.js';

const REQUESTS_SHOWN_MAX = 5;

export interface Explanation {
  readonly key: string;
  /** `invalidated` means that the key is stored but isn't returned to applications. */
  readonly state: 'present' | 'invalidated' | 'absent';
  readonly slot: number;
  readonly shard: number;
  readonly leader: Placement | null;
  readonly replicas: readonly Placement[];
  /**
   * These five fields are null for a missing key. `elements` is also null for a string. `bytes` is the stored value's
   * size.
   */
  readonly type: string | null;
  readonly elements: number | null;
  readonly version: number | null;
  readonly ttlMs: number | null;
  readonly bytes: number | null;
  /** Null if the key is missing, if no rule lets it move to disk, or if the leader couldn't be queried. */
  readonly tier: 'memory' | 'disk' | null;
  /** Null if the rules couldn't be read. */
  readonly rules: readonly PrefixRule[] | null;
  readonly entry: ExplainedEntry | null;
  readonly gone: Gone | null;
  readonly notes: readonly string[];
}

export interface Placement {
  /** Null if the user isn't allowed to list the nodes. */
  readonly node: NodeId | null;
  readonly address: string;
}

export interface ExplainedEntry extends Pick<InspectedEntry, 'kind' | 'codec' | 'freshMs'> {
  readonly compressed: boolean;
  /** The namespace versions that have an entry, if any is involved. This is the entry of the first. */
  readonly versions?: readonly string[];
  /**
   * The tags that the value was written with. The SDK stores each tag as a key, called its marker, and invalidates the
   * tag by deleting or changing that key. `soft` means that the value is out of date but can still be served. `hard`
   * means that the value counts as missing, and `gone` then explains what happened to the marker.
   */
  readonly tags: readonly { name: string; state: 'valid' | 'soft' | 'hard'; gone: Gone | null }[];
}

export interface Gone {
  readonly cause: Removal['cause'] | 'never_seen';
  readonly version: number | null;
  readonly existed: boolean;
  /** How long ago the key was evicted. Null for other causes, and if the shard's leader doesn't know or wasn't asked. */
  readonly ageMs: number | null;
  /** How many of the shard's recent changes its leader retains, or null if unknown. Older removals can't be traced. */
  readonly keptChanges: number | null;
  /**
   * If the key was `deleted` or `cleared`, the client requests that may have done it, newest first. Null if no node was
   * queried.
   */
  readonly requests: readonly Deletion[] | null;
}

export interface Deletion extends Omit<DeletionRequest, 'isForAllKeys'> {
  readonly node: NodeId;
}

type Node = Pick<Member, 'id' | 'grpc'>;

interface Place {
  readonly key: Uint8Array;
  readonly shard: number;
  readonly leader: string;
}

export interface ExplainOptions {
  readonly key: Uint8Array;
  /** If given, a failure to read the value's tags is passed to it, and the value is explained as plain bytes. */
  readonly onUnknownTags?: (error: QuorateError) => void;
  /** The cluster's nodes, if the caller knows them. */
  readonly nodes?: readonly Node[];
  /**
   * Permissions that the user is known to lack. Calls that need these permissions are skipped, so that they leave no
   * denials in the audit trail.
   */
  readonly lacks?: { readonly rules: string | null; readonly trace: string | null };
}

export async function explainKey(admin: AdminClient, options: ExplainOptions): Promise<Explanation> {
  const { key, onUnknownTags } = options;
  const { slot, shard, leader, replicas, stored, entry, removal } = await withCache(admin, (cache) =>
    inspectKey(cache, key, { withHistory: true, onUnknownTags }),
  ).catch((error: unknown) => explainLock(admin, key, error));
  const calls = new OptionalCalls(admin, options.lacks);
  const [nodes, rules] = await Promise.all([options.nodes ?? calls.nodes(), calls.rules()]);
  const placementOf = (address: string): Placement => ({
    node: nodes.find(({ grpc }) => grpc === address)?.id ?? null,
    address,
  });
  const goneOf = (name: Uint8Array, found: Removal | null): Promise<Gone | null> =>
    found === null ? Promise.resolve(null) : calls.trace(nodes, { key: name, shard, leader }, found);
  const tags = await Promise.all(
    (entry?.tags ?? []).map(async ({ name, state, marker, removal }) => ({
      name,
      state,
      gone: await goneOf(Buffer.from(marker), removal),
    })),
  );
  const gone = await goneOf(key, removal);
  const hasPrefix = (prefix: Buffer): boolean => prefix.equals(key.subarray(0, prefix.length));
  const matching = rules?.filter(({ pattern }) => hasPrefix(Buffer.from(pattern.slice(0, -1)))) ?? null;
  const hasTier = stored !== null && matching?.some(({ maxDiskBytes }) => maxDiskBytes !== null) === true;
  const tier = hasTier ? await calls.tier(nodes, { key, shard, leader }) : null;
  return {
    key: Buffer.from(key).toString(),
    state:
      stored === null ? 'absent' : tags.some(({ state }) => state === 'hard') ? 'invalidated' : 'present',
    slot,
    shard,
    leader: leader === '' ? null : placementOf(leader),
    replicas: replicas.map(placementOf).sort((a, b) => (a.node ?? 0) - (b.node ?? 0)),
    type: stored?.type ?? null,
    elements: stored?.elements ?? null,
    version: stored?.version ?? null,
    ttlMs: stored?.ttlMs ?? null,
    bytes: stored?.bytes ?? null,
    tier,
    rules: matching,
    entry: entry && {
      kind: entry.kind,
      codec: entry.codec,
      compressed: entry.isCompressed,
      freshMs: entry.freshMs,
      ...(entry.versions.length > 0 && { versions: entry.versions }),
      tags,
    },
    gone,
    notes: [...calls.notes].sort(),
  };
}

/**
 * A key that is locked by a stuck transaction can't be read. Throws an error that explains this, or else rethrows
 * `error`.
 */
async function explainLock(admin: AdminClient, key: Uint8Array, error: unknown): Promise<never> {
  if (!QuorateError.is(error) || error.retry === 'never') throw error;
  const reply = await orFailure(admin.call('transactions', { forwarded: false }));
  const stuck = QuorateError.is(reply) ? [] : reply.stuck;
  const part = stuck.find(({ keys }) => keys.some((name) => Buffer.from(name).equals(key)));
  if (part === undefined) throw error;
  const message = `the key is locked in shard ${part.shard} by a transaction that is waiting for shard ${part.primary}`;
  throw new QuorateError('UNAVAILABLE', message, {
    next: 'run `quorate doctor` to see how to release the lock',
  });
}

/** Optional control calls. If one fails, the explanation just has less detail. */
class OptionalCalls {
  readonly notes = new Set<string>();

  constructor(
    private readonly admin: AdminClient,
    private readonly lacks: NonNullable<ExplainOptions['lacks']> = { rules: null, trace: null },
  ) {}

  async nodes(): Promise<Node[]> {
    const call = this.admin.call('cluster', { forwarded: false });
    const cluster = await this.orNote(
      call,
      "couldn't list the nodes, so their records of recent deletes weren't checked",
    );
    return cluster === null ? [] : membersOf(cluster);
  }

  async rules(): Promise<PrefixRule[] | null> {
    if (this.isDenied('rules', 'which rules apply')) return null;
    const call = this.admin.call('config', { action: 'list', name: RULE_SETTING, value: '' });
    const config = await this.orNote(call, "couldn't read the rules");
    return config && rulesOf(config.settings);
  }

  async tier(nodes: readonly Node[], { key, shard, leader }: Place): Promise<Explanation['tier']> {
    const node = nodes.find(({ grpc }) => grpc === leader);
    const [reply] = node === undefined ? [] : await this.traceAt(node, key, shard);
    return reply === undefined ? null : reply.isCold ? 'disk' : 'memory';
  }

  /** Explains why a key is gone, based on the removal and the nodes' records of recent deletes. */
  async trace(
    nodes: readonly Node[],
    { key, shard, leader }: Place,
    { cause, version, hasExisted }: Removal,
  ): Promise<Gone> {
    const gone = { cause, version, existed: hasExisted, ageMs: null, keptChanges: null, requests: null };
    const hasSender = cause === 'deleted' || cause === 'cleared';
    if (!hasSender && cause !== 'no_trace' && cause !== 'evicted') return gone;
    if (cause === 'no_trace' && this.isDenied('trace', 'older evictions')) return gone;
    if (hasSender && this.isDenied('trace', 'who deleted it')) return gone;
    const asked = nodes.filter(({ grpc }) => hasSender || grpc === leader);
    const replies = (await mapConcurrently(asked, (node) => this.traceAt(node, key, shard))).flat();
    const ofLeader = replies.find(({ address }) => address === leader);
    const keptChanges = ofLeader?.keptChanges ?? null;
    const seconds = ofLeader?.evictedSecondsAgo;
    const ageMs = seconds === undefined ? null : 1000 * seconds;
    if (cause === 'evicted') return { ...gone, ageMs };
    // The leader remembers evictions for longer than other changes. Clearing the shard didn't affect a key that was gone.
    if (!hasExisted && ageMs !== null)
      return { ...gone, cause: 'evicted', version: null, existed: true, ageMs, keptChanges };
    if (!hasExisted && ofLeader?.hasAllChanges === true)
      return { ...gone, cause: 'never_seen', version: null, keptChanges };
    if (!hasSender || replies.length === 0) return { ...gone, keptChanges };
    const requests = replies.flatMap(({ node, deletions }) =>
      deletions.flatMap(({ isForAllKeys, ...request }) =>
        isForAllKeys === (cause === 'cleared') ? [{ ...request, node }] : [],
      ),
    );
    requests.sort((a, b) => a.ageMs - b.ageMs);
    return { ...gone, keptChanges, requests: requests.slice(0, REQUESTS_SHOWN_MAX) };
  }

  /** Queries one node for its recent deletes of the key. Returns an array with the response, or an empty array. */
  private async traceAt({ id: node, grpc: address }: Node, key: Uint8Array, shard: number) {
    if (this.lacks.trace !== null) return [];
    const call = this.admin.at(address).call('traceKey', { key, shard });
    const reply = await this.orNote(call, `couldn't read node ${node}'s recent deletes and evictions`);
    return reply === null ? [] : [{ ...reply, node, address }];
  }

  private isDenied(call: 'rules' | 'trace', what: string): boolean {
    const right = this.lacks[call];
    if (right !== null) this.notes.add(`showing ${what} requires the permission +${right}`);
    return right !== null;
  }

  private async orNote<T>(call: Promise<T>, what: string): Promise<T | null> {
    const reply = await orFailure(call);
    if (!QuorateError.is(reply)) return reply;
    this.notes.add(`${what}: ${reply.message}`);
    return null;
  }
}
