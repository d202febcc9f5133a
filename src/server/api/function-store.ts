/**
 * Reads and changes the cluster's function libraries (docs/design/data.md#functions). A change writes a whole new
 * table to the meta group, and is retried if another change got there first. Each node runs one change at a time.
 */
import { EMPTY_BYTES, encodeUtf8, equalBytes, hashBytes } from '../../foundation/base/index.js';
import { dumpLibraries } from '../../shard/rdb/index.js';
import { lengthOf, textOf, type Arguments, type Script } from '../../shard/protocol/index.js';
import { SCRIPTS_DISABLED } from '../../shard/kv/index.js';
import type { CallHandlers } from '../../cluster/membership/index.js';
import { encodeMetaState, FUNCTION_TABLE_BYTES_MAX, readOnlyValueOf } from '../../cluster/meta/index.js';
import type { ControlFailure, CreateSha1 } from '../../foundation/ports/index.js';
import { clusterSettingsOf } from '../../foundation/settings/index.js';
import { FunctionLease, type FunctionLeaseDeps } from './function-lease.js';
import {
  decodeLibraries,
  encodeLibraries,
  LIBRARIES_TOO_LARGE,
  POLICIES,
  readLibrary,
  storedBytesOf,
  type Library,
  type LibraryEdit,
} from './function-libraries.js';
import { describeScript, type StoredScript } from './stored-script.js';

const WAITING_BYTES_MAX = 32 * 1024 * 1024;
/** An upper estimate of the memory of a queued change or library, apart from source code. */
const OVERHEAD_BYTES = 256;
const ATTEMPTS_MAX = 16;
const RETRY_MS = 50;
/** The failures that guarantee that nothing was stored, and that a retry may avoid. */
const TRANSIENT: readonly string[] = ['STALE_MAP', 'NOT_LEADER', 'SHARD_LEADER_UNKNOWN', 'UNAVAILABLE'];

export const NO_LEASE: ControlFailure = {
  code: 'UNAVAILABLE',
  message: "this node can't reach the meta group's leader, so its function libraries may be outdated",
};

export interface FunctionStoreDeps extends FunctionLeaseDeps {
  readonly createSha1: CreateSha1;
  /** If the meta group has no leader because a node is loading its data, describes that node's progress. */
  readonly whyLoading: () => string | null;
}

export interface LibraryChange {
  /** The source code of the libraries to pass to `edit`. */
  readonly codes: readonly Uint8Array[];
  readonly edit: LibraryEdit;
  /** The token of the copy that may write to a read-only cluster. */
  readonly writer?: number;
  /** The size of any other input that `edit` keeps in memory. */
  readonly keptBytes?: number;
}

/** Gets the added libraries, the text of an error reply, or a failure of the cluster. */
type Done = (outcome: Library[] | string | ControlFailure) => void;

/** One version of the table, decoded. */
class Catalog {
  readonly libraries: readonly Library[];
  readonly byHash = new Map<number, Library>();
  readonly byDigest = new Map<string, Script>();
  /** Keyed by the name in lowercase. */
  readonly functions = new Map<string, StoredScript>();
  readonly nameBytesMax: number = 0;
  dump: Uint8Array | null = null;

  constructor(
    readonly version: number,
    readonly table: Uint8Array,
    createSha1: CreateSha1,
  ) {
    this.libraries = decodeLibraries(table) ?? [];
    for (const each of this.libraries) {
      const library = describeScript(each.code, createSha1);
      this.byHash.set(hashBytes(each.code), each);
      this.byDigest.set(library.digest, library);
      for (const { name, flags } of each.functions) {
        const writesNothing = flags.includes('no-writes');
        const functionName = encodeUtf8(name);
        this.functions.set(name.toLowerCase(), {
          ...library,
          name,
          library,
          functionName,
          writesNothing,
          mayWrite: !writesNothing,
        });
        this.nameBytesMax = Math.max(this.nameBytesMax, name.length);
      }
    }
  }
}

export class FunctionStore {
  readonly lease: FunctionLease;
  private decoded: Catalog | null = null;
  /** Queued changes. The first is in progress. */
  private readonly changes: (() => void)[] = [];
  private waitingBytes = 0;

  readonly handlers: CallHandlers<'loadFunctions' | 'storeFunctions'> = {
    loadFunctions: ({ libraries: codes, removesOthers, writer }, reply) =>
      this.change({ codes, edit: removesOthers ? POLICIES.flush : POLICIES.replace, writer }, (outcome) => {
        if (Array.isArray(outcome)) reply(null, {});
        else if (typeof outcome !== 'string') reply(outcome, null);
        else reply({ code: 'INVALID_ARGUMENT', message: outcome.slice('ERR '.length, 1024) }, null);
      }),
    storeFunctions: (request, reply) => {
      if (
        request.table.length > FUNCTION_TABLE_BYTES_MAX ||
        request.readOnly.length > 1024 ||
        decodeLibraries(request.table) === null
      )
        return reply({ code: 'INVALID_ARGUMENT', message: 'malformed function table' }, null);
      this.deps.meta.storeFunctions(request, (failure, stored) =>
        reply(failure, stored && { state: encodeMetaState(stored.state) }),
      );
    },
  };

  constructor(private readonly deps: FunctionStoreDeps) {
    this.lease = new FunctionLease(deps);
  }

