"""Checks the OpenAPI document against real responses, and with a client generated from it.

`tests/system/generated_clients.rs` runs this.
"""

import importlib
import itertools
import json
import os
import re
import subprocess
import sys
import tempfile
import threading
import unittest
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from string import Template

import httpx
from openapi_schema_validator import OAS30Validator

BASE = os.environ["VAULT_ADDR"] + "/v1"
ROOT = httpx.Client(base_url=BASE, headers={"X-Vault-Token": os.environ["VAULT_TOKEN"]}, trust_env=False, timeout=60)
DOCUMENT = ROOT.get("sys/internal/specs/openapi").json()
OPERATIONS = {
    (verb, path): item[verb]
    for path, item in DOCUMENT["paths"].items()
    for verb in ["get", "post", "patch", "delete"]
    if verb in item
}
PATTERNS = {
    key: re.compile(re.sub(r"\{\w+}", "[^/]+", re.sub(r"\{(\w+)_mount_path}", r"\1", key[1]))) for key in OPERATIONS
}
# Every response with a body needs a schema here.
TYPED = re.compile(r"/(\{kv_|transit/|pki/|database/|auth/token/|auth/\w+/login)")
# For a certificate of an unknown issuer.
OCSP_REQUEST = "MEIwQDA+MDwwOjAJBgUrDgMCGgUABBQAAAAAAAAAAAAAAAAAAAAAAAAAAAQUAAAAAAAAAAAAAAAAAAAAAAAAAAACAQE="


class Webhook(BaseHTTPRequestHandler):
    """Accepts the rotation of a KV secret."""

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(204)
        self.end_headers()


def requests():
    for line in Path(__file__).with_name("openapi_requests.txt").read_text().splitlines():
        if line and not line.startswith("#"):
            method, paths, *body = line.split(" ", 2)
            for parts in itertools.product(*(part.split("|") for part in re.split("[()]", paths))):
                yield method, "".join(parts), "".join(body)


def responses(**variables):
    """Sends the requests. Yields the key of each one's operation, if any, and its response."""
    for method, template, body in requests():
        path = Template(template).substitute(variables)
        kind = "merge-patch+json" if method == "PATCH" else "json"
        response = ROOT.request(
            method, path, content=Template(body).substitute(variables), headers={"Content-Type": f"application/{kind}"}
        )
        assert response.is_success, f"{method} {path}: {response.text}"
        if response.headers.get("Content-Type") == "application/json":
            members = response.json()["auth"] or response.json()["data"] or {}
            for name, value in members.items():
                if value and isinstance(value, str):
                    variables[name] = json.dumps(value)[1:-1]
        yield operation_of(method.replace("LIST", "GET").lower(), path.split("?")[0]), response


def operation_of(verb, path):
    fitting = [key for key, pattern in PATTERNS.items() if key[0] == verb and pattern.fullmatch(f"/{path}")]
    return min(fitting, key=lambda key: key[1].count("{"), default=None)


def closed(schema):
    """Forbids undeclared members. The document allows them, so that clients work with later releases."""
    if isinstance(schema, list):
        return [closed(item) for item in schema]
    if not isinstance(schema, dict):
        return schema
    if schema.get("nullable") and "allOf" in schema:
        # Generators read this as a nullable reference, but the validator does not.
        return {"anyOf": [*schema["allOf"], {"enum": [None]}]}
    strict = {"additionalProperties": False} if "properties" in schema else {}
    return strict | {name: closed(value) for name, value in schema.items()}


COMPONENTS = closed(DOCUMENT["components"])


def content_of(key):
    return OPERATIONS[key]["responses"]["200"].get("content")


