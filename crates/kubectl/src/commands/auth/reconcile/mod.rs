//! `auth reconcile`: roles and bindings allow at least what files say.

mod plan;

use crate::connection::transport::WriteOptions;
use api::Object;
use clap::Args;
use client::DeleteOptions;

use self::plan::{Operation, Plan, field_of, plan, shown};
use crate::changes::{DryRun, WriteFlags};
use crate::error::Error;
use crate::input::Files;
use crate::kube::Kube;
use crate::resource_builder;
use crate::resource_info::Info;

const GROUP: &str = "rbac.authorization.k8s.io";

#[derive(Args)]
pub(super) struct Reconcile {
    #[command(flatten)]
    files: Files,
    /// Remove rules that are not in the manifests
    #[arg(long)]
    remove_extra_permissions: bool,
    /// Remove subjects that are not in the manifests
    #[arg(long)]
    remove_extra_subjects: bool,
    #[command(flatten)]
    how: WriteFlags,
}

impl Reconcile {
    pub(super) async fn run(&self, kube: &Kube) -> Result<(), Error> {
        if self.files.is_empty() {
            return Err(Error::message("must specify one of -f and -k"));
        }
        if self.how.dry_run()? == DryRun::Server {
            return Err(Error::message("--dry-run=server for command reconcile is not supported yet"));
        }
        for info in resource_builder::from_files(kube, &self.files).await? {
            if info.resource.group == GROUP {
                self.one(kube, &info).await?;
            }
        }
        Ok(())
    }

    async fn one(&self, kube: &Kube, info: &Info) -> Result<(), Error> {
        const TRIES: usize = 3;
        let wanted = info.object.clone().unwrap_or_default().into_value();
        let removes = match field_of(&info.resource.kind) {
            "subjects" => self.remove_extra_subjects,
            _ => self.remove_extra_permissions,
        };
        let mut tries = 0;
        loop {
            let existing = kube.find(info.target()).await?.map(Object::into_value);
            let planned = plan(existing.as_ref(), &wanted, removes);
            match self.act(kube, info, &planned).await {
                Ok(object) => {
                    self.how.report(&info.label(), object, "reconciled")?;
                    tell(&planned, field_of(&info.resource.kind), removes);
                    return Ok(());
                }
                Err(error) if error.is_conflict() && tries < TRIES => tries += 1,
                Err(error) => return Err(error),
            }
        }
    }

    async fn act(&self, kube: &Kube, info: &Info, planned: &Plan) -> Result<Object, Error> {
        let object = crate::kube::object(planned.object.clone())?;
        if planned.protected || self.how.dry_run()? != DryRun::None {
            return Ok(object);
        }
        let options = WriteOptions::default();
        match planned.operation {
            Operation::None => Ok(object),
            Operation::Update => kube.update(info.target(), &object, &options).await,
            Operation::Create | Operation::Recreate => {
                if planned.operation == Operation::Recreate {
                    kube.delete(info.target(), &DeleteOptions::default()).await?;
                }
                kube.create(info.resource.target(&info.namespace, ""), &object, &options).await
            }
        }
    }
}

/// Says what was lacking.
fn tell(planned: &Plan, field: &str, removes: bool) {
    let caveat = if planned.protected {
        ", but object opted out (rbac.authorization.kubernetes.io/autoupdate: false)"
    } else {
        ""
    };
    let done = match planned.operation {
        Operation::None => return,
        Operation::Create => "create",
        Operation::Update => "update",
        Operation::Recreate => "recreate",
    };
    eprintln!("\treconciliation required {done}{caveat}");
    let extra = if removes { planned.extra.as_slice() } else { &[] };
    for (items, what) in [(planned.missing.as_slice(), "missing {} added"), (extra, "extra {} removed")] {
        if !items.is_empty() {
            eprintln!("\t{}:", what.replace("{}", field));
            items.iter().for_each(|item| eprintln!("\t\t{}", shown(field, item)));
        }
    }
}
