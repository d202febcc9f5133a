/** All pages, in menu order. Users only see the pages that they have permission to use. */
import type { VNode } from 'preact';

import type { IconName } from '../parts/icon.js';
import { ApiPage } from './api.js';
import { ClientsPage } from './clients.js';
import { EventsPage } from './events.js';
import { HeatPage } from './heat.js';
import { HotKeysPage } from './hot-keys.js';
import { KeysPage } from './keys.js';
import { MovesPage } from './moves.js';
import { NodesPage } from './nodes.js';
import { OverviewPage } from './overview.js';
import { PrefixesPage } from './prefixes.js';
import { PromptPage } from './prompt.js';
import { SettingsPage } from './settings.js';
import { ShardsPage } from './shards.js';
import { SlowCommandsPage } from './slow-commands.js';
import { TransactionsPage } from './transactions.js';
import { UsersPage } from './users.js';

export interface Page {
  /** The page's name in the URL, which is also the name of its icon. */
  readonly id: IconName;
  readonly title: string;
  readonly section: string;
  /** The keyboard shortcut is `g` followed by this key. */
  readonly letter: string;
  readonly permission?: string;
  readonly View: () => VNode;
}

export const PAGES: readonly Page[] = [
  {
    id: 'overview',
    title: 'Overview',
    section: 'Cluster',
    letter: 'o',
    permission: 'quorate|status',
    View: OverviewPage,
  },
  {
    id: 'nodes',
    title: 'Nodes',
    section: 'Cluster',
    letter: 'n',
    permission: 'quorate|status',
    View: NodesPage,
  },
  {
    id: 'shards',
    title: 'Shards',
    section: 'Cluster',
    letter: 's',
    permission: 'quorate|status',
    View: ShardsPage,
  },
  {
    id: 'moves',
    title: 'Moves',
    section: 'Cluster',
    letter: 'm',
    permission: 'quorate|status',
    View: MovesPage,
  },
  {
    id: 'events',
    title: 'Events',
    section: 'Cluster',
    letter: 'e',
    permission: 'quorate|events',
    View: EventsPage,
  },
  { id: 'keys', title: 'Keys', section: 'Data', letter: 'k', permission: 'get', View: KeysPage },
  { id: 'prompt', title: 'Command prompt', section: 'Data', letter: 'r', View: PromptPage },
  {
    id: 'prefixes',
    title: 'Prefixes',
    section: 'Data',
    letter: 'p',
    permission: 'quorate|metrics',
    View: PrefixesPage,
  },
  {
    id: 'hot',
    title: 'Hot and big keys',
    section: 'Data',
    letter: 'b',
    permission: 'quorate|metrics',
    View: HotKeysPage,
  },
  {
    id: 'heat',
    title: 'Heat map',
    section: 'Data',
    letter: 'h',
    permission: 'quorate|metrics',
    View: HeatPage,
  },
  {
    id: 'slow',
    title: 'Slow commands',
    section: 'Data',
    letter: 'l',
    permission: 'client|list',
    View: SlowCommandsPage,
  },
  {
    id: 'transactions',
    title: 'Transactions',
    section: 'Data',
    letter: 'x',
    permission: 'quorate|metrics',
    View: TransactionsPage,
  },
  {
    id: 'clients',
    title: 'Clients',
    section: 'Data',
    letter: 'c',
    permission: 'client|list',
    View: ClientsPage,
  },
  {
    id: 'settings',
    title: 'Settings',
    section: 'Manage',
    letter: ',',
    permission: 'config|get',
    View: SettingsPage,
  },
  { id: 'users', title: 'Users', section: 'Manage', letter: 'u', permission: 'acl|list', View: UsersPage },
  { id: 'api', title: 'API', section: 'Manage', letter: 'a', View: ApiPage },
];
