//! Sends calls to the daemons of the members, including this one, and serves their calls.

mod assembly;
pub(crate) mod permission;
pub(crate) mod set_settings;
pub(crate) mod sync;

use assembly::{Assembly, BODY_BYTES_MAX, split};
use pgfo_actors::Envelope;
use pgfo_api::call::{Access, Call, CallError};
use pgfo_api::sync::ReadSnapshot;
use pgfo_core::MemberView;
use pgfo_events::MemberId;
use pgfo_peer::{CALL_FRAME_BYTES, CallFrame, PeerHandle, SendOutcome};
use pgfo_system::control::ControlError;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use slog::{Logger, info};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore, oneshot, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// How many calls of other members are served at once.
const SERVED_MAX: usize = 64;
/// How long a reply may wait for room in the queue of its connection, and how often it checks for room.
const REPLY_WAIT_MAX: Duration = Duration::from_secs(30);
const QUEUE_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The task that empties the queue runs on this thread, so it usually needs only a turn and no time.
const YIELDS_MAX: u32 = 3;

type Replied = Result<Value, CallError>;
type Handler = Rc<dyn Fn(MemberId, Value) -> Pin<Box<dyn Future<Output = Replied>>>>;

/// When the last frame of a reply to a group of calls arrived.
pub(crate) type LastFrame = Rc<Cell<Option<Instant>>>;

struct Caller {
    reply: oneshot::Sender<Replied>,
    last_frame: LastFrame,
}

#[derive(Serialize, Deserialize)]
struct Request {
    name: String,
    body: Value,
}

/// A handle for calls. It is cheap to clone.
#[derive(Clone)]
pub(crate) struct Calls(Rc<Shared>);

struct Shared {
    me: MemberId,
    peers: PeerHandle<Envelope>,
    handlers: RefCell<BTreeMap<&'static str, (Access, Handler)>>,
    awaited: RefCell<BTreeMap<(MemberId, u64), Caller>>,
    /// The long bodies for one member take turns, so that each is complete as early as possible.
    turns: RefCell<BTreeMap<MemberId, Rc<Mutex<()>>>>,
    assembly: RefCell<Assembly>,
    serving: Arc<Semaphore>,
    view: watch::Receiver<MemberView>,
    logger: Logger,
}

impl Calls {
    /// Drops all handlers. Some of them hold this handle, so nothing that a handler holds would be dropped otherwise.
    pub(crate) fn close(&self) {
        drop(self.0.handlers.take());
    }

    pub(crate) fn new(
        view: watch::Receiver<MemberView>,
        peers: PeerHandle<Envelope>,
        logger: Logger,
    ) -> Self {
        let me = view.borrow().me();
        Self(Rc::new(Shared {
            me,
            view,
            logger,
            peers,
            handlers: RefCell::default(),
            awaited: RefCell::default(),
            turns: RefCell::default(),
            assembly: RefCell::default(),
            serving: Arc::new(Semaphore::new(SERVED_MAX)),
        }))
    }

    /// Returns whether `member` is another member, and a witness. Such a member gets no configuration and changes none (K5).
    pub(crate) fn is_other_witness(&self, member: MemberId) -> bool {
        member != self.0.me && self.0.view.borrow().settings.is_witness(member)
    }

    pub(crate) fn name_of(&self, member: MemberId) -> String {
        self.0.view.borrow().settings.name(member).to_owned()
    }

    /// Answers the hosts that ask for the configuration before they have a daemon.
    pub(crate) async fn serve_visitors(self) {
        let mut requests = self.0.peers.configuration_requests();
        while let Some((member, reply)) = requests.recv().await {
            info!(self.0.logger, "a joining host reads the configuration"; "caller" => self.name_of(member));
            let request = Request { name: ReadSnapshot::NAME.to_owned(), body: json!(ReadSnapshot {}) };
            // The host may have stopped waiting.
            _ = reply.send(json!(self.perform(member, request).await).to_string().into_bytes());
        }
        std::future::pending().await
    }

