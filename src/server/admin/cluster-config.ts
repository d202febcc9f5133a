/**
 * Handles calls that read or change the cluster's settings, prefix rules and version. All of them go through the meta
 * group, so they are linearizable.
 */
import { CLUSTER_VERSION_8, type NodeId } from '../../foundation/base/index.js';
import { encodeMetaState, upgradeTarget, wantedReplicas, type MetaState } from '../../cluster/meta/index.js';
import type {
  ConfigRequest,
  ConfigResponse,
  ControlFailure,
  UpgradeRequest,
  UpgradeResponse,
} from '../../foundation/ports/index.js';
import {
  CLUSTER_SETTINGS,
  clusterSettingsOf,
  clusterSettingText,
  describeRule,
  describeUnknownZones,
  isClusterSettingName,
  isOverrideName,
  listedSettingNames,
  memberZones,
  overrideConflict,
  patternProblem,
  readClusterSetting,
  readRule,
  NO_DISK_FOR_RULE,
  RULE_SETTING,
  RULES_MAX,
  rulesOf,
  unknownSetting,
  type ClusterSettingName,
  type NodeSettings,
} from '../../foundation/settings/index.js';
import type { ClusterView, MetaClient, MetaResult, Replied } from '../../cluster/membership/index.js';
import { whyIneffective } from './ineffective-settings.js';

export interface ConfigDeps {
  readonly nodeId: NodeId;
  readonly view: ClusterView;
  readonly meta: MetaClient;
  readonly settings: NodeSettings;
  readonly ownSettings: NodeSettings;
}

/** Handles `config` calls, which read and change cluster settings. */
export function handleConfig(deps: ConfigDeps, request: ConfigRequest, reply: Replied<'config'>): void {
  const { action, name, expected = '' } = request;
  if (name.startsWith(RULE_SETTING)) return handleRuleConfig(deps, request, reply);
  const done = (failure: ControlFailure | null, outcome: MetaResult | null): void => {
    if (outcome === null) return reply(failure, null);
    const { state } = outcome;
    deps.view.update(state);
    const wanted = action === 'list' ? listedSettingNames(state) : [name].filter(isClusterSettingName);
    reply(null, { settings: wanted.map((n) => rowOf(deps, n, state)), state: encodeMetaState(state) });
  };
  if (action !== 'list' && !isClusterSettingName(name))
    return reply({ code: 'INVALID_ARGUMENT', message: unknownSetting(name) }, null);
  if (action !== 'set' && action !== 'reset') return deps.meta.read(done);
  const read =
    action === 'set' ? readClusterSetting(name, request.value) : ({ ok: true, value: '' } as const);
  if (!read.ok) return reply({ code: 'INVALID_ARGUMENT', message: read.problem }, null);
  const change = (): void => deps.meta.set(name, read.value, done, action === 'set' ? expected : '');
  if (!isOverrideName(name)) return change();
  // This node's view may lack a change that was just made through another node.
  deps.meta.read((failure, now) => {
    if (now === null) return reply(failure, null);
    const conflict = overrideConflict(deps.ownSettings, now.state.settings, name, read.value);
    if (conflict === null) change();
    else reply({ code: 'INVALID_ARGUMENT', message: conflict }, null);
  });
}

function rowOf(
  deps: ConfigDeps,
  name: ClusterSettingName,
  state: MetaState,
): ConfigResponse['settings'][number] {
  const { accepts, help } = CLUSTER_SETTINGS[name];
  const kept = state.settings.find((setting) => setting.name === name);
  // `replicas` has no fixed default. That depends on how the cluster was created, and on whether it has grown since.
  const value =
    kept?.value ?? (name === 'replicas' ? String(wantedReplicas(state)) : clusterSettingText(state, name));
  const warning = warningOf(deps, name, state);
  return { name, value, isDefault: kept === undefined, accepts, help, ...(warning !== null && { warning }) };
}

function warningOf(deps: ConfigDeps, name: ClusterSettingName, state: MetaState): string | null {
  // An unknown zone isn't rejected, because its nodes may join later.
  if (name === 'leader.zones')
    return describeUnknownZones(clusterSettingsOf(state).leaderZones, memberZones(state).values());
  const why = whyIneffective(name, state, deps.ownSettings);
  return why === null ? null : `this has no effect on node ${deps.nodeId}, because ${why}`;
}

const ROW = {
  isDefault: false,
  accepts:
    'one or more of ttl=TIME max-memory=SIZE max-disk=SIZE evict=never|lfu|lru|volatile-lru redeliver=true ordered=true compress=off',
  help: 'a rule for the keys with this prefix',
};

/** Earlier builds can't parse a rule with this option, and would ignore its other options too. */
const COMPRESS_TOO_EARLY =
  `compress=off needs cluster version ${CLUSTER_VERSION_8}, and nothing is compressed before that; set the rule after ` +
  '`quorate upgrade finish` (docs/guides/rules.md#turn-off-compression)';

/** Handles `config` calls for prefix rules, whose names start with `rule:`. */
function handleRuleConfig(
  { meta, view, settings }: ConfigDeps,
  request: ConfigRequest,
  reply: Replied<'config'>,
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
  const lacksDisk = read.rule.maxDiskBytes !== null && settings.storage === 'memory';
  const rejection = lacksDisk ? NO_DISK_FOR_RULE : rejectionOf(view.state, pattern);
  if (rejection !== null) return reply({ code: 'REJECTED', message: rejection }, null);
  const change = (): void => meta.set(name, describeRule(read.rule), done);
  if (read.rule.compress === null || view.state.clusterVersion >= CLUSTER_VERSION_8) return change();
  // The upgrade may just have been finished through another node.
  meta.read((failure, now) => {
    if (now === null) return reply(failure, null);
    if (now.state.clusterVersion >= CLUSTER_VERSION_8) change();
    else reply({ code: 'REJECTED', message: COMPRESS_TOO_EARLY }, null);
  });
}

function rejectionOf({ settings }: MetaState, pattern: string): string | null {
  const others = rulesOf(settings).filter((rule) => rule.pattern !== pattern);
  if (others.length < RULES_MAX) return null;
  return `a cluster can have at most ${RULES_MAX} rules; remove one with \`quorate rules remove\``;
}

type UpgradeDeps = Pick<ConfigDeps, 'view' | 'meta'>;

/** Handles `upgrade` calls, which read or raise the cluster version. */
export function handleUpgrade(deps: UpgradeDeps, request: UpgradeRequest, reply: Replied<'upgrade'>): void {
  const { meta, view } = deps;
  const respond = (failure: ControlFailure | null, state: MetaState | null): void => {
    if (state === null) return reply(failure, null);
    view.update(state);
    reply(null, describe(state));
  };
  meta.read((failure, now) => {
    if (now === null || request.action === 'status') {
      respond(failure, now?.state ?? null);
      return;
    }
    meta.raise(upgradeTarget(now.state), (rejection, after) => respond(rejection, after?.state ?? null));
  });
}

function describe(state: MetaState): UpgradeResponse {
  return {
    clusterVersion: state.clusterVersion,
    target: upgradeTarget(state),
    nodes: state.nodes
      .filter((node) => node.state !== 'removed')
      .map(({ id, addresses, versions }) => ({ id, address: addresses.grpc, versions })),
    state: encodeMetaState(state),
  };
}
