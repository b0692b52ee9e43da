//! Checks that the programs of the configured commands exist and are executable. A moved or non-executable program would
//! otherwise be discovered only during a failover. This module runs none of the commands, and skips command lines that only a
//! shell can interpret.

use pgfo_config::{Config, HookCommand};
use pgfo_postgres::{Environment, shell_quote};
use pgfo_system::finding::Check;
use pgfo_system::program::{Limit, Run as _};
use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;
use std::io::Read as _;
use std::path::Path;
use std::process::Command;

/// Why a program cannot be run.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Unrunnable {
    pub(crate) why: String,
    pub(crate) remedy: &'static str,
}

impl Unrunnable {
    fn new(why: impl Into<String>) -> Self {
        Self { why: why.into(), remedy: "install the program at that path, or correct the setting" }
    }

    /// Puts the subject of the sentence before the reason.
    fn of(self, subject: &str) -> Self {
        Self { why: format!("{subject} {}", self.why), ..self }
    }
}

/// Returns the name and the ID of this process's user. The name is a guess if the system does not list the user.
fn user() -> String {
    format!("{} (ID {})", Environment::of_process().os_user(), rustix::process::geteuid())
}

/// Returns the check, the configuration key and the problem of each command that cannot be run.
pub(crate) fn missing(config: &Config) -> Vec<(Check, &'static str, Unrunnable)> {
    let commands = config
        .commands()
        .filter_map(|(key, line)| Some((Check::Command, key, trouble(program(line.expose())?)?)));
    let hooks =
        config.hooks.commands.iter().filter(|(hook, _)| config.postgres.is_some() || !hook.needs_postgres());
    let hooks = hooks.filter_map(|(hook, command)| Some((Check::Hook, hook.path(), hook_trouble(command)?)));
    commands.chain(hooks).collect()
}

