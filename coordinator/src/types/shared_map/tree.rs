//! The B+ tree of a [`SharedMap`](super::SharedMap). A change copies the nodes on its path that
//! another tree shares.

use std::{mem, ptr, slice, sync::Arc};

/// The maximum number of entries in a node.
pub const WIDTH: usize = 32;

/// A lower bound of a node's keys, which is above all keys of the nodes before it.
type Child<K, V> = (K, Arc<Node<K, V>>);

/// Sorted, and never empty. All leaves have the same depth.
#[derive(Clone)]
pub enum Node<K, V> {
    Leaf(Vec<(K, V)>),
    Branch(Vec<Child<K, V>>),
}

/// The child that has the key, or could take it.
fn route<K: Ord, V>(children: &[Child<K, V>], key: &K) -> usize {
    children.partition_point(|(bound, _)| bound <= key).saturating_sub(1)
}

fn search<K: Ord, V>(entries: &[(K, V)], key: &K) -> Result<usize, usize> {
    entries.binary_search_by(|(k, _)| k.cmp(key))
}

/// Inserts an entry. A full list is split, and its second part is returned.
fn insert_or_split<T>(entries: &mut Vec<T>, at: usize, entry: T) -> Option<Vec<T>> {
    if entries.len() < WIDTH {
        // A copied node has no spare room, and doubling it would waste memory.
        entries.reserve_exact(1);
        entries.insert(at, entry);
        return None;
    }
    // Entries that arrive in order fill each node.
    let middle = if at == WIDTH { WIDTH } else { WIDTH / 2 };
    let mut right = entries.split_off(middle);
    match at.checked_sub(middle) {
        Some(at) => right.insert(at, entry),
        None => entries.insert(at, entry),
    }
    Some(right)
}

impl<K: Ord, V> Node<K, V> {
    fn len(&self) -> usize {
        match self {
            Node::Leaf(entries) => entries.len(),
            Node::Branch(children) => children.len(),
        }
    }

    fn lower_bound(&self) -> &K {
        match self {
            Node::Leaf(entries) => &entries[0].0,
            Node::Branch(children) => &children[0].0,
        }
    }

    fn children(&self) -> &[Child<K, V>] {
        match self {
            Node::Leaf(_) => &[],
            Node::Branch(children) => children,
        }
    }

    pub fn height(&self) -> usize {
        self.children().first().map_or(0, |(_, child)| 1 + child.height())
    }

    pub fn get(&self, key: &K) -> Option<&V> {
        match self {
            Node::Leaf(entries) => search(entries, key).ok().map(|at| &entries[at].1),
            Node::Branch(children) => children[route(children, key)].1.get(key),
        }
    }

    /// The node of this height that has the key, or could take it.
    fn descend(&self, key: &K, height: usize) -> &Self {
        (height..self.height())
            .fold(self, |node, _| &node.children()[route(node.children(), key)].1)
    }

    /// Collects the leaves that are not part of the tree `other`.
    pub fn collect_own_leaves<'a>(&'a self, other: Option<&Self>, own: &mut Vec<&'a [(K, V)]>) {
        let counterpart = other.map(|root| root.descend(self.lower_bound(), self.height()));
        match self {
            _ if counterpart.is_some_and(|node| ptr::eq(node, self)) => {}
            Node::Leaf(entries) => own.push(entries),
            Node::Branch(children) => {
                let mut shared = counterpart.map_or(&[][..], Node::children);
                for (_, child) in children {
                    match shared.iter().position(|(_, node)| Arc::ptr_eq(node, child)) {
                        Some(at) => shared = &shared[at + 1..],
                        None => child.collect_own_leaves(other, own),
                    }
                }
            }
        }
    }
}

impl<K: Ord + Clone, V: Clone> Node<K, V> {
    /// Builds a tree from entries with ascending keys.
    pub fn build(entries: Vec<(K, V)>) -> Option<Arc<Self>> {
        let mut level = Self::fill(entries, Node::Leaf);
        while level.len() > 1 {
            level = Self::fill(level, Node::Branch);
        }
        level.pop().map(|(_, root)| root)
    }

    fn fill<T>(entries: Vec<T>, node: fn(Vec<T>) -> Self) -> Vec<Child<K, V>> {
        let (count, mut entries) = (entries.len().div_ceil(WIDTH), entries.into_iter());
        (0..count).map(|_| node(entries.by_ref().take(WIDTH).collect()).into_child()).collect()
    }

    fn into_child(self) -> Child<K, V> {
        (self.lower_bound().clone(), Arc::new(self))
    }

    pub fn get_mut(self: &mut Arc<Self>, key: &K) -> Option<&mut V> {
        match Arc::make_mut(self) {
            Node::Leaf(entries) => search(entries, key).ok().map(|at| &mut entries[at].1),
            Node::Branch(children) => {
                let at = route(children, key);
                children[at].1.get_mut(key)
            }
        }
    }

