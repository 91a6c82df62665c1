"""What a member answers to the prober goes on to events and alerts, so its supervisor masks it."""

from __future__ import annotations

from types import SimpleNamespace

from quaestor_actors.actors.agent.probes import Probes
from quaestor_actors.actors.agent.specifications import Specifications
from quaestor_actors.actors.messages.agent import AgentPlan
from quaestor_actors.actors.messages.prober import HealthUpdate, MemberHealthChanged, MemberIdle
from quaestor_actors.adapters.records import kept_secrets
from quaestor_actors.core.agent.rules import build_member_rules
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.spec import AgentSpec, ClusterSpec


def test__details_of_the_prober__lose_their_secrets_and_keep_harmless_values(tmp_path):
    secrets = (("DATABASE_URL", "postgres://shop:tulip-garden@db/shop"), ("RAILS_ENV", "production"))
    spec = AgentSpec(agent_type="Web", executable="/bin/sh", secrets=secrets)
    rules = build_member_rules(spec, ClusterSpec(name="shop", agents=(spec,)), cpu_count=1)
    specs = Specifications(AgentPlan(spec=spec, member_rules=rules, heartbeat_interval_s=1), tmp_path)
    said = {"member_id": "Web/1", "incarnation": 1, "detail": "tulip-garden is wrong in production"}
    update = HealthUpdate(
        prober_incarnation=1,
        changes=(MemberHealthChanged(health=Health.NOT_SERVING, **said),),
        idle_members=(MemberIdle(**said),),
    )
    events = Probes(SimpleNamespace(specs=specs, env=SimpleNamespace(clock=lambda: 0.0)), None).read_update(update)
    assert [each.event.detail for each in events] == ["*** is wrong in production"] * 2


def test__secret_of_another_agent__is_masked_from_the_moment_it_is_kept(tmp_path):
    spec = AgentSpec(agent_type="Web", executable="/bin/sh")
    rules = build_member_rules(spec, ClusterSpec(name="shop", agents=(spec,)), cpu_count=1)
    specs = Specifications(AgentPlan(spec=spec, member_rules=rules, heartbeat_interval_s=1), tmp_path)
    assert specs.mask_secrets("tulip-garden, rose-garden") == "tulip-garden, rose-garden"
    for secret, shown in (("tulip-garden", "***, rose-garden"), ("rose-garden", "tulip-garden, ***")):
        kept = SimpleNamespace(secrets={"/db.env": secret.encode()}, secrets_digest=secret)
        kept_secrets.save_secrets(kept, [secret], tmp_path, digests_to_keep=())
        assert specs.mask_secrets("tulip-garden, rose-garden") == shown
