//! Debugs a rebuilt guest: serves gdb's remote protocol on a loopback port of this host.
//!
//! gdb sees the guest exactly as the log produced it. Writes from gdb are refused. The guest runs only through the entries
//! of the log, and stops at the end of the log. To change something, create a fork.
//!
//! A single step runs one piece: straight-line code up to the next branch, at most 64 instructions (see
//! [`machine::Pieces`]; smaller steps would produce a different history). So a breakpoint inside a piece stops the guest
//! before the piece if the code shows that the breakpoint will be reached, and otherwise after the piece.
//!
//! - `copy`: the debugged guest, and the ways to move it through the log; `back`: reverse execution;
//! - `layout`: the registers that gdb sees;
//! - `code`: finds the end of straight-line code;
//! - `target`: the interface that the protocol's library requires; `monitor`: our own commands.

mod back;
mod code;
mod copy;
mod layout;
mod monitor;
mod peer;
mod target;

use std::net::{Ipv4Addr, TcpListener, TcpStream};

use gdbstub::conn::ConnectionExt;
use gdbstub::stub::run_blocking::{BlockingEventLoop, Event, WaitForStopReasonError};
use gdbstub::stub::{DisconnectReason, GdbStub, SingleThreadStopReason};

pub use copy::{Copy, Halt};
use target::Debugged;

use super::ReplayError;

/// Pieces, or entries, between two looks whether gdb wants something.
const PIECES_AT_ONCE: usize = 10_000;

/// A port that waits for gdb.
#[derive(Debug)]
pub struct Server {
    listener: TcpListener,
}

/// How a session ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ended {
    /// gdb detached, quit, or went away.
    Left,
    /// gdb said `kill`.
    Killed,
}

impl Server {
    /// Waits on `port` of the loopback address; 0: any that is free.
    ///
    /// # Errors
    /// The port is taken or not permitted.
    pub fn bind(port: u16) -> Result<Server, ReplayError> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port));
        let listener = listener.map_err(ReplayError::io(format!("wait for gdb on port {port}")))?;
        Ok(Server { listener })
    }

    /// The port.
    ///
    /// # Errors
    /// The system does not know.
    pub fn port(&self) -> Result<u16, ReplayError> {
        let address = self.listener.local_addr();
        Ok(address.map_err(ReplayError::io("the debugger's port"))?.port())
    }

    /// Serves one gdb of this user, until it leaves.
    ///
    /// # Errors
    /// Those of the log; a client that does not speak the protocol.
    pub fn serve(self, copy: Copy<'_>) -> Result<Ended, ReplayError> {
        let failed = || ReplayError::io("the debugger's connection");
        let connection = loop {
            let (connection, _) = self.listener.accept().map_err(failed())?;
            if peer::is_own(&connection).map_err(failed())? {
                break connection;
            }
            tracing::warn!("refused a connection that is not from the user who runs this command");
        };
        drop(self.listener); // one guest, one debugger
        connection.set_nodelay(true).map_err(failed())?;
        let mut debugged = Debugged::new(copy);
        match GdbStub::new(connection).run_blocking::<Loop<'_>>(&mut debugged) {
            Ok(DisconnectReason::Kill) => Ok(Ended::Killed),
            Ok(_) => Ok(Ended::Left),
            Err(error) if error.is_connection_error() => Ok(Ended::Left),
            Err(error) if error.is_target_error() => {
                Err(error.into_target_error().expect("it was asked for the line before"))
            }
            Err(error) => Err(failed()(std::io::Error::other(error.to_string()))),
        }
    }
}

struct Loop<'a>(std::marker::PhantomData<&'a ()>);

impl<'a> BlockingEventLoop for Loop<'a> {
    type Target = Debugged<'a>;
    type Connection = TcpStream;
    type StopReason = SingleThreadStopReason<u64>;

    fn wait_for_stop_reason(
        target: &mut Debugged<'a>,
        connection: &mut TcpStream,
    ) -> Result<Event<SingleThreadStopReason<u64>>, WaitForStopReasonError<ReplayError, std::io::Error>> {
        loop {
            let halt = target.run(PIECES_AT_ONCE).map_err(WaitForStopReasonError::Target)?;
            if let Some(reason) = halt {
                return Ok(Event::TargetStopped(reason));
            }
            let waiting = ConnectionExt::peek(connection).map_err(WaitForStopReasonError::Connection)?;
            if waiting.is_some() {
                let byte = ConnectionExt::read(connection).map_err(WaitForStopReasonError::Connection)?;
                return Ok(Event::IncomingData(byte));
            }
        }
    }

    fn on_interrupt(_: &mut Debugged<'a>) -> Result<Option<SingleThreadStopReason<u64>>, ReplayError> {
        Ok(Some(SingleThreadStopReason::Signal(gdbstub::common::Signal::SIGINT)))
    }
}
