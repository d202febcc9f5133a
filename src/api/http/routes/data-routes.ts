/**
 * Routes for backups, restores, exports, imports and the other jobs (../data-jobs.ts). Their data is the body of the
 * request or of the response.
 */
import { ACTS } from '../../../access/index.js';
import { must } from '../../../base/index.js';
import { commandNamed, DATABASE_COUNT } from '../../../kv/index.js';
import { BACKUP_STATUS } from '../../../ports/index.js';
import type { DATA_JOBS } from '../data-jobs.js';
import { JobRunner, type JobKind } from '../jobs.js';
import { callControl } from '../node-calls.js';
import { jsonResponse } from '../responses.js';
import { binary, FILE_TYPES, flag, integer, list, object, oneOf, text, type Route } from '../route.js';
import { ADMIN_PATH } from './admin-routes.js';

const ONE_AT_A_TIME =
  'A node runs one such upload or download at a time for each user, and answers 409 meanwhile.';
const CUT_OFF = 'After a failure the connection is closed before the end of the response.';
const STORED = 'The node stores the body on its disk, and checks all of it before it writes a key.';
const PROMOTION_MS_MAX = 3_600_000;

const dryRunFlag = () => flag('Only tell what would be done.');
const database = (description: string) => integer(description, 0, DATABASE_COUNT - 1);
const rate = (fallback: string) =>
  integer(`At most so many bytes of keys and values a second; 0: no limit. The default is ${fallback}.`);
const settingSchema = () =>
  object({ name: text('A setting, or a rule.'), value: text('Its value in the backup.') });

const restoredSchema = () =>
  object({
    backup: text('The id of the backup.'),
    cutMs: integer('The moment that was restored, in milliseconds since 1970.'),
    clusterId: text('The cluster that got it.'),
    dryRun: flag('Nothing was changed.'),
    keys: integer('Keys that this request has written.'),
    bytes: integer('The size of the keys and values that were chosen.'),
    existingKeys: integer('Keys that existed, and stayed.'),
    expiredKeys: integer('Keys that had expired.'),
    settings: list('Settings and rules that were restored.', settingSchema()),
    settingsLeftOut: list('Those for which the cluster keeps its own.', settingSchema()),
    users: flag('Users and roles were added.'),
  });

const importedSchema = () =>
  object(
    {
      source: text('What messages call the body.'),
      keys: integer('Keys that were written.'),
      bytes: integer('The size of these keys and their values.'),
      deleted: integer('Keys that were deleted.'),
      expired: integer('Keys that had expired.'),
      skipped: list(
        'Keys that were left out, by the reason.',
        object({
          reason: text('Their type, or what is wrong with them.'),
          rejected: flag('They are strings, which the cluster would normally hold.'),
          keys: integer('How many they are.'),
          examples: list('Some of them.', text('A key.')),
        }),
      ),
      doubts: list('Other reasons why data may be missing.', text('A reason.')),
    },
    {
      durationMs: integer('How long the writing took.'),
      dryRun: flag('Nothing was changed. Only then are there the fields below.'),
      memoryBytes: integer('The memory that each replica of the data would need.'),
      readMs: integer('How long the reading took.'),
      estimatedMs: integer('How long an import might take.'),
    },
  );

const lastBackupRoute = (): Route => ({
  method: 'GET',
  path: `${ADMIN_PATH}backup/last`,
  id: 'lastBackup',
  tag: 'Data',
  summary: 'Read when the last backup began, and whether it counts as old',
  description: `It needs the right +${ACTS.status.name}.`,
  responses: {
    200: { description: '`last` is null if there was none.', body: BACKUP_STATUS.schema('response') },
  },
  async serve({ deps, session }) {
    const { backup } = await callControl(deps.timers, session.control(0), 'cluster', { forwarded: false });
    return jsonResponse(backup ?? BACKUP_STATUS.create());
  },
});

