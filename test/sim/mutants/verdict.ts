/**
 * Decides what a failed run proves. Only a checker's verdict counts. A product assertion, a node exit, a timeout or an
 * abandoned search would fail without any checker, and so proves nothing.
 */
export interface Catch {
  /** A description of the checker. */
  readonly checker: string;
  readonly what: string;
}

const SAFETY_RULES: Readonly<Record<string, string>> = {
  S1: 'one leader a term',
  S2: 'log matching',
  S3: 'committed never changes',
  S4: 'leader completeness',
  S5: 'state hash and order of apply',
  S6: 'acknowledged is committed',
  S7: 'one owner of a slot in a map',
  S8: 'no orphan outlives the janitor',
  S9: 'one shard serves a key',
};
const WHAT_SHOWN_MAX = 160;

/** Identifies the checker that caught the run from the failure's text (`run.ts`). Returns null if no checker did. */
export function checkNodeRun(failure: string): Catch | null {
  const [, name, text] = /^(\w+): ([^]*)$/.exec(failure) ?? [];
  const what = (text ?? '').split('\n', 1)[0]?.slice(0, WHAT_SHOWN_MAX) ?? '';
  switch (name) {
    case 'SafetyViolation': {
      const checker = SAFETY_RULES[what.split(':', 1)[0] ?? ''];
      return checker === undefined ? null : { checker, what };
    }
    case 'HistoryViolation':
      return what.includes(': undecided after') ? null : { checker: 'linearizability', what };
    case 'SdkViolation':
      return { checker: 'calls of the client', what };
    case 'ScanViolation':
      return { checker: 'walks of SCAN', what };
    case 'TransactionViolation':
      return { checker: 'clients of transactions', what };
    case 'CollectionViolation':
      return { checker: 'clients of collections', what };
    case 'KeyspaceViolation':
      return { checker: 'commands on a whole database', what };
    case 'FeedViolation':
      return { checker: 'readers of change feeds', what };
    case 'RuleViolation':
      return { checker: 'usage of rules', what };
    default:
      return null;
  }
}

const RULES_BROKEN = [
  'RaftViolation',
  'GroupViolation',
  'LifecycleViolation',
  'DiskViolation',
  'WitnessViolation',
];

/** Like `checkNodeRun`, for arenas whose checkers throw an error that names a rule. */
export function checkThrown(error: unknown): Catch | null {
  if (!(error instanceof Error)) return null;
  // An AssertionError comes from a scenario's own expectations. Product assertions throw InvariantError.
  if (error.name === 'AssertionError')
    return { checker: 'scenario', what: error.message.replace(/\s+/g, ' ').slice(0, WHAT_SHOWN_MAX) };
  if (error.name === 'TransactionViolation') return checkNodeRun(String(error));
  if (!RULES_BROKEN.includes(error.name)) return null;
  const { rule } = error as Error & { readonly rule: string };
  return { checker: rule, what: error.message.slice(0, WHAT_SHOWN_MAX) };
}
