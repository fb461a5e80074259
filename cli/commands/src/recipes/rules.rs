//! Decision logic and key layouts of the coordination recipes: queues (`queue.rs`) and their
//! start conditions (`condition.rs`), barriers (`barrier.rs`), load balancing (`strategy.rs`, `table.rs`), group
//! membership (`membership.rs`) and task progress (`progress.rs`). `docs/store/recipes.md` documents the layouts. This module
//! never contacts a store.

pub(crate) mod barrier;
pub(crate) mod condition;
pub(crate) mod membership;
pub(crate) mod name;
pub(crate) mod progress;
pub(crate) mod queue;
pub(crate) mod strategy;
pub(crate) mod table;
