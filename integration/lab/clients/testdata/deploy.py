"""Creates, changes, watches and removes a service with Docker's library for Python."""

import faulthandler
import io
import tarfile
import time

import docker
from docker import types

faulthandler.dump_traceback_later(120, exit=True)  # shows where the script waits
client = docker.from_env(version="auto")
events = client.events(decode=True)


def same(got, want):
    assert got == want, f"got {got!r}, want {want!r}"


def until(what, find):
    """Returns the first result of find that is true."""
    end = time.monotonic() + 60
    while not (found := find()):
        assert time.monotonic() < end, f"{what}: not within a minute"
        time.sleep(0.1)
    return found


def await_event(kind, action, actor):
    return next(e for e in events if (e["Type"], e["Action"], e["Actor"]["ID"]) == (kind, action, actor))


def running(release, count):
    """Returns the containers of the service, when all are healthy and of one release."""

    def find():
        found = client.containers.list(filters={"label": "com.docker.swarm.service.name=web"}, ignore_removed=True)
        ready = [c for c in found if c.labels["release"] == release and c.attrs["State"]["Health"]["Status"] == "healthy"]
        return len(found) == len(ready) == count and ready

    return until(f"{count} containers of release {release}", find)


def task_ids():
    return sorted(t["ID"] for t in web.tasks())


network = client.networks.create("front", driver="overlay", options={"encrypted": ""}, check_duplicate=True)
secret = client.secrets.create(name="key", data=b"honey")
config = client.configs.create(name="page", data=b"page")
volume = client.volumes.create("data")
settings = dict(
    name="web",
    image="alpine",
    command=["sh", "-c", "cat /run/secrets/key /page; echo; exec sleep 1d"],
    init=True,
    container_labels={"release": "1"},
    constraints=["node.role==manager"],
    networks=["front"],
    mounts=[types.Mount("/data", "data", driver_config=types.DriverConfig("local", {"sharing": "all"}))],  # for two replicas
    secrets=[types.SecretReference(secret.id, "key")],
    configs=[types.ConfigReference(config.id, "page")],
    endpoint_spec=types.EndpointSpec(ports={8080: 80}),
    healthcheck=types.Healthcheck(test="true", interval=10**9),
    resources=types.Resources(mem_limit=64 << 20),
    restart_policy=types.RestartPolicy("any"),
    update_config=types.UpdateConfig(parallelism=2, monitor=10**8),
)
web = client.services.create(**settings)
await_event("service", "create", web.id)
(first,) = running("1", 1)
started = await_event("container", "start", first.id)
same((started["status"], started["id"]), ("start", first.id))

# The same settings again change nothing.
web = client.services.get("web", insert_defaults=True)
spec, tasks = web.attrs["Spec"], task_ids()
web.update(**settings)
web = client.services.get("web", insert_defaults=True)
same(web.attrs["Spec"], spec)
same(web.attrs["PreviousSpec"], spec)
same(task_ids(), tasks)

# Watch the container.
same(next(web.logs(stdout=True, follow=True)), b"honeypage\n")
same(first.logs(tail=1), b"honeypage\n")
same(first.stats(stream=False)["memory_stats"]["limit"], 64 << 20)
assert any("sleep 1d" in process for process in first.top()["Processes"])
same(tuple(first.exec_run(["sh", "-c", "echo out; echo err >&2; echo wax >/data/pot; exit 7"], demux=True)), (7, (b"out\n", b"err\n")))
with tarfile.open(fileobj=io.BytesIO(b"".join(first.get_archive("/data/pot")[0]))) as archive:
    same(archive.extractfile("pot").read(), b"wax\n")
network.reload()
same([c.id for c in network.containers], [first.id])

# Change the service and a node.
web.scale(2)
running("1", 2)
web.reload()
web.update(container_labels={"release": "2"})
before = running("2", 2)
await_event("container", "die", first.id)
until("the end of the update", lambda: web.reload() or web.attrs["UpdateStatus"]["State"] == "completed")
web.force_update()
until("new containers", lambda: not set(running("2", 2)) & set(before))
(worker,) = client.nodes.list(filters={"role": "worker"})
worker.update({**worker.attrs["Spec"], "Labels": {"zone": "a"}})
same(client.nodes.list(filters={"node.label": "zone=a"}), [worker])

# Remove everything.
web.remove()
await_event("container", "destroy", before[0].id)
until("the end of the containers", lambda: not client.containers.list(all=True, sparse=True))
for created in secret, config, network, volume:
    created.remove()
try:
    web.reload()
    raise AssertionError("the removed service exists")
except docker.errors.NotFound:
    pass
