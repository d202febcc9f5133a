/** Manages users, tokens and roles. */
import type { VNode } from 'preact';

import { administer, may, type ResponseOf } from '../data/api.js';
import { time } from '../data/format.js';
import { useFollowed } from '../data/live.js';
import { Badge, Card, Loaded } from '../parts/basics.js';
import { ask, type Field } from '../parts/dialog.js';
import { Table, type Column } from '../parts/table.js';

type Users = ResponseOf<'users'>;
type User = Users['users'][number];
type Role = Users['roles'][number];

const DAY_MS = 86_400_000;
const RULES: Field = {
  name: 'rules',
  label: 'Rules',
  isOptional: true,
  hint: 'Rules in ACL SETUSER syntax, such as ~cart:* +@read requests=5000',
};
const PASSWORD: Field = { name: 'password', label: 'Password', type: 'password', isOptional: true };

const wordsOf = (text: string): string[] => text.split(/\s+/).filter((word) => word !== '');

async function change(action: string, fields: object, message: string): Promise<string> {
  await administer<'users'>(`users/${action}`, fields);
  return message;
}

function addUser(roles: readonly Role[]): void {
  const options = [{ value: '', label: 'None' }, ...roles.map(({ name }) => ({ value: name, label: name }))];
  ask({
    title: 'New user',
    fields: [
      { name: 'name', label: 'Name' },
      { ...PASSWORD, hint: 'Without a password, the user can only log in with a token or certificate.' },
      { name: 'role', label: 'Role', options, isOptional: true },
      RULES,
    ],
    confirm: 'Add',
    run(valueOf) {
      const [name, password, role] = ['name', 'password', 'role'].map(valueOf);
      const rules = [
        'on',
        ...(password ? [`>${password}`] : []),
        ...(role ? [`role=${role}`] : []),
        ...wordsOf(valueOf('rules')),
      ];
      return change('add-user', { name, rules }, `user ${name} added`);
    },
  });
}

function UserActions({ user: { name, rules } }: { user: User }): VNode {
  const isOn = rules.includes('on');
  const edit = (): void =>
    ask({
      title: `Change user ${name}`,
      fields: [
        { ...RULES, label: 'Additional rules' },
        { ...PASSWORD, label: 'New password', hint: 'Connections that used an old password will be closed.' },
      ],
      confirm: 'Change',
      run: (valueOf) =>
        change(
          'change-user',
          {
            name,
            rules: [
              ...wordsOf(valueOf('rules')),
              ...(valueOf('password') ? ['resetpass', `>${valueOf('password')}`] : []),
            ],
          },
          `user ${name} updated`,
        ),
    });
  const toggle = (): void =>
    ask({
      title: `${isOn ? 'Disable' : 'Enable'} user ${name}?`,
      body: (
        <p>
          {isOn
            ? 'The user will be disconnected and unable to log in.'
            : 'The user will be able to log in again.'}
        </p>
      ),
      confirm: isOn ? 'Disable' : 'Enable',
      isDangerous: isOn,
      run: () => change('change-user', { name, rules: [isOn ? 'off' : 'on'] }, `user ${name} updated`),
    });
  const createToken = (): void =>
    ask({
      title: `New token for ${name}`,
      fields: [
        { name: 'tokenName', label: 'Token name' },
        { name: 'days', label: 'Lifetime in days', type: 'number', value: '30' },
      ],
      confirm: 'Create',
      async run(valueOf) {
        const { token } = await administer<'users'>('users/create-token', {
          name,
          tokenName: valueOf('tokenName'),
          lifetimeMs: Number(valueOf('days')) * DAY_MS,
        });
        return {
          title: 'Copy the token now',
          body: (
            <>
              <p>The token won't be shown again.</p>
              <pre class="wrapped">{token}</pre>
            </>
          ),
        };
      },
    });
  const remove = (): void =>
    ask({
      title: `Remove user ${name}?`,
      body: <p>The user will be disconnected, and their tokens will be revoked.</p>,
      confirm: 'Remove',
      isDangerous: true,
      run: () => change('remove-user', { name }, `user ${name} removed`),
    });
  return (
    <div class="actions">
      {name !== 'default' && <button onClick={remove}>Remove</button>}
      <button onClick={toggle}>{isOn ? 'Disable' : 'Enable'}</button>
      <button onClick={createToken}>New token</button>
      <button onClick={edit}>Change</button>
    </div>
  );
}

