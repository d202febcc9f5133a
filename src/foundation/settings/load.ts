/**
 * Combines a node's settings from all sources. The order of precedence is flags, the environment, the settings file,
 * the flags that the data directory remembers, and the defaults. This code is pure; the caller reads the files and the
 * environment.
 *
 * Flags are stored in the data directory, and stored-flags.ts decides which of them a later start still uses. Stored
 * paths are absolute, and paths in the file are relative to the file.
 */
import { parse as parseYaml, stringify } from 'yaml';
import { checkAddresses, checkTls, deriveAddress, LISTENERS } from './addresses.js';
import { describeRespListener } from './listeners.js';
import { clusterSettingsOf, evictsKeys, readClusterSetting } from './cluster-settings.js';
import { DECLARED_NAMES, declaredSettings, readDeclaredRules } from './declared.js';
import {
  environmentVariableOf,
  flagOf,
  isOperatorSetting,
  isSettingName,
  OPERATOR_SETTING_NAMES,
  JOIN_TOKEN_VARIABLE,
  ENCRYPTION_KEY,
  SETTING_NAMES,
  type SettingName,
} from './names.js';
import { nearestName } from './nearest.js';
import { nodeSettingsSchema, type NodeSettings } from './schema.js';
import { isRemembered, missingFlagProblem, rememberedPart } from './stored-flags.js';
import {
  flattenSettings,
  isSection,
  nestSettings,
  parseSettingText,
  settingOf,
  withAbsolutePaths,
} from './values.js';

/**
 * The source of a setting's value. A `derived` value is computed from the gRPC address. An `opentelemetry` value comes
 * from an `OTEL_*` variable.
 */
export type SettingOrigin =
  | 'flag'
  | 'environment'
  | 'file'
  | 'stored'
  | 'opentelemetry'
  | 'derived'
  | 'default';

export interface SettingsText {
  /** The file's name, for error messages. */
  readonly name: string;
  readonly text: string;
}

export interface SettingsSources {
  readonly flags: ReadonlyMap<SettingName, string>;
  readonly environment: Readonly<Record<string, string | undefined>>;
  /** quorate.yaml, or null if there is none. */
  readonly file: SettingsText | null;
  /** What an earlier start stored in the data directory. */
  readonly stored: SettingsText | null;
  /** Use every stored flag. This is for a tool that acts for a stopped node, and opens no listener. */
  readonly isOffline?: boolean;
  /** Resolves paths to an absolute path, like `path.resolve`. If absent, paths are left unchanged. */
  readonly resolvePath?: (...paths: string[]) => string;
}

export interface LoadedSettings {
  readonly settings: NodeSettings;
  readonly origins: ReadonlyMap<SettingName, SettingOrigin>;
  /** The caller writes this to the data directory, and passes it as `stored` at the next start. */
  readonly toStore: string;
  readonly warnings: readonly string[];
}

export type LoadResult =
  | { readonly ok: true; readonly loaded: LoadedSettings }
  | {
      readonly ok: false;
      /** `rejected` means that this version can't use the data directory. */
      readonly reason: 'usage' | 'rejected';
      readonly problems: readonly string[];
    };

const STORED_FORMAT = 1;

const JOIN_TOKEN = /quorate-join-[0-9a-f]{48}/;
const KEY_AS_WORD = new RegExp(`(^|[\\s'"])(${ENCRYPTION_KEY.source})($|[\\s'";])`);
/** Recovery mode applies to only one start, and a data directory must not be able to make a node run a command. */
const NEVER_STORED: readonly SettingName[] = ['data', 'storage', 'auth.recovery', 'encryption.keyCommand'];

const PREFIX = 'QUORATE_';
/** Environment variables that start with `QUORATE_` but aren't node settings. */
const OTHER_VARIABLES = new Set([
  JOIN_TOKEN_VARIABLE,
  'QUORATE_CONFIG',
  'QUORATE_NODES_HERE',
  'QUORATE_ENDPOINTS',
  'QUORATE_CONTEXT',
  'QUORATE_CONTEXTS',
  'QUORATE_USER',
  'QUORATE_PASSWORD',
  'QUORATE_PASSWORD_FILE',
  'QUORATE_NEW_PASSWORD',
  'QUORATE_TOKEN',
  'QUORATE_TOKEN_FILE',
]);

