//! This member's credentials. The daemon stores the members' keys, exchanges them with the other members, fetches a password that
//! it has missed, and serves the calls of `pgfo rotate`. No secret is logged or recorded.

pub(crate) mod access;
mod certificates;
mod consoles;
mod lockout;
mod logins;
mod missed;
mod password;
mod roles;
mod session;
mod verifier;

use crate::calls::Calls;
use crate::certificate::Peers;
use actix::Addr;
use anyhow::{Context as _, anyhow};
use logins::Logins;
use password::PasswordState;
use pgfo_actors::{PostgresController, ReadinessConfig};
use pgfo_api::call::{Call, CallError};
use pgfo_api::credentials::{
    ChangePassword, CreateKey, CredentialState, ExchangeKeys, FetchConsolePasswords, FetchPassword,
    InspectCredentials, InstallCertificate, Password, SetKey, TrustAuthority,
};
use pgfo_config::Config;
use pgfo_events::MemberId;
use pgfo_host::credential_files::{self as files, KEYS, PASSWORD, off_thread};
use pgfo_peer::tls::key_in;
use pgfo_peer::{KeyList, unix_now};
use pgfo_set_up::role;
use pgfo_system::control::ControlError;
use pgfo_system::finding::{Check, Finding};
use slog::{Logger, info, warn};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Mutex, Notify, watch};

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before a failed step is repeated. An idle daemon has no timer.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Reads a state file. Without it, the daemon learns the keys and the password from the other members.
fn load_or_default<T: serde::de::DeserializeOwned + Default>(
    config: &Config,
    name: &str,
    logger: &Logger,
) -> T {
    files::load(&config.log.directory, name).unwrap_or_else(|why| {
        warn!(logger, "{:#}; the daemon takes its content from the other members", why);
        T::default()
    })
}

/// Returns the members' keys as they were last stored.
pub(crate) fn stored_keys(config: &Config, logger: &Logger) -> KeyList {
    load_or_default(config, KEYS, logger)
}

/// The parts of the daemon that [`Credentials`] uses.
pub(crate) struct CredentialParts {
    pub(crate) config: watch::Receiver<Config>,
    /// The configuration file.
    pub(crate) file: std::path::PathBuf,
    pub(crate) peers: Peers,
    pub(crate) calls: Calls,
    pub(crate) controller: Option<Addr<PostgresController>>,
    /// Restarts the readiness checks, which may have seen a refused login during a change of the password.
    pub(crate) readiness: watch::Sender<ReadinessConfig>,
    pub(crate) logger: Logger,
}

pub(crate) struct Credentials {
    parts: CredentialParts,
    /// The keys in the file.
    stored: Mutex<KeyList>,
    password: Mutex<PasswordState>,
    /// Held while the roles are changed in the database. It is taken before `password`.
    roles_turn: Mutex<()>,
    /// The password's generation, which can be read while a change holds the lock.
    generation: Cell<u64>,
    /// The private key that awaits its certificate. The lock also orders the writes to the TLS files.
    next_key: Mutex<Option<String>>,
    password_trouble: RefCell<Option<String>>,
    keys_trouble: RefCell<Option<String>>,
    /// The generation of each member's password at the last exchange.
    generations: RefCell<BTreeMap<MemberId, u64>>,
    /// Notified when the password may need an update.
    due: Notify,
    offers_due: watch::Sender<()>,
    /// Notified when the findings may have changed.
    pub(crate) changed: Notify,
}

impl Credentials {
    pub(crate) fn new(parts: CredentialParts) -> Rc<Self> {
        let config = parts.config.borrow().clone();
        let password: PasswordState = load_or_default(&config, PASSWORD, &parts.logger);
        Rc::new(Self {
            stored: Mutex::default(),
            generation: Cell::new(password.generation),
            password: Mutex::new(password),
            roles_turn: Mutex::default(),
            next_key: Mutex::default(),
            password_trouble: RefCell::default(),
            keys_trouble: RefCell::default(),
            generations: RefCell::default(),
            due: Notify::new(),
            offers_due: watch::Sender::default(),
            changed: Notify::new(),
            parts,
        })
    }

