//! Moves by load: the end of a slot, and their explanation in the history.

use crate::{
    assign::{
        self, AssignmentInput, NextTarget,
        load::{Measurements, Weighed},
    },
    command::LoadMove,
    draft::{Draft, Effect},
    load::{History, OpenSlot},
    types::{
        history::MOVED_MAX, history_kind::HistoryKind, ids::*, load::*, state::*, topics::Metadata,
    },
};
use std::sync::Arc;

/// The moves of one target that get a history record each.
const EXPLAINED_MAX: usize = 50;

/// A slot that a job has closed.
#[derive(Clone, Debug)]
pub struct ClosedSlot {
    pub history: Arc<History>,
    /// Set if a move's gain exceeds its price: the target, and the group epoch that it follows.
    pub target: Option<(Epoch, NextTarget)>,
}

/// Adds a slot to the load history, and looks for moves if the earlier ones are done.
pub fn close_slot(
    group: &Group,
    image: &Metadata,
    open: &OpenSlot,
    mut of: Measurements,
) -> ClosedSlot {
    of.measured.history = Arc::new(of.measured.history.close_slot(group, open, of.wall_ms));
    let input = AssignmentInput::of(group, &group.topics, image);
    let peaks = Weighed::of(group, &input, &of).map(|w| {
        let members = w.member_rows(w.present_owners().into_iter());
        [&members, &w.shares.rows].map(|rows| rows.iter().map(|row| row[0]).fold(0.0, f32::max))
    });
    let newest = Arc::make_mut(&mut of.measured.history).slots.first_mut();
    let Some((slot, [peak, largest])) = newest.zip(peaks) else {
        return ClosedSlot { history: of.measured.history, target: None };
    };
    (slot.peak, slot.largest) = (peak, largest);
    let may_decide = group.has_finished_moves() && group.pause.is_none();
    let target = may_decide.then(|| assign::target_of(LOAD_ASSIGNOR, group, input, &of));
    let target = target.filter(|t| !t.explanation.moves.is_empty());
    ClosedSlot { history: of.measured.history, target: target.map(|t| (group.epoch, t)) }
}

/// Explains the moves of the target that was just recorded, and keeps the partitions from moving
/// back.
pub fn record_moves(draft: &mut Draft, moves: &[LoadMove]) {
    let Some(group) = draft.group().filter(|_| !moves.is_empty()) else { return };
    let left = |x: &LoadMove| Some((LoadId::of(group, &x.moved.partition), x.moved.from.clone()?));
    let left = moves.iter().filter_map(left).collect();
    draft.effects.push(Effect::NoteMoves(left));
    let (explained, others) = moves.split_at(moves.len().min(EXPLAINED_MAX));
    for x in explained {
        draft.add_history(HistoryKind::Load, x.to_string(), x.moved.from.as_ref());
        draft.name_planned(vec![x.moved.clone()]);
    }
    if !others.is_empty() {
        let cause = format!("{} more partitions move by load", others.len());
        draft.add_history(HistoryKind::Load, cause, None);
        draft.name_planned(others.iter().take(MOVED_MAX).map(|x| x.moved.clone()).collect());
    }
}
