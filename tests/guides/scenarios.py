"""Defines one scenario per procedure. A scenario runs the commands of its sections, performs the steps in their prose, and checks the effect."""

import re
from collections.abc import Callable

from .hosts import Cluster, Host, until
from .pages import Command, Page

# The pages, and the sections (PAGE#HEADING), whose commands no scenario runs.
EXEMPT = {
    "deploy#Run with systemd": "requires systemd; packaging/deb/test covers the package",
    "deploy#Run in containers": "requires a container runtime; packaging/container/test covers the image",
    "kubernetes": "requires Kubernetes; packaging/helm/test covers the chart",
}


class Scenario:
    """A function that must execute every command under the given headings of a page."""

    def __init__(self, run: Callable[[Cluster, Page], None], page: str, *headings: str) -> None:
        self.name = run.__name__.replace("_", "-")
        self.run = run
        self.page = page
        self.headings = headings


def expect_greeting(host: Host) -> None:
    host.wait()
    assert host.redis("GET greeting") == "hello"


def shard_rows(output: str) -> list[str]:
    return re.findall(r"^\d+ +(?:all |\d+-\d+).*", output, re.MULTILINE)


def fill_memory(cluster: Cluster) -> str:
    """Writes more data than the memory limit allows, and returns the replies."""
    cluster.run("quorate config set max-memory 16mb")
    cluster.n1.path("fill").write_text("".join(f"SETRANGE large:{number} 500000 x\n" for number in range(50)))
    return cluster.n1.redis("< fill")


def one_node(cluster: Cluster, page: Page) -> None:
    cluster.n1.start(page["serve$"])
    until("the single node accepts a write", lambda: cluster.run("quorate set greeting hello && echo written"))
    cluster.n1.stop()
    cluster.n1.start(page["--id n1 .* quorate-data"])
    for host in cluster.select("n2 n3"):
        host.start(page["--join"])
        expect_greeting(host)
    until("both new nodes vote", lambda: cluster.run(page["member list"]).count("follower") == 2)


def deploy(cluster: Cluster, page: Page) -> None:
    # Every scenario creates its cluster with this page's sections. Share the command objects, so that this page records which commands ran.
    page.commands = cluster.deploy.commands
    cluster.create()
    assert cluster.run(page["status"]).count("follower") >= 2
    cluster.n1.stop()
    assert cluster.run(page["get greeting"]) == "hello"


def members(cluster: Cluster, page: Page) -> None:
    cluster.create()
    n4, n5, n6 = cluster.select("n4 n5 n6")
    n6.start(page["serve --id n6"])
    cluster.expect_voters("n1 n2 n3 n6")
    assert "n6" in cluster.run(page["member list"])
    cluster.run("quorate member remove n6")
    n6.expect_exit(3)

    n5.start(page["serve --id n4"])
    n5.wait("livez")
    cluster.run(page["member add"])
    cluster.expect_voters("n1 n2 n3 n5")
    cluster.run(page["transfer"])
    until("n2 is the leader", lambda: cluster.members("ROLE", "leader") == {"n2"})
    cluster.run(page["demote"])
    cluster.expect_voters("n1 n2 n3")
    cluster.run(page["promote"])
    cluster.expect_voters("n1 n2 n3 n5")
    cluster.run(page["remove"])
    n5.expect_exit(3)

    cluster.n3.crash()
    n4.start(page["serve --id n4"])
    n4.wait("livez")
    cluster.run(page["replace n3"])
    cluster.expect_voters("n1 n2 n4")

    cluster.n2.lose_disk()
    cluster.n2.start()
    cluster.n2.wait("livez")
    until("another node is the leader", lambda: cluster.members("ROLE", "leader") - {"n2"})
    cluster.run(page["replace n2"])
    cluster.expect_voters("n1 n2 n4")
    expect_greeting(cluster.n2)


def replace_machines(cluster: Cluster, page: Page) -> None:
    cluster.create(zones=True)
    cluster.run(page["member policy"])
    cluster.hosts["n4"].start(page["serve"])
    until("n4 is a spare", lambda: re.search(r"n4 .* spare", cluster.run(page["member list"])))
    cluster.run("quorate member policy --replace-after 3s")
    cluster.n3.stop()
    cluster.expect_voters("n1 n2 n4")


