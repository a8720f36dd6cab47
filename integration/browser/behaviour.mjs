// Does what a user does. Each check waits until it is true, or fails after a minute.
import assert from 'node:assert/strict';
import {Tab, control, finish, launch} from './browser.mjs';

const browser = await launch(), tab = await Tab.open(browser, {permissions: ['clipboard-read', 'clipboard-write']}), {page} = tab;
const shows = (selector, text) => page.locator(selector, {hasText: text}).first().waitFor({state: 'attached'});
const texts = selector => page.locator(selector).allTextContents();
const key = name => page.keyboard.press(name);

async function check(sentence, steps) {
  try {
    await steps();
    console.log('ok', sentence);
  } catch (error) {
    tab.faults.push(`${sentence}: ${error.message}`);
  }
}

await check('a patch changes a row without a reload, and the focus stays', async () => {
  await tab.go('down', '/');
  await shows('#s-shop_web .run', '11/12');
  await page.evaluate(() => window.loaded = 'once');
  await page.focus('#s-shop_web a');
  await control('down/edit/task-runs');
  await shows('#s-shop_web .run', '12/12');
  assert.deepEqual(await page.evaluate(() => [document.activeElement.title, window.loaded]), ['shop_web', 'once']);
});

await check('nothing moves under the pointer, and the list follows when it has left', async () => {
  await page.hover('#nodes');
  await control('down/edit/node-joins');
  await shows('#views', 'Nodes 13');
  await shows('#live', 'Paused');
  assert.equal(await page.locator('#n-a1').count(), 0);
  await page.hover('h1');
  await shows('#n-a1', 'a1');
  assert.deepEqual(await texts('#live'), ['Live']);
});

await check('a list also follows under a pointer that rests, and the figures do at once', async () => {
  await page.hover('#nodes');
  await control('down/edit/second-node-joins');
  await shows('#n-a2', 'a2');
  await page.hover('#facts');
  await page.evaluate(() => new MutationObserver(() => window.paused ||= document.querySelector('#live').textContent === 'Paused')
    .observe(document.querySelector('#live'), {childList: true}));
  await control('down/edit/third-node-joins');
  await shows('#facts', 'of 15 ready');
  assert.ok(!await page.evaluate(() => window.paused));
});

await check('a stream that hangs is not live', async () => {
  const other = await Tab.open(browser);
  await other.page.clock.install();
  await other.go('empty', '/');
  await other.page.waitForFunction(() => stream.readyState === EventSource.OPEN);
  await other.page.route('**/live/**', () => {}); // the next connection gets no answer
  await other.page.clock.fastForward(16_000);
  await other.page.locator('#live', {hasText: 'Not live'}).waitFor();
  await other.page.context().close();
});

await check('the first line changes under the pointer, and the last state is grey', async () => {
  const filter = () => page.evaluate(() => getComputedStyle(document.querySelector('.cols')).filter);
  await control('down/edit/quorum-ends');
  await shows('h1', 'The swarm has no leader.');
  assert.deepEqual([await page.title(), await texts('#live'), await filter()], ['The swarm has no leader · prod', ['Not live'], 'grayscale(1)']);
  await control('down/edit/quorum-returns');
  await shows('h1', 'm1 is down.');
  assert.deepEqual([await texts('#live'), await filter()], [['Live'], 'none']);
});

await check('what the reader has opened stays open', async () => {
  await tab.go('down', '/events');
  await page.click('summary');
  await page.hover('h1');
  await control('down/edit/service-changes');
  await shows('#days', 'shop_api changed');
  assert.equal(await page.locator('details[open]').count(), 1);
});

await check('j goes to the next row', async () => {
  await tab.go('healthy', '/');
  await page.focus('#s-shop_api a');
  await key('j');
  assert.equal(await page.evaluate(() => document.activeElement.title), 'shop_cache');
});

await check('? shows the keys, and Escape closes them', async () => {
  await key('?');
  assert.ok(await page.isVisible('#keys'));
  await key('Escape');
  assert.ok(!await page.isVisible('#keys'));
});

await check('t changes the theme, also for the next page', async () => {
  await key('t');
  await page.reload();
  assert.equal(await page.getAttribute('html', 'data-theme'), 'dark');
});

await check('/ finds what the page names, and the server the rest', async () => {
  await key('/');
  await page.keyboard.type('orders');
  assert.deepEqual(await texts('#jump li'), ['shop_orders-db']);
  await page.fill('#jump input', 'shop_web.7');
  await key('Enter');
  await shows('#hits', 'shop_web.7');
});

