"""Checks the gRPC API with grpcio. The message classes come from the server's reflection service.

`tests/system/generated_clients.rs` runs this against a follower, which the last test seals.
"""

import json
import os
import unittest
from pathlib import Path

import grpc
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass
from google.rpc.error_details_pb2 import ErrorInfo
from grpc_health.v1.health_pb2 import HealthCheckRequest, HealthCheckResponse
from grpc_health.v1.health_pb2_grpc import HealthStub
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import (
    ProtoReflectionDescriptorDatabase,
)
from grpc_status import rpc_status

ROOT = os.environ["VAULT_TOKEN"]
ADDRESS = os.environ["VAULT_ADDR"].removeprefix("http://")
CHANNEL = grpc.insecure_channel(ADDRESS, [("grpc.enable_http_proxy", 0)])
REFLECTION = ProtoReflectionDescriptorDatabase(CHANNEL)
POOL = DescriptorPool(REFLECTION)
DENIED = ("PERMISSION_DENIED", "PERMISSION_DENIED")
INVALID = ("INVALID_ARGUMENT", "INVALID_REQUEST")
WRONG_MOUNT = ("FAILED_PRECONDITION", "WRONG_MOUNT_TYPE")
POLICY = """
path "+/data/app/*" { capabilities = ["create", "read", "update", "patch", "subscribe"] }
path "sys/events/subscribe/*" { capabilities = ["read"] }
path "secret/data/guarded" {
  capabilities = ["create", "read"]
  control_group = { factor "leads" { identity { group_names = ["leads"] approvals = 1 } } }
}
"""


def rpc(name, token, headers=None, **fields):
    service, short = f"holdfast.v1.{name}".split("/")
    method = POOL.FindServiceByName(service).methods_by_name[short]
    request, response = map(GetMessageClass, (method.input_type, method.output_type))
    kind = CHANNEL.unary_stream if method.server_streaming else CHANNEL.unary_unary
    stub = kind(f"/{service}/{short}", request.SerializeToString, response.FromString)
    metadata = [("x-vault-token", token), *(headers or {}).items()]
    return stub(request(**fields), metadata=metadata, timeout=30)


def call(token, method, path, body=None, headers=None):
    text = body if isinstance(body, str) else json.dumps(body)
    return rpc("Api/Call", token, headers, method=method, path=path, body_json=text)


def body_of(*arguments, **named):
    return json.loads(call(*arguments, **named).body_json)


def put(token, mount, path, **more):
    return rpc("KvV2/Put", token, mount=mount, path=path, data_json='{"a":1}', **more)