def settings(cluster: Cluster, page: Page) -> None:
    cluster.create()
    original = cluster.n3.redis("CONFIG GET maxmemory")
    cluster.run(page["config set"])
    assert "4gb" in cluster.run(page["config max-mem"])
    assert str(4 << 30) in cluster.n3.redis("CONFIG GET maxmemory")
    cluster.run(page["config reset"])
    assert cluster.n3.redis("CONFIG GET maxmemory") == original

    tls = Page("tls", "Enable TLS for clients")
    cluster.run(tls["-keyout ca.key"])
    cluster.distribute("ca.key")
    cluster.distribute("ca.pem")
    for host in cluster.initial:
        host.crash()
    for host in cluster.initial:
        host.run(tls["-keyout node1.key"])
        host.run(tls["subjectAltName=DNS:node1"].replace("10.0.0.1", host.ip))
        host.run(tls["-in node1.csr"])
        host.run("mkdir /etc/quorate/{secrets,tls} /var/log/quorate; cp password cluster-secret /etc/quorate/secrets")
        host.run("cp ca.pem /etc/quorate/tls; cp node1.pem /etc/quorate/tls/node.pem; cp node1.key /etc/quorate/tls/node.key")
        host.path("quorate.toml").write_text(page.toml.replace('"n1"', f'"{host.name}"').replace('listen = "10.0.0.1', f'listen = "{host.ip}'))
        host.start(page["serve"])
    until("n2 serves over TLS", lambda: cluster.n2.run("quorate get greeting --config quorate.toml") == "hello")
    until("the doctor finds no problem", lambda: cluster.run(page["doctor"]))


def backup(cluster: Cluster, page: Page) -> None:
    cluster.create_with_backups()
    cluster.run(page["create"])
    assert re.search(r"^keys +1$", cluster.run(page["verify"]), re.MULTILINE)
    until("the backup is listed", lambda: ".qbk" in cluster.run(page["list"]))
    cluster.run(page["backup restore"])
    read_restored_directory(cluster, Page("restore", "Test a backup"))


def read_restored_directory(cluster: Cluster, page: Page) -> None:
    cluster.n1.spawn(page["serve"].replace(" &", ""), cluster.n1.shell_variables)
    assert until("the restored node serves", lambda: cluster.run(page["get greeting"])) == "hello"


def encrypt_backups(cluster: Cluster, page: Page) -> None:
    cluster.create_with_backups()
    for keygen in [page["keygen /etc"], page["keygen -"]]:
        earlier = cluster.backups()
        cluster.run(keygen)
        cluster.distribute("/etc/quorate/backup-key")
        cluster.configure(Page("backup", "Schedule backups").toml + page.toml)
        until("a new backup exists", lambda: cluster.backups() - earlier)
        # The copy contains only the newest key, so verification proves that the nodes use that key.
        cluster.run("grep ^AGE-SECRET-KEY /etc/quorate/backup-key | tail -n 1 > copy-of-the-key")
        until("the newest key decrypts the newest backup", lambda: cluster.run(page["verify"]))
        newest = max(cluster.backups(), key=lambda file: int(file.stem.rpartition("-")[2]))
        assert newest.read_bytes().startswith(b"age-encryption.org/v1")


def restore(cluster: Cluster, page: Page) -> None:
    cluster.create()
    cluster.run(Page("backup", "Create a backup")["create"])
    cluster.run("quorate set greeting overwritten")
    cluster.run(page["restore .* restored"])
    read_restored_directory(cluster, page)

    cluster.run(page["verify"])
    for host in cluster.initial:
        host.stop()
        host.run(page["^mv"])
    cluster.run(page["restore .* /var/lib"])
    for host in cluster.initial:
        host.start()
    cluster.expect_voters("n1 n2 n3")
    expect_greeting(cluster.n3)