interface GivenValue {
  readonly value: unknown;
  readonly origin: SettingOrigin;
  /** The flag, variable or file that the value came from, for error messages. */
  readonly source: string;
}

class Collector {
  readonly given = new Map<SettingName, GivenValue>();
  readonly problems: string[] = [];
  readonly warnings: string[] = [];

  constructor(private readonly sources: Pick<SettingsSources, 'file' | 'resolvePath'>) {}

  /** A later call replaces the value of an earlier one. */
  put(name: SettingName, value: unknown, origin: SettingOrigin, source: string): void {
    // Keep the value out of both the message and the settings, because both are logged.
    if (JOIN_TOKEN.test(JSON.stringify(value))) {
      this.problems.push(
        `${name} (${source}): the value contains a join token; pass the token with --join-token-file or in ${JOIN_TOKEN_VARIABLE} instead`,
      );
    } else if (name.startsWith('encryption.') && KEY_AS_WORD.test(String(value))) {
      this.problems.push(
        `${name} (${source}): the value contains a key, but settings aren't secret; put the key in a file`,
      );
    } else this.given.set(name, { value: this.resolvePaths(name, value, origin), origin, source });
  }

  private resolvePaths(name: SettingName, value: unknown, origin: SettingOrigin): unknown {
    const { file, resolvePath } = this.sources;
    if (resolvePath === undefined) return value;
    if (origin === 'file')
      return withAbsolutePaths(name, value, (path) => resolvePath(file?.name ?? '', '..', path));
    return origin === 'flag' && name !== 'data' ? withAbsolutePaths(name, value, resolvePath) : value;
  }

  putText(name: SettingName, text: string, origin: SettingOrigin, source: string): void {
    const parsed = parseSettingText(name, text);
    if (parsed.ok) this.put(name, parsed.value, origin, source);
    else this.problems.push(`${name} (${source}): expected ${parsed.expected}, got "${text}"`);
  }
}

export function loadSettings(sources: SettingsSources): LoadResult {
  const collector = new Collector(sources);
  const stored = readStored(sources.stored, collector);
  if (collector.problems.length > 0) return { ok: false, reason: 'rejected', problems: collector.problems };
  readFile(sources.file, collector);
  readEnvironment(sources.environment, collector);
  for (const [name, text] of sources.flags) collector.putText(name, text, 'flag', `--${flagOf(name)}`);
  recallFlags(stored, sources, collector);
  deriveAddresses(collector);
  readOpenTelemetry(sources.environment, collector);

  // Report all problems at once. A value that can't be parsed falls back to its default for the following checks.
  const settings = validate(collector);
  const { problems } = collector;
  if (settings !== null) {
    problems.push(...checkAddresses(settings), ...checkTls(settings), ...checkCombinations(settings));
    checkDeclared(settings, collector);
  }
  if (settings === null || problems.length > 0) return { ok: false, reason: 'usage', problems };
  collector.warnings.push(...warnAboutLargeValues(settings));
  return {
    ok: true,
    loaded: {
      settings,
      origins: originsOf(collector),
      toStore: encodeStored(settings, stored, sources.flags),
      warnings: collector.warnings,
    },
  };
}

/** Returns the data directory, which has to be known before the stored settings can be read. */
export function dataDirectoryOf(sources: Omit<SettingsSources, 'stored'>): string {
  const value = givenValue('data', sources);
  return typeof value === 'string' && value !== '' ? value : nodeSettingsSchema.parse({}).data;
}

/**
 * Whether to use the settings stored in the data directory. An in-memory node doesn't, because anything in that
 * directory belongs to another node.
 */
export function hasStoredSettings(sources: Omit<SettingsSources, 'stored'>): boolean {
  return givenValue('storage', sources) !== 'memory';
}

function givenValue(wanted: SettingName, sources: Omit<SettingsSources, 'stored'>): unknown {
  const collector = new Collector(sources);
  readFile(sources.file, collector);
  readEnvironment(sources.environment, collector);
  for (const [name, text] of sources.flags) collector.putText(name, text, 'flag', '');
  return collector.given.get(wanted)?.value;
}

