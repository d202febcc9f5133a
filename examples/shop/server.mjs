// One of the shop's web servers. It routes HTTP requests to shop.mjs and responds with JSON. main.mjs starts it.
import { createServer } from 'node:http';
import { connect } from 'quorate/client';
import { connectDatabase } from './database.mjs';
import { listen } from './http.mjs';
import { openShop, HttpError } from './shop.mjs';

process.on('disconnect', () => process.exit());

const endpoints = (process.env.QUORATE_ENDPOINTS ?? '127.0.0.1:7600,127.0.0.1:7601,127.0.0.1:7602').split(
  ',',
);
const cache = await connect({ endpoints, deadline: '30s' });
const shop = await openShop(cache, connectDatabase(process.env.DATABASE_URL));

async function route(request, response) {
  const { pathname, searchParams } = new URL(request.url, 'http://shop');
  const [, action, id] = pathname.split('/');
  const sessionId = /\bsession=([\w-]+)/.exec(request.headers.cookie ?? '')?.[1];
  const user = await shop.userOf(sessionId);

  switch (`${request.method} /${action}${id ? '/ID' : ''}`) {
    case 'POST /login/ID':
      response.setHeader('set-cookie', `session=${await shop.logIn(id)}; Path=/; HttpOnly; SameSite=Lax`);
      return { user: id };
    case 'POST /logout':
      if (user !== null) await shop.logOut(sessionId);
      return { user: null };
    case 'GET /products/ID':
      return { user, ...(await shop.product(id)) };
    case 'POST /buy/ID':
      return { user, ...(await shop.buy(user, id)) };
    case 'POST /price/ID':
      return { user, ...(await shop.setPrice(user, id, Number(searchParams.get('cents')))) };
    default:
      throw new HttpError(404, 'there is no such page; see examples/shop/README.md');
  }
}

const server = createServer(async (request, response) => {
  const page = await route(request, response).catch((error) => {
    // The shop returns 503 instead of guessing. After a 503, a change may or may not have been made.
    response.statusCode = error instanceof HttpError ? error.status : 503;
    return { error: error.message };
  });
  response.setHeader('content-type', 'application/json').end(`${JSON.stringify(page)}\n`);
});
console.log(`shop: ready at ${await listen(server, Number(process.env.PORT))}`);
