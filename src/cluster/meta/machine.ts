/**
 * The meta group's state machine. Its entries are encoded like a shard's, but contain the commands in commands.ts. A
 * snapshot has one chunk with the state, and a second with the events if there are any.
 */
import {
  ByteReader,
  ByteWriter,
  ENTRY_VERSION,
  ERROR_REASONS,
  hex32,
  ShortBytesError,
  type ErrorReason,
  type LogIndex,
  type Term,
} from '../../foundation/base/index.js';
import type {
  EntryResults,
  SnapshotLoader,
  SnapshotSource,
  StateMachine,
} from '../../foundation/ports/index.js';
import { applyMetaCommand } from './commands.js';
import { addEventsBetween, decodeEventBatch, EventList, eventText } from './events.js';
import { CommandKind } from './outcome.js';
import { decodeMetaState, EMPTY_META, encodeMetaState, type MetaState } from './state.js';

/** The first result byte for a command that couldn't be decoded. */
const MALFORMED = 6;
/** The first result byte for a rejected command. */
const REJECTED = 7;

export class MetaMachine implements StateMachine {
  /** An entry is always applied in one step. */
  readonly isApplying = false;
  readonly isPaused = false;
  private current: MetaState = EMPTY_META;
  private eventList = new EventList();
  private stampMs = 0;
  /** Cached until the next entry or snapshot, because every status includes it. */
  private cachedHash: string | null = null;
  private readonly result = new ByteWriter(1024);

  /** `onChange` is called after an entry or a snapshot changes the state. */
  constructor(private readonly onChange: (state: MetaState) => void) {}

  get state(): MetaState {
    return this.current;
  }

  get events(): EventList {
    return this.eventList;
  }

  apply(_index: LogIndex, _term: Term, data: Uint8Array, results: EntryResults | null): void {
    const before = this.current;
    const entry = readEntry(data);
    // Like a shard, the meta group ignores a malformed entry. Throwing would stop the node again after every restart.
    if (entry === null) return;
    this.stampMs = Math.max(this.stampMs, entry.stampMs);
    this.cachedHash = null;
    for (const [position, command] of entry.commands.entries()) {
      this.result.reset();
      this.run(command);
      this.cachedHash = null; // `onResult` may have asked for it
      results?.onResult(position, this.result.buffer, 0, this.result.length);
    }
    if (this.current !== before) this.onChange(this.current);
  }

  continueApply(): void {}

  /** Runs one command. If it is malformed, every replica leaves its state unchanged. */
  private run(command: Uint8Array): void {
    try {
      if (command[0] === CommandKind.recordEvents) return this.recordEvents(command);
      const outcome = applyMetaCommand(this.current, command, this.stampMs);
      if (outcome.rejection !== undefined) {
        this.reject(outcome.code ?? 'INTERNAL', outcome.rejection);
        return;
      }
      this.change(outcome.state);
      this.result.u8(0);
      this.result.u32(outcome.planId ?? outcome.nodeId);
      if ((command[0] as number) < CommandKind.register) this.result.bytes(encodeMetaState(this.current));
    } catch (error) {
      if (!(error instanceof RangeError || error instanceof ShortBytesError)) throw error;
      this.result.u8(MALFORMED);
    }
  }

  private change(state: MetaState): void {
    const before = this.current;
    this.current = state;
    if (state === before) return;
    addEventsBetween(before, state, (kind, text, node = 0, shard = 0) =>
      this.eventList.add({ atMs: this.stampMs, kind, node, shard, count: 1, text: eventText(text) }),
    );
  }

  private recordEvents(command: Uint8Array): void {
    const { nodes } = this.current;
    this.eventList.addBatch(decodeEventBatch(new ByteReader(command, 1)), new Set(nodes.map(({ id }) => id)));
    this.result.u8(0);
    this.result.u32(0);
  }

  /** Writes the same bytes as a shard's `failed` result, so that callers can decode both the same way. */
  private reject(code: ErrorReason, message: string): void {
    this.result.u8(REJECTED);
    this.result.u8(ERROR_REASONS[code].number);
    this.result.string16(message);
    this.result.u32(0);
  }

  timestampMs(): number {
    return this.stampMs;
  }

  stateHash(): string {
    return (this.cachedHash ??= this.computeHash());
  }

  private computeHash(): string {
    const bytes = this.encode();
    // Only the number of events is hashed, because their wording may differ between builds.
    let a = 0x811c9dc5 ^ this.eventList.lastId;
    let b = 0x9747b28c;
    for (let i = 0; i < bytes.length; i++) {
      const byte = bytes[i] as number;
      a = Math.imul(a ^ byte, 0x01000193);
      b = Math.imul(b ^ byte, 0x5bd1e995) ^ (b >>> 15);
    }
    return hex32(a) + hex32(b);
  }

  snapshot(): SnapshotSource {
    const chunks = this.eventList.lastId === 0 ? [this.encode()] : [this.encode(), this.eventList.encode()];
    return {
      next: () => chunks.shift() ?? null,
      release: () => {
        chunks.length = 0;
      },
    };
  }

  /** Does nothing, because the state is small, and the node still needs the old state until a new one is loaded. */
  discardState(): void {}

  loader(): SnapshotLoader {
    let loaded: { stampMs: number; state: MetaState; events: EventList } | null = null;
    return {
      push: (chunk) => {
        if (loaded !== null) {
          loaded.events = EventList.decode(chunk);
          return;
        }
        const r = new ByteReader(chunk);
        const stampMs = r.u64();
        loaded = { stampMs, state: decodeMetaState(r.bytes(r.remaining)), events: new EventList() };
      },
      finish: () => {
        if (loaded === null) throw new RangeError('empty meta snapshot');
        this.stampMs = loaded.stampMs;
        this.current = loaded.state;
        this.eventList = loaded.events;
        this.cachedHash = null;
        this.onChange(this.current);
      },
      drop: () => {
        loaded = null;
      },
    };
  }

  private encode(): Uint8Array {
    const state = encodeMetaState(this.current);
    const w = new ByteWriter(8 + state.length);
    w.u64(this.stampMs);
    w.bytes(state);
    return w.view();
  }
}

/** Returns null if the entry is malformed. Throws `RangeError` if it has another version. */
function readEntry(data: Uint8Array): { stampMs: number; commands: Uint8Array[] } | null {
  const r = new ByteReader(data);
  try {
    if (r.u8() !== ENTRY_VERSION) throw new RangeError('the meta entry has an unknown version');
    const stampMs = r.u64();
    const commands: Uint8Array[] = [];
    for (let left = r.u32(); left > 0; left--) commands.push(r.view(r.u32()));
    return { stampMs, commands };
  } catch (error) {
    if (error instanceof ShortBytesError) return null;
    throw error;
  }
}