class OpenApi(unittest.TestCase):
    def check(self, key, response):
        content = content_of(key)
        if content is None:
            self.assertFalse(TYPED.match(key[1]) and response.json()["data"], "no schema")
            return
        kind = response.headers["Content-Type"]
        self.assertIn(kind, content)
        if kind == "application/json":
            schema = content[kind]["schema"] | {"components": COMPONENTS}
            OAS30Validator(schema).validate(response.json())

    def test_real_responses_match_their_schemas(self):
        webhook = self.enterContext(HTTPServer(("127.0.0.1", 0), Webhook))
        threading.Thread(target=webhook.handle_request, daemon=True).start()
        url, checked = f"http://127.0.0.1:{webhook.server_port}/", set()
        for key, response in responses(webhook=url, ocsp=OCSP_REQUEST, postgres_port=os.environ["POSTGRES_PORT"]):
            if key and response.status_code == 200:
                checked.add(key)
                with self.subTest(key):
                    self.check(key, response)
        wrapped = ROOT.post("auth/token/create", headers={"X-Vault-Wrap-TTL": "1m"})
        self.check(("post", "/auth/token/create"), wrapped)
        # Most logins need another system. One function renders the responses of all.
        login = content_of(("post", "/auth/approle/login"))
        declared = {key for key in OPERATIONS if content_of(key) not in (None, login)}
        self.assertEqual(declared - checked, set(), "add these to openapi_requests.txt")

    def test_help_has_the_schemas_that_it_refers_to(self):
        response = ROOT.get("secret/data/a?help=1")
        schemas = response.json()["openapi"]["components"]["schemas"]
        self.assertIn("KvV2Version", schemas)
        self.assertEqual(set(re.findall(r"#/components/schemas/(\w+)", response.text)), set(schemas))

    def test_generated_client_logs_in_and_reads_a_secret(self):
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        generic = ROOT.get("sys/internal/specs/openapi?generic_mount_paths=true")
        (directory / "openapi.json").write_text(generic.text)
        binary = {kind for key in OPERATIONS for kind in content_of(key) or []} - {"application/json"}
        config = {"post_hooks": [], "content_type_overrides": dict.fromkeys(binary, "application/octet-stream")}
        (directory / "config.json").write_text(json.dumps(config))
        command = "-m openapi_python_client generate --path openapi.json --config config.json --meta none"
        subprocess.run([sys.executable, *command.split(), "--fail-on-warning"], cwd=directory, check=True)
        self.assertEqual(len(list(directory.glob("*/api/*/[a-z]*.py"))), len(OPERATIONS))
        sys.path.append(str(directory))
        package, models, login, read, patch = (
            importlib.import_module(f"holdfast_api_client{name}")
            for name in [
                "",
                ".models",
                ".api.auth.userpass_login",
                ".api.secrets.kv_v2_read",
                ".api.secrets.kv_v2_patch",
            ]
        )
        policy = 'path "secret/data/app/*" { capabilities = ["read", "patch"] }'
        for path, body in {
            "sys/auth/people": {"type": "userpass"},
            "sys/policies/acl/app": {"policy": policy},
            "auth/people/users/ada": {"password": "example", "token_policies": "app"},
            "secret/data/app/db": {"data": {"user": "app"}},
        }.items():
            ROOT.post(path, json=body).raise_for_status()

        options = {"base_url": BASE, "httpx_args": {"trust_env": False}}
        password = models.UserpassLoginBody(password="example")
        auth = login.sync("people", "ada", client=package.Client(**options), body=password).auth
        client = package.AuthenticatedClient(token=auth.client_token, **options)
        change = models.KvV2PatchBody.from_dict({"data": {"port": 5432}})
        self.assertEqual(patch.sync("secret", "app/db", client=client, body=change).data.version, 2)
        secret = read.sync("secret", "app/db", client=client).data
        self.assertEqual(secret.data.to_dict(), {"user": "app", "port": 5432})
        self.assertEqual(secret.metadata.version, 2)
        self.assertEqual(read.sync_detailed("secret", "other", client=client).status_code, 403)


if __name__ == "__main__":
    unittest.main()
