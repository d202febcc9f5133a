/** What code outside the adapters learns about DNS (docs/design/cluster.md#host-names). */

/** `not_found` means that the name doesn't exist. With the other kinds, its last known addresses stay in use. */
export type DnsProblemKind = 'not_found' | 'no_answer' | 'failed' | 'slow';

/** A problem with the recent lookups of a host name. */
export interface DnsProblem {
  readonly host: string;
  readonly kind: DnsProblemKind;
  /** A clause that names DNS and the host. */
  readonly text: string;
}
