/** The limits on one request's work that an operator can change (docs/design/data.md#the-work-budget). */

export interface WorkLimits {
  /** The steps that a request starts with. A step is one Lua instruction, or about 10 ns of other work. */
  readonly requestStepsMax: number;
  /** The steps that a request earns for each stored key or element that it reads or removes. */
  readonly stepsPerElement: number;
  /** The memory that a request's scripts and undo journal may use at one time. */
  readonly requestMemoryBytesMax: number;
}

export const DEFAULT_WORK_LIMITS: WorkLimits = {
  requestStepsMax: 100_000_000,
  stepsPerElement: 5000,
  requestMemoryBytesMax: 256 * 1024 * 1024,
};

export const LOWEST_WORK_LIMITS: WorkLimits = {
  requestStepsMax: 1_000_000,
  stepsPerElement: 0,
  requestMemoryBytesMax: 16 * 1024 * 1024,
};

export const HIGHEST_WORK_LIMITS: WorkLimits = {
  requestStepsMax: 1_000_000_000,
  stepsPerElement: 1_000_000,
  requestMemoryBytesMax: 1024 * 1024 * 1024,
};

export function areSameWorkLimits(a: WorkLimits, b: WorkLimits): boolean {
  return (
    a.requestStepsMax === b.requestStepsMax &&
    a.stepsPerElement === b.stepsPerElement &&
    a.requestMemoryBytesMax === b.requestMemoryBytesMax
  );
}

/** A request in the log uses more memory than this node has, because the shard's limit was meant for larger nodes. */
export class NodeTooSmallError extends Error {
  override readonly name = 'NodeTooSmallError';

  /** @param neededBytes The memory with which a process can run any request within the shard's limit. */
  constructor(readonly neededBytes: number) {
    super(`a script or transaction needs a node with ${neededBytes / 1024 ** 2} MiB of memory`);
  }
}
