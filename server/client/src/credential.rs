//! The bearer credential of a client.

use crate::error::Error;
use hyper::header::HeaderValue;
use parking_lot::Mutex;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Kubernetes replaces a token minutes before it ends.
const READ_EVERY: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(crate) enum Source {
    Text(String),
    File(PathBuf),
}

pub(crate) struct Credential {
    source: Source,
    known: Mutex<(HeaderValue, Instant)>,
}

impl Source {
    fn read(&self) -> Result<HeaderValue, Error> {
        let text = match self {
            Self::Text(text) => text.clone(),
            Self::File(path) => leasehold_util::file::credential(path)
                .map_err(|why| Error::invalid("credential", why))?,
        };
        let mut value = HeaderValue::from_str(&format!("Bearer {text}"))
            .map_err(|_| Error::invalid("credential", "the credential is not visible ASCII"))?;
        value.set_sensitive(true);
        Ok(value)
    }
}

impl Credential {
    pub(crate) fn new(source: Source) -> Result<Self, Error> {
        Ok(Self { known: Mutex::new((source.read()?, Instant::now())), source })
    }

    /// The `Authorization` header. A file that cannot be read now leaves the last one in use.
    pub(crate) async fn header(&self, was_refused: bool) -> HeaderValue {
        let (known, read_at) = self.known.lock().clone();
        let Source::File(path) = &self.source else { return known };
        if !was_refused && read_at.elapsed() < READ_EVERY {
            return known;
        }
        self.known.lock().1 = Instant::now();
        let (source, path) = (self.source.clone(), path.clone());
        // A pipe, as from `<(command)`, gives its text only once.
        let read = tokio::task::spawn_blocking(move || path.is_file().then(|| source.read()));
        // A file system that hangs must not cost a lock.
        match tokio::time::timeout(Duration::from_millis(100), read).await {
            Ok(Ok(Some(Ok(new)))) => {
                self.known.lock().0 = new.clone();
                new
            }
            _ => known,
        }
    }
}
