//! Restarts workloads after their secret has changed, through an annotation of the pod template.
//!
//! The annotation contains the time of the change. So a restart that a crash has prevented happens later, and none happens twice.

use super::resource::{Workload, WorkloadKind};
use crate::api::{ApiError, ApiServer};
use serde_json::{Value as Json, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Restarts a workload unless it has the secret already.
pub(super) async fn restart(
    api: &ApiServer,
    namespace: &str,
    workload: &Workload,
    secret: &str,
    changed: &str,
) -> Result<(), ApiError> {
    let collection = match workload.kind {
        WorkloadKind::Deployment => "deployments",
        WorkloadKind::StatefulSet => "statefulsets",
        WorkloadKind::DaemonSet => "daemonsets",
    };
    let path = format!("/apis/apps/v1/namespaces/{namespace}/{collection}/{}", workload.name);
    let Some(found) = api.get(&path).await? else {
        // It will start with the new secret.
        return Ok(());
    };
    let annotation = format!("{secret}.holdfast.dev/changed");
    let template = &found["spec"]["template"]["metadata"]["annotations"];
    if template[&annotation] == changed || is_newer(&found, changed) {
        return Ok(());
    }
    let patch = json!({ "spec": { "template": { "metadata": { "annotations": { annotation: changed } } } } });
    api.merge(&path, &patch).await?;
    tracing::info!(%namespace, %collection, name = %workload.name, "secret changed, restarting workload");
    Ok(())
}

/// Whether the workload was created after the change.
fn is_newer(workload: &Json, changed: &str) -> bool {
    let created = workload["metadata"]["creationTimestamp"].as_str();
    let time = |text| OffsetDateTime::parse(text, &Rfc3339).ok();
    match (created.and_then(time), time(changed)) {
        (Some(created), Some(changed)) => created > changed,
        _ => false,
    }
}