function readFile(file: SettingsText | null, collector: Collector): void {
  if (!file) return;
  let tree: unknown;
  try {
    tree = parseYaml(file.text);
  } catch (error) {
    // The message's other lines only show the location in the file.
    const [why = ''] = (error instanceof Error ? error.message : String(error)).split('\n');
    collector.problems.push(`${file.name}: invalid YAML: ${why.replace(/:$/, '')}`);
    return;
  }
  if (tree !== null && tree !== undefined && (typeof tree !== 'object' || Array.isArray(tree))) {
    collector.problems.push(`${file.name}: expected settings as "name: value"`);
    return;
  }
  const { known, unknown } = flattenSettings(tree);
  for (const name of unknown) collector.problems.push(`${file.name}: ${unknownNameProblem(name)}`);
  for (const [name, value] of known) {
    // An empty value isn't taken for the default, because a template may have failed to fill in a key file.
    if (value === null)
      collector.problems.push(`${file.name}: ${name} has no value; add one, or remove the line`);
    else if (typeof value === 'string') collector.putText(name, value, 'file', file.name);
    else collector.put(name, value, 'file', file.name);
  }
}

function unknownNameProblem(name: string): string {
  if (!isSection(name)) return `unknown setting ${name}${suggestion(name)}`;
  const inner = SETTING_NAMES.filter((setting) => setting.startsWith(`${name}.`));
  return `${name} is a section, and takes no value of its own; its settings are ${inner.join(', ')}`;
}

/**
 * A variable whose name is close to a setting's is assumed to be a typo, and is an error. Other unknown variables only
 * cause a warning, because an orchestrator may set them itself. For a service named quorate, Kubernetes sets
 * `QUORATE_SERVICE_HOST`, for example.
 */
function readEnvironment(
  environment: Readonly<Record<string, string | undefined>>,
  collector: Collector,
): void {
  const known = new Set(OTHER_VARIABLES);
  for (const name of SETTING_NAMES) {
    const variable = environmentVariableOf(name);
    known.add(variable);
    const text = environment[variable];
    if (text !== undefined) collector.putText(name, text, 'environment', variable);
  }
  for (const variable of Object.keys(environment)) {
    if (!variable.startsWith(PREFIX) || known.has(variable)) continue;
    const near = nearestName(variable.slice(PREFIX.length), OPERATOR_SETTING_NAMES);
    if (near === null) {
      collector.warnings.push(`the environment variable ${variable} isn't a setting and is ignored`);
    } else {
      collector.problems.push(`unknown variable ${variable}; did you mean ${environmentVariableOf(near)}?`);
    }
  }
}

/**
 * Takes the trace collector's endpoint from OpenTelemetry's standard variables if no setting specifies one. A platform
 * may set these variables for all its programs, so an unusable value causes only a warning.
 */
function readOpenTelemetry(environment: SettingsSources['environment'], collector: Collector): void {
  const exporters = (environment['OTEL_TRACES_EXPORTER'] || 'otlp').toLowerCase().split(',');
  const isOff =
    environment['OTEL_SDK_DISABLED']?.toLowerCase() === 'true' ||
    !exporters.some((name) => name.trim() === 'otlp');
  if (isOff || collector.given.has('tracing.endpoint')) return;
  const base = environment['OTEL_EXPORTER_OTLP_ENDPOINT'];
  const endpoint =
    environment['OTEL_EXPORTER_OTLP_TRACES_ENDPOINT'] || (base && `${base.replace(/\/$/, '')}/v1/traces`);
  if (!endpoint) return;
  const protocol =
    environment['OTEL_EXPORTER_OTLP_TRACES_PROTOCOL'] || environment['OTEL_EXPORTER_OTLP_PROTOCOL'];
  if (protocol?.toLowerCase() !== 'grpc' && nodeSettingsSchema.safeParse({ tracing: { endpoint } }).success) {
    collector.put('tracing.endpoint', endpoint, 'opentelemetry', 'OTEL_EXPORTER_OTLP_ENDPOINT');
  } else {
    collector.warnings.push(
      'the collector in OTEL_EXPORTER_OTLP_* is ignored: traces need OTLP over HTTP and a URL without a password, such as --tracing-endpoint http://collector:4318',
    );
  }
}

