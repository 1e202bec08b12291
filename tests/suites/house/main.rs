//! The repository tests itself: its arrows, its documents, its language.

mod arrows;
mod builtin;
mod declarations;
mod documents;
mod files;
mod frozen;
mod released;
