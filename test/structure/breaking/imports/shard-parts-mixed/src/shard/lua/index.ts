/** Breaks the rule: it knows about the cluster. */
import { shards } from '../../cluster/meta/index.js';

export const count = shards;