function readStored(stored: SettingsText | null, collector: Collector): Map<SettingName, unknown> {
  const values = new Map<SettingName, unknown>();
  if (!stored) return values;
  let tree: { format?: unknown; settings?: unknown } | null;
  try {
    tree = JSON.parse(stored.text) as typeof tree;
  } catch {
    tree = null;
  }
  if (
    typeof tree !== 'object' ||
    tree === null ||
    typeof tree.settings !== 'object' ||
    tree.settings === null
  ) {
    collector.problems.push(
      `${stored.name}: the file is corrupt; delete it and pass the settings as flags again`,
    );
    return values;
  }
  if (tree.format !== STORED_FORMAT) {
    collector.problems.push(
      `${stored.name}: format ${String(tree.format)} was written by a newer version; this version reads format ${STORED_FORMAT}`,
    );
    return values;
  }
  for (const [name, value] of Object.entries(tree.settings))
    if (isSettingName(name) && !NEVER_STORED.includes(name)) values.set(name, value);
  return values;
}

/** Handles the stored flags of the settings that this start has no value for. */
function recallFlags(
  stored: ReadonlyMap<SettingName, unknown>,
  { stored: file, isOffline = false }: SettingsSources,
  collector: Collector,
): void {
  for (const [name, value] of stored) {
    if (collector.given.has(name)) continue;
    const problem = isOffline ? null : missingFlagProblem(name, value);
    if (problem !== null) collector.problems.push(problem);
    else if (isOffline || isRemembered(name, value)) {
      const { value: kept, dropped } = rememberedPart(name, value);
      collector.put(name, kept, 'stored', file?.name ?? 'stored');
      if (dropped !== '' && !isOffline)
        collector.warnings.push(
          `the last start had --${flagOf(name)} with ${dropped}, an option that is no longer in effect`,
        );
    } else if (DECLARED_NAMES.some((declared) => declared === name)) {
      collector.warnings.push(
        `the last start had --${flagOf(name)}; a cluster keeps that setting without the flag, until you run \`quorate config reset ${name}\``,
      );
    } else if (name === 'rule') {
      collector.warnings.push(
        'the last start had --rule; a cluster keeps its rules without the flag, until you run `quorate rules remove`',
      );
    } else collector.warnings.push(`the last start had --${flagOf(name)}, which is no longer in effect`);
  }
}

function encodeStored(
  settings: NodeSettings,
  stored: ReadonlyMap<SettingName, unknown>,
  flags: ReadonlyMap<SettingName, string>,
): string {
  const toStore: Record<string, unknown> = {};
  for (const name of SETTING_NAMES) {
    if (NEVER_STORED.includes(name)) continue;
    if (flags.has(name)) toStore[name] = settingOf(settings, name);
    else if (stored.has(name) && isRemembered(name, stored.get(name)))
      toStore[name] = rememberedPart(name, stored.get(name)).value;
  }
  return `${JSON.stringify({ format: STORED_FORMAT, settings: toStore }, null, 2)}\n`;
}

function deriveAddresses(collector: Collector): void {
  const grpc = collector.given.get('grpc');
  if (!grpc || !nodeSettingsSchema.shape.grpc.safeParse(grpc.value).success) return;
  for (const listener of LISTENERS) {
    if (listener === 'grpc' || collector.given.has(listener)) continue;
    const address = deriveAddress(String(grpc.value), listener);
    if (address === null) {
      collector.problems.push(
        `${listener}: no port can be derived from the gRPC address ${String(grpc.value)}; set --${flagOf(listener)} HOST:PORT`,
      );
    } else {
      collector.put(listener, address, 'derived', `derived from grpc ${String(grpc.value)}`);
    }
  }
}

function validate(collector: Collector): NodeSettings | null {
  const values = new Map([...collector.given].map(([name, given]) => [name, given.value]));
  const result = nodeSettingsSchema.safeParse(nestSettings(values));
  if (result.success) return result.data;
  for (const issue of result.error.issues) {
    const path = issue.path.filter((part) => typeof part === 'string').join('.');
    const given = isSettingName(path) ? collector.given.get(path) : undefined;
    const got = given ? `, got ${JSON.stringify(given.value)}` : '';
    collector.problems.push(
      `${path}${given ? ` (${given.source})` : ''}: ${withoutPrefix(issue.message)}${got}`,
    );
  }
  return null;
}

/**
 * Removes the validator's prefixes, such as "Too small: ", because the rest of the message already says what is
 * expected.
 */
function withoutPrefix(message: string): string {
  return message.replace(/^[A-Z][a-z ]+: (?=expected)/, '');
}

