"""The sentinels of three datacenters agree, tell only whom a switch concerns, and send clients
home."""

import pytest
from services.store.redis.linked import AP, EU, NAMES, US, Net, messages

from ringleader.limits import FAILBACK_DELAY_S, FAILBACK_REFERRAL_S, FAILBACK_SPREAD_S

ASK, LISTEN = "SENTINEL get-master-addr-by-name", "SUBSCRIBE +switch-master"
IOREDIS = "CLIENT SETINFO LIB-NAME ioredis"
AWAY, BACK = b"demo-eu eu-1 6379 us-1 6379", b"demo-eu us-1 6379 eu-1 6379"


@pytest.fixture
def net():
    return Net()


def master(net, sentinel, service, host="operator"):
    found = net.ask(net.client(sentinel, host=host), f"{ASK} {service}")
    return found and found[0].decode()


def connect(net, sentinel, service="demo-eu", host="app"):
    return net.client(master(net, sentinel, service, host), "GET k", host=host)


def events(talk, service="demo-eu"):
    return [it for it in messages(talk) if it.split()[0] == service.encode()]


def test_all_nodes_name_the_same_master_of_a_datacenter(net):
    for node in NAMES:
        assert {master(net, it, f"demo-{node[:2]}") for it in NAMES} == {node}
        assert master(net, node, "demo") == node
    net[EU].router.cut_off.add(0)
    net.wait(0.1)
    assert {master(net, it, "demo-eu") for it in NAMES} == {US}
    net[EU].router.cut_off.clear()
    net.cut(AP)
    assert [master(net, it, "demo-ap") for it in (EU, US)] == [EU, EU]


@pytest.mark.parametrize("comes_back", [Net.start, Net.heal])
def test_a_node_whose_links_return_one_by_one_names_no_other_master(net, comes_back):
    before = net.client(AP, LISTEN)
    net.cut(AP)
    net.wait(1.5)
    net[AP].router.cut_off.add(0)
    net.wait(10)
    net[AP].router.cut_off.clear()
    comes_back(net, AP, US)
    after = net.client(AP, LISTEN)
    net.wait(1.5)
    assert master(net, AP, "demo-eu") == EU
    net.heal(AP)
    net.wait(5)
    assert (master(net, AP, "demo-eu"), events(before), events(after)) == (EU, [], [])


def test_a_planned_switch_is_published_at_once_but_not_to_ioredis(net):
    jedis, ioredis = net.client(AP, LISTEN), net.client(AP, IOREDIS, LISTEN)
    net.stop(EU)
    assert events(jedis) == [AWAY]
    net.wait(5)
    net.start(EU)
    net.wait(20)
    assert (events(jedis), events(ioredis)) == ([BACK], [])


def test_subscribers_are_called_home_a_few_at_a_time(net):
    net.stop(EU)
    listeners = [net.client(AP, LISTEN) for _ in range(2 * FAILBACK_SPREAD_S)]
    net.start(EU)
    net.wait(FAILBACK_DELAY_S - 0.5)
    told = []
    for _ in range(FAILBACK_SPREAD_S + 2):
        told.append(sum(events(it).count(BACK) for it in listeners))
        net.wait(1)
    assert told == [0, *[2] * FAILBACK_SPREAD_S, 0]


def test_the_failure_of_a_former_master_is_told_to_those_who_still_use_it(net):
    net.stop(EU)
    connect(net, AP, host="stays"), connect(net, AP, host="moved")
    stays, jedis = net.client(AP, IOREDIS, LISTEN, host="stays"), net.client(AP, LISTEN)
    elsewhere = net.client(AP, IOREDIS, LISTEN, host="elsewhere")
    net.start(EU)
    net.wait(20)
    moved = net.client(AP, IOREDIS, LISTEN, host="moved")
    assert events(jedis) == [BACK]
    net.cut(US)
    net.wait(5)
    assert [events(it) for it in (stays, jedis, moved, elsewhere)] == [[BACK], [BACK], [], []]


def test_a_broken_link_does_not_make_sentinels_disagree(net):
    net.wait(20)  # until the switches of the cluster's start are over
    listeners = [net.client(name, LISTEN) for name in NAMES]
    net.cut(AP, EU)
    for _ in range(10):
        for node in NAMES:
            assert {master(net, it, f"demo-{node[:2]}") for it in NAMES} == {node}
        net.wait(0.5)
    assert [messages(it) for it in listeners] == [[]] * 3