export function dataRoutes(): Route[] {
  const runner = new JobRunner();
  const routeOf = (
    {
      name,
      rights,
      movesData = true,
      file = null,
    }: Pick<JobKind, 'rights'> & Partial<JobKind> & { readonly name: keyof typeof DATA_JOBS },
    route: Omit<Route, 'id' | 'tag' | 'serve'> & Partial<Pick<Route, 'tag'>>,
  ): Route => {
    const needs = `It needs the rights ${rights.map((act) => `+${act.name}`).join(', ')}, and those of all that it does.`;
    return {
      tag: 'Data',
      ...route,
      id: name,
      description: [route.description, needs, ...(movesData ? [ONE_AT_A_TIME] : [])].join(' '),
      serve: (call) =>
        runner.run(call, { name, rights, movesData, file }, async (job) => {
          const [jobs, adapters] = await Promise.all([
            import('../data-jobs.js'),
            must(call.deps.loadJobAdapters, 'the runner checks it')(),
          ]);
          return jobs.DATA_JOBS[name](
            job,
            { ...(call.query as object), ...(call.body as object) } as never,
            adapters,
          );
        }),
    };
  };
  return [
    routeOf(
      {
        name: 'backup',
        rights: [ACTS.backup, ACTS.status],
        file: { contentType: FILE_TYPES.archive, name: 'quorate-backup.tar' },
      },
      {
        // The cluster records the backup, and a GET must not change anything.
        method: 'POST',
        path: `${ADMIN_PATH}backup`,
        summary: 'Download a backup of all keys, users, rules and settings',
        description: `Unpacked, it is what \`quorate backup create\` writes. It is not encrypted. ${CUT_OFF}`,
        query: object({}, { bytesPerSecond: rate('32 MiB') }),
        responses: { 200: { description: 'A tar archive, with the manifest last.', body: 'archive' } },
      },
    ),
    lastBackupRoute(),
    routeOf(
      { name: 'restore', rights: [ACTS.restore, ACTS.status] },
      {
        method: 'PUT',
        path: `${ADMIN_PATH}restore`,
        summary: 'Write a backup into a new cluster, or one prefix of it into a running one',
        description:
          `The body is a tar archive of a backup that is not encrypted. ${STORED} Without \`into\` the cluster must have no keys, and ` +
          'refuses its clients until the end. After an interruption the same request goes on.',
        query: object(
          {},
          {
            backup: text('The id of the backup, if the archive has several. The default is the newest.'),
            prefix: text('Only the keys that begin with this.'),
            into: text('Into a running cluster: the keys get this prefix in place of `prefix`.'),
            replace: flag('With `into`: overwrite keys that exist.'),
            ttl: oneOf(
              '`keep`, the default: keys expire when they would have. `rebase`: they live as long as they had left.',
              ['keep', 'rebase'],
            ),
            settings: flag('False: leave out the settings and rules.'),
            users: flag('False: leave out the users and roles.'),
            bytesPerSecond: rate('0'),
            dryRun: dryRunFlag(),
          },
        ),
        body: 'file',
        responses: { 200: { description: 'The restore has finished.', body: restoredSchema() } },
      },
    ),
    routeOf(
      { name: 'abortRestore', rights: [ACTS.restore, ACTS.status], movesData: false },
      {
        method: 'POST',
        path: `${ADMIN_PATH}restore/abort`,
        summary: 'Give up an unfinished restore',
        description:
          'A new cluster is emptied, and serves again. Keys that were restored `into` a prefix stay.',
        body: object({}, { dryRun: dryRunFlag() }),
        responses: {
          200: {
            description: 'What was done.',
            body: object({ aborted: text('The backup whose restore was given up.').nullable() }),
          },
        },
      },
    ),
    routeOf(
      {
        name: 'export',
        rights: [commandNamed('scan'), commandNamed('get')],
        file: { contentType: FILE_TYPES.lines, name: 'quorate-export.jsonl' },
      },
      {
        method: 'GET',
        path: `${ADMIN_PATH}export`,
        summary: 'Download keys with their values and expiries',
        description: `It is what \`quorate export\` writes, and not of one moment. ${CUT_OFF}`,
        query: object(
          {},
          {
            prefix: text('Only the keys that begin with this.'),
            database: database('Only this database. The default is all.'),
          },
        ),
        responses: { 200: { description: 'Lines of JSON. The last one has `end`.', body: 'lines' } },
      },
    ),
    routeOf(
      { name: 'import', rights: [commandNamed('set'), commandNamed('scan'), ACTS.status, ACTS.readSettings] },
      {
        method: 'PUT',
        path: `${ADMIN_PATH}import`,
        summary: 'Write the keys of an export or of an RDB file',
        description:
          `${STORED} Without \`merge\` or \`replace\` the cluster must have no keys. Unless it merges, the cluster is read-only until ` +
          'the end. After an interruption the request is simply repeated.',
        query: object(
          {},
          {
            merge: flag('Add to the keys of the cluster, which stays writable.'),
            replace: flag('Delete the keys that the cluster has, and the file has not.'),
            database: integer('Only this database of the file. The default is all.', 0, 2 ** 31),
            toDatabase: database('Put its keys into this database.'),
            dryRun: dryRunFlag(),
          },
        ),
        body: 'file',
        responses: {
          200: {
            description: 'The import has finished. It is complete if `skipped` and `doubts` are empty.',
            body: importedSchema(),
          },
        },
      },
    ),
    routeOf(
      { name: 'promote', rights: [ACTS.changeSettings, ACTS.readSettings, ACTS.status], movesData: false },
      {
        method: 'POST',
        path: `${ADMIN_PATH}promote`,
        summary: 'End the following of another cluster, or an unfinished import, and let clients write',
        description: 'It waits until the follower has caught up.',
        body: object(
          {},
          {
            force: flag('Do not wait for the follower; writes that it has not copied are missing.'),
            timeoutMs: integer('How long to wait for it. The default is 30,000.', 1, PROMOTION_MS_MAX),
          },
        ),
        responses: {
          200: {
            description: 'The cluster is writable.',
            body: object({
              promoted: flag('False if it was writable before.'),
              copiedUpTo: text(
                'The changes of its source were copied up to this time, in ISO 8601.',
              ).nullable(),
              problems: text('What the copy lacks, or what could not be verified.').nullable(),
            }),
          },
        },
      },
    ),
    routeOf(
      { name: 'deletePrefix', rights: [commandNamed('scan'), commandNamed('del')], movesData: false },
      {
        method: 'DELETE',
        path: '/v1/keys',
        tag: 'Keys',
        summary: 'Delete all keys with a prefix',
        description: 'Keys that are written meanwhile may stay. After a failure some keys may be gone.',
        query: object({ prefix: binary('What the keys begin with; at least one byte.') }),
        responses: {
          200: {
            description: 'The keys are gone.',
            body: object({ deleted: integer('How many they were.') }),
          },
        },
      },
    ),
    routeOf(
      {
        name: 'supportBundle',
        rights: [ACTS.debug, ACTS.status],
        file: { contentType: FILE_TYPES.gzip, name: 'quorate-support.tar.gz' },
      },
      {
        method: 'GET',
        path: `${ADMIN_PATH}support-bundle`,
        tag: 'Administration',
        summary: 'Download settings, logs, metrics, events and findings of all nodes in one file',
        description: 'It is what `quorate support-bundle` writes.',
        responses: { 200: { description: 'A compressed tar archive.', body: 'gzip' } },
      },
    ),
  ];
}
