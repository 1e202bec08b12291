//! Prints the demo's story: headings, timed events and links to the dashboard. The lines go through
//! a queue, so a slow reader of the output delays no worker.

use leasehold_process::log::STDOUT;
use std::time::Instant;

#[derive(Clone)]
pub(super) struct Narrator {
    dashboard: String,
    began: Instant,
    is_silent: bool,
}

impl Narrator {
    pub(super) fn new(node_url: &str) -> Self {
        Self { dashboard: format!("{node_url}/ui/"), began: Instant::now(), is_silent: false }
    }

    /// A narrator that prints nothing.
    pub(super) fn silenced(&self) -> Self {
        Self { is_silent: true, ..self.clone() }
    }

    pub(super) fn dashboard(&self) -> &str {
        &self.dashboard
    }

    pub(super) fn heading(&self, text: &str) {
        self.line(format_args!("\n{text}"));
    }

    /// Reports what has just happened, with the time since the start.
    pub(super) fn event(&self, text: &str) {
        self.line(format_args!("{:5.1} s  {text}", self.began.elapsed().as_secs_f64()));
    }

    /// Prints a link to the dashboard's `page`, on which the user can see the events just reported.
    pub(super) fn link(&self, page: &str) {
        self.line(format_args!("         See {}{page}", self.dashboard));
    }

    fn line(&self, text: std::fmt::Arguments<'_>) {
        if !self.is_silent {
            STDOUT.line(text);
        }
    }
}
