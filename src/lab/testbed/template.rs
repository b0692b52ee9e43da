//! A prepared data directory that is copied for every cluster, because `initdb` takes almost a second. It is created once per
//! process, or once for several processes. It contains no node-specific settings.

use super::error::{DemoError, Result};
use super::sandbox::{Sandbox, SandboxOptions};
use super::user::RunAs;
use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};

/// The role that daemons, replication and clients connect as.
pub(crate) const ROLE: &str = "pgfo";

/// The variable that names a directory in which several processes share their templates. The creator of the directory removes
/// it. The tests use it, because each test is a separate process.
const KEPT_VARIABLE: &str = "PGFO_CLUSTER_TEMPLATES";

/// PostgreSQL's directory and the user.
type Key = (PathBuf, Option<String>);

/// The templates of this process. A static is never dropped, so the sandboxes' janitors remove the directories when the process
/// exits.
static TEMPLATES: Mutex<BTreeMap<Key, Arc<Template>>> = Mutex::new(BTreeMap::new());

#[derive(Debug)]
pub(crate) struct Template {
    data: PathBuf,
    user: RunAs,
    /// The sandbox that owns the template's directory, unless the template is in the shared directory.
    _sandbox: Option<Sandbox>,
}

impl Template {
    /// Returns a shared template, and creates it on first use.
    pub(crate) fn shared(postgres_dir: &Path, user: Option<&str>) -> Result<Arc<Self>> {
        let mut made = TEMPLATES.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (postgres_dir.to_path_buf(), user.map(str::to_owned));
        if let Some(template) = made.get(&key) {
            return Ok(Arc::clone(template));
        }
        let template = Arc::new(match std::env::var_os(KEPT_VARIABLE) {
            Some(dir) => Self::kept(Path::new(&dir), postgres_dir, user)?,
            None => Self::make(postgres_dir, user)?,
        });
        made.insert(key, Arc::clone(&template));
        Ok(template)
    }

    /// Returns the template that is stored in `dir`, and creates it if no process has done so yet.
    fn kept(dir: &Path, postgres_dir: &Path, user: Option<&str>) -> Result<Self> {
        let name = format!("{}-{}", postgres_dir.display(), user.unwrap_or_default()).replace('/', "-");
        let data = dir.join(&name);
        if !data.exists() {
            let made = Self::make(postgres_dir, user)?;
            let part = dir.join(format!("{name}.{}", std::process::id()));
            copy(&mut Command::new("cp"), &made.data, &part)?;
            // If two processes create the template at once, the first rename wins. No process ever sees a partial template.
            if let Err(error) = std::fs::rename(&part, &data)
                && !data.exists()
            {
                return Err(DemoError::io("rename", &part)(error));
            }
        }
        Ok(Self { data, user: RunAs::resolve(user)?, _sandbox: None })
    }

    /// Creates a template with a unique system identifier.
    pub(crate) fn make(postgres_dir: &Path, user: Option<&str>) -> Result<Self> {
        let options = SandboxOptions {
            keep: false,
            postgres_bin: Some(postgres_dir.to_path_buf()),
            user: user.map(str::to_owned),
        };
        let sandbox = Sandbox::new(&options)?;
        let data = sandbox.root().join("data");
        // A temporary directory does not need to survive a power failure.
        sandbox.run(None, "initdb", |command| {
            command.arg("--pgdata").arg(&data);
            command.args([
                "--username=postgres",
                "--auth=trust",
                "--encoding=UTF8",
                "--locale=C",
                "--no-sync",
            ]);
        })?;
        let role = format!("CREATE ROLE {ROLE} SUPERUSER REPLICATION LOGIN");
        single_user(&sandbox, &data, &[role])?;
        Ok(Self { data, user: sandbox.user().clone(), _sandbox: Some(sandbox) })
    }

    /// Copies the template to `target`, which must not exist.
    pub(crate) fn copy_to(&self, target: &Path) -> Result<()> {
        copy(self.user.apply(&mut Command::new("cp")), &self.data, target)
    }
}

/// Copies a data directory and preserves its owner.
fn copy(cp: &mut Command, data: &Path, target: &Path) -> Result<()> {
    let cp = cp.args(["-a", "--reflink=auto"]).arg(data).arg(target).current_dir("/");
    super::sandbox::run_to_end("cp", Path::new("cp"), cp).map(drop)
}

/// Runs statements on a data directory without starting a server. Errors never quote a statement, because it may set a
/// password.
pub(crate) fn single_user(sandbox: &Sandbox, data: &Path, statements: &[String]) -> Result<()> {
    let path = sandbox.postgres().program("postgres");
    let mut command = sandbox.command(None, &path);
    command.arg("--single").arg("-D").arg(data).args([
        "-F",
        "-c",
        "log_min_error_statement=panic",
        "postgres",
    ]);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(DemoError::io("run", &path))?;
    if let Some(mut stdin) = child.stdin.take() {
        for statement in statements {
            // In single-user mode a newline ends a statement, so replace newlines inside it.
            let line = statement.replace('\n', " ") + "\n";
            stdin.write_all(line.as_bytes()).map_err(DemoError::io("write to", &path))?;
        }
    }
    let output = child.wait_with_output().map_err(DemoError::io("wait for", &path))?;
    let text = String::from_utf8_lossy(&output.stderr);
    // The single-user server exits with 0 even after a statement failed.
    if output.status.success() && !text.contains("ERROR:") {
        return Ok(());
    }
    let output_tail = super::sandbox::tail(&text).to_owned();
    Err(DemoError::Program {
        program: "postgres --single".into(),
        status: output.status,
        output: output_tail,
    })
}
