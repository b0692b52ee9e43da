//! `pgfo supervise --update-pods`: replaces the outdated pods of a StatefulSet with the strategy `OnDelete`, one member at a time.

mod api;
mod plan;

use super::note::note;
use super::options::SuperviseArgs;
use crate::keys;
use anyhow::Context as _;
use api::{Answer, Api, ask_member};
use hyper::Method;
use pgfo_api::operation::ClaimState;
use pgfo_api::status::{Role, StatusReport};
use pgfo_events::printable;
use pgfo_host::exit::Refusal;
use pgfo_system::finding::Check;
use plan::{Cluster, Pod, Step};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(2);
/// A member may be restarting, so it counts as broken only after this time.
const REPAIR_AFTER: Duration = Duration::from_secs(15);
/// A new member reports its findings within this time.
const SETTLED_AFTER: Duration = Duration::from_secs(3);
/// This file exists while every pod is up to date and ready. The readiness probe of the updater looks for it.
const COMPLETE: &str = "/dev/shm/complete";

/// Runs until the process is terminated.
pub(super) fn update(args: &SuperviseArgs, set: &str) -> Result<(), Refusal> {
    // The updater keeps no state, so it can exit at any point.
    signal_hook::flag::register_conditional_shutdown(
        signal_hook::consts::SIGTERM,
        0,
        std::sync::Arc::new(true.into()),
    )
    .context("could not install a signal handler")?;
    let (api, runtime) = (Api::of_pod()?, keys::runtime()?);
    let mut last: Option<(Step, Instant)> = None;
    loop {
        let (step, objects) = match runtime.block_on(observe(&api, args, set)) {
            Ok((cluster, objects)) => (plan::next(&cluster), objects),
            Err(why) => (Step::Wait(format!("{why:#}")), Vec::new()),
        };
        last.take_if(|(before, _)| *before != step);
        let lasted = last.get_or_insert_with(|| (announce(&step), Instant::now())).1.elapsed();
        match &step {
            Step::Done if lasted >= SETTLED_AFTER => {
                std::fs::write(COMPLETE, "").context("could not report the end of the update")?
            }
            _ => pgfo_set_up::files::remove(Path::new(COMPLETE))?,
        }
        let due = match &step {
            Step::Repair(name) if lasted >= REPAIR_AFTER => Some(name),
            Step::Evict(name) if lasted >= SETTLED_AFTER => Some(name),
            _ => None,
        };
        if let Some(pod) = due.and_then(|name| objects.iter().find(|it| it["metadata"]["name"] == **name)) {
            let replacing = replace(&api, &pod["metadata"], matches!(step, Step::Evict(_)));
            runtime.block_on(replacing).unwrap_or_else(|why| note(format!("{why:#}")));
            last = Some((step, Instant::now()));
        }
        std::thread::sleep(INTERVAL);
    }
}

fn announce(step: &Step) -> Step {
    note(printable(match step {
        Step::Done => "every pod is up to date and ready".to_owned(),
        Step::Wait(why) => why.clone(),
        Step::Repair(name) => {
            format!("{name} does not work: replacing its pod unless it recovers")
        }
        Step::Evict(name) => format!("replacing the pod of {name}"),
    }));
    step.clone()
}

async fn replace(api: &Api, metadata: &Value, is_eviction: bool) -> anyhow::Result<()> {
    // The pod may have been replaced since it was examined.
    let (name, options) = (&metadata["name"], json!({ "preconditions": { "uid": metadata["uid"] } }));
    let pod = format!("pods/{}", name.as_str().unwrap_or_default());
    let (method, object, body) = if is_eviction {
        let eviction = json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": name }, "deleteOptions": options });
        (Method::POST, pod + "/eviction", eviction)
    } else {
        (Method::DELETE, pod, options)
    };
    api.call(method, "api/v1", &object, Some(body)).await.map(drop)
}

