//! The statements that a node signs and gossips about itself.

pub(super) use wattle_mesh_core::statement::Topic;
pub use wattle_mesh_core::statement::{
    About, AboutStatement, ComponentLoad, Declaration, Load, Runs, StartFailure,
};
