//! The repository tests itself: its arrows, its documents, its language.

mod arrows;
mod builtin;
mod circles;
mod documents;
mod files;
mod frozen;
