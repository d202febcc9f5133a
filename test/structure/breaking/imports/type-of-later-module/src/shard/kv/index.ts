/** The later module. */
export interface Shard {
  readonly keys: number;
}