await check('g n opens the nodes, and c copies their command', async () => {
  await key('g');
  await key('n');
  await page.waitForURL(/\/nodes$/);
  await key('c');
  await shows('.cmd button', 'Copied');
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), 'ctl node ls');
});

await check('a dialog scales a service, and its command and effects follow the number', async () => {
  await tab.go('healthy', '/services/shop_web');
  await page.click('.acts >> text=Scale');
  await page.fill('dialog [name=number]', '15');
  assert.deepEqual(await texts('dialog .cmd code'), ['ctl service scale shop_web=15']);
  await page.waitForSelector('dialog .effects >> text=shop_web.15 waits');
  await Promise.all([page.waitForEvent('load'), page.click('dialog button.main')]);
  assert.equal(JSON.parse(await control('healthy/changes')).spec.replicated.replicas, '15');
});

await check('a warning after a change keeps the case of a name', async () => {
  const other = await Tab.open(browser);
  await other.go('crowded', '/nodes/m1/drain');
  await other.page.click('button.main');
  await other.page.getByText(/Warning: pg\.1 has/).waitFor();
  await other.page.context().close();
});

await check('environment variables are hidden until they are clicked', async () => {
  assert.ok(!await page.isVisible('text=MODE=production'));
  await page.click('#environment summary');
  assert.ok(await page.isVisible('text=MODE=production'));
});

await check('a service shows whom it reaches', async () => {
  await tab.go('healthy', '/network');
  await page.hover('.tracks >> text=shop_orders-db');
  assert.deepEqual(await texts('.tracks tr.meets th'), ['shop_api', 'shop_checkout', 'shop_orders-db', 'shop_report']);
});

const fromEnd = () => page.locator('#log').evaluate(log => log.scrollHeight - log.scrollTop - log.clientHeight);

await check('new lines appear once and as text, and the page follows them', async () => {
  await tab.go('healthy', '/logs?in=shop');
  const before = await page.locator('#log li').count();
  await control('healthy/edit/1000-lines');
  await shows('#log li:last-child', '<b>line</b>');
  assert.equal(await page.locator('#log li').count(), before + 1000);
  assert.ok(await fromEnd() < 30);
});

await check('the lines stay where the reader scrolls, and the page keeps 5,000', async () => {
  await page.locator('#log').evaluate(log => log.scrollTop = 0);
  await page.waitForSelector('[data-follow][aria-pressed=false]');
  for (let i = 0; i < 5; i++) await control('healthy/edit/1000-lines');
  await page.waitForSelector('#log li:nth-child(5000):last-child');
  assert.ok(await fromEnd() > 1000);
});

await check('/ is the search of the logs', async () => {
  await key('/');
  await page.keyboard.type('TIMEOUT\n');
  await shows('h1', '9 of 12 matches come from shop_checkout.');
});

await check('the head of a search follows new lines', async () => {
  await tab.go('weak', '/logs?in=shop&q=%3Cb%3E');
  await shows('h1', 'No line matches.');
  await control('weak/edit/1000-lines');
  await shows('h1', 'All 1,000 matches come from shop_api.');
});

await check('the findings return with the quorum', async () => {
  await control('weak/edit/all-silent');
  await tab.go('weak', '/security');
  await shows('h1', 'The swarm has no leader.');
  await page.reload();
  await control('weak/edit/none-silent');
  await shows('#findings', 'node-loss');
  await shows('#users', 'on-call');
});

await check('the page of teams follows their use', async () => {
  await tab.go('member', '/');
  await page.getByRole('link', {name: 'Teams'}).click();
  await shows('h1', 'Team shop has reached its limit for memory.');
  await control('member/edit/team-shrinks');
  await shows('#team-shop', '15GiB of 30GiB');
});

await check('10,000 tasks make a small page', async () => {
  await tab.go('large', '/');
  const elements = await page.locator('*').count();
  assert.ok(elements < 1500, `${elements} elements`);
});

await check('scripts do not see the cookie, and other servers of this machine do not get it', async () => {
  assert.doesNotMatch(await page.evaluate(() => document.cookie), /skep/);
  await page.goto(`${process.env.CONTROL}/cookies`);
  assert.equal(await page.textContent('body'), 'cookies: ');
});

await finish(browser, tab.faults.filter(fault => !fault.startsWith(process.env.CONTROL))); // that server has no icon
