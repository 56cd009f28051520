"""Runs operations of the chaos harness with hvac and its default settings.

The protocol is described in chaos/command/src/agent/driver.rs.
"""

import json
import sys
from contextlib import suppress

import hvac
from hvac.exceptions import InvalidPath

MOUNT = "agent"


def run(client, operation, name, text):
    kv = client.secrets.kv.v2
    match operation:
        case "put-secret":
            written = kv.create_or_update_secret(name, {"text": text}, mount_point=MOUNT)
            return {"version": written["data"]["version"]}
        case "get-secret":
            with suppress(InvalidPath):
                secret = kv.read_secret_version(name, mount_point=MOUNT, raise_on_deleted_version=False)["data"]
                return {"text": (secret["data"] or {}).get("text"), "version": secret["metadata"]["version"]}
        case "delete-secret":
            kv.delete_latest_version_of_secret(name, mount_point=MOUNT)
        case "put-policy":
            client.sys.create_or_update_acl_policy(name, text)
        case "get-policy":
            with suppress(InvalidPath):
                return {"text": client.sys.read_acl_policy(name)["data"]["policy"]}
        case "delete-policy":
            client.sys.delete_acl_policy(name)
        case _:
            raise ValueError(f"unknown operation {operation}")
    return {}


def main():
    client = hvac.Client()
    for line in sys.stdin:
        try:
            reply = run(client, **json.loads(line))
        except Exception as error:
            reply = {"error": f"{type(error).__name__}: {error}"}
        print(json.dumps(reply), flush=True)


if __name__ == "__main__":
    main()
