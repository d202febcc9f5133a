/** The options, counters and network interface that all kinds of simulated traffic share. */
import type { NodeId, Prng } from '../../../src/foundation/base/index.js';
import type { Owner, SimLoop } from './loop.js';

export interface SimNetworkOptions {
  /** The minimum and maximum delay of a frame, a stream piece or a control call. */
  readonly delayMs: readonly [number, number];
  /**
   * The chance that a raft frame is lost. TCP wouldn't drop frames, so this applies only to the channel that must
   * tolerate it.
   */
  readonly loss: number;
  readonly duplicate: number;
  /** The chance that a raft frame may be reordered. Such a frame takes up to `reorderMs` longer. */
  readonly reorder: number;
  readonly reorderMs: number;
  /** The chance per frame that a `forward` or `bulk` link breaks. */
  readonly resetChance: number;
  /** The chance per piece that a client's stream breaks. */
  readonly streamResetChance: number;
  /** The chance that a control call's request or response is lost. */
  readonly controlLossChance: number;
  /** Each client write is split into at most this many pieces. */
  readonly piecesMax: number;
  readonly keepAliveMs: number;
  /** How long a silent link is considered up. */
  readonly idleMs: number;
  readonly dialTimeoutMs: number;
}

/** The options that may change during a run. */
export type SimQuality = Partial<
  Pick<SimNetworkOptions, 'delayMs' | 'loss' | 'duplicate' | 'reorder' | 'resetChance'>
>;

export const DEFAULT_SIM_NETWORK_OPTIONS: SimNetworkOptions = {
  delayMs: [0.1, 2],
  loss: 0,
  duplicate: 0,
  reorder: 0,
  reorderMs: 20,
  resetChance: 0,
  streamResetChance: 0,
  controlLossChance: 0,
  piecesMax: 3,
  keepAliveMs: 100,
  idleMs: 5000,
  dialTimeoutMs: 2000,
};

export class SimNetworkCounters {
  framesSent = 0;
  framesDelivered = 0;
  framesDropped = 0;
  framesDuplicated = 0;
  bytesDelivered = 0;
  linksUp = 0;
  linksBroken = 0;
  handshakesRejected = 0;
  /** Frames from a node process that has exited. */
  framesStale = 0;
  streamsOpened = 0;
  streamsReset = 0;
  controlCalls = 0;
  controlLost = 0;
  partitions = 0;
  heals = 0;
}

/** The network interface that each kind of traffic uses. */
export interface SimWire {
  readonly loop: SimLoop;
  readonly options: SimNetworkOptions;
  readonly counters: SimNetworkCounters;
  /** Callbacks that each redeliver a raft frame or a coordinator order. Null if they aren't being collected. */
  readonly repeats: (() => void)[] | null;
  /** Whether traffic from `from` reaches `to`. */
  reaches(from: Owner, to: Owner): boolean;
  /** A network delay, drawn from the caller's generator. */
  drawDelay(prng: Prng): number;
  /** Reserves an address for a listener. Returns null if the address is in use. */
  bind(address: string, listener: SimListener): string | null;
  release(address: string): void;
  listenerAt(address: string): SimListener | undefined;
  /** Records which node an owner belongs to. */
  setNode(owner: Owner, node: NodeId): void;
}

export interface SimListener {
  readonly owner: Owner;
  readonly kind: 'peer' | 'stream' | 'control' | 'http';
}

/** The address-in-use error, as the real adapters report it. */
export function addressInUse(address: string): Error {
  return Object.assign(new Error(`listen EADDRINUSE: address already in use ${address}`), {
    code: 'EADDRINUSE',
  });
}