    /// Inserts into the tree with this root, and returns the previous value.
    pub fn insert(self: &mut Arc<Self>, key: K, value: V) -> Option<V> {
        let (old, sibling) = Arc::make_mut(self).insert_below(key, value);
        if let Some(sibling) = sibling {
            let first = (self.lower_bound().clone(), self.clone());
            *self = Arc::new(Node::Branch(vec![first, sibling.into_child()]));
        }
        old
    }

    /// Returns the previous value, and the node's second part if it was full.
    fn insert_below(&mut self, key: K, value: V) -> (Option<V>, Option<Self>) {
        match self {
            Node::Leaf(entries) => match search(entries, &key) {
                Ok(at) => (Some(mem::replace(&mut entries[at].1, value)), None),
                Err(at) => (None, insert_or_split(entries, at, (key, value)).map(Node::Leaf)),
            },
            Node::Branch(children) => {
                let at = route(children, &key);
                let (bound, child) = &mut children[at];
                if at == 0 && key < *bound {
                    *bound = key.clone();
                }
                let (old, sibling) = Arc::make_mut(child).insert_below(key, value);
                let split = sibling.and_then(|s| insert_or_split(children, at + 1, s.into_child()));
                (old, split.map(Node::Branch))
            }
        }
    }

    /// Removes from the tree with this root. The root must not lose its last entry.
    pub fn remove(self: &mut Arc<Self>, key: &K) -> Option<V> {
        let old = Arc::make_mut(self).remove_below(key);
        while let [(_, only)] = self.children() {
            *self = only.clone();
        }
        old
    }

    fn remove_below(&mut self, key: &K) -> Option<V> {
        let children = match self {
            Node::Leaf(entries) => return search(entries, key).ok().map(|at| entries.remove(at).1),
            Node::Branch(children) => children,
        };
        let at = route(children, key);
        let old = Arc::make_mut(&mut children[at].1).remove_below(key);
        if children[at].1.len() == 0 {
            children.remove(at);
        } else if children[at].1.len() <= WIDTH / 2 {
            Self::merge_with_next(children, at);
            at.checked_sub(1).inspect(|before| Self::merge_with_next(children, *before));
        }
        old
    }

    /// Appends the next child to this one if both together are small.
    fn merge_with_next(children: &mut Vec<Child<K, V>>, at: usize) {
        let size = children[at].1.len();
        if children.get(at + 1).is_none_or(|(_, next)| size + next.len() > WIDTH * 3 / 4) {
            return;
        }
        let next = Arc::unwrap_or_clone(children.remove(at + 1).1);
        match (Arc::make_mut(&mut children[at].1), next) {
            (Node::Leaf(entries), Node::Leaf(more)) => entries.extend(more),
            (Node::Branch(children), Node::Branch(more)) => children.extend(more),
            _ => unreachable!("all leaves have the same depth"),
        }
    }

    /// Makes every node exclusive, and collects the leaves.
    pub fn collect_leaves_mut<'a>(self: &'a mut Arc<Self>, leaves: &mut Vec<&'a mut [(K, V)]>) {
        match Arc::make_mut(self) {
            Node::Leaf(entries) => leaves.push(entries),
            Node::Branch(children) => {
                children.iter_mut().for_each(|(_, child)| child.collect_leaves_mut(leaves))
            }
        }
    }
}

/// The entries of a tree in order.
pub struct Iter<'a, K, V> {
    /// The children that follow, at each level above the current leaf.
    path: Vec<slice::Iter<'a, Child<K, V>>>,
    entries: slice::Iter<'a, (K, V)>,
}

impl<'a, K: Ord, V> Iter<'a, K, V> {
    /// Starts at `first`, or at the beginning.
    pub fn new(root: Option<&'a Node<K, V>>, first: Option<&K>) -> Self {
        let mut iter = Iter { path: Vec::new(), entries: [].iter() };
        root.inspect(|root| iter.enter(root, first));
        iter
    }

    fn enter(&mut self, node: &'a Node<K, V>, first: Option<&K>) {
        match node {
            Node::Leaf(entries) => {
                let (Ok(at) | Err(at)) = first.map_or(Ok(0), |key| search(entries, key));
                self.entries = entries[at..].iter();
            }
            Node::Branch(children) => {
                let at = first.map_or(0, |key| route(children, key));
                self.path.push(children[at + 1..].iter());
                self.enter(&children[at].1, first);
            }
        }
    }
}

impl<'a, K: Ord, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((key, value)) = self.entries.next() {
                return Some((key, value));
            }
            match self.path.last_mut()?.next() {
                Some((_, child)) => self.enter(child, None),
                None => drop(self.path.pop()),
            }
        }
    }
}