def undo(cluster: Cluster, page: Page) -> None:
    cluster.create_with_backups()
    cluster.run("quorate config set archive-every 1s")
    for request in ["MSET user:1 old user:2 old", "FLUSHALL", "SET user:2 new"]:
        assert cluster.n1.redis(request) == "OK"
    index = until("the flush is archived", lambda: re.findall(r"^(\d+) .*FLUSHALL", cluster.run(page["backup log"])))[0]
    assert "RESTORABLE" in cluster.run(page["backup list"])
    cluster.run(page["--replay"])
    assert re.search(r"^missing +1$", cluster.run(page["--check"].replace("48113", index)), re.MULTILINE)
    cluster.run(page["--missing"].replace("48113", index))
    assert cluster.n2.redis("MGET user:1 user:2 greeting").split() == ["old", "new"]

    cluster.run(page["backup restore"].replace("48113", index))
    for host in cluster.initial:
        host.lose_disk()
    cluster.run("mv /var/lib/quorate-new /var/lib/quorate")
    for host in cluster.initial:
        host.start()
    cluster.expect_voters("n1 n2 n3")
    assert cluster.n2.redis("MGET user:1 user:2 greeting").split() == ["old", "old", "hello"]


def undo_a_split(cluster: Cluster, page: Page) -> None:
    cluster.create()
    cluster.run("quorate shard split --prefix mail: --watch 1s --yes")
    assert cluster.n1.redis("SET mail:1 letter") == "OK"
    cluster.run("quorate quota set 1gb --prefix mail:")
    cluster.run(page["backup create"])
    assert "Omitted: the quota of 1 GiB" in cluster.run(page["--unsharded"])
    for host in cluster.initial:
        host.lose_disk()
    cluster.run("mv /var/lib/quorate-new /var/lib/quorate")
    for host in cluster.initial:
        host.start()
    cluster.expect_voters("n1 n2 n3")
    assert cluster.n2.redis("MGET mail:1 greeting").split() == ["letter", "hello"]


def recover(cluster: Cluster, page: Page) -> None:
    cluster.create()
    expect_greeting(cluster.n1)
    cluster.n2.lose_disk()
    cluster.n3.lose_disk()
    cluster.n1.stop()
    cluster.run(page["--dry-run"])
    cluster.run(page["--yes"])
    cluster.n1.start()
    expect_greeting(cluster.n1)
    cluster.n2.start(page["serve"])
    cluster.n3.start(page["serve"])
    cluster.expect_voters("n1 n2 n3")


def lose_a_region(cluster: Cluster, page: Page) -> None:
    def join(host: Host, zone: str) -> None:
        host.start(page["serve"].replace("--learner --zone us-1a", f"--zone {zone}").replace("10.0.0.1:7400,10.0.0.2:7400", "10.1.0.1:7400"))

    cluster.create(zones=True)
    standby, us2, us3 = cluster.select("standby us2 us3")
    standby.start(page["serve"])
    expect_greeting(standby)
    for host in cluster.initial:
        host.crash()
    standby.stop()
    standby.run(page["--take-over"])
    standby.start()
    expect_greeting(standby)
    cluster.run(page["connection save"])
    join(us2, "us-1b")
    join(us3, "us-1c")
    cluster.expect_voters("standby us2 us3")
    for host in cluster.initial:
        host.start()
    for host in cluster.initial:
        host.expect_exit(3)

    cluster.run(page["--vote-in us"])
    for host, letter in zip(cluster.initial, "abc", strict=True):
        host.lose_disk()
        join(host, f"eu-1{letter}")
    until("the old hosts are spares", lambda: cluster.members("ROLE", "spare") == {"n1", "n2", "n3"})
    # This setting also shortens the pause of 30 seconds between two voter changes.
    cluster.run("quorate member policy --replace-after 3s")
    cluster.run(page["--vote-in eu"])
    cluster.expect_voters("n1 n2 n3")
    cluster.run(page["demote"])
    until("the standby is a learner", lambda: cluster.members("ROLE", "learner") == {"standby"})
    expect_greeting(cluster.n1)


def grow(cluster: Cluster, page: Page) -> None:
    def balance_uses_all_nodes() -> bool:
        plan = cluster.run(page["balance"].plus("--dry-run"))
        return all(host.name in plan for host in added)

    cluster.create()
    cluster.run(page["cache add"])
    for pattern in ["shard plan", "shard grow", "split --prefix", "split --database"]:
        cluster.run(page[pattern].plus("--watch 1s"))
    cluster.run(page["member policy"])
    added = cluster.select("n4 n5 n6")
    for host in added:
        host.start(page["serve"])
    for host in added:
        host.wait()
    until("the balance includes all new nodes", balance_uses_all_nodes)
    cluster.run(page["balance"])
    rows = shard_rows(cluster.run(page["shard list"]))
    assert len(rows) == 5 and "cache:" in rows[2] and "database 3" in rows[4]
    assert all(host.name in "".join(rows) for host in added)
    cluster.run(page["member remove"])
    cluster.hosts["n6"].expect_exit(3)
    expect_greeting(cluster.hosts["n4"])