    fn config(&self) -> Config {
        self.parts.config.borrow().clone()
    }

    /// Returns the findings about unfinished rotations.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let finding = |what: String, remedy: &str| Finding::new(Check::Rotation, what, remedy);
        let authority = self.parts.peers.tls().filter(|tls| tls.is_replacing_authority()).map(|_| {
            let what = "the replacement of the certificate authority is unfinished, so the previous authority is still trusted";
            finding(what.to_owned(), "run `pgfo rotate authority` again")
        });
        let password = self.password_trouble.borrow().as_ref().map(|why| {
            let what = format!("the change of the role's password is unfinished: {why}");
            finding(what, "the daemon tries again every 10 s")
        });
        let keys = self.keys_trouble.borrow().as_ref().map(|why| {
            finding(
                format!("after a restart, this daemon may admit a retired key: {why}"),
                "check that file system",
            )
        });
        [authority, password, keys].into_iter().flatten().collect()
    }

    /// Keeps the keys and the password up to date for as long as the daemon runs.
    pub(crate) async fn run(self: Rc<Self>) {
        let (mut keys, mut config) = (self.parts.peers.keys(), self.parts.config.clone());
        loop {
            let has_own_role = config.borrow().has_own_role();
            let is_stored = self.store_keys().await.is_ok();
            let is_current = self.update_password().await;
            tokio::select! {
                Ok(()) = keys.changed() => self.offers_due.send_replace(()),
                () = self.due.notified() => {}
                true = async { config.wait_for(|it| it.has_own_role() != has_own_role).await.is_ok() } => {}
                () = tokio::time::sleep(RETRY_INTERVAL), if !(is_stored && is_current) => {}
            }
        }
    }

    /// Returns a channel that announces when the other members should hear of the keys or of the password again.
    pub(crate) fn offers_due(&self) -> watch::Receiver<()> {
        self.offers_due.subscribe()
    }

    async fn store_keys(&self) -> anyhow::Result<()> {
        let mut stored = self.stored.lock().await;
        let keys = self.parts.peers.keys().borrow().clone();
        if keys == *stored {
            return Ok(());
        }
        let written = files::store(&self.config().log.directory, KEYS, &keys).await;
        self.report(&self.keys_trouble, &written);
        written.map(|()| *stored = keys)
    }

    fn report(&self, trouble: &RefCell<Option<String>>, outcome: &anyhow::Result<()>) {
        let now = outcome.as_ref().err().map(|why| format!("{why:#}"));
        if trouble.replace(now.clone()) != now {
            self.changed.notify_one();
            if let Some(why) = now {
                warn!(self.parts.logger, "could not update this member's credentials"; "why" => why);
            }
        }
    }

    fn offer(&self) -> ExchangeKeys {
        ExchangeKeys {
            keys: self.parts.peers.keys().borrow().clone(),
            password_generation: self.generation.get(),
        }
    }

    /// K3: exchanges the keys with a member, and notes whether it has a newer password.
    pub(crate) async fn exchange_with(&self, member: MemberId) -> Result<(), CallError> {
        let theirs = self.parts.calls.ask(member, &self.offer(), CALL_TIMEOUT).await?;
        self.merge_keys(member, theirs.keys);
        self.generations.borrow_mut().insert(member, theirs.password_generation);
        if theirs.password_generation > self.generation.get() || self.parts.config.borrow().has_own_role() {
            self.due.notify_one();
        }
        Ok(())
    }

    /// K5: a witness speaks only for its own key.
    fn merge_keys(&self, from: MemberId, theirs: KeyList) {
        let caller = self.parts.calls.name_of(from);
        let theirs = if self.parts.calls.is_other_witness(from) { theirs.only_of(&caller) } else { theirs };
        let has_changed = self.parts.peers.change_keys(|keys| {
            let before = keys.clone();
            keys.merge(&theirs);
            *keys != before
        });
        if has_changed {
            info!(self.parts.logger, "a member passed on a change of the members' keys"; "caller" => caller);
        }
    }

    /// Exchanges the keys with all members at once. One that does not respond receives them later.
    async fn exchange_with_all(self: &Rc<Self>) {
        let config = self.config();
        let others = config.membership.iter().filter(|(id, member)| *id != config.me() && !member.removed);
        let exchange = |(id, _)| {
            let this = Rc::clone(self);
            actix::spawn(async move { this.exchange_with(id).await })
        };
        for exchanged in others.map(exchange).collect::<Vec<_>>() {
            let _missed = exchanged.await;
        }
    }

    /// Returns the connected member with the newest password, if that is newer than this member's or this member `lacks` one.
    fn member_with_newer_password(&self, lacks: bool) -> Option<MemberId> {
        let generations = self.generations.borrow();
        let known =
            self.connected_data_members().into_iter().filter_map(|it| Some((*generations.get(&it)?, it)));
        known
            .filter(|(generation, _)| lacks || *generation > self.generation.get())
            .max()
            .map(|(_, member)| member)
    }

    /// K5: returns the members from which a password is accepted. A witness could pass on one of its own choice.
    fn connected_data_members(&self) -> Vec<MemberId> {
        let config = self.parts.config.borrow();
        let data = config.membership.data_members().map(|(id, _)| id);
        data.filter(|id| *id != config.me() && self.parts.peers.says(*id, |_| true)).collect()
    }

    /// Fetches a newer password, and continues an interrupted change. Returns whether nothing is left to do.
    async fn update_password(&self) -> bool {
        let (config, mut state) = (self.config(), self.password.lock().await);
        let updating = async {
            if config.shadow {
                return Ok(());
            }
            let (of, has_own_role) = (config.clone(), config.has_own_role());
            let lacks = has_own_role && off_thread(move || Logins::of(&of)?.password()).await.is_err();
            if let Some(member) = self.member_with_newer_password(lacks) {
                let fetched = self.parts.calls.ask(member, &FetchPassword {}, CALL_TIMEOUT).await;
                let Password { generation, password, is_of_witness } =
                    fetched.context("could not fetch the password from another member")?;
                anyhow::ensure!(
                    is_of_witness == has_own_role,
                    "the members do not agree on this member's role yet"
                );
                state.install(&config, generation, password).await?;
                self.parts.readiness.send_modify(|_| {});
            }
            state.alter_role(&config).await?;
            state.update_receiver(&config, self.parts.controller.as_ref()).await
        };
        let outcome = updating.await;
        self.publish(&state);
        self.report(&self.password_trouble, &outcome);
        outcome.is_ok()
    }

    /// Tells the other members of a new password.
    fn publish(&self, state: &PasswordState) {
        if self.generation.replace(state.generation) != state.generation {
            info!(self.parts.logger, "the role's current password was installed"; "generation" => state.generation);
            self.parts.readiness.send_modify(|_| {});
            self.offers_due.send_replace(());
        }
    }

    /// Registers the handlers of the calls.
    pub(crate) fn serve(self: &Rc<Self>) {
        self.handle_from(async |this, from, theirs: ExchangeKeys| {
            this.merge_keys(from, theirs.keys);
            if theirs.password_generation > this.generation.get() {
                this.offers_due.send_replace(());
            }
            Ok(this.offer())
        });
        self.handle(async |this, SetKey { member, key, expires, is_repeated }| {
            let set = this.parts.peers.change_keys(|keys| match expires.filter(|_| is_repeated) {
                Some(expires) => keys.invite_again(&member, key, expires, unix_now()),
                None => keys.set(&member, key, expires, unix_now()),
            });
            set.map_err(|_| {
                anyhow!("the key {key} is retired: create a new certificate with `pgfo cert member`")
            })?;
            info!(this.parts.logger, "a member's key was set"; "name" => &member, "key" => %key);
            this.store_keys().await?;
            this.exchange_with_all().await;
            Ok(())
        });
        self.handle(async |this, InspectCredentials {}| this.inspect().await);
        self.handle(async |this, CreateKey {}| {
            let pair = rcgen::KeyPair::generate()?;
            *this.next_key.lock().await = Some(pair.serialize_pem());
            Ok(pair.public_key_pem())
        });
        self.handle(async |this, InstallCertificate { certificate }| {
            let mut next_key = this.next_key.lock().await;
            // The reply to an earlier attempt may have been lost.
            if let Some(key) =
                key_in(certificate.as_bytes()).filter(|key| this.parts.peers.own_key() == Some(*key))
            {
                return Ok(key);
            }
            let key = next_key.take().context("its daemon has restarted in the meantime")?;
            let key = certificates::install(this.config(), &this.parts.peers, certificate, key).await?;
            info!(this.parts.logger, "a new certificate was installed"; "key" => %key);
            this.changed.notify_one();
            Ok(key)
        });
        self.handle(async |this, call: TrustAuthority| {
            let (_turn, alone) = (this.next_key.lock().await, call.alone);
            certificates::trust(this.config(), this.parts.file.clone(), &this.parts.peers, call).await?;
            info!(this.parts.logger, "a new certificate authority is trusted"; "alone" => alone);
            this.changed.notify_one();
            Ok(())
        });
        self.handle(async |this, ChangePassword { above }| {
            let _turn = this.roles_turn.lock().await;
            let mut state = this.password.lock().await;
            this.change_password(&mut state, above).await.map(|()| state.generation)
        });
        // It takes no lock, because two members may fetch from each other. The files are never older than the generation.
        self.handle_from(async |this, from, FetchPassword {}| {
            let (config, generation) = (this.config(), this.generation.get());
            let is_of_witness = config.access.is_some() && this.parts.calls.is_other_witness(from);
            let mut password = off_thread(move || Logins::of(&config)?.password()).await?;
            if is_of_witness {
                password = role::password_of_witness(&this.parts.calls.name_of(from), &password);
            }
            Ok(Password { generation, password, is_of_witness })
        });
        self.handle(async |this, FetchConsolePasswords {}| {
            let config = this.config();
            off_thread(move || consoles::passwords(&config)).await
        });
    }

    fn handle<C: Call>(
        self: &Rc<Self>,
        handler: impl AsyncFn(&Rc<Self>, C) -> anyhow::Result<C::Reply> + Copy + 'static,
    ) {
        self.handle_from(async move |this, _, call| handler(this, call).await);
    }

    /// Like [`Self::handle`], for a handler that depends on the caller.
    fn handle_from<C: Call>(
        self: &Rc<Self>,
        handler: impl AsyncFn(&Rc<Self>, MemberId, C) -> anyhow::Result<C::Reply> + Copy + 'static,
    ) {
        let this = Rc::clone(self);
        self.parts.calls.serve(move |from, call| {
            let this = Rc::clone(&this);
            let refusal =
                |why| ControlError::new("rotation", format!("{why:#}"), "then run the command again");
            async move { handler(&this, from, call).await.map_err(refusal) }
        });
    }

    async fn inspect(&self) -> anyhow::Result<CredentialState> {
        let (config, file) = (self.config(), self.parts.file.clone());
        let (tls_files, password_files, accepted) = off_thread(move || {
            let text = |why: anyhow::Error| format!("{why:#}");
            let password_files = Logins::of(&config).and_then(|logins| logins.writable_files());
            Ok((
                certificates::writable_files(&config).map_err(text),
                password_files.map_err(text),
                files::accepted_authority(&file),
            ))
        })
        .await?;
        let is_unfinished = self.password.try_lock().map_or(true, |state| state.is_unfinished());
        let in_progress = || is_unfinished.then(|| "the change is in progress".to_owned());
        Ok(CredentialState {
            keys: self.parts.peers.keys().borrow().clone(),
            authorities: self.parts.peers.tls().map(|tls| tls.authorities().to_vec()).unwrap_or_default(),
            accepted_authorities: Vec::from_iter(accepted),
            tls_files,
            password_files,
            password_generation: self.generation.get(),
            records_generation: self.parts.config.borrow().access.is_some(),
            password_unfinished: self.password_trouble.borrow().clone().or_else(in_progress),
        })
    }
}
