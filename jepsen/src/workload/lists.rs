//! The list workload. Clients write objects under new keys, delete a few of them, and list the
//! bucket.

use super::hand::{Hand, Where};
use crate::content::Sizes;

/// Number of key prefixes. Each listing covers one prefix, because full listings would keep
/// growing.
const SLICES: u64 = 16;

pub(super) async fn step(hand: &mut Hand, node: usize) {
    let slice = hand.draw(SLICES);
    if hand.draw(100) < 35 {
        let prefix = format!("l{slice:02}/");
        let at = Where { node, bucket: hand.bucket(), key: &prefix };
        let shown = hand.list(at).await.unwrap_or_default();
        let place = usize::try_from(hand.draw(shown.len() as u64)).unwrap_or_default();
        if let Some(key) = shown.get(place) {
            hand.get(Where { key, ..at }, Sizes::Small, None).await;
        }
        return;
    }
    let key = format!("l{slice:02}/{:06}", hand.draw(1_000_000));
    let at = Where { node, bucket: hand.bucket(), key: &key };
    hand.put(at, Sizes::Small).await;
    if hand.draw(5) == 0 {
        hand.delete(at).await;
    }
}

/// Lists the whole bucket through `node` and reads this node's share of the objects.
pub(super) async fn read_all(hand: &mut Hand, node: usize) {
    let at = Where { node, bucket: hand.bucket(), key: "" };
    let shown = hand.list(at).await.unwrap_or_default();
    let nodes = hand.ground().nodes();
    let place = nodes.iter().position(|other| *other == node).unwrap_or_default();
    let own = shown.iter().filter(|key| key.starts_with('l'));
    for key in own.skip(place).step_by(nodes.len()) {
        hand.get(Where { key, ..at }, Sizes::Small, None).await;
    }
}