function checkDeclared(settings: NodeSettings, { given, problems, warnings }: Collector): void {
  for (const name of DECLARED_NAMES) {
    const text = String(settingOf(settings, name));
    if (text === '') continue;
    const read = readClusterSetting(name, text);
    if (!read.ok) problems.push(read.problem.replace(name, `${name} (${given.get(name)?.source})`));
  }
  for (const problem of readDeclaredRules(settings.rule, settings.storage).problems)
    problems.push(`rule (${given.get('rule')?.source}): ${problem}`);
  const declared = { settings: declaredSettings(settings) };
  const policy = clusterSettingsOf(declared).evictionPolicy;
  const cause = policy === 'none' ? 'a rule evicts keys' : `eviction.policy is ${policy}`;
  if (evictsKeys(declared) && settings.memory.max === 0 && settings.memory.maxItems === 0)
    warnings.push(
      `${cause}, but memory.max is 0, so this node may run out of memory before it evicts keys; set --memory-max to a size, or to auto`,
    );
}

/** Checks settings that depend on each other. */
function checkCombinations(settings: NodeSettings): string[] {
  const problems: string[] = [];
  if (settings.encryption.keyFile !== '' && settings.encryption.keyCommand !== '') {
    problems.push(
      'encryption.keyCommand: encryption.keyFile is set too; use only one of them (--encryption-key-file "" clears a saved flag)',
    );
  }
  if (settings.single && settings.join.length > 0) {
    problems.push(
      "single: a node that creates its own cluster can't also join another; use either --single or --join",
    );
  }
  if (settings.storage === 'memory' && !settings.single && settings.join.length === 0) {
    problems.push(
      'storage: an in-memory node forgets its cluster when it restarts; use --single, or --join with the addresses of all nodes',
    );
  }
  return problems;
}

/**
 * Warns if `limits.valueBytesMax` is above its default. A node processes one large value at a time, and a
 * shard's later entries wait for it (docs/design/storage.md#large-values).
 */
function warnAboutLargeValues({ limits }: NodeSettings): string[] {
  const usual = nodeSettingsSchema.parse({}).limits.valueBytesMax;
  if (limits.valueBytesMax <= usual) return [];
  return [
    `limits.valueBytesMax is ${limits.valueBytesMax}: while a value larger than ${usual} bytes is being written, ` +
      'all other requests wait, and a busy cluster may elect new leaders',
  ];
}

function originsOf(collector: Collector): ReadonlyMap<SettingName, SettingOrigin> {
  return new Map(SETTING_NAMES.map((name) => [name, collector.given.get(name)?.origin ?? 'default']));
}

function suggestion(name: string): string {
  const near = nearestName(name, OPERATOR_SETTING_NAMES);
  return near === null
    ? `; valid settings are ${OPERATOR_SETTING_NAMES.join(', ')}`
    : `; did you mean ${near}?`;
}

/** The settings for the log and for support bundles. The key command is hidden, because it may contain credentials. */
export function withoutSecrets(settings: NodeSettings): NodeSettings {
  const { encryption } = settings;
  return { ...settings, encryption: { ...encryption, keyCommand: encryption.keyCommand && '(redacted)' } };
}

export interface DescribedSetting {
  readonly name: SettingName;
  readonly value: unknown;
  readonly origin: SettingOrigin;
  /** `name: value`, in the settings file's syntax. */
  readonly yaml: string;
  /** A description of the origin, including the name of the flag or variable. */
  readonly givenBy: string;
}

/** Settings as lines of a quorate.yaml, with the origin of each value, for `--print-config`. */
export function describeSettings({ settings, origins }: LoadedSettings): DescribedSetting[] {
  const shown = SETTING_NAMES.filter((name) => isOperatorSetting(name) || origins.get(name) !== 'default');
  return shown.map((name) => {
    const value = name === 'resp' ? settings.resp.map(describeRespListener) : settingOf(settings, name);
    const origin = origins.get(name) ?? 'default';
    const text = stringify(value, { collectionStyle: 'flow', lineWidth: 0 }).trim();
    return { name, value, origin, yaml: `${name}: ${text}`, givenBy: describeOrigin(name, origin) };
  });
}

function describeOrigin(name: SettingName, origin: SettingOrigin): string {
  switch (origin) {
    case 'flag':
      return `flag --${flagOf(name)}`;
    case 'environment':
      return `environment ${environmentVariableOf(name)}`;
    case 'stored':
      return 'stored in the data directory';
    case 'opentelemetry':
      return 'environment OTEL_EXPORTER_OTLP_*';
    case 'derived':
      return 'derived from grpc';
    case 'file':
    case 'default':
      return origin;
  }
}
