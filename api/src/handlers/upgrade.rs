//! The route that ends the time in which an upgrade can be taken back.

use crate::{backend::Backend, error::ApiError, json::Json};
use axum::extract::State;
use baton_api_types::{FinishUpgradeResponse, code};
use baton_coordinator::types::{encoding::FeatureLevel, topics::MetaCommand};

/// Lets the cluster use the formats of the new version now. The nodes can no longer return to the
/// earlier one.
pub async fn finish<B: Backend>(
    State(node): State<B>,
) -> Result<Json<FinishUpgradeResponse>, ApiError> {
    let cluster = node.cluster();
    if let Some(next) = cluster.next_feature_level {
        let level = FeatureLevel(next.level);
        node.change_metadata(MetaCommand::RaiseFeatureLevel { level }, None).await?;
        return Ok(Json(FinishUpgradeResponse { feature_level: next.level }));
    }
    if cluster.feature_level >= FeatureLevel::NEWEST.0 {
        return Ok(Json(FinishUpgradeResponse { feature_level: cluster.feature_level }));
    }
    let silent = cluster.nodes.iter().filter(|n| !n.alive).map(|n| n.node_id.to_string());
    let silent: Vec<String> = silent.collect();
    let detail = match silent.is_empty() {
        true => {
            "a node is still running the previous version: start the new one on every node".into()
        }
        false => format!(
            "node {} is not responding and may be running the previous version: start the new one \
             there, or remove the node",
            silent.join(", ")
        ),
    };
    Err(ApiError::new(code::UPGRADE_INCOMPLETE, detail))
}
