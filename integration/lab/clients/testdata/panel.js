// Creates, changes, watches and removes a service with dockerode, as a panel for deployments does.
'use strict';

const assert = require('node:assert/strict');
const readline = require('node:readline');
const { PassThrough } = require('node:stream');
const { text } = require('node:stream/consumers');
const { setTimeout } = require('node:timers/promises');
const Docker = require('dockerode');

const docker = new Docker();

// until returns the first result of find that is true.
async function until(what, find) {
  for (const end = Date.now() + 60_000; Date.now() < end; await setTimeout(100)) {
    const found = await find();
    if (found) return found;
  }
  throw new Error(`${what}: not within a minute`);
}

// output returns the standard output in a stream with frames.
function output(stream) {
  const out = new PassThrough();
  docker.modem.demuxStream(stream, out, process.stderr);
  stream.on('end', () => out.end());
  return out;
}

async function firstLine(stream) {
  for await (const line of readline.createInterface(stream)) return line;
}

// update changes the spec of an object. dockerode sends the version in the query and in the body.
async function update(object, change) {
  const { Version, Spec } = await object.inspect();
  await object.update({ version: Version.Index, ...Spec, ...change });
}

const tasks = () => docker.listTasks({ filters: { service: ['web'], 'desired-state': ['running'] } });

// running returns the ids of the containers, when the service has only these, of one release.
function running(release, count) {
  return until(`${count} tasks of release ${release}`, async () => {
    const all = await tasks();
    const ready = all.filter((t) => t.Status.State === 'running' && t.Spec.ContainerSpec.Env[0] === `RELEASE=${release}`);
    return all.length === count && ready.length === count && ready.map((t) => t.Status.ContainerStatus.ContainerID).sort();
  });
}

async function watch(service, container) {
  assert.equal(await firstLine(output(await service.logs({ stdout: true, follow: true }))), 'honey');
  assert.equal(await firstLine(output(await container.logs({ stdout: true, follow: true, tail: 10 }))), 'honey');
  assert.equal(JSON.parse(await firstLine(await container.stats())).memory_stats.limit, 64 << 20);
  const shell = await container.exec({ Cmd: ['sh'], AttachStdin: true, AttachStdout: true, AttachStderr: true, Tty: true });
  const terminal = await shell.start({ hijack: true, stdin: true, Tty: true });
  await shell.resize({ h: 33, w: 99 });
  terminal.write('until [ "$(stty size)" = "33 99" ]; do :; done; echo release $RELEASE; exit 7\n');
  assert.match(await text(terminal), /release 1/);
  assert.equal((await shell.inspect()).ExitCode, 7);
}

async function main() {
  const events = [];
  readline.createInterface(await docker.getEvents()).on('line', (line) => events.push(JSON.parse(line)));
  const event = (type, action, id) => until(`event ${type} ${action}`, () => events.some((e) => e.Type === type && e.Action === action && e.Actor.ID === id));

  const network = await docker.createNetwork({ Name: 'front', Driver: 'overlay', Attachable: true, CheckDuplicate: true });
  const secret = await docker.createSecret({ Name: 'key', Data: btoa('honey\n') });
  const config = await docker.createConfig({ Name: 'page', Data: btoa('page') });
  const file = (Name) => ({ Name, UID: '0', GID: '0', Mode: 0o444 });
  const spec = (release, replicas) => ({
    Name: 'web',
    TaskTemplate: {
      ContainerSpec: {
        Image: 'alpine',
        Command: ['sh', '-c', 'cat /run/secrets/key; exec sleep 1d'],
        Env: [`RELEASE=${release}`],
        Init: true,
        Secrets: [{ SecretID: secret.id, SecretName: 'key', File: file('key') }],
        Configs: [{ ConfigID: config.id, ConfigName: 'page', File: file('page') }],
      },
      Networks: [{ Target: 'front' }],
      Resources: { Limits: { MemoryBytes: 64 << 20 } },
    },
    Mode: { Replicated: { Replicas: replicas } },
    UpdateConfig: { Parallelism: 2, Order: 'start-first', Monitor: 1e8 },
    RollbackConfig: { Parallelism: 2, Monitor: 1e8 },
    EndpointSpec: { Ports: [{ Protocol: 'tcp', TargetPort: 80, PublishedPort: 8080 }] },
  });
  const web = await docker.createService(spec(1, 2));
  await event('service', 'create', web.id);
  const first = await running(1, 2);
  await event('container', 'start', first[0]);

  // The same spec again changes nothing.
  const created = await web.inspect();
  assert.deepEqual(created.Spec.TaskTemplate.ContainerSpec, spec(1, 2).TaskTemplate.ContainerSpec);
  await web.update({ version: created.Version.Index, ...spec(1, 2) });
  assert.deepEqual((await web.inspect()).Spec, created.Spec);
  assert.deepEqual(await running(1, 2), first);

  await watch(web, docker.getContainer(first[0]));

  await update(web, spec(2, 3));
  await running(2, 3);
  await event('container', 'die', first[0]);
  await assert.rejects(web.update({ version: created.Version.Index, ...spec(3, 3) }), /update out of sequence/);
  await until('the end of the update', async () => (await web.inspect()).UpdateStatus.State === 'completed');
  await update(web, { rollback: 'previous' });
  await running(1, 3);

  const [worker] = await docker.listNodes({ filters: { role: ['worker'] } });
  for (const object of [docker.getNode(worker.ID), secret, config]) {
    await update(object, { Labels: { team: 'shop' } });
    assert.deepEqual((await object.inspect()).Spec.Labels, { team: 'shop' });
  }
  const swarm = await docker.swarmInspect();
  await docker.swarmUpdate({ version: swarm.Version.Index, ...swarm.Spec, Orchestration: { TaskHistoryRetentionLimit: 2 } });
  assert.equal((await docker.swarmInspect()).Spec.Orchestration.TaskHistoryRetentionLimit, 2);

  for (const object of [web, secret, config, network]) {
    await object.remove();
    await assert.rejects(object.inspect(), { statusCode: 404 });
  }
  await event('service', 'remove', web.id);
}

main().then(() => process.exit()); // streams are still open
