//! etcd, an API server and the controllers of Kubernetes, in a network of their own.

use crate::{
    install::Network,
    packages::run,
    release::{TOOLS, conda},
};
use anyhow::{Context, Result, bail, ensure};
use std::{
    env,
    fs::{self, File},
    path::PathBuf,
    process::{Child, Command},
    time::Duration,
};

/// Long enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(300);
const TOKEN: &str = "token-of-this-test";

/// A process that ends with this value.
pub struct Server(pub Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub struct ControlPlane {
    servers: Vec<Server>,
    network: Network,
    programs: PathBuf,
    pub data: PathBuf,
}

impl Drop for ControlPlane {
    fn drop(&mut self) {
        self.servers.clear();
        let _ = fs::remove_dir_all(&self.data);
    }
}

pub fn wait_until(what: &str, holds: impl FnMut() -> bool) -> Result<()> {
    Ok(baton_testkit::try_eventually(what, TIMEOUT, holds)?)
}

impl ControlPlane {
    pub fn start() -> Result<ControlPlane> {
        let tools = env::current_dir()?.join(TOOLS).join("kubernetes");
        if !tools.join("bin/bwrap").exists() {
            let packages = ["kubernetes-server", "kubernetes-client", "etcd", "bubblewrap"];
            conda(&tools, &packages.map(String::from))?;
        }
        let data = env::temp_dir().join(format!("baton-kubernetes-{}", std::process::id()));
        fs::create_dir(&data)?;
        let (network, programs) = (Network::new()?, tools.join("bin"));
        let mut k = ControlPlane { servers: Vec::new(), network, programs, data };
        k.start_api_server()?;
        let config = ["config", "set-cluster", "test", "--server=https://127.0.0.1:6443"];
        k.kubectl(&[&config[..], &["--insecure-skip-tls-verify"]].concat())?;
        k.kubectl(&["config", "set-credentials", "test", &format!("--token={TOKEN}")])?;
        k.kubectl(&["config", "set-context", "test", "--cluster=test", "--user=test"])?;
        k.kubectl(&["config", "use-context", "test"])?;
        if wait_until("", || k.kubectl(&["get", "namespace", "default"]).is_ok()).is_err() {
            let log = fs::read_to_string(k.data.join("kube-apiserver.log"))?;
            bail!("the API server is not ready:\n{log}");
        }
        let options = [
            format!("--kubeconfig={}", k.data.join("kubeconfig").display()),
            "--controllers=statefulset,disruption,pvc-protection,serviceaccount".into(),
            "--leader-elect=false".into(),
            "--secure-port=0".into(),
        ];
        k.start_server("kube-controller-manager", &options)?;
        Ok(k)
    }

    /// What kubectl prints.
    pub fn kubectl(&self, args: &[&str]) -> Result<String> {
        let out = self.command("kubectl").args(args).output()?;
        ensure!(out.status.success(), "kubectl {args:?}: {}", String::from_utf8_lossy(&out.stderr));
        Ok(String::from_utf8(out.stdout)?)
    }

    pub fn get(&self, object: &str, json_path: &str) -> Result<String> {
        self.kubectl(&["get", object, &format!("--output=jsonpath={json_path}")])
    }

    /// Starts a script that uses kubectl.
    pub fn script(&self, path: &str, args: &[&str]) -> Result<Server> {
        Ok(Server(
            self.command(path)
                .args(args)
                .spawn()
                .with_context(|| format!("cannot start {path}"))?,
        ))
    }

    fn command(&self, program: &str) -> Command {
        let mut command = self.network.command();
        let path = format!("PATH={}:/usr/bin:/bin", self.programs.display());
        command.env("KUBECONFIG", self.data.join("kubeconfig")).env("HOME", &self.data);
        command.args(["env", &path, program]);
        command
    }

    fn start_server(&mut self, program: &str, args: &[String]) -> Result<()> {
        let log = File::create(self.data.join(format!("{program}.log")))?;
        let child = self.command(program).args(args).stdout(log.try_clone()?).stderr(log).spawn();
        self.servers.push(Server(child.with_context(|| format!("cannot start {program}"))?));
        Ok(())
    }

    fn start_api_server(&mut self) -> Result<()> {
        let data = self.data.clone();
        let path = |name: &str| data.join(name).to_string_lossy().into_owned();
        let key = path("key");
        run(Command::new("openssl").args(["genrsa", "-out", &key, "2048"]))?;
        fs::write(data.join("tokens"), format!("{TOKEN},test,1,system:masters\n"))?;
        self.start_server("etcd", &[format!("--data-dir={}", path("etcd"))])?;
        let options = [
            "--etcd-servers=http://127.0.0.1:2379".into(),
            "--bind-address=127.0.0.1".into(),
            // Nothing connects to this address. The sandbox has only the loopback interface.
            "--advertise-address=10.0.0.1".into(),
            "--endpoint-reconciler-type=none".into(),
            "--service-cluster-ip-range=10.0.0.0/24".into(),
            "--service-account-issuer=https://baton.test".into(),
            format!("--service-account-key-file={key}"),
            format!("--service-account-signing-key-file={key}"),
            format!("--token-auth-file={}", path("tokens")),
            "--authorization-mode=RBAC".into(),
            format!("--cert-dir={}", path("certificates")),
        ];
        self.start_server("kube-apiserver", &options)
    }
}
