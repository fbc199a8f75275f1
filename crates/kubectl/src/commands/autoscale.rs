//! `autoscale`: a horizontal pod autoscaler for a workload.

use clap::Args;
use serde_json::{Value, json};

use super::Verb;
use crate::changes::WriteFlags;
use crate::error::Error;
use crate::input::Files;
use crate::kube::Kube;
use crate::resource_builder::{self, Selection};
use crate::resource_info::Info;

#[derive(Args)]
pub(crate) struct Autoscale {
    /// TYPE NAME, or TYPE/NAME
    words: Vec<String>,
    #[command(flatten)]
    files: Files,
    /// Minimum number of replicas; -1 uses the server's default
    #[arg(long, default_value_t = -1, value_name = "COUNT")]
    min: i64,
    /// Maximum number of replicas
    #[arg(long, value_name = "COUNT")]
    max: i64,
    /// Target CPU utilization (deprecated: use --cpu)
    #[arg(long, default_value_t = -1, value_name = "PERCENT")]
    cpu_percent: i64,
    /// Target CPU usage: a percentage of requests (80%) or a quantity (500m)
    #[arg(long, default_value = "", conflicts_with = "cpu_percent", value_name = "TARGET")]
    cpu: String,
    /// Target memory usage: a percentage of requests (80%) or a quantity (200Mi)
    #[arg(long, default_value = "", value_name = "TARGET")]
    memory: String,
    /// Name of the new object; defaults to the name of its target
    #[arg(long, default_value = "")]
    name: String,
    #[command(flatten)]
    how: WriteFlags,
}

impl Verb for Autoscale {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        if self.max < 1 {
            return Err(Error::message(format!(
                "--max=MAXPODS is required and must be at least 1, max: {}",
                self.max
            )));
        }
        if self.max < self.min {
            return Err(Error::message(format!(
                "--max=MAXPODS must be larger or equal to --min=MINPODS, max: {}, min: {}",
                self.max, self.min
            )));
        }
        let selection = Selection::new(&self.words, &self.files);
        for info in resource_builder::resolve(kube, &selection).await? {
            if !info.resource.subresources.iter().any(|one| one == "scale") {
                return Err(Error::message(format!(
                    "cannot autoscale a {}: {}",
                    info.resource.kind, info.name
                )));
            }
            if info.source.is_none() {
                kube.get(info.target()).await?;
            }
            let mut autoscaler = self.autoscaler(&info)?;
            if info.namespace != kube.namespace()? {
                autoscaler["metadata"]["namespace"] = info.namespace.into();
            }
            let info = crate::generated::info(kube, &self.how, autoscaler).await?;
            let made = self.how.create(kube, &info).await?;
            self.how.report(&info.label(), made, "autoscaled")?;
        }
        Ok(())
    }
}

impl Autoscale {
    fn autoscaler(&self, info: &Info) -> Result<Value, Error> {
        let name = if self.name.is_empty() { &info.name } else { &self.name };
        let mut spec = json!({"maxReplicas": self.max, "scaleTargetRef":
            {"apiVersion": info.resource.api_version(), "kind": info.resource.kind, "name": info.name}});
        if self.min > 0 {
            spec["minReplicas"] = self.min.into();
        }
        let mut metrics = Vec::new();
        if self.cpu_percent >= 0 {
            metrics.push(metric("cpu", &format!("{}%", self.cpu_percent))?);
        }
        for (resource, wanted) in [("cpu", &self.cpu), ("memory", &self.memory)] {
            if !wanted.is_empty() {
                metrics.push(metric(resource, wanted)?);
            }
        }
        if !metrics.is_empty() {
            spec["metrics"] = metrics.into();
        }
        Ok(json!({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
            "metadata": {"name": name}, "spec": spec}))
    }
}

fn metric(resource: &str, wanted: &str) -> Result<Value, Error> {
    let bad = |error: &dyn std::fmt::Display| {
        Error::message(format!("invalid {resource} target {wanted:?}: {error}"))
    };
    let target = match wanted.strip_suffix('%') {
        Some(percent) => {
            let percent: u32 = percent.parse().map_err(|error: std::num::ParseIntError| bad(&error))?;
            json!({"type": "Utilization", "averageUtilization": percent})
        }
        None => {
            // A bare number counts millicores or mebibytes.
            let unit = if wanted.parse::<f64>().is_err() {
                ""
            } else if resource == "cpu" {
                "m"
            } else {
                "Mi"
            };
            let wanted = api::Quantity::canonical(&format!("{wanted}{unit}")).map_err(|error| bad(&error))?;
            json!({"type": "AverageValue", "averageValue": wanted})
        }
    };
    Ok(json!({"type": "Resource", "resource": {"name": resource, "target": target}}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_are_read() {
        assert_eq!(
            metric("cpu", "80%").expect("percent")["resource"]["target"],
            json!({"type": "Utilization", "averageUtilization": 80})
        );
        assert_eq!(
            metric("memory", "200Mi").expect("amount")["resource"]["target"],
            json!({"type": "AverageValue", "averageValue": "200Mi"})
        );
        assert!(metric("cpu", "much").is_err());
        assert!(metric("cpu", "x%").is_err());
    }
}
