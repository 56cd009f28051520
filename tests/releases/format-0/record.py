#!/usr/bin/env python3
"""Recorded the files in this directory; see README.md. Usage: record.py FORMAT_0_BINARY FORMAT_2_BINARY OUT_DIR"""

import json
import os
import signal
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path

OLD, LATER, OUT = sys.argv[1], sys.argv[2], Path(sys.argv[3]).resolve()
CLOCK = """
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
int clock_gettime(clockid_t id, struct timespec *now) {
    int result = syscall(SYS_clock_gettime, id, now);
    if (id == CLOCK_REALTIME) now->tv_sec += 100L * 365 * 86400;
    return result;
}
"""


def until(condition):
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except OSError:
            pass
        time.sleep(0.05)
    raise TimeoutError


class Cluster:
    def __init__(self, count):
        self.temporary = tempfile.TemporaryDirectory()
        self.dir, self.processes, self.answers = Path(self.temporary.name), {}, []
        subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-o", self.dir / "clock.so", "-"], input=CLOCK.encode(), check=True)
        self.env = {**os.environ, "LD_PRELOAD": str(self.dir / "clock.so")}
        certs = [OLD, "cluster", "certs", "--name", "test", "--nodes", str(count), "--out", self.dir / "certs"]
        subprocess.run(certs, env=self.env, check=True)
        ids = range(1, count + 1)
        members = "".join(
            f'[[cluster.members]]\nid = {n}\npeer_addr = "127.32.0.{n}:18301"\napi_addr = "http://127.32.0.{n}:18200"\n' for n in ids
        )
        for n in ids:
            (self.dir / f"{n}.toml").write_text(
                f'[node]\nid = {n}\ndata_dir = "data{n}"\n[cluster]\nname = "test"\n{members}'
                f'[peer]\nca_file = "certs/ca.pem"\ncert_file = "certs/node-{n}.pem"\nkey_file = "certs/node-{n}.key"\n'
                f'[api]\nlisten = "127.32.0.{n}:18200"\ntls = "off"\n'
            )
            self.start(n)
        until(lambda: self.send("GET", "sys/leader", token="")[1].get("leader_id"))
        keys = self.send("PUT", "sys/init", {"secret_shares": 5, "secret_threshold": 3}, token="")[1]
        self.shares, self.root = keys["keys"], keys["root_token"]
        for n in ids:
            self.unseal(n)

    def start(self, node, binary=OLD):
        command = [binary, "server", "--die-with-parent", "--config", self.dir / f"{node}.toml"]
        self.processes[node] = subprocess.Popen(command, env=self.env)
        until(lambda: self.send("GET", "sys/seal-status", token="", node=node))

    def stop(self, node, how):
        self.processes[node].send_signal(how)
        self.processes[node].wait()

    def unseal(self, node):
        until(lambda: self.send("GET", "sys/seal-status", token="", node=node)[1].get("initialized"))
        for share in self.shares[:3]:
            self.send("PUT", "sys/unseal", {"key": share}, token="", node=node)

    def send(self, method, path, body=None, token=None, node=2):
        node = node if node in self.processes else 1
        token = self.root if token is None else token
        data = None if body is None else body.encode() if isinstance(body, str) else json.dumps(body).encode()
        headers = {"X-Vault-Token": token, "Content-Type": "application/json"}
        request = urllib.request.Request(f"http://127.32.0.{node}:18200/v1/{path}", data, headers, method=method)
        try:
            response = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request)
        except urllib.error.HTTPError as error:
            response = error
        return response.status, json.loads(response.read() or "{}")

    def write(self, path, body=None, token=None, method="POST"):
        status, answer = self.send(method, path, body, token)
        assert status < 300, (path, status, answer)
        return answer

    def token(self, parent=None, **fields):
        return self.write("auth/token/create", fields, parent)["auth"]["client_token"]

    def ask(self, path, token=None, method="GET", body=None):
        status, answer = self.send(method, path, body, token)
        self.answers.append(
            {"method": method, "path": path, "token": token or self.root, "body": body, "status": status, "data": answer.get("data")}
        )

    def pack(self, node, name):
        options = ["--owner=0", "--group=0", "--exclude=LOG*"]
        subprocess.run(["tar", "-czf", OUT / f"{name}.tar.gz", *options, "-C", self.dir / f"data{node}", "."], check=True)

    def save(self, name, tokens):
        known = json.dumps({"shares": self.shares, "threshold": 3, "root_token": self.root, "tokens": tokens}, indent=1)
        answers = ",\n".join(json.dumps(answer) for answer in self.answers)
        (OUT / f"{name}.json").write_text(f'{known[:-2]},\n "answers": [\n{answers}\n]}}\n')


def write_secrets(c):
    settings = {"default_lease_ttl": "1h", "max_lease_ttl": "2h", "listing_visibility": "unauth"}
    c.write("sys/mounts/team/kv1", {"type": "kv", "description": "plain", "options": {"owner": "ops"}, "config": settings})
    for mount in ["secret", "cafe%CC%81", "gone"]:
        c.write(f"sys/mounts/{mount}", {"type": "kv-v2"})
        c.write(f"{mount}/data/first", {"data": {"in": mount}})
    c.write("secret/config", {"max_versions": 4, "delete_version_after": "8760h"})
    c.write("cafe%CC%81/config", {"cas_required": True, "delete_version_after": "-1s"})
    c.write("team/kv1/app/db", {"password": "canary-kv1", "big": 12345678901234567890123, "list": [None, True, {"a": 1.5}]})
    for path in ["removed", "re%CC%81sume%CC%81/a", "both-%C3%A9", "both-e%CC%81"]:
        c.write(f"team/kv1/{path}", {"at": path})
        c.write(f"secret/data/{path}", {"data": {"at": path}})
    for version in range(1, 6):
        c.write("secret/data/app/db", {"data": {"password": f"canary-{version}"}})
    c.write("secret/delete/app/db", {"versions": [3]})
    c.write("secret/destroy/app/db", {"versions": [4]})
    c.write("secret/metadata/only", {"custom_metadata": {"owner": "ann"}, "max_versions": 7, "cas_required": True})
    c.write("secret/metadata/brief", {"delete_version_after": "1s"})
    c.write("secret/data/brief", {"data": {"a": "b"}})
    for number in range(70):
        c.write(f"team/kv1/many/{number}", {"number": number})