/// Returns the state of the cluster, and the objects of its pods.
async fn observe(api: &Api, args: &SuperviseArgs, set: &str) -> anyhow::Result<(Cluster, Vec<Value>)> {
    let object = api.call(Method::GET, "apis/apps/v1", &format!("statefulsets/{set}"), None).await?;
    let set = object.filter(|it| it["status"]["observedGeneration"] == it["metadata"]["generation"]);
    let revision =
        &set.context("waiting for Kubernetes to process the StatefulSet")?["status"]["updateRevision"];
    let (mut cluster, mut objects, mut reports) = (Cluster::default(), Vec::new(), Vec::new());
    for member in &args.members.0 {
        let object = api.call(Method::GET, "api/v1", &format!("pods/{}", member.name), None).await?;
        let object = object.filter(|it| it["metadata"]["deletionTimestamp"].is_null()).unwrap_or_default();
        let has = |list: &str, holds: fn(&Value) -> bool| {
            object["status"][list].as_array().is_some_and(|all| all.iter().any(holds))
        };
        let is_running =
            has("containerStatuses", |it| it["name"] == "postgres" && it["state"]["running"].is_object());
        let ip = object["status"]["podIP"].as_str().and_then(|it| it.parse().ok()).filter(|_| is_running);
        let address = ip.map(|ip| SocketAddr::new(ip, args.http_port));
        let answer = match address {
            Some(address) => ask_member(address, "/status").await,
            None => Answer::No("its container does not run".to_owned()),
        };
        let mut pod = Pod {
            name: member.name.clone(),
            is_outdated: !object.is_null()
                && object["metadata"]["labels"]["controller-revision-hash"] != *revision,
            is_ready: has("conditions", |it| it["type"] == "Ready" && it["status"] == "True"),
            ..Pod::default()
        };
        match answer {
            Answer::Yes(body) => {
                reports.extend(address.zip(Some(serde_json::from_slice::<StatusReport>(&body)?)))
            }
            Answer::No(why) => (pod.is_down, pod.absence) = (true, Some(why)),
            Answer::Unknown => {
                pod.absence = Some(format!("it does not answer /status on port {}", args.http_port))
            }
        }
        cluster.pods.push(pod);
        objects.push(object);
    }
    let best =
        reports.iter().min_by_key(|(_, it)| (it.out_of_touch, it.primary.as_ref() != Some(&it.member)));
    if let Some((address, status)) = best {
        for (pod, object) in cluster.pods.iter_mut().zip(&objects).filter(|(_, object)| !object.is_null()) {
            let own = reports.iter().map(|(_, it)| it).find(|it| it.member == object["metadata"]["name"]);
            add_status(pod, status, own);
        }
        let operation = status.operation.as_ref().filter(|it| it.state == ClaimState::Running);
        cluster.maintenance = operation
            .map(|it| format!("`pgfo {}`", it.name))
            .or(status.pause.as_ref().map(|_| "the pause".to_owned()));
        cluster.quorum = status.quorum;
        cluster.fragility = match ask_member(*address, "/redundancy").await {
            Answer::Yes(_) => None,
            Answer::No(why) => Some(why),
            Answer::Unknown => Some("it does not answer".to_owned()),
        };
    }
    Ok((cluster, objects))
}

/// Adds what the best informed member says about a pod, and what the pod says about itself.
fn add_status(pod: &mut Pod, status: &StatusReport, own: Option<&StatusReport>) {
    let Some(member) = status.members.iter().find(|it| it.name == pod.name) else {
        pod.absence.get_or_insert_with(|| "it has not joined".to_owned());
        return;
    };
    pod.can_vote = member.votes && member.able == Some(true);
    pod.is_down = pod.is_down && !pod.can_vote || member.role == Role::Down;
    pod.is_primary = status.primary.as_ref() == Some(&pod.name);
    pod.is_rejoining = member.rejoin.as_ref().is_some_and(|it| !it.stuck);
    pod.absence = status.participation(&pod.name).err().map(|why| pod.absence.take().unwrap_or(why));
    let mut findings = own.unwrap_or(status).findings.iter();
    // The HTTP server does not show the text of a finding.
    let has_rejected = findings.any(|it| it.member == pod.name && it.check == Check::Options.name());
    pod.rejection =
        has_rejected.then(|| "it does not use its settings; `pgfo status` has the reason".to_owned());
}