  /** The failure for a request that needs the libraries while the lease is lost. */
  whyNoLease(): ControlFailure {
    const message = this.deps.whyLoading();
    return message === null ? NO_LEASE : { code: 'LOADING', message };
  }

  get libraries(): readonly Library[] {
    return this.catalog.libraries;
  }

  get figures(): { readonly libraries: number; readonly functions: number; readonly bytes: number } {
    const { libraries, functions, table } = this.catalog;
    return { libraries: libraries.length, functions: functions.size, bytes: table.length };
  }

  /** The payload of FUNCTION DUMP. */
  get dump(): Uint8Array {
    return (this.catalog.dump ??= dumpLibraries(this.libraries.map(({ code }) => code)));
  }

  /** Finds the function whose name is argument `at`. */
  findAt(args: Arguments, at: number): StoredScript | undefined {
    const { functions, nameBytesMax } = this.catalog;
    return lengthOf(args, at) > nameBytesMax
      ? undefined
      : functions.get(textOf(args, at, nameBytesMax).toLowerCase());
  }

  findByDigest(digest: string): Script | undefined {
    return this.catalog.byDigest.get(digest);
  }

  /** Unless the cluster fails, every node uses the resulting libraries by the time `done` is called. */
  change(change: LibraryChange, done: Done): void {
    const { changes, lease } = this;
    const codeBytes = change.codes.reduce((sum, { length }) => sum + length, 0);
    const bytes = codeBytes + (change.keptBytes ?? 0) + OVERHEAD_BYTES * (1 + change.codes.length);
    if (codeBytes > FUNCTION_TABLE_BYTES_MAX || bytes > WAITING_BYTES_MAX) return done(LIBRARIES_TOO_LARGE);
    if (codeBytes > 0 && !clusterSettingsOf(this.deps.view.state).scriptsEnabled)
      return done(SCRIPTS_DISABLED);
    if (this.waitingBytes + bytes > WAITING_BYTES_MAX)
      return done({ code: 'OVERLOADED', message: 'too many changes to function libraries are queued' });
    this.waitingBytes += bytes;
    const finish: Done = (outcome) => {
      this.waitingBytes -= bytes;
      changes.shift();
      if (changes[0] !== undefined) this.deps.timers.soon(changes[0]);
      // An error such as "already exists" also tells the client about a change, whose own node may have crashed.
      if (typeof outcome === 'string' || Array.isArray(outcome)) lease.announce(() => done(outcome));
      else done(outcome);
    };
    const begin = (): void => this.readLibraries(change, [], FUNCTION_TABLE_BYTES_MAX, finish);
    if (changes.push(begin) === 1) begin();
  }

  private get catalog(): Catalog {
    const { functions } = this.deps.view.state;
    const version = functions?.version ?? 0;
    if (this.decoded?.version !== version)
      this.decoded = new Catalog(version, functions?.table ?? EMPTY_BYTES, this.deps.createSha1);
    return this.decoded;
  }

  /** Reads one library in each turn of the event loop, and then stores the change. */
  private readLibraries(change: LibraryChange, added: Library[], bytesLeft: number, done: Done): void {
    if (bytesLeft < 0) return done(LIBRARIES_TOO_LARGE);
    const code = change.codes[added.length];
    if (code === undefined) {
      const store = (): void => this.store(change, added, ATTEMPTS_MAX, done);
      return this.lease.mustWait() ? this.lease.wait(store) : store();
    }
    const known = this.catalog.byHash.get(hashBytes(code));
    const library = known !== undefined && equalBytes(known.code, code) ? known : readLibrary(code);
    if (typeof library === 'string') return done(library);
    added.push(library);
    const next = (): void => this.readLibraries(change, added, bytesLeft - storedBytesOf(library), done);
    if (added.length < change.codes.length) this.deps.timers.soon(next);
    else next();
  }

  private store(change: LibraryChange, added: Library[], attemptsLeft: number, done: Done): void {
    const { meta, view, timers } = this.deps;
    const { catalog, lease } = this;
    const retry = (): void => {
      if (lease.isLost) done(this.whyNoLease());
      else lease.wait(() => this.store(change, added, attemptsLeft - 1, done));
    };
    if (lease.isLost) return done(this.whyNoLease());
    const { readOnly } = clusterSettingsOf(view.state);
    const { writer = 0 } = change;
    if (writer === 0 ? readOnly !== null : readOnly?.writer !== writer) {
      // The lease doesn't cover settings, so this one may be outdated.
      if (attemptsLeft === ATTEMPTS_MAX) return retry();
      return done({ code: 'READ_ONLY', message: readOnly?.reason ?? 'the cluster was promoted' });
    }
    const libraries = change.edit(catalog.libraries, added);
    const table = typeof libraries === 'string' ? libraries : encodeLibraries(libraries);
    if (typeof table === 'string') return done(table);
    if (equalBytes(table, catalog.table)) return done(added);
    meta.storeFunctions(
      { version: catalog.version, table, readOnly: readOnlyValueOf(view.state) },
      (failure, stored) => {
        if (stored !== null) view.update(stored.state);
        if (failure !== null && TRANSIENT.includes(failure.code) && attemptsLeft > 1)
          timers.after(RETRY_MS, retry);
        else done(failure ?? added);
      },
    );
  }
}
