//! The event loop: input, ticks and replies of members go in, and frames come out.
//!
//! The loop draws the whole screen after each event, and events that arrive together share a frame. A frame
//! takes at most 1 ms, so no code tracks what has changed.
//!
//! Requests run as tasks and send their replies to the loop, so the network never delays a key.

use std::{
    task::Poll,
    time::{Duration, Instant, SystemTime},
};

use common::{Client, ClientConfig};
use tokio::{sync::mpsc, time::interval};

use super::{
    Dashboard, Settings, TerminalAction,
    requests::{Edit, Reply, Requests},
    terminal::Terminal,
};
use crate::{
    output::Failure,
    system::{editor::Draft, signals::Signals},
};

/// The time between two frames without other events.
const TICK: Duration = Duration::from_millis(100);

/// Runs the dashboard until the user quits or a signal ends it. It opens as [`Dashboard::arrive`] describes.
///
/// # Errors
/// If the terminal cannot be read or written.
pub(crate) async fn run(
    settings: Settings,
    place: Option<&str>,
    keys: Option<(&str, &[u8])>,
    mut config: ClientConfig,
) -> Result<(), Failure> {
    let mut signals = Signals::listen()?;
    let (mut dashboard, mut replies) = open(settings, config.clone());
    dashboard.arrive(place, keys);
    let mut terminal = Terminal::open(dashboard.mouse).map_err(Failure::Output)?;
    let unread = |error| Failure::io("cannot read the terminal", &error);
    let mut ticks = interval(TICK);

    while !dashboard.quit {
        // A switch to another cluster replaces the whole dashboard. Only the settings and the mouse mode stay.
        if let Some(target) = dashboard.next.take() {
            let settings = Settings {
                cluster: target.name,
                endpoints: target.endpoints.clone(),
                ..dashboard.shared.settings.clone()
            };
            (config.endpoints, config.credentials) = (target.endpoints, target.credentials);
            let mouse = dashboard.mouse;
            (dashboard, replies) = open(settings, config.clone());
            dashboard.mouse = mouse;
        }

        dashboard.update(Instant::now(), SystemTime::now());
        terminal
            .draw(|frame| dashboard.draw(frame))
            .map_err(Failure::Output)?;

        tokio::select! {
            caught = signals.next() => return Err(caught.into()),
            event = terminal.event() => dashboard.event(event.map_err(unread)?),
            Some(reply) = replies.recv() => reply(&mut dashboard),
            () = dashboard.work() => {}
            _ = ticks.tick() => {}
        }

        // Apply the other events that have arrived, so that they share the next frame. Stop reading keys after a
        // switch, because they are meant for the next cluster.
        while dashboard.next.is_none()
            && let Some(event) = terminal.ready().await.map_err(unread)?
        {
            dashboard.event(event);
        }
        while let Ok(reply) = replies.try_recv() {
            reply(&mut dashboard);
        }

        // Run the actions that need the terminal, which the dashboard cannot reach.
        for action in std::mem::take(&mut dashboard.shared.actions) {
            let done = match action {
                TerminalAction::Copy(bytes) => terminal.copy(&bytes),
                TerminalAction::SetMouse(on) => terminal.set_mouse(on),
                TerminalAction::Redraw => terminal.redraw(),
                TerminalAction::Suspend => terminal.lend(suspend()).await,
                TerminalAction::Edit(edit) => {
                    let edited = terminal.lend(edit_text(edit)).await;
                    edited.map(|edited| dashboard.on_edited(edited))
                }
            };
            done.map_err(Failure::Output)?;

            // Discard a pending SIGINT, because Ctrl-C in an editor was meant for the editor. Any other signal ends the
            // dashboard.
            while let Poll::Ready(caught) = futures::poll!(std::pin::pin!(signals.next())) {
                if caught != rustix::process::Signal::INT {
                    return Err(caught.into());
                }
            }
        }
    }

    Ok(())
}

/// Creates the dashboard of a cluster. It has its own channel, so it gets no late reply of another cluster.
fn open(settings: Settings, config: ClientConfig) -> (Dashboard, mpsc::Receiver<Reply>) {
    let (sender, replies) = mpsc::channel(1024);
    // The client connects with its first request, so the dashboard opens at once.
    let requests = Requests::new(Client::new(config), sender, settings.interval);
    (Dashboard::new(settings, requests), replies)
}

/// Returns when the shell resumes the program.
async fn suspend() {
    let process = rustix::process::getpid();
    rustix::process::kill_process(process, rustix::process::Signal::TSTP).ok();
}

/// Opens a text in the user's editor. Returns None if it is unchanged or empty.
async fn edit_text(edit: Edit) -> Result<Option<Edit>, Failure> {
    let shown = edit.shown();
    let text = match Draft::edit(&edit.key, &shown).await? {
        Some(draft) => {
            let text = draft.text.clone();
            draft.discard();
            text
        }
        None => shown,
    };
    Ok(edit.with_text(text))
}
