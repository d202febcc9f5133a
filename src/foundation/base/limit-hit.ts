/** What a node reports to `quorate doctor` about the limits that its clients hit. */

/** How often a command or script has hit a limit on one node. It is part of the node's status. */
export interface LimitHit {
  /** The name in docs/reference/limits.md. */
  readonly limit: string;
  /** The setting that raises the limit, or null if it is fixed. */
  readonly setting: string | null;
  /** `command NAME` or `script SHA1`. */
  readonly source: string;
  readonly count: number;
}