class Grpc(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        device = {"type": "file", "options": {"file_path": "audit.log"}}
        call(ROOT, "POST", "sys/audit/file", device)
        call(ROOT, "POST", "sys/mounts/one", {"type": "kv"})
        call(ROOT, "POST", "sys/mounts/pki", {"type": "pki"})
        call(ROOT, "POST", "sys/auth/approle", {"type": "approle"})
        call(ROOT, "POST", "sys/policies/acl/app", {"policy": POLICY})
        role = "auth/approle/role/app"
        call(ROOT, "POST", role, {"role_id": "app", "token_policies": "app"})
        login = {"role_id": "app", "secret_id": body_of(ROOT, "POST", f"{role}/secret-id")["data"]["secret_id"]}
        cls.token = body_of("", "POST", "auth/approle/login", login)["auth"]["client_token"]

    def refused(self, expected, function, *arguments, **named):
        """Checks the code and the reason. Returns all else that the client learns."""
        with self.assertRaises(grpc.RpcError) as caught:
            function(*arguments, **named)
        error, info = caught.exception, ErrorInfo()
        rpc_status.from_call(error).details[0].Unpack(info)
        self.assertEqual((error.code().name, info.reason), expected, error.details())
        wait = dict(error.trailing_metadata()).get("retry-after")
        return {"text": error.details(), "retry-after": wait, **info.metadata}

    def test_reflection_describes_only_public_services(self):
        services = REFLECTION.get_services()
        self.assertIn("grpc.health.v1.Health", services)
        for name in services:
            self.assertTrue(POOL.FindServiceByName(name).file.GetOptions().go_package)
        POOL.FindMessageTypeByName("google.rpc.ErrorInfo")
        self.assertRaises(KeyError, POOL.FindMessageTypeByName, "holdfast.peer.v1.Vote")

    def test_generic_call_keeps_numbers_and_is_audited(self):
        secret = '{"big":123456789012345678901234567890,"n":1.10,"s":"canary"}'
        path = "secret/data/app/a%20b"
        call(self.token, "POST", path, f'{{"data":{secret}}}')
        call(self.token, "PATCH", path, {"data": {"n": 2}})
        read = call(self.token, "GET", f"{path}?version=1").body_json
        self.assertIn(secret, read)
        self.assertIn("a b", body_of(ROOT, "LIST", "secret/metadata/app")["data"]["keys"])
        log = Path(os.environ["AUDIT_FILE"]).read_text()
        self.assertEqual(log.count(json.loads(read)["request_id"]), 2)
        self.assertNotIn("canary", log)

    def test_generic_call_refuses_what_http_refuses(self):
        self.refused(DENIED, call, self.token, "GET", "secret/data/other")
        self.refused(DENIED, call, self.token, "DELETE", "secret/data/app/a")
        for name in ["../other", "%2e%2e/other", "a#b", "a b", "a/", "%zz"]:
            self.refused(INVALID, call, self.token, "POST", f"secret/data/app/{name}", {"data": {}})
        for body in ['{"data":{},"data":{}}', '{"data":' * 99 + "1" + "}" * 99]:
            self.refused(INVALID, call, self.token, "POST", "secret/data/app/a", body)
        self.refused(INVALID, call, self.token, "", "secret/data/app/a")
        too_large = ("RESOURCE_EXHAUSTED", "TOO_LARGE")
        self.refused(too_large, call, "", "POST", "auth/approle/login", " " * 300_000)
        self.refused(too_large, call, "", "GET", "sys/health?" + "a" * 40_000)

    def test_rate_limit_says_when_to_retry(self):
        call(ROOT, "POST", "sys/mounts/slow", {"type": "kv"})
        quota = {"path": "slow/", "rate": 1, "interval": "1h"}
        call(ROOT, "POST", "sys/quotas/rate-limit/slow", quota)
        info = self.refused(
            ("RESOURCE_EXHAUSTED", "RATE_LIMITED"),
            lambda: [call(self.token, "POST", "slow/data/app/a", {"a": 1}) for _ in range(1000)],
        )
        self.assertEqual(info["retryable"], "true")
        self.assertGreater(int(info["retry-after"]), 0)

    def test_metadata_selects_wrapping_namespace_and_idempotency(self):
        path, team = "secret/data/app/wrapped", {"x-vault-namespace": "team"}
        index = call(self.token, "POST", path, {"data": {}}).headers["x-vault-index"]
        once = {"idempotency-key": f"{index}.0123456789abcdef"}
        for _ in range(2):
            self.assertEqual(body_of(self.token, "POST", path, {"data": {"a": 1}}, once)["data"]["version"], 2)
        wrapped = body_of(self.token, "GET", path, headers={"x-vault-wrap-ttl": "1m"})
        self.assertIsNone(wrapped["data"])
        unwrapped = body_of(wrapped["wrap_info"]["token"], "POST", "sys/wrapping/unwrap")
        self.assertEqual(unwrapped["data"]["data"], {"a": 1})
        call(ROOT, "POST", "sys/namespaces/team")
        call(ROOT, "POST", "sys/mounts/secret", {"type": "kv-v2"}, team)
        self.assertEqual(put(ROOT, "team/secret", "app/wrapped").metadata.version, 1)
        self.assertEqual(put(ROOT, "secret", "app/wrapped", headers=team).metadata.version, 2)
        self.refused(DENIED, call, self.token, "GET", path, headers=team)

    def test_binary_and_streamed_bodies(self):
        call(ROOT, "POST", "pki/root/generate/internal", {"common_name": "Root", "key_type": "ec"})
        self.assertEqual(call("", "GET", "pki/ca").body_bytes[:2], b"\x30\x82")
        path = "sys/storage/raft/snapshot"
        self.refused(DENIED, list, rpc("Api/Download", self.token, method="GET", path=path))
        snapshot = b"".join(part.body_bytes for part in rpc("Api/Download", ROOT, method="GET", path=path))
        loaded = rpc("Api/Call", ROOT, method="POST", path=f"{path}-load", body_bytes=snapshot)
        self.assertIn("snapshot_id", loaded.body_json)
        self.refused(("FAILED_PRECONDITION", "STREAMED_RESPONSE"), call, ROOT, "GET", path)

    def test_only_a_token_with_access_learns_the_mount_type(self):
        for mount in ["one", "pki"]:
            self.refused(WRONG_MOUNT, put, self.token, mount, "app/a")
        for method in ["Get", "List", "Delete"]:
            self.refused(WRONG_MOUNT, rpc, f"KvV2/{method}", ROOT, mount="one", path="a")
        self.refused(("NOT_FOUND", "NOT_FOUND"), call, ROOT, "LIST", "one")
        for token in [self.token, ""]:
            absent = self.refused(DENIED, put, token, "absent", "other")
            for mount in ["one", "pki", "secret"]:
                self.assertEqual(self.refused(DENIED, put, token, mount, "other"), absent)

    def test_only_the_generic_call_can_wait_for_approval(self):
        call(ROOT, "POST", "identity/group", {"name": "leads"})
        self.refused(INVALID, put, self.token, "secret", "guarded")
        held = body_of(self.token, "POST", "secret/data/guarded", {"data": {}})
        self.assertTrue(held["wrap_info"]["token"])

    def test_reasons_tell_causes_with_one_code_apart(self):
        conflict = ("INVALID_ARGUMENT", "CAS_MISMATCH")
        self.refused(conflict, put, self.token, "secret", "app/cas", cas=7)
        put(self.token, "secret", "app/cas")
        self.refused(conflict, call, ROOT, "POST", "secret/metadata/app/cas", {"metadata_cas": 7, "max_versions": 2})
        self.refused(("PERMISSION_DENIED", "INVALID_TOKEN"), put, "wrong", "secret", "a")
        self.refused(("NOT_FOUND", "NO_ROUTE"), put, self.token, "absent", "app/a")

    def test_watch_starts_from_the_index_of_a_response(self):
        path = "app/watched"
        absent = self.refused(("NOT_FOUND", "NOT_FOUND"), rpc, "KvV2/Get", self.token, mount="secret", path=path)
        first = put(self.token, "secret", path)
        second = call(self.token, "POST", f"secret/data/{path}", {"data": {}})
        put(self.token, "secret", path)
        for version, index in enumerate([absent["index"], first.index, second.index], 1):
            events = rpc("Events/Subscribe", self.token, type="kv-v2/data-write", index=str(index))
            event = next(event for event in events if event.WhichOneof("news"))
            self.assertEqual(event.change.metadata["current_version"], str(version))
            events.cancel()


class Sealing(unittest.TestCase):
    def test_standard_health_follows_the_seal(self):
        health, server = HealthStub(CHANNEL), HealthCheckRequest()
        named = HealthCheckRequest(service="holdfast.v1.KvV2")
        self.assertEqual(health.Check(named).status, HealthCheckResponse.SERVING)
        with self.assertRaises(grpc.RpcError) as caught:
            health.Check(HealthCheckRequest(service="other"))
        self.assertEqual(caught.exception.code(), grpc.StatusCode.NOT_FOUND)
        watch = health.Watch(server, timeout=30)
        self.assertEqual(next(watch).status, HealthCheckResponse.SERVING)
        call(ROOT, "POST", "sys/seal")
        self.assertEqual(next(watch).status, HealthCheckResponse.NOT_SERVING)
        self.assertEqual(health.Check(server).status, HealthCheckResponse.NOT_SERVING)


if __name__ == "__main__":
    unittest.main()
