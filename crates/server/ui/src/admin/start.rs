//! The first page of the administration: what the user may use.

use crate::api::{Client, Failure};
use crate::browser::Browser;
use crate::frame::Tab;
use crate::kit::{Page, Rights};
use crate::reply::Reply;
use askama::Template;

struct Tile {
    title: &'static str,
    text: &'static str,
    icon: &'static str,
    url: &'static str,
    /// Capabilities with their paths, of which the user needs one. None if every user has something there.
    needs: &'static [(&'static str, &'static str)],
}

const fn tile(
    (title, icon, url): (&'static str, &'static str, &'static str),
    text: &'static str,
    needs: &'static [(&'static str, &'static str)],
) -> Tile {
    Tile { title, text, icon, url, needs }
}

static ACCESS: [Tile; 7] = [
    tile(
        ("New application", "box", "/ui/admin/apps"),
        "Environments, groups and roles in one step.",
        &[("update", "sys/policies/acl/NAME")],
    ),
    tile(
        ("Policies", "shield", "/ui/admin/policies"),
        "Edit, lint and test ACL policies.",
        &[("list", "sys/policies/acl/"), ("update", "sys/policies/acl/NAME")],
    ),
    tile(
        ("People", "people", "/ui/admin/people"),
        "Invite and offboard people, and manage groups.",
        &[
            ("list", "identity/entity/id/"),
            ("list", "identity/entity/name/"),
            ("list", "identity/group/id/"),
            ("list", "identity/group/name/"),
            ("list", "auth/userpass/users/"),
        ],
    ),
    tile(
        ("Auth methods", "lock", "/ui/admin/auth"),
        "Enable and configure the ways to log in.",
        &[("read", "sys/auth"), ("update", "sys/auth/NAME")],
    ),
    tile(
        ("Tokens", "key", "/ui/admin/tokens"),
        "Create, look up and revoke tokens.",
        &[
            ("update", "auth/token/create"),
            ("list", "auth/token/accessors/"),
            ("update", "auth/token/lookup-accessor"),
            ("update", "auth/token/revoke"),
        ],
    ),
    tile(
        ("Approvals", "check", "/ui/admin/approvals"),
        "Requests that a control group holds.",
        &[],
    ),
    tile(("Namespaces", "folder", "/ui/admin/namespaces"), "Isolated environments for teams.", &[]),
];

static SECRETS: [Tile; 4] = [
    tile(
        ("Secrets engines", "box", "/ui/admin/engines"),
        "Enable, tune, move and disable engines.",
        &[("read", "sys/mounts"), ("update", "sys/mounts/NAME")],
    ),
    tile(
        ("Leases", "clock", "/ui/admin/leases"),
        "Renew and revoke dynamic credentials.",
        &[("list", "sys/leases/lookup/NAME/"), ("update", "sys/leases/revoke")],
    ),
    tile(
        ("Rotation", "restore", "/ui/admin/rotation"),
        "Secrets that change on a schedule.",
        &[("read", "sys/rotations")],
    ),
    tile(
        ("Sync", "compare", "/ui/admin/sync"),
        "Copy secrets to clouds, CI and Kubernetes.",
        &[("list", "sys/sync/destinations/")],
    ),
];

/// Only in the root namespace.
static CLUSTER: [Tile; 6] = [
    tile(
        ("Production checklist", "check", "/ui/admin/checklist"),
        "What this cluster still needs.",
        &[("read", "sys/ha-status")],
    ),
    tile(
        ("Game days", "check", "/ui/admin/game-days"),
        "Rehearsals of failover and restore.",
        &[("read", "sys/gameday/results")],
    ),
    tile(
        ("Members", "nodes", "/ui/admin/members"),
        "Invite, promote and remove nodes.",
        &[("read", "sys/ha-status")],
    ),
    tile(
        ("Snapshots", "box", "/ui/admin/snapshots"),
        "Save, schedule and restore backups.",
        &[
            ("sudo", "sys/storage/raft/snapshot"),
            ("list", "sys/storage/raft/snapshot-auto/config/"),
        ],
    ),
    tile(
        ("Audit devices", "log", "/ui/admin/audit"),
        "Where requests are logged.",
        &[("sudo", "sys/audit")],
    ),
    tile(
        ("Seal", "lock", "/ui/admin/seal"),
        "Auto-unseal and the encryption key.",
        &[("read", "sys/key-status")],
    ),
];

static API: [Tile; 2] = [
    tile(
        ("System", "sliders", "/ui/api/sys/"),
        "Quotas, password policies, plugins and all else below sys/.",
        &[],
    ),
    tile(
        ("Identity", "people", "/ui/api/identity/"),
        "MFA, the OIDC provider and all else below identity/.",
        &[
            ("list", "identity/mfa/method/"),
            ("list", "identity/oidc/client/"),
            ("list", "identity/entity/id/"),
            ("update", "identity/mfa/method/totp/generate"),
        ],
    ),
];

#[derive(Template)]
#[template(path = "tiles.html")]
struct Tiles {
    title: &'static str,
    tiles: Vec<&'static Tile>,
}

pub(super) async fn answer(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    let cluster: &'static [Tile] = if client.namespace.is_empty() { &CLUSTER } else { &[] };
    let groups: [(&'static str, &'static [Tile]); 4] = [
        ("Access", ACCESS.as_slice()),
        ("Secrets", SECRETS.as_slice()),
        ("Cluster", cluster),
        ("All routes", API.as_slice()),
    ];
    let mut paths: Vec<&str> = Vec::new();
    for tile in groups.iter().flat_map(|(_, tiles)| *tiles) {
        paths.extend(tile.needs.iter().map(|(_, path)| *path));
    }
    // Fails if the token has expired. The request for capabilities would offer everything.
    client.read("sys/internal/ui/types").await?;
    let rights = Rights::ask(client, &paths).await;
    let is_allowed = |tile: &&Tile| {
        let mut needs = tile.needs.iter();
        tile.needs.is_empty() || needs.any(|(capability, path)| rights.may(path, capability))
    };
    let mut page = Page::in_tab("Administration", Tab::Admin);
    for (title, tiles) in groups {
        let tiles: Vec<&'static Tile> = tiles.iter().filter(is_allowed).collect();
        page = page.with_if(!tiles.is_empty(), &Tiles { title, tiles });
    }
    page.show(browser)
}
