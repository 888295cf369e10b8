//! Compares the tree with `BTreeMap`.

use std::{
    collections::BTreeMap,
    ops::Bound::{self, Excluded, Included, Unbounded},
};

use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::*;
use crate::engine::is_empty_range;

type Model = BTreeMap<Vec<u8>, Slice>;

/// Checks the invariants of a subtree with keys from `low` to before `high`. Returns its depth and its leaves.
fn check(tree: &Tree, low: &[u8], high: Option<&[u8]>) -> (usize, usize) {
    let keys: Vec<_> = tree.keys().iter().collect();
    assert!(keys.is_sorted_by(|a, b| a < b));
    let is_within = |key: &RawKey| low <= &key[..] && high.is_none_or(|high| &key[..] < high);
    assert!(keys.iter().all(is_within));
    let node = match tree {
        Tree::Leaf(node) => {
            assert_eq!(node.items.len(), keys.len());
            return (1, 1);
        }
        Tree::Branch(node) => node,
    };
    assert!(keys.len() >= 2 && node.items.len() == keys.len());
    let below = node.items.iter().enumerate().map(|(index, child)| {
        assert!(matches!(child, Tree::Leaf(_)) || child.keys().get(0) == keys[index]);
        check(
            child,
            &keys[index],
            keys.get(index + 1).map(|it| &it[..]).or(high),
        )
    });
    let (depths, leaves): (Vec<_>, Vec<_>) = below.unzip();
    assert!(depths.iter().all(|depth| *depth == depths[0]));
    (depths[0] + 1, leaves.iter().sum())
}

/// Returns a key. Many share a prefix or a head, end in zeros, or are the start of another one.
fn key(random: &mut StdRng) -> Vec<u8> {
    let mut key = vec![1; [0, 2, 6, 20, 60][random.random_range(0..5)]];
    for _ in 0..random.random_range(0..10) {
        key.push([0, 1, 255][random.random_range(0..3)]);
    }
    key
}

fn bound(random: &mut StdRng) -> Bound<Vec<u8>> {
    match random.random_range(0..5) {
        0 => Unbounded,
        1 | 2 => Included(key(random)),
        _ => Excluded(key(random)),
    }
}

fn compare(tree: &Tree, model: &Model, random: &mut StdRng) {
    check(tree, &[], None);
    let some = [(); 4].map(|()| (bound(random), bound(random)));
    for (start, end) in some.iter().chain([&(Unbounded, Unbounded)]) {
        let (start, end) = (
            start.as_ref().map(|it| &it[..]),
            end.as_ref().map(|it| &it[..]),
        );
        let mut expected = Vec::new();
        if !is_empty_range(start, end) {
            let records = model.range::<[u8], _>((start, end));
            expected.extend(records.map(|(key, value)| (RawKey::from(&key[..]), value.clone())));
        }
        assert!(tree.scan(start, end, false).eq(expected.iter().cloned()));
        assert!(tree.scan(start, end, true).eq(expected.into_iter().rev()));
    }
}

#[test]
fn a_tree_and_its_clones_behave_like_a_btree_map() {
    let random = &mut StdRng::seed_from_u64(1);
    let (mut tree, mut model) = (Tree::default(), Model::new());
    let (mut clone, mut deepest) = ((tree.clone(), model.clone()), 0);
    // It grows, stays level, and shrinks to nothing.
    for inserts in [0.9, 0.5, 0.0] {
        for step in 0..25_000_u32 {
            let mut key = key(random);
            assert_eq!(tree.get(&key), model.get(&key));
            if random.random_bool(inserts) {
                let value = Slice::from(step.to_le_bytes());
                assert_eq!(tree.insert(&key, value.clone()), model.insert(key, value));
            } else {
                if step % 4 > 0 {
                    let next = model.range(key.clone()..).chain(&model).next();
                    key = next.map_or(key, |(next, _)| next.clone());
                }
                assert_eq!(tree.remove(&key), model.remove(&key));
            }
            if step % 2500 == 0 {
                compare(&tree, &model, random);
                compare(&clone.0, &clone.1, random);
                clone = (tree.clone(), model.clone());
                deepest = deepest.max(check(&tree, &[], None).0);
            }
        }
    }
    assert_eq!((deepest, check(&tree, &[], None)), (3, (1, 1)));
}

#[test]
fn keys_in_order_fill_their_leaves_and_a_queue_frees_them() {
    const KEYS: usize = 1000 * FANOUT;
    let (mut tree, value) = (Tree::default(), Slice::from([]));
    // Other records follow the keys of a namespace.
    for later in 1..4 {
        tree.insert(&[later], value.clone());
    }
    for number in 0..KEYS {
        tree.insert(&number.to_be_bytes(), value.clone());
    }
    assert!(check(&tree, &[], None).1 <= KEYS / FANOUT + 2);
    for number in 0..KEYS {
        assert!(tree.remove(&number.to_be_bytes()).is_some());
    }
    assert_eq!(check(&tree, &[], None), (1, 1));
}
