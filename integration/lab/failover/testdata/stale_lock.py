"""Lets a member renew a lock that it has lost, while its view of etcd is outdated. Uses keys of its own."""
import time

import yaml
from patroni.dcs import get_dcs


def member(name):
    with open("/etc/patroni.yml") as f:
        etcd = yaml.safe_load(f)["etcd3"]
    return get_dcs({"scope": "stale-lock", "name": name, "ttl": 20, "loop_wait": 2, "retry_timeout": 8, "etcd3": etcd})


def read_own_lock(dcs, name):
    while getattr((view := dcs.get_cluster()).leader, "name", None) != name:
        time.sleep(0.05)  # the view follows a watch
    return view


previous, successor = member("previous"), member("successor")
assert previous.attempt_to_acquire_leader()
view = read_own_lock(previous, "previous")
previous._lease = None  # as after a restart of Patroni
print("renews its own lock:", previous.update_leader(view, None))

view = read_own_lock(previous, "previous")
previous._client.call_rpc("/kv/lease/revoke", {"ID": previous._lease})  # as after a partition
assert successor.attempt_to_acquire_leader()
print("takes the lock of its successor:", previous.update_leader(view, None))
successor.delete_cluster()
