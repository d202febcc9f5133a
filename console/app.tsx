/** The console's outer layout: login, menu, connection status and keyboard shortcuts. */
import { Fragment, type VNode } from 'preact';
import { useErrorBoundary, useLayoutEffect, useState } from 'preact/hooks';

import { logOut, may, messageOf, session } from './data/api.js';
import { useCell } from './data/cell.js';
import { useHealth } from './data/health.js';
import { useFollowed, type Load } from './data/live.js';
import { goTo, linkTo, usePlace } from './data/place.js';
import { toggleTheme } from './data/theme.js';
import { LoginPage } from './pages/login.js';
import { PAGES, type Page } from './pages/page-list.js';
import { Facts, Notice } from './parts/basics.js';
import { ask, closeDialog, Overlays } from './parts/dialog.js';
import { HealthBanner, HealthLight } from './parts/health.js';
import { Icon } from './parts/icon.js';

export function App(): VNode | null {
  const now = useCell(session);
  if (now.state === 'checking') return null;
  return now.state === 'out' ? (
    <LoginPage problem={now.problem} />
  ) : (
    <Frame user={now.user} node={now.node} />
  );
}

function Frame({ user, node }: { user: string; node: number }): VNode {
  const pages = PAGES.filter(({ permission }) => permission === undefined || may(permission));
  const place = usePlace();
  const page = pages.find(({ id }) => id === place.page) ?? (pages[0] as Page);
  // Subscribe to the cluster's load on every page, so that charts have no gaps and a failed node is noticed.
  const load = useFollowed<Load>(may('quorate|metrics') ? 'load' : null);
  const health = useHealth();
  const [isMenuOpen, setMenuOpen] = useState(false);
  useLayoutEffect(() => listenToKeys(pages), []);
  useLayoutEffect(() => closeDialog, []);
  useLayoutEffect(() => {
    document.title = `${page.title} · Quorate`;
    scrollTo(0, 0);
  }, [page]);
  const silent = load.data?.silent.length ?? 0;

  return (
    <div class="frame">
      <aside>
        <a class="brand" href={linkTo('')}>
          <img src="icon.svg" alt="" /> Quorate
        </a>
        <button class="menu" aria-expanded={isMenuOpen} onClick={() => setMenuOpen(!isMenuOpen)}>
          <Icon name="menu" /> Menu
        </button>
        <nav aria-label="Pages" onClick={() => setMenuOpen(false)}>
          {pages.map(({ id, title, section }, i) => (
            <Fragment key={id}>
              {section !== pages[i - 1]?.section && <h2>{section}</h2>}
              <a href={linkTo(id)} aria-current={id === page.id ? 'page' : undefined}>
                <Icon name={id} /> {title}
                {id === 'nodes' && silent > 0 && <b title="Unreachable nodes">{silent}</b>}
              </a>
            </Fragment>
          ))}
        </nav>
      </aside>
      <main class={health.state === 'disconnected' ? 'stale' : ''}>
        <header>
          <h1>{page.title}</h1>
          {may('quorate|status') && <HealthLight health={health} node={node} />}
          <button
            class="quiet"
            title="Keyboard shortcuts"
            aria-label="Keyboard shortcuts"
            onClick={() => showKeys(pages)}
          >
            <Icon name="keyboard" />
          </button>
          <button class="quiet" title="Toggle dark mode" aria-label="Toggle dark mode" onClick={toggleTheme}>
            <Icon name="theme" />
          </button>
          <button class="quiet" title="Log out or switch users" onClick={() => logOut()}>
            <Icon name="leave" /> {user}
          </button>
        </header>
        <HealthBanner health={health} isAlwaysShown={page.id === 'overview'} />
        <Guarded key={page.id} page={page} />
      </main>
      <Overlays />
    </div>
  );
}

/** Catches a page's rendering errors, so that the other pages stay usable. */
function Guarded({ page: { View } }: { page: Page }): VNode {
  const [error] = useErrorBoundary(reportError) as [unknown, unknown];
  return error ? <Notice tone="bad">This page failed to load: {messageOf(error)}</Notice> : <View />;
}

function listenToKeys(pages: readonly Page[]): () => void {
  let isAfterG = false;
  const onKey = (event: KeyboardEvent): void => {
    const isTyping =
      event.target instanceof Element && event.target.closest('input, textarea, select, dialog') !== null;
    if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
    const page = isAfterG ? pages.find(({ letter }) => letter === event.key) : undefined;
    isAfterG = event.key === 'g';
    if (page !== undefined) goTo(page.id);
    else if (event.key === '/') document.querySelector<HTMLElement>('input[type=search]')?.focus();
    else if (event.key === 't') toggleTheme();
    else if (event.key === '?') showKeys(pages);
    else return;
    event.preventDefault();
  };
  addEventListener('keydown', onKey);
  return () => removeEventListener('keydown', onKey);
}

function showKeys(pages: readonly Page[]): void {
  const keys = [
    ...pages.map(({ title, letter }) => [title, `g ${letter}`]),
    ['Search or filter', '/'],
    ['Toggle dark mode', 't'],
    ['Show shortcuts', '?'],
  ];
  ask({
    title: 'Keyboard shortcuts',
    body: (
      <Facts
        rows={
          Object.fromEntries(keys.map(([what, key]) => [what, <kbd>{key}</kbd>])) as Record<string, VNode>
        }
      />
    ),
  });
}
