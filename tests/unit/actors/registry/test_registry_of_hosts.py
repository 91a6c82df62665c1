"""The owners that the registry of one of several hosts names for the entries of others."""

from __future__ import annotations

from support.simple_tree import agent

from quaestor_actors.actors.messages.operator import RegistryReply, RegistryRequest
from quaestor_actors.core.location import Location
from quaestor_actors.core.registry.store_keys import build_location_key
from quaestor_actors.core.spec import HostSpec, StoreSpec

HOSTS = (HostSpec(name="a1", address="10.0.0.1"), HostSpec(name="a2", address="10.0.0.2"))


def test__entry_of_another_host__is_not_called_outside_the_cluster(start):
    tree = start(agent(count=1), hosts=HOSTS, host="a1", stores=(StoreSpec(endpoints=(("etcd", 2379),)),))
    for address in ("10.0.0.2", "10.0.0.9"):
        key = build_location_key(Location(service_name="Mail", host_name=address, port=5001))
        tree.world.loop.run_until_complete(tree.world.store.put(key, ""))
    tree.pass_time(2.0)
    tree.send(tree.root, RegistryRequest(request_id="1"))
    tree.settle()
    (reply,) = (each for each in tree.heard if isinstance(each, RegistryReply))
    owners = {each.host: each.owner for each in reply.registrations if each.service == "Mail"}
    assert owners == {"10.0.0.2": "host a2", "10.0.0.9": "another host or cluster"}
