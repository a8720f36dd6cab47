// What the scripts share: the browser, and the pages that browser_test.go serves.
import {chromium} from 'playwright-core';

export const launch = () => chromium.launch({
  executablePath: process.env.CHROMIUM || '/usr/bin/chromium',
  args: ['--disable-gpu', '--disable-quic', '--disable-background-networking', '--disable-component-update', '--disable-sync'],
});

// control asks the Go test for a link, an edit of a swarm, or the changes that it has received.
export const control = async path => (await fetch(`${process.env.CONTROL}/${path}`)).text();

// A Tab is a tab that logs in to each swarm when it first opens one of its pages. Its faults are the messages of its console.
export class Tab {
  static async open(browser, options = {}) {
    const tab = new Tab();
    tab.page = await (await browser.newContext({viewport: {width: 1280, height: 800}, reducedMotion: 'reduce', ...options})).newPage();
    tab.page.setDefaultTimeout(60_000);
    tab.page.on('console', message => tab.faults.push(`${tab.page.url()}: ${message.text()}`));
    tab.page.on('pageerror', error => tab.faults.push(`${tab.page.url()}: ${error.message}`));
    return tab;
  }

  faults = [];
  #origins = {};

  async go(swarm, path) {
    if (!this.#origins[swarm]) {
      const link = await control(`${swarm}/link`);
      await this.page.goto(link);
      this.#origins[swarm] = new URL(link).origin;
      if (path === '/') return;
    }
    await this.page.goto(this.#origins[swarm] + path);
  }

  // show gives the page the size of a desk's window or of a phone, and a colour scheme.
  async show(width, colorScheme) {
    await this.page.setViewportSize({width, height: 800});
    await this.page.emulateMedia({colorScheme});
  }
}

const long = 'w'.repeat(31);

// pages lists a name, a swarm of cli/ui/uitest, a path, and the text of a button that opens a dialog.
export const pages = [
  ['overview', 'healthy', '/'], ['stack', 'healthy', '/stacks/shop'], ['network', 'healthy', '/network?from=shop_web&to=shop_orders-db'],
  ['logs', 'healthy', '/logs?in=shop&q=timeout'], ['find', 'healthy', '/find?q=shop'], ['remove', 'healthy', '/services/shop_web/remove'],
  ['scale', 'healthy', '/services/shop_orders-db', 'Scale'], ['nodes', 'clock', '/nodes'], ['drain', 'clock', '/nodes/w06', 'Drain'],
  ['service', 'failing', '/services/shop_web'], ['node', 'failing', '/nodes/w06'],
  ['overview-down', 'down', '/'], ['node-down', 'down', '/nodes/m1'], ['events', 'down', '/events'],
  ['overview-no-leader', 'no-leader', '/'], ['overview-no-answer', 'no-answer', '/'], ['overview-empty', 'empty', '/'],
  ['overview-large', 'large', '/'], ['teams', 'member', '/teams'], ['nodes-member', 'member', '/nodes'],
  ['nodes-storage', 'storage', '/nodes'],
  ['overview-deploying', 'deploying', '/'], ['stack-deploying', 'deploying', '/stacks/shop'], ['deployment', 'deploying', '/stacks/shop/3'],
  ['security', 'weak', '/security'], ['overview-out-of-contact', 'out-of-contact', '/'],
];

// extremes are further pages that must fit their window.
export const extremes = [
  ['large-network', 'large', '/network'], ['large-service', 'large', '/services/team40_api'],
  ...['', 'nodes', 'network', 'logs', 'events'].map(view => [`long-${view || 'overview'}`, 'long-names', `/${view}`]),
  ['crowded-overview', 'crowded', '/'], ['crowded-stack', 'crowded', '/stacks/shop'], ['crowded-network', 'crowded', '/network'], ['crowded-events', 'crowded', '/events'],
  ['crowded-drain', 'crowded', '/nodes/m1', 'Drain'], ['crowded-rollback', 'crowded', '/services/shop_web', 'Roll back'],
  ['crowded-restart', 'crowded', '/services/shop_idle', 'Restart'], ['crowded-node', 'crowded', '/nodes/w01'],
  ['crowded-matches', 'crowded', '/logs?q=GET'], ['crowded-long-line', 'crowded', '/logs?q=needle'], ['overview-removed-user', 'removed-user', '/'],
  ['leaderless-overview', 'leaderless', '/'], ['leaderless-events', 'leaderless', '/events'],
  ['long-stack', 'long-names', `/stacks/${long}`], ['long-service', 'long-names', `/services/${long}_${long}`], ['long-node', 'long-names', `/nodes/${'w'.repeat(63)}`],
];

// visit opens an entry of these lists.
export async function visit(tab, [, swarm, path, button]) {
  await tab.go(swarm, path);
  if (!button) return;
  await tab.page.getByRole('link', {name: button, exact: true}).click();
  await tab.page.waitForSelector('dialog[open] form');
}

// finish prints the faults and ends the script.
export async function finish(browser, faults) {
  await browser.close();
  console.log([...faults, `${faults.length} faults`].join('\n'));
  process.exit(faults.length ? 1 : 0);
}