    /// Registers the handler of a call. It receives the calling member, and runs on the actors' thread, so it must not block.
    pub(crate) fn serve<C: Call, F: Future<Output = Result<C::Reply, ControlError>> + 'static>(
        &self,
        handler: impl Fn(MemberId, C) -> F + 'static,
    ) {
        let untyped: Handler = Rc::new(move |from, body| {
            let replying = serde_json::from_value(body).map(|call| handler(from, call));
            Box::pin(async move {
                let reply = replying.map_err(malformed)?.await.map_err(CallError::Refused)?;
                serde_json::to_value(reply).map_err(malformed)
            })
        });
        self.0.handlers.borrow_mut().insert(C::NAME, (C::ACCESS, untyped));
    }

    /// Calls a member, and waits at most `within` for its reply.
    pub(crate) async fn ask<C: Call>(
        &self,
        member: MemberId,
        call: &C,
        within: Duration,
    ) -> Result<C::Reply, CallError> {
        let body = serde_json::to_value(call).map_err(malformed)?;
        serde_json::from_value(self.relay(member, C::NAME.to_owned(), body, within).await?).map_err(malformed)
    }

    /// Like [`Self::ask`], for long replies. The call times out only if no call that shares `last_frame` has received a frame for
    /// `idle_max`.
    pub(crate) async fn ask_while_receiving<C: Call>(
        &self,
        member: MemberId,
        call: &C,
        idle_max: Duration,
        last_frame: &LastFrame,
    ) -> Result<C::Reply, CallError> {
        let request =
            Request { name: C::NAME.to_owned(), body: serde_json::to_value(call).map_err(malformed)? };
        let (mut replying, mut since) =
            (pin!(self.exchange(member, request, Rc::clone(last_frame))), Instant::now());
        loop {
            if let Ok(reply) = timeout_at(since + idle_max, &mut replying).await {
                return serde_json::from_value(reply?).map_err(malformed);
            }
            since = last_frame.get().filter(|at| *at > since).ok_or(CallError::TimedOut)?;
        }
    }

    /// Like [`Self::ask`], for a call whose type only the client and the called member know.
    pub(crate) async fn relay(
        &self,
        member: MemberId,
        name: String,
        body: Value,
        within: Duration,
    ) -> Replied {
        let replying = self.exchange(member, Request { name, body }, LastFrame::default());
        timeout(within, replying).await.unwrap_or(Err(CallError::TimedOut))
    }

    async fn exchange(&self, member: MemberId, request: Request, last_frame: LastFrame) -> Replied {
        let (sender, reply) = oneshot::channel();
        if member == self.0.me {
            // Like a remote handler, the local one runs to its end even if the caller stops waiting.
            let this = self.clone();
            actix::spawn(async move { _ = sender.send(this.perform(member, request).await) });
        } else {
            let id = rand::random();
            self.0.awaited.borrow_mut().retain(|_, caller| !caller.reply.is_closed());
            self.0.awaited.borrow_mut().insert((member, id), Caller { reply: sender, last_frame });
            self.send(member, id, false, &encode(&request)?).await?;
        }
        reply.await.unwrap_or(Err(CallError::TimedOut))
    }

    /// Takes a frame from another member. The requests of a removed member are refused (K4).
    pub(crate) fn receive(&self, from: MemberId, frame: CallFrame) {
        let (id, is_reply, is_removed) = (frame.id, frame.is_reply, self.0.view.borrow().has_left(from));
        if is_reply && let Some(caller) = self.0.awaited.borrow().get(&(from, id)) {
            caller.last_frame.set(Some(Instant::now()));
        }
        let Some(body) = self.0.assembly.borrow_mut().add(from, frame) else { return };
        if is_reply {
            if let Some(caller) = self.0.awaited.borrow_mut().remove(&(from, id)) {
                // The caller may have stopped waiting.
                _ = caller
                    .reply
                    .send(serde_json::from_slice(&body).unwrap_or_else(|why| Err(malformed(why))));
            }
            return;
        }
        let (this, permit) = (self.clone(), Arc::clone(&self.0.serving).try_acquire_owned());
        actix::spawn(async move {
            let replied = match (&permit, serde_json::from_slice(&body)) {
                _ if is_removed => Err(refused(
                    "removed",
                    "this member was removed from the cluster",
                    "run the command on a member",
                )),
                (Err(_), _) => Err(refused("busy", "its daemon is serving too many requests", "try again")),
                (_, Err(why)) => Err(malformed(why)),
                (_, Ok(request)) => this.perform(from, request).await,
            };
            if let Ok(body) = encode(&replied).or_else(|why| encode(&Replied::Err(why))) {
                // If the reply cannot be sent, the caller times out.
                _ = timeout(REPLY_WAIT_MAX, this.send(from, id, true, &body)).await;
            }
        });
    }

    async fn perform(&self, from: MemberId, request: Request) -> Replied {
        let handler = self.0.handlers.borrow().get(request.name.as_str()).cloned();
        let (access, handler) = handler.ok_or(CallError::Unsupported)?;
        if self.0.view.borrow().settings.is_shadow() {
            crate::shadow::admit_call(&request.name, access).map_err(CallError::Refused)?;
        }
        if from != self.0.me {
            let caller = (self.name_of(from), self.is_other_witness(from));
            permission::admit(&request.name, access, &request.body, caller, &self.0.logger)
                .map_err(CallError::Refused)?;
        }
        handler(from, request.body).await
    }

    async fn send(&self, to: MemberId, id: u64, is_reply: bool, body: &[u8]) -> Result<(), CallError> {
        let turns = Rc::clone(self.0.turns.borrow_mut().entry(to).or_default());
        let _turn = if body.len() > CALL_FRAME_BYTES { Some(turns.lock().await) } else { None };
        for frame in split(id, is_reply, body) {
            let mut yields = 0..YIELDS_MAX;
            loop {
                match self.0.peers.send_call(to, &frame) {
                    SendOutcome::Queued => break,
                    SendOutcome::QueueFull if yields.next().is_some() => tokio::task::yield_now().await,
                    SendOutcome::QueueFull => sleep(QUEUE_POLL_INTERVAL).await,
                    SendOutcome::NotConnected | SendOutcome::NotEncodable | SendOutcome::NoSuchMember => {
                        return Err(CallError::Unreachable);
                    }
                }
            }
        }
        Ok(())
    }
}

fn encode(value: &impl Serialize) -> Result<Vec<u8>, CallError> {
    let body = serde_json::to_vec(value).map_err(malformed)?;
    if body.len() > BODY_BYTES_MAX {
        let why = format!(
            "the data has {} bytes, but members exchange at most {BODY_BYTES_MAX} at once",
            body.len()
        );
        return Err(refused("too-large", &why, "copy the files with another tool"));
    }
    Ok(body)
}

#[allow(clippy::needless_pass_by_value)]
fn malformed(why: serde_json::Error) -> CallError {
    let why = format!("the request or its reply is malformed: {why}");
    refused("malformed", &why, "run the same release of pgfo on all members")
}

fn refused(code: &str, message: &str, remedy: &str) -> CallError {
    CallError::Refused(ControlError::new(code, message, remedy))
}
