//! The repository tests itself: its arrows, its documents, its language.

mod arrows;
mod builtin;
mod documents;
mod files;
mod released;
