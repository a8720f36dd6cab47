// @ts-check
// People log in with "ctl login", in Chromium, at a real OpenID provider.
import assert from 'node:assert/strict';
import {execFileSync, spawn} from 'node:child_process';
import {once} from 'node:events';
import {readFileSync} from 'node:fs';
import {launch} from './browser.mjs';
import {issuer, startProvider} from './provider.mjs';

const {SKEP_BIN: bin = '', RUN: run = '', WORK: work = ''} = process.env;

/** A Command is a running ctl. */
class Command {
  /** @type {Set<Command>} */
  static running = new Set();
  output = '';

  /** @param {string} line its arguments, separated by spaces */
  constructor(line) {
    this.child = spawn(bin, line.split(' '), {cwd: work, env: {HOME: work, PATH: process.env.PATH}});
    for (const stream of [this.child.stdout, this.child.stderr]) {
      stream.on('data', text => {
        this.output += text;
        this.child.emit('output');
      });
    }
    Command.running.add(this);
    this.ended = once(this.child, 'close').finally(() => Command.running.delete(this));
  }

  /** @param {RegExp} pattern */
  async prints(pattern) {
    while (!pattern.test(this.output) && Command.running.has(this)) await Promise.race([once(this.child, 'output'), this.ended]);
    return pattern.exec(this.output) ?? assert.fail(`want ${pattern}, got:\n${this.output}`);
  }

  /** @param {number} code @param {RegExp} pattern */
  async ends(code, pattern = /^/) {
    assert.equal((await this.ended)[0], code, this.output);
    return this.prints(pattern);
  }
}

/** @param {string} line */
const ctl = line => new Command(line);
/** @param {string} line @param {RegExp} [pattern] */
const admin = (line, pattern) => ctl(`--run-dir ${run}/a ${line}`).ends(0, pattern);

const browser = await launch();

/** @param {string} link opened without the cookies of earlier logins */
async function open(link) {
  const page = await (await browser.newContext({ignoreHTTPSErrors: true})).newPage();
  page.setDefaultTimeout(60_000);
  await page.route(url => !url.hostname.startsWith('127.'), route => route.abort()); // the provider's pages name a font
  await page.goto(link);
  return page;
}

/** @param {import('playwright-core').Page} page @param {string} name */
async function signIn(page, name) {
  await page.fill('[name=login]', name);
  await page.fill('[name=password]', 'any');
  await page.getByRole('button', {name: 'Sign-in'}).click();
  await page.getByRole('button', {name: 'Continue'}).click();
}

const linkPattern = /on this machine: (\S+)\n/;

/** @param {string} line @param {string} name */
async function logIn(line, name) {
  const command = ctl(line);
  const page = await open((await command.prints(linkPattern))[1]);
  await signIn(page, name);
  await page.getByText('You can close this tab.').waitFor();
  return command;
}

async function check() {
  execFileSync('openssl', ['req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-noenc', '-subj', '/CN=provider',
    '-addext', 'subjectAltName=IP:127.0.0.1', '-keyout', 'key.pem', '-out', 'cert.pem'], {cwd: work, stdio: 'ignore'});
  const tls = {key: readFileSync(`${work}/key.pem`), cert: readFileSync(`${work}/cert.pem`)};
  let stopProvider = await startProvider(tls);
  await ctl(`daemon --state-dir ${work}/state --run-dir ${run}/a --containerd ${run}/none.sock`).prints(/daemon is ready/);
  await admin('swarm init --advertise-addr 127.0.0.1 --listen-addr 127.0.0.1');
  await admin('team create shop');
  const [, address] = await admin(`issuer add --ca cert.pem --client-id skep --device corp ${issuer}`, /ctl login (\w+@\S+)/);
  await admin('issuer allow --claim groups=shop-devs --team shop --role operator corp');
  const loggedIn = /logged in as dev_example.com.\w{8} \(operator in shop\)/;

  console.log('an answer with a wrong state does not end the login');
  const first = ctl(`login ${address}`);
  const link = new URL((await first.prints(linkPattern))[1]);
  assert.equal(link.searchParams.get('code_challenge_method'), 'S256');
  assert.equal(link.searchParams.get('scope'), 'openid email groups');
  await (await open(`${link.searchParams.get('redirect_uri')}?code=stolen&state=wrong`)).getByText('This is not the answer').waitFor();
  await signIn(await open(link.href), 'dev');
  await first.ends(0, loggedIn);
  await ctl('service ls').ends(0);

  console.log('an answer of another provider is refused, and so is a person who cancels or has no rule');
  const mixed = ctl('login');
  const asked = new URL((await mixed.prints(linkPattern))[1]).searchParams;
  await open(`${asked.get('redirect_uri')}?code=x&state=${asked.get('state')}&iss=https://other.example`);
  await mixed.ends(1, /another provider/);
  const cancelled = ctl('login');
  await (await open((await cancelled.prints(linkPattern))[1])).getByText('Cancel').click();
  await cancelled.ends(1, /the provider refuses with access_denied/);
  await (await logIn('login', 'guest')).ends(1, /no rule of issuer corp allows the subject "guest"/);
  await (await logIn('login --show-claims', 'dev')).ends(0, /^groups=shop-devs$/m);

  console.log('the device flow');
  const device = ctl('login --device');
  const [, place, code] = await device.prints(/open (\S+) in a browser, and enter the code (\S+)\n/);
  const phone = await open(place);
  await phone.fill('[name=user_code]', code);
  await phone.getByRole('button', {name: 'Continue'}).click();
  await phone.getByText('Confirm Device').waitFor();
  await phone.getByRole('button', {name: 'Continue'}).click();
  await signIn(phone, 'dev');
  await device.ends(0, loggedIn);

  console.log('an outage ends no login, and the provider returns with a new key');
  await stopProvider();
  await ctl('service ls').ends(0);
  await ctl('login').ends(1, /issuer corp: get https:.*connection refused/);
  stopProvider = await startProvider(tls);
  await (await logIn('login', 'dev')).ends(0, loggedIn);

  console.log('the page says that the login has ended, and continues after the next one');
  const tab = await open((await ctl('ui --no-browser').prints(/http:\S+/))[0]);
  await tab.getByText('No services yet.').waitFor();
  await admin('user rm --subject dev');
  await tab.getByText('Run ctl login').waitFor();
  await (await logIn('login', 'dev')).ends(0, loggedIn);
  await tab.getByText('No services yet.').waitFor();
  await stopProvider();
}

try {
  await check();
} catch (fault) {
  console.log(fault);
  process.exitCode = 1;
}
await browser.close();
await Promise.all([...Command.running].map(command => (command.child.kill('SIGINT'), command.ended)));
process.exit();