def grow_by_slots(cluster: Cluster, page: Page) -> None:
    cluster.create()
    for command in page.commands:
        cluster.run(command)
    rows = shard_rows(cluster.run("quorate shard list"))
    assert len(rows) == 5 and "4247-4247" in rows[4]
    expect_greeting(cluster.n2)


def initial_shards(cluster: Cluster, _page: Page) -> None:
    cluster.create(cluster.deploy["--bootstrap-expect"].plus("--shards 4"))
    assert len(shard_rows(cluster.run("quorate shard list"))) == 4
    expect_greeting(cluster.n3)


def cache(cluster: Cluster, page: Page) -> None:
    cluster.create()
    for command in page.commands:
        cluster.run(command)
    cluster.run("quorate cache add --prefix large:")
    fill_memory(cluster)
    until("keys are evicted", lambda: re.search(r"evicted_keys:[1-9]", cluster.n1.redis("INFO stats")))


def quota(cluster: Cluster, page: Page) -> None:
    cluster.create()
    cluster.run(page["shard split"].plus("--watch 1s"))
    cluster.run(page["quota set"])
    assert "2 GiB" in cluster.run(page["quota list"])
    assert "mail:" not in cluster.run(page["quota remove"])


def out_of_memory(cluster: Cluster, page: Page) -> None:
    cluster.create()
    fill_memory(cluster)
    until("writes are rejected", lambda: cluster.n1.redis("APPEND large:0 x").startswith("OOM"))
    until("the alarm is raised", lambda: "ALARM memory-full" in cluster.run(page["status"]))
    assert "large:" in cluster.run(page["--largest"])
    cluster.run(page["config set"])
    until("the alarm clears", lambda: "ALARM memory-full" not in cluster.run(page["status"]))
    until("writes resume", lambda: cluster.n1.redis("SET another value") == "OK")


def change_engine(cluster: Cluster, page: Page) -> None:
    cluster.create()
    for host in cluster.initial:
        host.stop()
        host.run(page["^mv"])
        host.start(page["serve"])
        cluster.expect_voters("n1 n2 n3")
        cluster.run(page["member list"])
        assert "engine:disk" in host.redis("INFO")
        expect_greeting(host)


def upgrade(cluster: Cluster, page: Page) -> None:
    """Restarts the nodes with the same binary. tests/release covers compatibility between versions."""
    cluster.create()
    for host in cluster.initial:
        host.stop()
        host.start()
        until("the node is ready", lambda: cluster.run(page["health"].replace("10.0.0.1", host.ip).plus("&& echo ready")))
        assert host.redis("GET greeting") == "hello"
    until("the doctor finds no problem", lambda: cluster.run(page["doctor"]))


def users(cluster: Cluster, page: Page) -> None:
    cluster.create()
    outputs = {command: cluster.run(command) for command in page.commands}
    assert "application, keys shop:*" in outputs[page["user list"]]
    assert outputs[page["^curl"]] == "hello"
    assert outputs[page["^redis-cli"]].startswith("NOPERM")
    assert "reports" not in cluster.run("quorate user list")


def slow_commands(cluster: Cluster, page: Page) -> None:
    cluster.create()
    cluster.n2.redis("CONFIG SET slowlog-log-slower-than 0")
    cluster.n2.redis("-r 200 GET greeting > /dev/null")
    assert "n2" in cluster.run(page["slowlog --limit"])
    assert "10.0.0." in cluster.run(page["--by client"])
    subscriber = Command('redis-cli -h 10.0.0.3 -p 7400 -a "$(cat password)" SUBSCRIBE news')
    cluster.n3.spawn(subscriber, cluster.n3.shell_variables)
    until("the subscriber is listed", lambda: "subscribe" in cluster.run(page["clients"]).lower())
    assert "greeting" in cluster.run(page["--hottest"])
    assert "greeting" in cluster.run(page["--largest"])


