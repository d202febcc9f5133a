/** Answers the `config` calls that are about rules by key prefix: those whose name begins with `rule:`. */
import { encodeMetaState, type MetaState } from '../../meta/index.js';
import type { ConfigRequest, ConfigResponse, ControlFailure } from '../../ports/index.js';
import {
  describeRule,
  patternProblem,
  readRule,
  RULE_SETTING,
  RULES_MAX,
  rulesOf,
} from '../../settings/index.js';
import type { ClusterNode } from '../cluster-node.js';
import type { MetaResult } from '../cluster/meta-client.js';

type Reply = (failure: ControlFailure | null, response: ConfigResponse | null) => void;

const ROW = {
  isDefault: false,
  accepts: 'one or more of ttl=TIME max-memory=SIZE max-disk=SIZE evict=never|lfu|lru|volatile',
  help: 'a rule for the keys with this prefix',
};

const NO_DISK = 'max-disk needs a disk, and this node runs with --storage memory: use max-memory alone';

export function answerRuleConfig(
  { meta, view, options }: ClusterNode,
  request: ConfigRequest,
  reply: Reply,
): void {
  const { action, name } = request;
  const done = (failure: ControlFailure | null, outcome: MetaResult | null): void => {
    if (outcome === null) return reply(failure, null);
    const { state } = outcome;
    view.update(state);
    const settings = state.settings
      .filter((setting) => (action === 'list' ? setting.name.startsWith(name) : setting.name === name))
      .map((setting) => ({ ...setting, ...ROW }));
    reply(null, { settings, state: encodeMetaState(state) });
  };
  if (action !== 'set' && action !== 'reset') return meta.read(done);
  const pattern = name.slice(RULE_SETTING.length);
  const problem = patternProblem(pattern);
  if (problem !== null) return reply({ code: 'INVALID_ARGUMENT', message: problem }, null);
  if (action === 'reset') return meta.set(name, '', done);
  const read = readRule(pattern, request.value);
  if (!read.ok) return reply({ code: 'INVALID_ARGUMENT', message: read.problem }, null);
  const lacksDisk = read.rule.maxDiskBytes !== null && options.settings.storage === 'memory';
  const refusal = lacksDisk ? NO_DISK : refusalOf(view.state, pattern);
  if (refusal !== null) return reply({ code: 'REFUSED', message: refusal }, null);
  meta.set(name, describeRule(read.rule), done);
}

function refusalOf({ settings }: MetaState, pattern: string): string | null {
  const others = rulesOf(settings).filter((rule) => rule.pattern !== pattern);
  if (others.length < RULES_MAX) return null;
  return `a cluster has at most ${RULES_MAX} rules: remove one with \`quorate rules remove\``;
}
