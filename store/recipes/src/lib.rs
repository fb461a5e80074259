//! Decision logic and key layouts of the coordination recipes: lock order (`turn.rs`), queues (`queue.rs`) and their
//! start conditions (`condition.rs`), barriers (`barrier.rs`), load balancing (`choice.rs`, `table.rs`), group
//! membership (`membership.rs`) and task progress (`progress.rs`). `docs/recipes.md` documents the layouts. This crate
//! never contacts a store.

pub mod barrier;
pub mod choice;
pub mod condition;
pub mod membership;
pub mod name;
pub mod progress;
pub mod queue;
pub mod table;
pub mod turn;
