//! `cargo xtask soak kubernetes`: the manifests in `deploy/` on a real API server with the real
//! controllers. No kubelet runs there, so the test marks pods as ready itself. For the manual's
//! procedures, `chaos-tests/runbook/pods.py` also runs their commands.

mod control_plane;

use crate::{
    cargo::{cargo, target_dir},
    skip,
};
use anyhow::{Result, ensure};
use control_plane::{ControlPlane, Server, wait_until};
use std::{fs, process::Command, thread::sleep, time::Duration};

/// Baton 0.2.0.
const EARLIER: &str = "ae72b757";
const MANIFESTS: [&str; 2] = ["deploy/kubernetes-kafka.yaml", "deploy/kubernetes.yaml"];
const PODS: [&str; 3] = ["baton-1", "baton-2", "baton-3"];

pub fn check() -> Result<()> {
    let is_root = Command::new("id").arg("-u").output().is_ok_and(|out| out.stdout == b"0\n");
    if !is_root || Command::new("micromamba").arg("--version").output().is_err() {
        return skip("the manifest for Kubernetes is not tested, that needs root and micromamba");
    }
    cargo("build -p baton-server")?;
    let k = ControlPlane::start()?;
    for manifest in MANIFESTS {
        let text = Command::new("git").args(["show", &format!("{EARLIER}:{manifest}")]).output()?;
        let file = k.data.join("earlier.yaml");
        fs::write(&file, text.stdout)?;
        k.kubectl(&["apply", "--filename", &file.to_string_lossy()])?;
    }
    PODS.into_iter().try_for_each(|pod| set_ready(&k, pod, true))?;
    let volumes = k.get("pvc", "{.items[*].metadata.uid}")?;

    for manifest in MANIFESTS.into_iter().chain(["deploy/kubernetes-kafka-outside.yaml"]) {
        k.kubectl(&["apply", "--validate=strict", "--filename", manifest])?;
    }
    rollout_waits_for_a_pod_that_is_down(&k)?;
    ensure!(k.get("pvc", "{.items[*].metadata.uid}")? == volumes, "the volumes were replaced");
    load_balancer_selects_only_pods_with_a_login(&k)?;

    let baton = format!("BATON={}", target_dir().join("debug/baton").display());
    let Server(manual) =
        &mut k.script("env", &[&baton, "python3", "chaos-tests/runbook/pods.py"])?;
    ensure!(manual.wait()?.success(), "a procedure of docs/operations/kubernetes.md failed");
    Ok(())
}

fn set_ready(k: &ControlPlane, pod: &str, ready: bool) -> Result<()> {
    let ready = if ready { "True" } else { "False" };
    let condition = format!(r#"{{"type":"Ready","status":"{ready}"}}"#);
    let patch = format!(r#"{{"status":{{"phase":"Running","conditions":[{condition}]}}}}"#);
    let command = ["patch", "pod", pod, "--subresource=status", "--patch", &patch];
    wait_until(&format!("{pod} exists"), || k.kubectl(&command).is_ok())
}

fn rollout_waits_for_a_pod_that_is_down(k: &ControlPlane) -> Result<()> {
    let uid = |pod: &str| k.get(&format!("pod/{pod}"), "{.metadata.uid}").ok();
    let before = PODS.map(uid);
    let restarted = || -> Vec<&str> {
        let is_new = |(pod, before): &(&str, &Option<String>)| uid(pod) != **before;
        PODS.into_iter().zip(&before).filter(is_new).map(|(pod, _)| pod).collect()
    };
    set_ready(k, "baton-2", false)?;
    let Server(script) = &mut k.script("deploy/rollout.sh", &[])?;
    for expected in [&["baton-2"][..], &["baton-1", "baton-2"], &PODS] {
        wait_until(&format!("{expected:?} are restarted"), || restarted().len() >= expected.len())?;
        // Several rounds of the script.
        sleep(Duration::from_secs(8));
        ensure!(restarted() == expected, "{:?} were restarted, not {expected:?}", restarted());
        ensure!(script.try_wait()?.is_none(), "the rollout did not wait for a pod");
        expected.iter().try_for_each(|pod| set_ready(k, pod, true))?;
    }
    wait_until("the rollout ends", || script.try_wait().is_ok_and(|exit| exit.is_some()))?;
    ensure!(script.wait()?.success(), "the rollout failed");
    Ok(())
}

fn load_balancer_selects_only_pods_with_a_login(k: &ControlPlane) -> Result<()> {
    let public = k.get("services", r#"{.items[?(@.spec.type=="LoadBalancer")].spec.selector}"#)?;
    let expected = r#"{"app.kubernetes.io/name":"baton","baton-kafka-login":"required"}"#;
    ensure!(public == expected, "a load balancer selects {public}");
    let has_login = || -> Result<[bool; 2]> {
        let template = k.get("statefulset/baton", "{.spec.template}")?;
        Ok(["baton-kafka-login", "BATON_UPSTREAM_USER"].map(|text| template.contains(text)))
    };
    ensure!(has_login()? == [false; 2], "pods without a login are published");
    k.kubectl(&["patch", "statefulset/baton", "--patch-file=deploy/kubernetes-kafka-login.yaml"])?;
    k.kubectl(&["apply", "--filename", "deploy/kubernetes.yaml"])?;
    ensure!(has_login()? == [true; 2], "the login is lost when the manifest is applied again");
    Ok(())
}