def prometheus(cluster: Cluster, page: Page) -> None:
    cluster.create()
    for command in page.commands:
        cluster.run(command)
    cluster.run('curl -sf -u "monitoring:$(cat quorate-password)" 10.0.0.2:7400/metrics | grep -c ^quorate_')


def check_cluster(cluster: Cluster, page: Page) -> None:
    cluster.create()
    assert "leader" in cluster.run(page["status"])
    doctor = page["doctor"]
    until("the doctor finds no problem", lambda: cluster.run(doctor))
    cluster.n3.stop()
    until("the doctor reports n3", lambda: re.search(r"n3.*exit code 1$", cluster.run(doctor.plus("|| echo exit code $?")), re.DOTALL))


def data_commands(cluster: Cluster, page: Page) -> None:
    cluster.create()
    cluster.n1.path("order.json").write_text('{"items": ["tea"]}')
    outputs = {command: cluster.run(command) for command in page.commands}
    assert outputs[page["JSON.GET"]] == '[["tea"]]'
    assert outputs[page["keys"]] == "session:7"
    assert 0 < int(outputs[page["TTL"]].split()[-1]) <= 3600
    assert cluster.n2.redis("EXISTS session:7") == "0"
    assert "put config/colour blue" in outputs[page["--history"]]


def certificates(cluster: Cluster, page: Page) -> None:
    for command in page.commands:
        if command.text.startswith(("openssl", "printf", "tls=")):
            cluster.run(command)
    other_flags = "--bootstrap --password-file password"
    cluster.n1.start(page[r"node1.key \.\.\."].replace("...", other_flags))
    write = "quorate set app:greeting hello --tls-ca ca.pem --password-file password && echo written"
    until("the node accepts a write over TLS", lambda: cluster.run(write))
    cluster.n1.stop()
    cluster.n1.start(page["--tls-client-user"].replace("...", other_flags))
    until("the user is created", lambda: cluster.run(page["SETUSER"]) == "OK")
    assert cluster.run(page["GET app"]) == "hello"
    assert cluster.run(page["GET app"].replace("app:", "other:")).startswith("NOPERM")


# The slowest scenarios start first.
SCENARIOS = [
    Scenario(lose_a_region, "recover", "Fail over to another region"),
    Scenario(grow, "scale", "Give each application a shard", "Add nodes"),
    Scenario(members, "members", "Add a node", "Change roles or remove a node", "Replace a failed node", "Replace a failed disk"),
    Scenario(change_engine, "memory", "Use the disk engine"),
    Scenario(undo, "restore", "Undo a mistake"),
    Scenario(encrypt_backups, "backup", "Encrypt backups"),
    Scenario(replace_machines, "members", "Replace nodes automatically"),
    Scenario(one_node, "deploy", "Start with one node"),
    Scenario(deploy, "deploy", "Create a cluster", "Connect to the cluster"),
    Scenario(settings, "configuration", "Change a setting", "Configure a node"),
    Scenario(backup, "backup", "Create a backup", "Schedule backups"),
    Scenario(restore, "restore", "Restore a cluster", "Test a backup"),
    Scenario(undo_a_split, "restore", "Undo a split"),
    Scenario(recover, "recover", "Recover from a surviving node"),
    Scenario(grow_by_slots, "scale", "Spread a database by hash slots"),
    Scenario(initial_shards, "scale"),
    Scenario(cache, "memory", "Run a cache"),
    Scenario(quota, "memory", "Limit one application"),
    Scenario(out_of_memory, "memory", "Resolve out-of-memory errors"),
    Scenario(upgrade, "deploy", "Upgrade"),
    Scenario(users, "users", "Add a user", "Change or remove a user", "Rotate a password"),
    Scenario(slow_commands, "monitoring", "Find slow commands and hot keys"),
    Scenario(prometheus, "monitoring", "Set up Prometheus"),
    Scenario(check_cluster, "monitoring", "Check a cluster"),
    Scenario(data_commands, "configuration", "Read and write keys"),
    Scenario(certificates, "tls", "Enable TLS for clients", "Require client certificates"),
]
