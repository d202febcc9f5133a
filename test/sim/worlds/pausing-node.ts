/**
 * Nodes whose requests pause, with small work budgets that are quickly exhausted.
 *
 * Virtual time doesn't pass while code runs, so a node would normally finish a paused request before anything else
 * could happen. Here, a paused request runs only a few slices per turn, and those turns take simulated time.
 */
import type { Prng } from '../../../src/foundation/base/index.js';
import type { Kv, KvOptions } from '../../../src/shard/kv/index.js';
import { WORK_LIMITS } from '../../../src/shard/compute/work-budget.js';
import type { Clock, Timers } from '../../../src/foundation/ports/index.js';
import type { NodeSettings } from '../../../src/foundation/settings/index.js';
import type { CreateSimNode } from '../world/cluster.js';

/** The requests of ordinary clients fit into `freeSteps`, even if their keys are on disk. */
export const SMALL_LIMITS = {
  requestStepsMax: 80_000,
  stepsPerElement: 200,
  earnedDebtStepsMax: 20_000,
  requestMemoryBytesMax: 512 * 1024,
  freeSteps: 40_000,
  debtStepsMax: 120_000,
  paidStepsPerMs: 100,
  storedScriptsMax: 4,
  scriptKeptMs: 1000,
} satisfies KvOptions['limits'];

export interface Pace {
  readonly sliceSteps: number;
  /** How long a turn takes while one of the node's requests is paused. */
  readonly turnMs: number;
  /** A turn runs one slice, plus this share of the request's earlier slices, so that long requests need few events. */
  readonly speedup: number;
}

export function drawPace(prng: Prng): Pace {
  return { sliceSteps: prng.pick([7, 60, 1000, 200_000]), turnMs: prng.pick([0.1, 0.5, 2]), speedup: 0.25 };
}

/** `paceOf` is called whenever a node starts, with the node's settings. */
export function pausingNode(create: CreateSimNode, paceOf: (settings: NodeSettings) => Pace): CreateSimNode {
  return (ports, settings, onRaft, onKv) => {
    const { sliceSteps, turnMs, speedup } = paceOf(settings);
    let isBusy = false;
    const timers: Timers = {
      after: (delayMs, run) => ports.timers.after(delayMs, run),
      soon: (run) => {
        if (!isBusy) return ports.timers.soon(run);
        ports.timers.after(turnMs, () => {
          isBusy = false;
          run();
        });
      },
    };
    const slowDown = (kv: Kv): void => {
      limitSlices(kv, ports.clock, speedup, () => (isBusy = true));
      Object.defineProperty(kv, 'requestMemoryBytes', { get: scaledRequestMemory });
      onKv(kv);
    };
    return create({ ...ports, timers }, settings, onRaft, slowDown, { sliceSteps, limits: SMALL_LIMITS });
  };
}

function limitSlices(kv: Kv, clock: Clock, speedup: number, onPause: () => void): void {
  let sliceCount = 0;
  let turnAtMs = NaN;
  /** Calls `runSlice` for each of this turn's slices, and stops early if it returns false. */
  const runTurn = (runSlice: () => boolean): void => {
    if (clock.monoMs() === turnAtMs) return onPause();
    for (let left = 1 + Math.floor(sliceCount * speedup); left > 0; left--) {
      sliceCount++;
      if (runSlice()) continue;
      sliceCount = 0;
      return;
    }
    turnAtMs = clock.monoMs();
    onPause();
  };
  const continueApply = kv.continueApply.bind(kv);
  kv.continueApply = () => {
    if (!kv.isPaused) return continueApply();
    runTurn(() => {
      continueApply();
      return kv.isPaused;
    });
  };
  const continueRead = kv.continueRead.bind(kv);
  kv.continueRead = () => {
    let status: ReturnType<Kv['continueRead']> = 'paused';
    runTurn(() => (status = continueRead()) === 'paused');
    return status;
  };
}

/**
 * Reports memory as if the budget had its real size, so that requests compete for the node's `LargeRequestSlot`. All
 * state machines share this getter, because V8 turns objects with getters of their own into slow hash tables.
 */
function scaledRequestMemory(this: Kv): number {
  const scale = WORK_LIMITS.requestMemoryBytesMax / SMALL_LIMITS.requestMemoryBytesMax;
  return scale * Reflect.get(Object.getPrototypeOf(this) as Kv, 'requestMemoryBytes', this);
}