function Tokens({ user: { name, tokens } }: { user: User }): VNode {
  const revoke = (tokenName: string): void =>
    ask({
      title: `Revoke ${name}'s token ${tokenName}?`,
      body: <p>Connections that use this token will be closed.</p>,
      confirm: 'Revoke',
      isDangerous: true,
      run: () => change('revoke-token', { name, tokenName }, 'token revoked'),
    });
  return (
    <>
      {tokens.map((token) => (
        <p key={token.name}>
          {token.name}{' '}
          {may('acl|setuser') && (
            <button class="link" onClick={() => revoke(token.name)}>
              Revoke
            </button>
          )}
          <small class="muted">expires {time(token.expiresMs)}</small>
        </p>
      ))}
    </>
  );
}

function setRole(role?: Role): void {
  ask({
    title: role ? `Change role ${role.name}` : 'New role',
    fields: [
      ...(role ? [] : [{ name: 'name', label: 'Name' }]),
      { ...RULES, value: role?.rules.join(' ') ?? '', isOptional: false },
    ],
    confirm: 'Save',
    run: (valueOf) =>
      change(
        'set-role',
        { name: role?.name ?? valueOf('name'), rules: wordsOf(valueOf('rules')) },
        'role saved',
      ),
  });
}

function removeRole({ name }: Role): void {
  ask({
    title: `Remove role ${name}?`,
    confirm: 'Remove',
    isDangerous: true,
    run: () => change('remove-role', { name }, `role ${name} removed`),
  });
}

const NAME: Column<User | Role> = {
  title: 'Name',
  value: ({ name }) => name,
  show: ({ name }) => <b>{name}</b>,
};
/** Omits password hashes, which aren't useful to a reader. */
const PERMISSIONS: Column<User | Role> = {
  title: 'Rules',
  isWide: true,
  show: ({ rules }) => (
    <span class="code muted">{rules.filter((rule) => !/^(on$|off$|#)/.test(rule)).join(' ')}</span>
  ),
};

export function UsersPage(): VNode {
  const mayChange = may('acl|setuser');
  return (
    <Loaded from={useFollowed<Users>('users/list')}>
      {({ users, roles }) => (
        <>
          <Card
            title="Users"
            hint="Clients that don't log in act as the default user."
            actions={
              mayChange && (
                <button class="primary" onClick={() => addUser(roles)}>
                  New user
                </button>
              )
            }
          >
            <Table<User>
              rows={users}
              keyOf={({ name }) => name}
              empty="There are no users."
              filter="Filter by name"
              columns={[
                NAME,
                {
                  title: 'State',
                  show: ({ rules }) =>
                    rules.includes('on') ? <Badge tone="good">enabled</Badge> : <Badge>disabled</Badge>,
                },
                PERMISSIONS,
                { title: 'Tokens', show: (user) => <Tokens user={user} /> },
                { title: '', show: (user) => mayChange && <UserActions user={user} /> },
              ]}
            />
          </Card>
          <Card title="Roles" actions={mayChange && <button onClick={() => setRole()}>New role</button>}>
            <Table<Role>
              rows={roles}
              keyOf={({ name }) => name}
              empty="There are no roles."
              columns={[
                NAME,
                PERMISSIONS,
                {
                  title: '',
                  show: (role) => (
                    <div class="actions">
                      {role.isBuiltIn ? (
                        <Badge>built-in</Badge>
                      ) : (
                        mayChange && (
                          <>
                            <button onClick={() => removeRole(role)}>Remove</button>
                            <button onClick={() => setRole(role)}>Change</button>
                          </>
                        )
                      )}
                    </div>
                  ),
                },
              ]}
            />
          </Card>
        </>
      )}
    </Loaded>
  );
}