fn hook_trouble(command: &HookCommand) -> Option<Unrunnable> {
    let program = command.program()?;
    if matches!(command, HookCommand::Shell(_)) {
        return trouble(program);
    }
    // `env` is the way to give a hook variables. It may set PATH, so only an absolute path after it is checked.
    if let HookCommand::Words(words) = command
        && ["env", "/usr/bin/env", "/bin/env"].contains(&program)
    {
        let program =
            words.iter().skip(1).find(|word| !word.contains('=')).filter(|word| word.starts_with('/'))?;
        return no_program(Path::new(program)).map(|why| why.of(program));
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let file = match program.contains('/') {
        true => Some(program.into()),
        false => {
            std::env::split_paths(&path).map(|dir| dir.join(program)).find(|file| no_program(file).is_none())
        }
    };
    let Some(file) = file else { return Some(Unrunnable::new("was not found in PATH").of(program)) };
    no_program(&file).or_else(|| no_interpreter(&file)).map(|why| why.of(program))
}

/// Returns why the kernel would not run an executable script. Without a shell, nothing else runs it.
fn no_interpreter(script: &Path) -> Option<Unrunnable> {
    let mut start = Vec::new();
    pgfo_system::limited::open(script).ok()?.0.take(256).read_to_end(&mut start).ok()?;
    let start = String::from_utf8_lossy(&start);
    let Some(line) = start.strip_prefix("#!").and_then(|rest| rest.split('\n').next()) else {
        return (!start.contains('\0'))
            .then(|| Unrunnable::new("does not begin with a line such as #!/bin/sh"));
    };
    if line.ends_with('\r') {
        return Some(Unrunnable::new("has Windows line endings"));
    }
    let interpreter = line.split_whitespace().next()?;
    no_program(Path::new(interpreter))
        .map(|why| why.of(&format!("needs the interpreter {interpreter}, which")))
}

/// Returns the program at the start of a command line, unless its name needs shell expansion.
fn program(line: &str) -> Option<&str> {
    let line = line.trim_start();
    let (word, plain): (&str, fn(char) -> bool) = match line.chars().next()? {
        quote @ ('"' | '\'') => (line.get(1..)?.split_once(quote)?.0, |c| !"$`\\%".contains(c)),
        _ => (line.split([' ', '\t', '\n', ';', '|', '&']).next()?, |c| {
            c.is_ascii_alphanumeric() || "_-./+:@,".contains(c)
        }),
    };
    (!word.is_empty() && word.chars().all(plain)).then_some(word)
}

fn trouble(program: &str) -> Option<Unrunnable> {
    if program.contains('/') {
        // The commands run in the root directory.
        return no_program(&Path::new("/").join(program)).map(|why| why.of(program));
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    if std::env::split_paths(&path).any(|dir| no_program(&dir.join(program)).is_none()) {
        return None;
    }
    // The program may be a shell builtin.
    let mut shell = Command::new("/bin/sh");
    shell.arg("-c").arg(format!("command -v {}", shell_quote(program)));
    let known = shell.run(Limit::BRIEF);
    known
        .is_ok_and(|output| !output.status.success())
        .then(|| Unrunnable::new("was not found in PATH").of(program))
}

/// Returns why the file cannot be executed. Returns `None` if it can, or if that cannot be determined.
fn no_program(path: &Path) -> Option<Unrunnable> {
    match accessat(CWD, path, Access::EXEC_OK, AtFlags::EACCESS) {
        Ok(()) => path.is_dir().then(|| Unrunnable::new("is a directory")),
        Err(Errno::NOENT | Errno::NOTDIR) => Some(Unrunnable::new("does not exist")),
        Err(Errno::ACCESS) => Some(Unrunnable {
            why: format!("is not executable by user {}", user()),
            remedy: "run `chmod +x` on the file, and make sure that this user can enter its directory",
        }),
        Err(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn a_plainly_named_program_is_found_in_its_line() {
        for (line, named) in [
            ("/opt/vip.sh %a && exit 0", Some("/opt/vip.sh")),
            (" 'my hooks/move' x", Some("my hooks/move")),
            ("pg_ctl; true", Some("pg_ctl")),
            ("VIP=1 /opt/vip.sh", None),
            ("$HOME/vip.sh", None),
            ("\"$HOME/vip.sh\"", None),
            ("%d/vip.sh", None),
            ("(cd /; ./x)", None),
            ("", None),
        ] {
            assert_eq!(program(line), named, "{line}");
        }
    }

    #[test]
    fn a_hook_that_the_kernel_would_not_run_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("my hook");
        let of = |program: &str| {
            hook_trouble(&HookCommand::Words(vec![program.to_owned()])).map(|it| it.why).unwrap_or_default()
        };
        for (text, why) in [
            ("#!/bin/sh\r\nexit\r\n", "has Windows line endings"),
            ("\u{feff}#!/bin/sh\n", "does not begin with a line such as #!/bin/sh"),
            ("#!/no/python -u\n", "needs the interpreter /no/python, which does not exist"),
        ] {
            std::fs::write(&file, text).unwrap();
            std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o700)).unwrap();
            assert!(of(file.to_str().unwrap()).ends_with(why), "{text:?}");
        }
        assert_eq!([of("sh"), of("exec")], ["", "exec was not found in PATH"]);
        let after_env = |program: &str| {
            hook_trouble(&HookCommand::Words(["env", "A=/b", program].map(str::to_owned).to_vec()))
                .map(|it| it.why)
        };
        assert_eq!(after_env("/no/such/hook").as_deref(), Some("/no/such/hook does not exist"));
        assert_eq!((after_env("/bin/sh"), after_env("-i")), (None, None));
    }

    #[test]
    fn what_is_not_there_or_not_executable_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let hook = dir.path().join("hook");
        let found = || trouble(hook.to_str().unwrap());
        let said = || found().map(|it| it.why).unwrap_or_default();
        assert!(said().ends_with("does not exist"), "{}", said());
        std::fs::write(&hook, "#!/bin/sh\n").unwrap();
        let mode = |mode| std::fs::set_permissions(&hook, std::fs::Permissions::from_mode(mode)).unwrap();
        mode(0o600);
        // Even root can execute a file only if some execute bit is set.
        assert!(said().contains("is not executable by user"), "{}", said());
        assert!(said().ends_with(&user()) && found().unwrap().remedy.contains("chmod +x"), "{}", said());
        mode(0o700);
        assert_eq!(said(), "");
        assert!(trouble(dir.path().to_str().unwrap()).unwrap().why.ends_with("is a directory"));
        assert_eq!((trouble("sh"), trouble("exec")), (None, None));
        assert_eq!(trouble("pgfo-no-such-hook").unwrap().why, "pgfo-no-such-hook was not found in PATH");
    }
}
