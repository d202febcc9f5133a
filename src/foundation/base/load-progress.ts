/** How far a node is with loading its data, which means reading checkpoints and replaying the log that follows them. */

export interface LoadProgress {
  /** Bytes of checkpoint files and log entries. The total is an estimate until every file has been opened. */
  readonly loadedBytes: number;
  readonly totalBytes: number;
  /** The estimated time left, which is at least 1. It is 0 if nothing has been loaded yet. */
  readonly leftSeconds: number;
}

const IS_LOADING = 'is loading its data';

export function loadedPercent({ loadedBytes, totalBytes }: LoadProgress): number {
  return Math.min(99.99, (100 * loadedBytes) / Math.max(1, totalBytes));
}

/** Returns text such as `node 2 is loading its data (42%, about 7 s left)`. */
export function describeLoading(who: string, progress: LoadProgress): string {
  const left = progress.leftSeconds === 0 ? '' : `, about ${progress.leftSeconds} s left`;
  return `${who} ${IS_LOADING} (${Math.floor(loadedPercent(progress))}%${left})`;
}

/** Whether `describeLoading` wrote the text. */
export function describesLoading(text: string): boolean {
  return text.includes(` ${IS_LOADING} (`);
}
