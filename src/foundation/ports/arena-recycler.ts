/** Takes care of the buffers that the tables no longer need (docs/design/data.md#the-allocator). */

/** A buffer of zeros, whose first `touchedBytes` take physical memory. */
export interface DroppedArena {
  readonly buffer: ArrayBuffer;
  readonly touchedBytes: number;
}

export interface ArenaRecycler {
  /** The physical memory of the dropped arenas that haven't been freed yet. */
  readonly residentBytes: number;
  /** Has the buffer returned to the operating system soon. */
  put(buffer: ArrayBuffer, touchedBytes: number): void;
  /** Gives back an arena that hasn't been freed yet and that `isWanted` accepts, or null. */
  take(isWanted: (touchedBytes: number) => boolean): DroppedArena | null;
}