def write_tokens(c):
    rules = 'path "secret/data/app/*" { capabilities = ["read"] }\npath "auth/token/create" { capabilities = ["update"] }'
    c.write("sys/policies/acl/reader", {"policy": "# first"})
    c.write("sys/policies/acl/reader", {"policy": rules})
    c.write("sys/policies/acl/in-json", {"policy": json.dumps({"path": {"team/kv1/+/db": {"capabilities": ["read"]}}})})
    reader = {"policies": ["reader"]}
    t = {"parent": c.token(**reader, ttl="100h", meta={"team": "ops"}, display_name="ci", explicit_max_ttl="200h")}
    t["child"] = c.token(t["parent"], ttl="50h")
    t["two_uses"] = c.token(**reader, num_uses=3)
    t["periodic"] = c.token(policies=["in-json"], period="24h", no_parent=True)
    t["bare"] = c.token(**reader, no_default_policy=True, renewable=False)
    t["chosen"] = c.token(**reader, id="chosen-by-the-client")
    t["like_batch"] = c.token(**reader, id="hfb.chosen")
    t["second_root"] = c.token(policies=["root"])
    t["expired"] = c.token(**reader, ttl="1s")
    t["used_up"] = c.token(**reader, num_uses=1)
    t["revoked"] = c.token(**reader)
    t["child_of_revoked"] = c.token(t["revoked"])
    t["revoked_alone"] = c.token(**reader)
    t["orphaned"] = c.token(t["revoked_alone"])
    for name in ["parent", "child", "revoked", "two_uses", "used_up"]:
        c.write("cubbyhole/notes/a", {"of": name}, t[name])
    return t


def record_one_node():
    c = Cluster(1)
    write_secrets(c)
    tokens = write_tokens(c)
    c.write("sys/seal", {})
    c.stop(1, signal.SIGTERM)
    # From here on, writes are only in the log.
    c.start(1)
    c.unseal(1)
    c.write("secret/data/app/db", {"data": {"password": "canary-6"}})
    c.write("sys/mounts/late", {"type": "kv"})
    c.write("late/a", {"b": "c"})
    for path in ["team/kv1/removed", "secret/data/removed", "sys/mounts/gone"]:
        c.write(path, method="DELETE")
    c.write("auth/token/revoke", {"token": tokens["revoked"]})
    c.write("auth/token/revoke-orphan", {"token": tokens["revoked_alone"]})
    c.write("auth/token/renew", {"token": tokens["child"], "increment": "60h"})
    tokens["late"] = c.token(policies=["reader"])
    until(lambda: c.send("GET", "secret/data/brief")[0] == 404 and len(c.send("LIST", "auth/token/accessors")[1]["data"]["keys"]) == 11)
    paths = "sys/mounts sys/auth sys/mounts/team/kv1/tune secret/config cafe%CC%81/config cafe%CC%81/data/first gone/data/first late/a"
    for path in paths.split():
        c.ask(path)
    for path in ["app/db", "removed", "re%CC%81sume%CC%81/a", "both-%C3%A9", "many/69"]:
        c.ask(f"team/kv1/{path}")
    for path in ["app/db", "removed", "re%CC%81sume%CC%81/a", "both-%C3%A9", "only", "brief"]:
        c.ask(f"secret/data/{path}")
        c.ask(f"secret/metadata/{path}")
    for version in range(1, 7):
        c.ask(f"secret/data/app/db?version={version}")
    for path in ["team/kv1/many", "secret/metadata/app", "sys/policies/acl", "auth/token/accessors"]:
        c.ask(path, method="LIST")
    for policy in ["default", "reader", "in-json"]:
        c.ask(f"sys/policies/acl/{policy}")
    c.ask("auth/token/lookup-self")
    for name, token in tokens.items():
        c.ask("auth/token/lookup", method="POST", body={"token": token})
        if name != "two_uses":
            for path in ["secret/data/app/db", "team/kv1/app/db", "cubbyhole/notes/a"]:
                c.ask(path, token)
    c.stop(1, signal.SIGKILL)
    c.pack(1, "killed")
    c.start(1, LATER)
    until(lambda: c.send("GET", "sys/seal-status")[0] == 500 and c.send("GET", "sys/leader")[0] in (200, 500))
    time.sleep(3)
    c.stop(1, signal.SIGTERM)
    c.pack(1, "opened-by-1ebc6f6b")
    c.save("node", tokens)


def record_three_nodes():
    c = Cluster(3)
    c.write("sys/mounts/kv", {"type": "kv"})
    c.write("kv/early", {"nodes": 3})
    token = c.token(policies=["root"])
    time.sleep(3)
    c.stop(3, signal.SIGKILL)
    until(lambda: c.send("POST", "kv/late", {"nodes": 2})[0] == 204)
    c.write("auth/token/revoke", {"token": token})
    c.ask("kv/early")
    c.ask("kv/late")
    c.ask("kv/early", token)
    c.stop(1, signal.SIGKILL)
    c.stop(2, signal.SIGKILL)
    for node in [1, 2, 3]:
        c.pack(node, f"cluster-{node}")
    c.save("cluster", {})


record_one_node()
record_three_nodes()
