"""The list of all classes that declare configuration keys."""

from __future__ import annotations

from typing import Final

from quaestor_actors.core.keys import agent, balancer, cluster, notify
from quaestor_actors.core.keys.declaration import SectionKeys

KEY_SECTIONS: Final[tuple[type[SectionKeys], ...]] = (
    *(agent.AgentKeys, agent.FloatingKeys),
    *(balancer.LoadBalancerKeys, balancer.XdsKeys, balancer.DnsKeys, balancer.BalancingKeys, balancer.GatewayKeys),
    *(cluster.ClusterKeys, cluster.ActorKeys, cluster.HostKeys, cluster.EtcdKeys, cluster.MetricsKeys, cluster.ApiKeys),
    *(notify.NotifyKeys, notify.WebhookKeys, notify.MailKeys),
)