def test_a_node_that_has_just_lost_all_links_does_not_name_itself(net):
    net.cut(AP)
    assert master(net, AP, "demo-eu") is None


def test_a_failure_is_published_once_it_has_lasted(net):
    jedis, ioredis = net.client(AP, LISTEN), net.client(AP, IOREDIS, LISTEN)
    net.cut(EU)
    net.wait(0.8)
    net.heal(EU)
    net.cut(EU)
    net.wait(0.8)
    assert events(jedis) == events(ioredis) == []
    moved_already = net.client(AP, IOREDIS, LISTEN)
    net.wait(5)
    assert (events(jedis), events(ioredis), events(moved_already)) == ([AWAY], [AWAY], [])


def test_an_answer_from_a_short_outage_is_corrected(net):
    jedis = net.client(AP, LISTEN)
    net.cut(EU)
    assert master(net, AP, "demo-eu") == US
    net.heal(EU)
    net.wait(20)
    assert events(jedis) == [BACK]


@pytest.mark.parametrize("service", ["demo", "demo-db3"])
def test_under_a_released_name_only_the_clients_of_the_failed_node_are_told(net, service):
    for node in net.values():
        node.router.databases.open(3, lambda why: None)
        node.router.commit()
    connect(net, EU, service, "in-eu"), connect(net, AP, service, "in-ap")
    listeners = [
        net.client(US, *library, LISTEN, host=host)
        for host in ("in-eu", "in-ap")
        for library in ([], [IOREDIS])
    ]
    net.wait(2.2)
    net.cut(AP)
    net.wait(5)
    switch = f"{service} ap-1 6379 us-1 6379".encode()
    assert [events(it, service) for it in listeners] == [[], [], [switch], [switch]]


def test_jedis_is_told_although_its_master_knew_it_under_another_address(net):
    connect(net, AP, "demo", "translated")
    jedis = net.client(US, "CLIENT SETINFO LIB-NAME jedis", f"{ASK} demo", LISTEN, host="own")
    net.wait(2.2)
    net.cut(AP)
    net.wait(5)
    assert events(jedis, "demo") == [b"demo ap-1 6379 us-1 6379"]


def test_clients_go_home_a_few_at_a_time_and_nobody_else_is_moved(net):
    connect(net, EU), connect(net, EU, host="proxy"), connect(net, US, "demo-us", "proxy")
    net.wait(2.2)
    net.cut(EU)
    net.wait(5)
    others = [net.client(US, "GET k")]  # a plain client on the same machine
    net.wait(5)
    guests = [connect(net, AP) for _ in range(22)]
    others += connect(net, US, "demo-us", "in-us"), connect(net, US, "demo-us", "proxy")
    others.append(net.client(US, LISTEN))
    net.wait(30)
    net.start(EU)
    net.wait(FAILBACK_DELAY_S - 0.5)
    assert not any(it.moved for it in guests)
    net.wait(FAILBACK_SPREAD_S / 2)
    assert 5 < sum(bool(it.moved) for it in guests) < 17
    net.wait(FAILBACK_SPREAD_S)
    assert all(it.moved for it in guests)
    assert not any(it.moved for it in others)


def test_a_client_that_starts_during_the_outage_goes_home_too(net):
    net.cut(EU)
    guest = connect(net, US)
    net.wait(2)
    net.start(EU)
    net.wait(20)
    assert guest.moved


def test_a_client_that_is_away_keeps_its_home_through_a_rolling_restart(net):
    connect(net, EU)
    net.wait(2.2)
    for name in (EU, US):
        net.stop(name)
        talk = connect(net, AP)
        net.wait(2.2)
        net.start(name)
    net.wait(20)
    assert (talk.state, talk.moved) == (net[EU].state, None)


def test_under_the_clusters_name_a_moved_client_is_referred_home_once(net):
    connect(net, EU, "demo")
    net.wait(2.2)
    net.stop(EU)
    guests = [connect(net, US, "demo") for _ in range(2)]
    net.start(EU)
    net.wait(20)
    for guest in guests:
        guest.moved()
    assert master(net, US, "demo", "in-us") == US
    assert b"master,s_down,o_down" in net.ask(net.client(US), "SENTINEL MASTERS")[0]
    assert [master(net, US, "demo", "app") for _ in range(2)] == [EU, US]


def test_a_referral_expires(net):
    net[US].state.sentinel.refer(b"app", "eu")
    net.wait(FAILBACK_REFERRAL_S + 1)
    assert b"master,s_down,o_down" not in net.ask(net.client(US), "SENTINEL MASTERS")[0]
