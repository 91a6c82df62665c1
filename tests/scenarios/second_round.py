"""What a cluster must still do after it has recovered from something."""


def use_again(cluster, agent="Worker"):
    """Check that the cluster serves, and still replaces, watches, stops and scales the members of an agent."""
    cluster.call_off_kill()
    cluster.command("wait")
    member = f"{agent}/1"
    for harm in (cluster.kill, lambda process: cluster.set_health(process, "not_serving")):
        harm(process := cluster.process(member))
        cluster.command(f"wait {agent}")
        assert not process.is_alive
        assert cluster.process(member).port in cluster.offered
    port = cluster.process(member).port
    cluster.command(f"stop {member}")
    assert (member in cluster.running, port in cluster.offered) == (False, False)
    cluster.command(f"start {member}")
    members = set(cluster.states)
    cluster.command(f"scale {agent} 0")
    cluster.kill("root")
    cluster.advance(1)
    assert set(cluster.states) == {each for each in members if not each.startswith(f"{agent}/")}
