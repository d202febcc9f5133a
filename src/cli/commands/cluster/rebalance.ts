/** `quorate rebalance`: asks for a plan that evens out replicas and leaders. */
import type { Command } from 'commander';

import type { CommandSetup } from '../../runtime/command-setup.js';
import { requestPlan } from '../../runtime/plans/request-plan.js';

export function define(rebalance: Command, { cluster }: CommandSetup): void {
  cluster
    .define(
      rebalance,
      (run, { dryRun }: { readonly dryRun?: boolean }) =>
        requestPlan(run, { action: 'rebalance' }, { follows: true, dryRun }),
      { examples: ['quorate rebalance --dry-run', 'quorate rebalance'], waits: 'by default' },
    )
    .option('--dry-run', 'only show what would be moved');
}
